//! The engine of a node: a state machine that keeps the node's rules up to date.
//!
//! Rules normally arrive on the `stream` from an orchestrator, whose health `feed` tracks. If the
//! stream fails, they arrive by `gossip` with the peers that `neighbourhood` has chosen. Either
//! way, `replica` verifies them, and `rules` has them activated, stored and announced. While no
//! orchestrator is reachable, `override_writes` accepts writes at the node itself.
//!
//! The engine is deterministic: the same configuration, seed, times and inputs produce the same
//! effects. After each `handle`, call `poll` until it returns `None`. Then read `deadline`, and
//! pass in `Tick` at that time.
//!
//! An input costs O(its changes + neighbours). Even in a large fleet, an idle node wakes only a few
//! times a second, for its beacon, its comparison and its report.

mod gossip;
mod indirect_reports;
mod override_comparison;
mod provisional;
mod purges;
mod rules;
mod stream;

mod feed;
mod neighbourhood;
mod orchestrators;
mod override_writes;
mod peers;
mod replica;
mod unverified_addresses;
mod waiting_overrides;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::{PeerAddr, RuleId};
use tradewind_model::ledger::head::{Beacon, Position};
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Path, RejectedRule, Report};
use tradewind_model::protocol::peer::{Neighbour, PeerCard};

use self::feed::Feed;
use self::neighbourhood::Neighbourhood;
use self::override_writes::{OverrideBatch, OverrideWrites};
use self::peers::Peers;
use self::purges::NodePurges;
use self::replica::RuleReplica;
use super::config::{EngineConfig, Status, StoredState, Topology};
use super::times::TIMES;
use crate::effects::{Changed, Effect, Event, Input, Ticket, WriteRefused};

/// One hour in the unit of `Beacon::tick`, which is milliseconds.
const TICKS_PER_HOUR: u64 = 3_600_000;

/// The state machine that decides where a node gets its rules, which it accepts, and which peers it
/// announces them to.
///
/// Its caller does all IO in a loop. It passes each [`Input`] to [`handle`](Engine::handle), carries
/// out each [`Effect`] of [`poll`](Engine::poll) until there is none, and then waits for the next
/// input, or until [`deadline`](Engine::deadline).
///
/// # Example
///
/// This node's orchestrator refuses all connections. Time is only an argument, so a minute of
/// retries passes at once.
///
/// ```
/// # use std::time::Duration;
/// # use tradewind_replication::Engine;
/// # use tradewind_replication::config::{EngineConfig, Pace, StoredState, Topology};
/// # use tradewind_replication::effects::{Effect, Input};
/// # use tradewind_model::ids::{NodeId, PeerAddr};
/// # use tradewind_model::ledger::key::PrivateKey;
/// # use tradewind_model::moment::Moment;
/// let config = EngineConfig {
///     node: NodeId::parse("fra1").unwrap(),
///     orchestrators: vec!["http://127.0.0.1:7400".to_owned()],
///     topology: Topology::Fixed(Vec::new()),
///     // ...
/// #   region: "fra".to_owned(),
/// #   labels: Default::default(),
/// #   peer_address: PeerAddr(([127, 0, 0, 1], 7500).into()),
/// #   traffic_addresses: Vec::new(),
/// #   program_version: String::new(),
/// #   key: PrivateKey::from_seed([1; 32]),
/// #   trusted: Vec::new(),
/// #   seeds: Vec::new(),
/// #   pace: Pace::default(),
/// };
/// let seed = 7;
/// let mut now = Moment::START;
/// let mut engine = Engine::new(config, StoredState::default(), seed, now);
///
/// let mut attempts = Vec::new();
/// while now.since(Moment::START) < Duration::from_mins(1) {
///     while let Some(effect) = engine.poll() {
///         // An effect that starts work has an input that ends it.
///         match effect {
///             Effect::Activate { .. } => {
///                 engine.handle(now, Input::Activated { position: None, rejected: Vec::new() });
///             }
///             Effect::OpenStream { ticket, .. } => {
///                 attempts.push(now);
///                 engine.handle(now, Input::StreamClosed { ticket });
///             }
///             _ => {}
///         }
///     }
///     // A real node sleeps until then, unless an input arrives first.
///     now = engine.deadline().unwrap();
///     engine.handle(now, Input::Tick);
/// }
///
/// // The engine has tried at once, and then with growing pauses.
/// let pauses: Vec<Duration> = attempts.windows(2).map(|two| two[1].since(two[0])).collect();
/// assert_eq!(attempts[0], Moment::START);
/// assert!(pauses.first() < pauses.last());
/// ```
pub struct Engine {
    config: EngineConfig,
    /// The full configuration of a node that still waits for its certificate. It replaces `config`
    /// when the certificate arrives.
    once_certified: Option<EngineConfig>,
    rng: ChaCha8Rng,
    replica: RuleReplica,
    feed: Feed,
    /// The orchestrator URLs that the stream has announced. They are only used after a beacon has
    /// proven the orchestrator's key.
    offered: Option<Vec<String>>,
    /// The last beacon on this stream, or the newest beacon from before the stream was opened.
    /// Later beacons from peers are excluded, because they may come from an orchestrator whose
    /// clock is ahead.
    last_streamed: Option<Beacon>,
    peers: Peers,
    neighbourhood: Neighbourhood,
    override_writes: OverrideWrites,
    purges: NodePurges,
    indirect_reports: indirect_reports::IndirectReports,
    effects: VecDeque<Effect>,
    /// The number of tickets issued so far.
    tickets: u64,
    /// When to exchange the next periodic digest with a neighbour.
    compare_at: Moment,
    /// When to send the delayed announcement of changes that came from the stream.
    lazy_at: Option<Moment>,
    /// The rules that the delayed announcement names.
    lazy_ids: BTreeSet<RuleId>,
    /// When to store the state because of new neighbours or a much newer beacon.
    remember_at: Option<Moment>,
    report_at: Moment,
    report_due: bool,
    active: Option<Position>,
    rejected: Vec<RejectedRule>,
    draining: bool,
    served: u64,
    /// The earliest time at which an overlay can expire. Knowing it avoids scanning all overlays
    /// after every input.
    overlays_at: Option<Moment>,
    /// When a cause for the alarm was last seen.
    alarm_at: Moment,
}

