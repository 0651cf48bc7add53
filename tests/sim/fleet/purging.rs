//! Purges in the simulated fleet: the orchestrator's side, with the real issuer, logs and cursors, and
//! the effects of the nodes' engines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::{Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::{PurgeBatch, PurgeUpdate};
use tradewind_replication::effects::{Effect, Input, StreamMessage, Ticket};
use tradewind_replication::purges::cursor::Cursor;
use tradewind_replication::purges::effects::{PurgeEffect, PurgeInput};
use tradewind_replication::purges::issuer::{BatchSigner, Issuer, Receipt};
use tradewind_replication::purges::logs::PurgeLogs;

use super::caches::{Cache, Mechanism, Origin};
use super::simulation::{SimEvent, SimulatedFleet, address, index_of};

/// Everything about purges that is not in the engines.
pub struct Purging {
    pub logs: PurgeLogs,
    pub origin: Origin,
    pub caches: BTreeMap<usize, Cache>,
    pub disabled: Option<Mechanism>,
    /// The share of the orchestrator's messages with batches that is lost.
    pub loss: f64,
    pub lost: u64,
    /// How often a cache was emptied.
    pub emptied: u64,
    /// For each purge of the orchestrator and each node, the time from the request to the cache.
    pub latencies: Vec<Duration>,
    /// A request has the number of its change, if it follows one, and its time.
    issuer: Issuer<(Option<u64>, Moment)>,
    requested: BTreeMap<(u64, u64), Vec<Moment>>,
    cursors: BTreeMap<usize, (Ticket, Cursor)>,
    /// The batches that each node has issued.
    disks: BTreeMap<usize, Vec<Arc<PurgeBatch>>>,
}

pub enum PurgeEvent {
    Seal,
    Report { node: usize, ticket: Ticket, positions: PurgePositions },
    BatchesFromNode(Vec<Arc<PurgeBatch>>),
    Pull { from: usize, asker: usize, life: u32, since: PurgePositions },
}

impl Default for Purging {
    fn default() -> Purging {
        Purging {
            logs: PurgeLogs::default(),
            origin: Origin::default(),
            caches: BTreeMap::new(),
            disabled: None,
            loss: 0.0,
            lost: 0,
            emptied: 0,
            latencies: Vec::new(),
            issuer: Issuer::new(0),
            requested: BTreeMap::new(),
            cursors: BTreeMap::new(),
            disks: BTreeMap::new(),
        }
    }
}

impl SimulatedFleet {
    /// Changes a page, and purges it at the orchestrator.
    pub fn purge_page(&mut self, page: usize) {
        let (purge, change) = self.purging.origin.change(page);
        self.purge(vec![purge], Some(change));
    }

    /// Changes a page, and purges it at a node, which issues the purge itself.
    pub fn purge_page_at(&mut self, index: usize, page: usize) {
        let (purge, request) = self.purging.origin.change(page);
        let (purges, wall) = (vec![purge], self.wall());
        let issue = PurgeInput::Issue { request, purges, is_awaited: false, wall };
        self.give(index, Input::Purges(issue));
    }

    pub fn purge(&mut self, purges: Vec<Purge>, change: Option<u64>) {
        let was_idle = self.purging.issuer.deadline().is_none();
        assert!(self.purging.issuer.submit(purges, false, (change, self.now)).is_ok());
        if was_idle {
            self.seal();
        }
    }

    /// The orchestrator starts again with these logs on its disk.
    pub fn restart_purge_log(&mut self, logs: PurgeLogs) {
        let repeats_id = self.purging.disabled == Some(Mechanism::NewLogIds);
        self.purging.issuer = Issuer::new(if repeats_id { 0 } else { self.rng.random() });
        self.purging.logs = logs;
        self.break_streams();
    }

    /// A node has started: its cache is empty, and it reads the batches that it has issued.
    pub(super) fn start_cache(&mut self, index: usize) {
        self.purging.caches.insert(index, Cache::default());
        if let Some(stored) = self.purging.disks.get(&index).cloned() {
            self.give(index, Input::Purges(PurgeInput::Restored(stored)));
        }
    }

    /// Whether all running nodes have the same positions, and at least these.
    pub fn all_have_purges(&self, positions: &PurgePositions) -> bool {
        let held: Vec<_> =
            self.alive().map(|(index, _)| &self.purging.caches[&index].positions).collect();
        held.iter().all(|own| *own == held[0] && own.includes(positions))
    }

    /// Runs the part of an effect that concerns purges, and returns the rest.
    pub(super) fn without_purges(&mut self, index: usize, effect: Effect) -> Option<Effect> {
        match &effect {
            Effect::Purges(effect) => {
                self.purge_effect(index, effect.clone());
                return None;
            }
            Effect::SendReport(report) => {
                if let Some(follower) = self.authority.followers.get(&index) {
                    let (ticket, positions) = (follower.ticket, report.purges.clone());
                    self.send_to_authority(
                        index,
                        PurgeEvent::Report { node: index, ticket, positions },
                    );
                }
            }
            _ => {}
        }
        Some(effect)
    }

