//! Carries out what the simulated engines ask for.
//!
//! The other half of `simulation`: effects become events, with distance, loss and cuts.

use std::time::Duration;

use rand::RngExt;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::protocol::follow::Report;
use tradewind_replication::Engine;
use tradewind_replication::effects::{Changed, Effect, Event as Told, Input, Ticket};

use super::simulation::{MS, SimEvent, SimulatedFleet, index_of};

impl SimulatedFleet {
    pub(super) fn drain(&mut self, index: usize) {
        loop {
            let Some(engine) = &mut self.nodes[index].engine else { return };
            let Some(effect) = engine.poll() else { break };
            if let Some(effect) = self.without_purges(index, effect) {
                self.carry_out(index, effect);
            }
        }
        let now = self.now;
        let node = &mut self.nodes[index];
        let deadline = node.engine.as_ref().and_then(Engine::deadline).map(|at| at.max(now + MS));
        if let Some(at) = deadline
            && node.tick_at.is_none_or(|held| held > at)
        {
            node.tick_at = Some(at);
            self.at(at.since(now), SimEvent::Tick { node: index });
        }
    }

    fn carry_out(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::OpenStream { ticket, hello, .. } => {
                let (life, delay) = (self.nodes[index].life, self.distance_to_authority(index));
                let hello = Box::new(hello);
                self.at(delay, SimEvent::Hello { node: index, life, ticket, hello });
            }
            Effect::CloseStream { ticket } => {
                let follower = self.authority.followers.get(&index);
                if follower.is_some_and(|follower| follower.ticket == ticket) {
                    self.authority.followers.remove(&index);
                }
            }
            // There is only one orchestrator, so there is nothing to measure.
            Effect::MeasureOrchestrators(_) => {}
            Effect::SendReport(report) => self.report(index, report),
            Effect::SendLedger(ledger) => {
                let (life, delay) = (self.nodes[index].life, self.distance_to_authority(index));
                let ledger = Box::new(ledger);
                self.at(delay, SimEvent::Offered { node: index, life, ledger });
            }
            Effect::AdoptionRequest(overrides) => {
                let (life, delay) = (self.nodes[index].life, self.distance_to_authority(index));
                self.at(delay, SimEvent::AdoptionRequest { node: index, life, overrides });
            }
            Effect::SendDigest { to, digest } => {
                self.counts.digests += 1;
                self.counts.marks += digest.marks.len();
                let question = self.ask(index, Input::DigestFailed { to });
                let (to, digest) = (index_of(to), Box::new(digest));
                self.send(index, to, SimEvent::Ask { to, question, digest });
            }
            Effect::ReplyDigest { ticket, reply } => {
                self.counts.marks += reply.marks.len();
                let Some((_, asked, _)) = self.questions.get(&ticket).copied() else { return };
                let (rtt, reply) = (self.now.since(asked) * 2, Box::new(reply));
                self.answer_with(ticket, index, |node, life| SimEvent::Reply {
                    node,
                    life,
                    from: index,
                    reply,
                    rtt,
                });
            }
            Effect::Pull { ticket, from, what } => {
                self.counts.pulls += 1;
                let question = self.ask(index, Input::PullFailed { ticket });
                let to = index_of(from);
                self.send(index, to, SimEvent::Pulled { to, question, ticket, what });
            }
            Effect::FetchNeighbours { from } => {
                let question = self.ask(index, Input::NeighboursFailed { from });
                let to = index_of(from);
                self.send(index, to, SimEvent::Neighbours { to, question });
            }
            Effect::Activate { changed } => self.activate(index, &changed),
            Effect::Store { ticket, extra } => self.store(index, ticket, extra),
            Effect::AnswerWrite { ticket, result } => {
                self.answers.insert(ticket, result);
            }
            Effect::Purges(_) => unreachable!("`without_purges` runs them"),
            Effect::Tell(told) => {
                if matches!(told, Told::Refused { .. }) {
                    self.counts.refused += 1;
                }
                self.nodes[index].told.push((self.now, told));
            }
        }
    }

    fn report(&mut self, index: usize, report: Report) {
        let arrives = !self.faults.black_holes.contains(&index);
        for indirect in report.indirect_reports.into_iter().filter(|_| arrives) {
            let indirect_reports = self.counts.indirect_reports.entry(indirect.node).or_default();
            indirect_reports.push((self.now, indirect.position));
        }
    }

    fn activate(&mut self, index: usize, changed: &Changed) {
        let Some(engine) = &self.nodes[index].engine else { return };
        let set = engine.rule_set().clone();
        self.checks.activated(index, &set, changed);
        let position = set.ledger.as_ref().map(|ledger| ledger.position());
        if self.nodes[index].active.map(|(at, _)| at) != position {
            self.nodes[index].active = position.map(|position| (position, self.now));
        }
        let input = Input::Activated { position, rejected: Vec::new() };
        self.input_later(index, Duration::ZERO, input);
    }

    fn store(&mut self, index: usize, ticket: Option<Ticket>, extra: Vec<Override>) {
        let Some(engine) = &self.nodes[index].engine else { return };
        let mut keep = engine.stored_state();
        match ticket {
            None => {
                // Most stores survive a crash that comes right after; some do not.
                if self.rng.random_bool(0.8) {
                    self.nodes[index].write_disk(keep);
                } else {
                    self.nodes[index].unsynced = Some((self.now + MS * 500, keep));
                }
            }
            Some(ticket) => {
                for own in extra {
                    let own = std::sync::Arc::new(own);
                    keep.authored.insert((own.id.clone(), own.version), own.clone());
                    keep.overrides.merge(own);
                }
                let life = self.nodes[index].life;
                let keep = Box::new(keep);
                self.at(MS * 2, SimEvent::Stored { node: index, life, ticket, keep });
            }
        }
    }

    /// Opens a question; if nothing comes back in time, `failure` does.
    fn ask(&mut self, asker: usize, failure: Input) -> Ticket {
        let ticket = self.ticket();
        let life = self.nodes[asker].life;
        self.questions.insert(ticket, (asker, self.now, life));
        self.checks.asked(ticket, failure);
        ticket
    }

    fn send(&mut self, from: usize, to: usize, event: SimEvent) {
        if !self.reaches(from, to) {
            return;
        }
        let delay = self.distance(from, to);
        self.at(delay, event);
    }

    pub(super) fn reaches(&mut self, from: usize, to: usize) -> bool {
        let lost = self.faults.loss > 0.0 && self.rng.random_bool(self.faults.loss);
        let cut = self.faults.cuts.contains(&(from, to));
        self.counts.lost += u64::from(lost || cut);
        !(lost || cut)
    }

    /// One way, with a little jitter: cities on a circle, 15 ms a step, 0.2 ms within one.
    pub(super) fn distance(&mut self, a: usize, b: usize) -> Duration {
        let (a, b) = (self.nodes[a].city, self.nodes[b].city);
        let steps = a.abs_diff(b).min(self.options.cities - a.abs_diff(b));
        let base = Duration::from_micros(200) + MS * 15 * u32::try_from(steps).unwrap();
        base.mul_f64(self.rng.random_range(1.0..1.1))
    }

    pub(super) fn distance_to_authority(&mut self, a: usize) -> Duration {
        let steps = self.nodes[a].city.min(self.options.cities - self.nodes[a].city);
        MS + MS * 15 * u32::try_from(steps).unwrap()
    }
}