impl Engine {
    /// Creates an engine from the state on the node's disk.
    ///
    /// That state was verified before it was stored. Its signatures are checked again, against the
    /// keys that are trusted now.
    pub fn new(config: EngineConfig, keep: StoredState, seed: u64, now: Moment) -> Engine {
        // Restore the rules, neighbours and orchestrators from the stored state.
        let card = PeerCard {
            address: config.peer_address,
            node: Some(config.node.clone()),
            region: config.region.clone(),
        };
        let remembered = keep.neighbours.clone();
        let replica = RuleReplica::new(keep, config.trusted.clone(), now);
        let neighbourhood = Neighbourhood::new(
            card,
            config.topology.clone(),
            (config.seeds.clone(), remembered),
            config.pace.clone(),
            now,
        );
        let mut feed = Feed::new(&config.orchestrators, config.pace.reopen, now);
        feed.orchestrators.learn(replica.named_orchestrators());

        let mut engine = Engine {
            rng: ChaCha8Rng::seed_from_u64(seed),
            replica,
            feed,
            offered: None,
            last_streamed: None,
            peers: Peers::default(),
            neighbourhood,
            override_writes: OverrideWrites::default(),
            purges: NodePurges::new(seed, now),
            indirect_reports: indirect_reports::IndirectReports::default(),
            effects: VecDeque::new(),
            tickets: 0,
            compare_at: now,
            lazy_at: None,
            lazy_ids: BTreeSet::new(),
            remember_at: None,
            report_at: now,
            report_due: false,
            active: None,
            rejected: Vec::new(),
            draining: false,
            served: 0,
            overlays_at: None,
            alarm_at: now,
            once_certified: None,
            config,
        };

        if engine.replica.set.previous_ledger.is_some() {
            let alarm = "the previous fleet's rules stay active until an orchestrator of the \
                         trusted fleet sends new rules";
            engine.emit(Event::Alarm(alarm.to_string()));
        }

        // Activate the stored rules, and begin to connect.
        engine.effects.push_back(Effect::Activate { changed: Changed::Everything });
        engine.run_due_work(now);
        engine
    }