    fn purge_effect(&mut self, index: usize, effect: PurgeEffect) {
        let (now, purging) = (self.now, &mut self.purging);
        let cache = purging.caches.entry(index).or_default();
        match effect {
            PurgeEffect::Apply { empty, batches, applied } => {
                cache.finish_fetches(now, purging.disabled);
                purging.emptied += u64::from(empty);
                if empty && purging.disabled != Some(Mechanism::Emptying) {
                    cache.stamps.empty();
                }
                for batch in batches {
                    cache.stamps.apply(&batch.purges, now);
                    let requested = purging.requested.get(&(batch.log.0, batch.number));
                    purging
                        .latencies
                        .extend(requested.into_iter().flatten().map(|at| now.since(*at)));
                }
                cache.positions = applied.positions.clone();
            }
            PurgeEffect::Alone(is_alone) => cache.is_alone = is_alone,
            PurgeEffect::Pull { from, since } => {
                let (from, life) = (index_of(from), self.nodes[index].life);
                if self.reaches(index, from) {
                    let pull = PurgeEvent::Pull { from, asker: index, life, since };
                    let delay = self.distance(index, from);
                    self.at(delay, SimEvent::Purge(pull));
                }
            }
            PurgeEffect::SendToOrchestrator(batches) => {
                self.send_to_authority(index, PurgeEvent::BatchesFromNode(batches))
            }
            PurgeEffect::Issued { batch, requests } => {
                for change in requests {
                    purging.origin.issued(change, Receipt::from(&*batch));
                }
                purging.disks.entry(index).or_default().push(batch);
            }
            PurgeEffect::Refused { .. } => {}
        }
    }

    fn send_to_authority(&mut self, index: usize, event: PurgeEvent) {
        let delay = self.distance_to_authority(index);
        self.at(delay, SimEvent::Purge(event));
    }

    pub(super) fn purge_happens(&mut self, event: PurgeEvent) {
        match event {
            PurgeEvent::Seal => self.seal(),
            PurgeEvent::Report { node, ticket, positions } => {
                let Purging { cursors, logs, .. } = &mut self.purging;
                if cursors.get(&node).is_none_or(|(held, _)| *held != ticket) {
                    cursors.insert(node, (ticket, Cursor::default()));
                }
                let (_, cursor) = cursors.get_mut(&node).unwrap();
                if let Some(request) = cursor.reported(&positions, logs, self.now) {
                    self.stream_message(node, ticket, StreamMessage::Purges(request));
                }
                self.send_batches(node);
            }
            PurgeEvent::BatchesFromNode(batches) if self.authority.up => {
                for batch in batches {
                    assert!(batch.is_trusted(self.authority.commits.trust()));
                    self.purging.logs.insert(batch);
                }
                (0..self.nodes.len()).for_each(|node| self.send_batches(node));
            }
            PurgeEvent::BatchesFromNode(_) => {}
            PurgeEvent::Pull { from, asker, life, since } => {
                let engine = self.nodes[from].engine.as_ref();
                let batches = engine.map(|engine| engine.purge_logs().page_after(&since));
                if self.reaches(from, asker) {
                    let input = Input::Purges(PurgeInput::Pulled { from: address(from), batches });
                    let delay = self.distance(from, asker);
                    self.at(delay, SimEvent::Input { node: asker, life, input });
                }
            }
        }
    }

    fn seal(&mut self) {
        let (now, wall, cluster) = (self.now, self.wall(), self.authority.ledger().head().cluster);
        let signer = BatchSigner { cluster, key: &self.authority.key, certificate: None };
        let Purging { issuer, logs, origin, requested, .. } = &mut self.purging;
        if let Some((batch, requests)) = issuer.seal(signer, logs, now, wall) {
            for change in requests.iter().filter_map(|(change, _)| *change) {
                origin.issued(change, Receipt::from(&*batch));
            }
            let times = requests.into_iter().map(|(_, at)| at).collect();
            requested.insert((batch.log.0, batch.number), times);
            logs.insert(batch);
            (0..self.nodes.len()).for_each(|node| self.send_batches(node));
        }
        if let Some(due) = self.purging.issuer.deadline() {
            self.at(due.since(now), SimEvent::Purge(PurgeEvent::Seal));
        }
    }

    fn send_batches(&mut self, node: usize) {
        let stream = self.authority.followers.get(&node).map(|follower| follower.ticket);
        while let Some((ticket, cursor)) = self.purging.cursors.get_mut(&node)
            && Some(*ticket) == stream
            && let Some(batches) = cursor.next_page(&self.purging.logs)
        {
            let ticket = *ticket;
            if self.purging.loss > 0.0 && self.rng.random_bool(self.purging.loss) {
                self.purging.lost += 1;
                continue;
            }
            let update = PurgeUpdate { batches, positions: None };
            self.stream_message(node, ticket, StreamMessage::Purges(update));
        }
    }
}
