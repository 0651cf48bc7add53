//! The thread that owns the fleet's traffic statistics.
//!
//! Streams only queue their summaries, so telemetry delays no write, delta or health check. A
//! summary is recorded with its time of arrival, however long it was queued. Readers get snapshots,
//! so they block neither the summaries nor each other.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use tradewind_model::ids::NodeId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::rule::ports::NamedPort;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;

/// The capacity of the queue, in places. A small summary takes one place, and is dropped if the
/// queue is full. The largest fleet sends this many summaries in a few seconds.
const MAX_QUEUED: usize = 8_192;
/// The number of rules for which a summary takes one extra place in the queue. Weighting summaries
/// by size keeps the queue below about 150 MB.
const RULES_PER_PLACE: usize = 32;

/// The fleet's traffic and its queue. The thread ends when this is dropped.
pub(crate) struct TrafficIntake {
    queue: mpsc::Sender<Update>,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    relay_reports: Mutex<FleetTraffic>,
    queued: AtomicUsize,
    dropped: AtomicU64,
}

enum Update {
    Summary(Box<QueuedSummary>),
    Forget(NodeId),
    Change(Box<dyn FnOnce(&mut FleetTraffic) + Send>),
    Snapshot(mpsc::SyncSender<Arc<FleetTraffic>>),
}

struct QueuedSummary {
    node: NodeId,
    region: String,
    ports: Vec<NamedPort>,
    report: TrafficSummary,
    at: Moment,
    /// The total number of dropped summaries at the time when this summary arrived.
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
    pub(super) fn add(
        &self,
        node: &NodeId,
        region: &str,
        ports: Vec<NamedPort>,
        report: TrafficSummary,
        at: Moment,
    ) {
        if self.state.queued.load(Relaxed) >= MAX_QUEUED {
            self.state.dropped.fetch_add(1, Relaxed);
            return;
        }

        let dropped_before = self.dropped();
        let arrival = QueuedSummary {
            node: node.clone(),
            region: region.to_owned(),
            ports,
            report,
            at,
            dropped_before,
        };
        self.send(Update::Summary(Box::new(arrival)));
    }

    /// Forgets a node once its queued summaries are processed. This works even if the queue is
    /// full.
    pub(super) fn forget(&self, node: &NodeId) {
        self.send(Update::Forget(node.clone()));
    }

    fn send(&self, update: Update) {
        self.state.queued.fetch_add(update.places(), Relaxed);
        if self.queue.send(update).is_err() {
            self.state.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Applies a change to the traffic once the queued summaries are processed.
    pub(crate) fn change(&self, change: impl FnOnce(&mut FleetTraffic) + Send + 'static) {
        self.send(Update::Change(Box::new(change)));
    }

    /// Waits for the queued summaries, and returns a snapshot of the traffic. Holding the snapshot
    /// costs memory, because rows that change meanwhile are copied.
    pub(super) fn snapshot(&self) -> Arc<FleetTraffic> {
        let (reply, snapshot) = mpsc::sync_channel(1);
        self.send(Update::Snapshot(reply));
        snapshot.recv().unwrap_or_default()
    }

    /// Returns a copy of the traffic that has only the nodes' reports of relay problems. Writes of
    /// rules read this copy, so that they need not wait for queued summaries.
    pub(crate) fn relay_reports(&self) -> MutexGuard<'_, FleetTraffic> {
        self.state.relay_reports.locked()
    }

    /// The number of summaries that were dropped because the queue was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.state.dropped.load(Relaxed)
    }
}

impl Update {
    /// The number of places that this update takes in the queue.
    fn places(&self) -> usize {
        let Update::Summary(arrival) = self else { return 1 };
        1 + arrival.report.traffic().count() / RULES_PER_PLACE
    }
}

impl State {
    fn run(&self, updates: &mpsc::Receiver<Update>) {
        let mut traffic = Arc::<FleetTraffic>::default();
        // Track dropped summaries. `passed_drops` is how many were dropped before the latest
        // processed summary arrived. `known_drops` is the value that it had at the last snapshot.
        let mut passed_drops = 0;
        let mut known_drops = 0;

        for update in updates {
            self.queued.fetch_sub(update.places(), Relaxed);
            match update {
                Update::Summary(arrival) => {
                    passed_drops = arrival.dropped_before.max(passed_drops);
                    self.add(&arrival, Arc::make_mut(&mut traffic));
                }
                Update::Forget(node) => {
                    Arc::make_mut(&mut traffic).forget(&node);
                    self.relay_reports.locked().forget(&node);
                }
                Update::Change(change) => change(Arc::make_mut(&mut traffic)),
                Update::Snapshot(reply) => {
                    // Reset the baseline of client traffic if more summaries were dropped. They
                    // leave a gap in the stats, which may still lie ahead in the queue.
                    if self.dropped.load(Relaxed) > known_drops {
                        Arc::make_mut(&mut traffic).reset_request_rates();
                    }
                    known_drops = passed_drops;
                    drop(reply.send(traffic.clone()));
                }
            }
        }
    }

