//! Adds the summaries of nodes to the fleet's traffic, on a thread of its own.
//!
//! Streams only queue their summaries, so telemetry holds up no write, delta or health check. A summary
//! counts for the time of its arrival, however long it has waited.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_model::ids::NodeId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::TrafficReport;

/// Further summaries are dropped. A fleet of 9,000 nodes sends this many in three seconds.
const MAX_QUEUED: usize = 8_192;
/// Readers get their turn after this many updates.
const MAX_BATCH: usize = 256;

/// The fleet's traffic and its queue. The thread ends when this is dropped.
pub(crate) struct TrafficIntake {
    queue: mpsc::Sender<Update>,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    traffic: Mutex<FleetTraffic>,
    /// Held while waiting for `traffic`, so that a busy thread cannot take that lock twice in a row.
    turn: Mutex<()>,
    relay_reports: Mutex<FleetTraffic>,
    queued: AtomicUsize,
    dropped: AtomicU64,
}

enum Update {
    Summary(Box<Arrival>),
    Forget(NodeId),
}

struct Arrival {
    node: NodeId,
    region: String,
    report: TrafficReport,
    at: Moment,
    /// The number of all summaries that were dropped before this one came.
    dropped_before: u64,
}

impl TrafficIntake {
    pub(crate) fn start() -> io::Result<TrafficIntake> {
        let (queue, updates) = mpsc::channel();
        let state = Arc::<State>::default();
        let of_thread = state.clone();
        std::thread::Builder::new()
            .name("tradewind-traffic".to_owned())
            .spawn(move || of_thread.run(&updates))?;
        Ok(TrafficIntake { queue, state })
    }

    /// Queues a summary, or drops it if the queue is full.
    pub(super) fn add(&self, node: &NodeId, region: &str, report: TrafficReport, at: Moment) {
        if self.state.queued.load(Relaxed) >= MAX_QUEUED {
            self.state.dropped.fetch_add(1, Relaxed);
            return;
        }
        let dropped_before = self.dropped();
        let arrival =
            Arrival { node: node.clone(), region: region.to_owned(), report, at, dropped_before };
        self.send(Update::Summary(Box::new(arrival)));
    }

    /// Forgets a node after its queued summaries, also if the queue is full.
    pub(super) fn forget(&self, node: &NodeId) {
        self.send(Update::Forget(node.clone()));
    }

    fn send(&self, update: Update) {
        self.state.queued.fetch_add(1, Relaxed);
        if self.queue.send(update).is_err() {
            self.state.dropped.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, FleetTraffic> {
        self.state.lock()
    }

    /// The nodes that report problems with relays. Writes read this copy, so that they wait for no reader.
    pub(crate) fn relay_reports(&self) -> MutexGuard<'_, FleetTraffic> {
        self.state.relay_reports.locked()
    }

    /// The number of summaries that have found the queue full.
    pub(crate) fn dropped(&self) -> u64 {
        self.state.dropped.load(Relaxed)
    }
}

impl State {
    fn lock(&self) -> MutexGuard<'_, FleetTraffic> {
        let _turn = self.turn.locked();
        self.traffic.locked()
    }

    fn run(&self, updates: &mpsc::Receiver<Update>) {
        let mut known_drops = 0;
        while let Ok(first) = updates.recv() {
            let mut traffic = self.lock();
            let mut drops = known_drops;

            for update in std::iter::once(first).chain(updates.try_iter()).take(MAX_BATCH) {
                self.queued.fetch_sub(1, Relaxed);
                let node = match update {
                    Update::Summary(arrival) => {
                        let Arrival { node, region, report, at, dropped_before } = *arrival;
                        drops = drops.max(dropped_before);
                        let outcomes = report.outcomes.as_ref();
                        let add =
                            || traffic.add_summary(&node, &region, &report.summary, outcomes, at);
                        // A panic has been printed, and must not end the telemetry of all nodes.
                        drop(catch_unwind(AssertUnwindSafe(add)));
                        node
                    }
                    Update::Forget(node) => {
                        traffic.forget(&node);
                        node
                    }
                };
                traffic.copy_relay_report(&node, &mut self.relay_reports.locked());
            }

            // The gap lies in this batch, or further back in the queue.
            if self.dropped.load(Relaxed) > known_drops {
                traffic.forget_usual_visitors();
            }
            known_drops = drops;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_engine::problems::lost_visitors::lost_visitors;
    use tradewind_model::reports::relay_problem::{RelayFault, RelayProblem};
    use tradewind_model::reports::traffic::{Requests, TrafficSummary};
    use tradewind_model::samples::{id, s};

    use super::*;

    fn add(intake: &TrafficIntake, node: &str, summary: TrafficSummary, second: u64) {
        let report = TrafficReport { summary, outcomes: None };
        intake.add(&NodeId::parse(node).unwrap(), node, report, s(second));
    }

    fn requests(answered: u64) -> TrafficSummary {
        let total = Requests { answered, failed: 0 };
        TrafficSummary { window: Duration::from_secs(1), total, ..Default::default() }
    }

    fn wait_until_empty(intake: &TrafficIntake) {
        while intake.state.queued.load(Relaxed) > 0 {
            std::thread::yield_now();
        }
        drop(intake.lock());
    }

    #[test]
    fn a_full_queue_drops_summaries_but_still_forgets_nodes() {
        let intake = TrafficIntake::start().unwrap();
        let reader = intake.lock();
        for _ in 0..MAX_QUEUED + 7 {
            add(&intake, "fra", requests(1), 1);
        }
        intake.forget(&NodeId::parse("fra").unwrap());
        assert_eq!(intake.dropped(), 7);

        drop(reader);
        wait_until_empty(&intake);
        let traffic = intake.lock();
        assert_eq!(traffic.recent(s(2)).0.requests.answered, MAX_QUEUED as u64);
        assert_eq!(traffic.nodes(s(2)).count(), 0);
    }

    #[test]
    fn visitors_count_as_lost_only_if_no_summaries_were_dropped() {
        for (is_overloaded, problems) in [(false, 1), (true, 0)] {
            let intake = TrafficIntake::start().unwrap();
            for second in 0..140 {
                let is_late = second >= 100;
                intake.state.dropped.fetch_add(u64::from(is_late && is_overloaded), Relaxed);
                add(&intake, "fra", requests(30), second);
                add(&intake, "iad", requests(if is_late { 1 } else { 30 }), second);
                wait_until_empty(&intake);
            }
            assert_eq!(lost_visitors(&mut intake.lock(), |_, _| false, s(140)).len(), problems);
        }
    }

    #[test]
    fn the_copy_of_a_relay_problem_ends_with_the_problem() {
        let intake = TrafficIntake::start().unwrap();
        let problem = RelayProblem::new(RelayFault::Unreachable, "iad", &id("shop"), &[]);
        for relay_problems in [vec![problem], Vec::new()] {
            let expected = relay_problems.len();
            add(&intake, "fra", TrafficSummary { relay_problems, ..requests(1) }, 1);
            wait_until_empty(&intake);
            assert_eq!(intake.relay_reports().nodes(s(1)).count(), expected);
        }
    }
}