    /// Processes one input. `now` must never decrease between calls.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match input {
            Input::Tick => {}
            Input::StreamOpened { ticket, welcome } => self.stream_opened(ticket, welcome, now),
            Input::StreamClosed { ticket } => {
                if self.feed.closed(ticket, now, &mut self.rng) {
                    self.compare_at = now;
                }
            }
            Input::OrchestratorMeasured { url, time } => self.feed.measured(&url, time, now),
            Input::Stream { ticket, message } => self.handle_stream_message(ticket, message, now),
            Input::DigestReceived { ticket, digest } => self.digest_received(ticket, digest, now),
            Input::DigestAnswered { to, reply, rtt } => self.digest_answered(to, reply, rtt, now),
            Input::DigestFailed { to } => {
                self.peers.end_digest(to);
                self.peer_failed(to);
            }
            Input::PullAnswered { ticket, pulled } => self.pull_answered(ticket, pulled, now),
            Input::PullFailed { ticket } => {
                if let Some(from) = self.peers.end_pull(ticket) {
                    self.peers.avoid(from, now + TIMES.avoid);
                    self.peer_failed(from);
                }
            }
            Input::NeighboursAnswered { from, card, list, rtt } => {
                self.neighbourhood.answered(from, list, rtt, now, &mut self.rng);
                if let Some(card) = card {
                    self.neighbourhood.update_card(&card);
                }
            }
            Input::NeighboursFailed { from } => {
                if self.neighbourhood.unanswered(from) {
                    self.neighbour_down(from);
                }
            }
            Input::WriteByHand { ticket, writes, writer, wall } => {
                if !self.override_writes.queue(OverrideBatch { ticket, writes, writer, wall }) {
                    let result = Err(WriteRefused::TooMany);
                    self.effects.push_back(Effect::AnswerWrite { ticket, result });
                }
            }
            Input::SetOverlays { ticket, overlays } => self.set_overlays(ticket, overlays),
            Input::FileRead { rules, wall } => self.file_read(rules, wall),
            Input::Activated { position, rejected } => self.activated(position, rejected),
            Input::Stored { ticket, done } => self.stored(ticket, done, now),
            Input::Resolved { seeds, fixed } => self.resolved(seeds, fixed, now),
            Input::Seeded { from, pulled } => self.seeded(from, pulled, now),
            Input::Certified => self.certified(now),
            Input::Drain(draining) => self.drain(draining),
            Input::Served(requests) => self.served = requests,
            Input::Purges(input) => self.purge_input(input, now),
        }

        self.run_due_work(now);
    }

    /// Returns the next effect to carry out, or `None` if there are no more.
    pub fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns when to pass in `Tick`, unless another input arrives first.
    pub fn deadline(&self) -> Option<Moment> {
        let behind = self.replica.behind_since();
        let report = self.feed.open_ticket().map(|_| self.report_at);
        [
            Some(self.compare_at),
            Some(self.neighbourhood.deadline()),
            self.lazy_at,
            self.indirect_reports.tell_at,
            self.remember_at,
            self.overlays_at,
            report,
            self.feed.deadline(behind, self.lag_allowance()),
            self.peers.deadline(),
            self.purges_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the state to write to disk. Its large parts are shared with the engine, not copied.
    pub fn stored_state(&self) -> StoredState {
        StoredState {
            neighbours: self.neighbourhood.addresses_to_store(),
            ..self.replica.stored_state()
        }
    }

    /// Returns the node's ledger, overrides, overlays and rules file.
    pub fn rule_set(&self) -> &RuleSet {
        &self.replica.set
    }

    /// Returns the peers that this node gossips with, sorted by address.
    pub fn neighbours(&self) -> Vec<Neighbour> {
        self.neighbourhood.neighbours()
    }

    /// Returns the address, name and region that this node presents to its peers.
    pub fn card(&self) -> &PeerCard {
        &self.neighbourhood.own
    }

    /// Returns a snapshot of the engine's state.
    pub fn status(&self, now: Moment) -> Status {
        let behind = self.replica.behind_since();
        Status {
            accepted: self.replica.position(),
            active: self.active,
            path: self.replica.path,
            known: self.replica.known(),
            behind: behind.map_or(Duration::ZERO, |since| now.since(since)),
            staleness: self.replica.staleness(now),
            feed: self.feed.state,
            orchestrators: self.feed.orchestrators.list(),
            confirmed: self.replica.confirmed,
            trust: self.replica.trust.source(),
            alarm: self.replica.alarm.clone(),
            rejected: self.rejected.clone(),
            rule_set: self.replica.set.clone(),
            draining: self.draining,
        }
    }

    /// Does the work that has become due, through the passing of time or through the last input.
    fn run_due_work(&mut self, now: Moment) {
        self.expire(now);
        self.maintain_stream(now);

        for from in self.neighbourhood.tick(now, &mut self.rng) {
            self.effects.push_back(Effect::FetchNeighbours { from });
        }
        self.apply_neighbour_changes(now);

        self.pull_if_behind(now);
        self.update_reporters(now);
        self.settle_purges(now);
        if now >= self.compare_at {
            self.compare(now);
        }
        if self.lazy_at.is_some_and(|at| now >= at) {
            self.announce_lazily(now);
        }

        if self.remember_at.is_some_and(|at| now >= at) {
            self.remember_at = None;
            self.effects.push_back(Effect::Store { ticket: None, extra: Vec::new() });
        }
        self.write_next();

        if self.feed.open_ticket().is_some() && (self.report_due || now >= self.report_at) {
            self.report(now);
        }
    }

    /// Takes the node out of service or back into it, and schedules a report.
    fn drain(&mut self, draining: bool) {
        self.draining = draining;
        self.report_due = true;
    }

    /// Drops the waiting overrides, requests and overlays whose time is up.
    fn expire(&mut self, now: Moment) {
        self.replica.waiting.expire(now);
        for slow in self.peers.expire(now) {
            self.peers.avoid(slow, now + TIMES.avoid);
            self.peer_failed(slow);
        }

        if self.overlays_at.is_some_and(|at| now >= at) {
            let overlays = &self.replica.set.overlays;
            let ended = overlays.iter().filter(|(_, overlay)| now >= overlay.until);
            let ended = ended.map(|(id, _)| (id.clone(), None)).collect();
            self.put_overlays(ended);
            let left = self.replica.set.overlays.values();
            self.overlays_at = left.map(|overlay| overlay.until).min();
        }
    }

    fn report(&mut self, now: Moment) {
        self.report_due = false;
        self.report_at = now + self.config.pace.report.mul_f64(self.rng.random_range(0.9..1.1));

        let indirect_reports = self.take_indirect_reports(now);
        self.effects.push_back(Effect::SendReport(Report {
            // The driver replaces this with the position that has reached the disk.
            accepted: self.replica.position(),
            active: self.active,
            path: self.replica.path,
            rejected: self.rejected.clone(),
            feed: self.feed.state,
            overrides: self.replica.set.overrides.len() as u64,
            draining: self.draining,
            requests: self.served,
            alarm: self.replica.alarm.clone(),
            neighbours: self.neighbourhood.answering(),
            purges: self.purges.logs.positions().clone(),
            indirect_reports,
            // The driver fills in the fields that describe the process.
            keeps_drain: None,
            ahead_of_beacon_ms: None,
            links: None,
            balancer: None,
            ports: Vec::new(),
        }));
    }

    /// Applies the newly resolved addresses of seeds and fixed neighbours. A provisional node only
    /// saves them for later.
    fn resolved(&mut self, seeds: Vec<PeerAddr>, fixed: Vec<PeerAddr>, now: Moment) {
        if let Some(config) = &mut self.once_certified {
            config.seeds = seeds;
            if let Topology::Fixed(list) = &mut config.topology {
                *list = fixed;
            }
            return;
        }

        self.neighbourhood.resolved(seeds, fixed, now, &mut self.rng);
        self.apply_neighbour_changes(now);
    }

    /// Offers a beacon to the replica, and returns whether it is new.
    ///
    /// The first beacon of each hour is stored, even if nothing changes in the fleet. After a
    /// restart, its time shows when an orchestrator was last alive, and so which expired
    /// certificates could have been renewed.
    fn offer_beacon(&mut self, beacon: &Beacon, now: Moment) -> Result<bool, ()> {
        let held_hour = self.replica.beacon().map(|held| held.tick / TICKS_PER_HOUR);
        let is_new = self.replica.offer_beacon(beacon, now)?;
        if is_new && held_hour != Some(beacon.tick / TICKS_PER_HOUR) {
            self.remember_at.get_or_insert(now + TIMES.remember_neighbours);
        }
        Ok(is_new)
    }

    /// Forgets the neighbours that were removed, and sends a digest to those that were added.
    fn apply_neighbour_changes(&mut self, now: Moment) {
        let turnover = self.neighbourhood.take_turnover();
        for peer in turnover.down {
            self.neighbour_down(peer);
        }

        if !turnover.up.is_empty() {
            self.remember_at.get_or_insert(now + TIMES.remember_neighbours);
        }
        for peer in turnover.up {
            self.emit(Event::NeighbourUp(peer));
            self.announce_to(peer, &[], now);
        }
    }

    fn peer_failed(&mut self, peer: PeerAddr) {
        self.peers.mark_not_live(peer);
        self.indirect_reports.beacon_source.take_if(|source| *source == peer);
        if self.neighbourhood.failed(peer) {
            self.neighbour_down(peer);
        }
    }

    fn neighbour_down(&mut self, peer: PeerAddr) {
        self.peers.forget(peer);
        self.purges.peers.forget(peer);
        self.emit(Event::NeighbourDown(peer));
    }

    fn emit(&mut self, event: Event) {
        self.effects.push_back(Effect::Tell(event));
    }

    fn next_ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    /// Returns how long the node may lack a known revision before its stream is considered lagging.
    fn lag_allowance(&self) -> Duration {
        if self.feed.state == FeedState::Lost {
            return Duration::ZERO;
        }
        TIMES.lag.0.max(self.neighbourhood.longest_rtt() * 2).min(TIMES.lag.1)
    }

    /// Whether the announcement of a change can be delayed. If the change came over a live stream,
    /// the neighbours normally receive it over theirs too.
    fn is_lazy(&self, path: Path) -> bool {
        path == Path::Stream && self.feed.state == FeedState::Live
    }
}