    fn add(&self, arrival: &QueuedSummary, traffic: &mut FleetTraffic) {
        let QueuedSummary { node, region, ports, report, at, .. } = arrival;
        let add = || traffic.add_summary(node, region, report, *at);
        // Catch a panic, so that one summary cannot end the telemetry of all nodes. The panic hook
        // has already printed it.
        drop(catch_unwind(AssertUnwindSafe(add)));
        traffic.set_ports(node, ports);
        traffic.copy_relay_report(node, &mut self.relay_reports.locked());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use tradewind_model::reports::relay_problem::{RelayFault, RelayProblem};
    use tradewind_model::reports::traffic::Requests;
    use tradewind_model::samples::{id, s};
    use tradewind_monitor::problems::lost_clients::lost_clients;
    use tradewind_monitor::traffic::overview::{Overview, Rules};

    use super::*;

    fn add(intake: &TrafficIntake, node: &str, report: TrafficSummary, second: u64) {
        intake.add(&NodeId::parse(node).unwrap(), node, Vec::new(), report, s(second));
    }

    fn requests(answered: u64) -> TrafficSummary {
        let total = Requests { answered, failed: 0 };
        TrafficSummary { window: Duration::from_secs(1), total, ..Default::default() }
    }

    fn answered(traffic: &FleetTraffic) -> u64 {
        Overview::of_rules(traffic, &Rules::new(), s(2)).requests.answered
    }

    #[test]
    fn traffic_snapshot_is_unaffected_by_later_reports() {
        let intake = TrafficIntake::start().unwrap();
        add(&intake, "fra", requests(1), 1);
        let first = intake.snapshot();
        add(&intake, "fra", requests(2), 1);

        assert_eq!(answered(&intake.snapshot()), 3);
        assert_eq!(answered(&first), 1);
        assert_eq!(first.nodes(s(2)).next().unwrap().1.requests.answered, 1);
    }

    #[test]
    fn full_report_queue_drops_summaries_but_not_node_removals() {
        let intake = TrafficIntake::start().unwrap();
        let pause = Arc::new(std::sync::Barrier::new(2));
        let of_thread = pause.clone();
        intake.change(move |_| {
            of_thread.wait();
            of_thread.wait();
        });
        pause.wait();
        for _ in 0..MAX_QUEUED + 7 {
            add(&intake, "fra", requests(1), 1);
        }
        intake.forget(&NodeId::parse("fra").unwrap());
        assert_eq!(intake.dropped(), 7);

        pause.wait();
        let traffic = intake.snapshot();
        assert_eq!(answered(&traffic), MAX_QUEUED as u64);
        assert_eq!(traffic.nodes(s(2)).count(), 0);
    }

    #[test]
    fn dropped_reports_are_not_mistaken_for_lost_clients() {
        for (is_overloaded, problems) in [(false, 1), (true, 0)] {
            let intake = TrafficIntake::start().unwrap();
            for second in 0..140 {
                let is_late = second >= 100;
                intake.state.dropped.fetch_add(u64::from(is_late && is_overloaded), Relaxed);
                add(&intake, "fra", requests(30), second);
                add(&intake, "iad", requests(if is_late { 1 } else { 30 }), second);
                intake.snapshot();
            }
            assert_eq!(lost_clients(&intake.snapshot(), &BTreeSet::new(), s(140)).len(), problems);
        }
    }

    #[test]
    fn relay_problem_clears_when_no_longer_reported() {
        let intake = TrafficIntake::start().unwrap();
        let problem = RelayProblem::new(RelayFault::Unreachable, "iad", &id("shop"), &[]);
        for relay_problems in [vec![problem], Vec::new()] {
            let expected = relay_problems.len();
            add(&intake, "fra", TrafficSummary { relay_problems, ..requests(1) }, 1);
            intake.snapshot();
            assert_eq!(intake.relay_reports().nodes(s(1)).count(), expected);
        }
    }
}
