//! Sends each node how much of the fleet-wide rate limits the other nodes have used.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, broadcast};
use tokio_util::sync::CancellationToken;
use tradewind_model::ids::NodeId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::rule::rate_limit::{OthersUsage, UsageReport};
use tradewind_monitor::traffic::usage::{SeenReports, UsageSums};
use tradewind_monitor::traffic::usage_delay::NodeDelays;
use tradewind_telemetry::clock::Clock;

/// Collects the usage reports of nodes, and broadcasts their sums.
pub(crate) struct UsageAggregator {
    collected: Mutex<Collected>,
    changed: Notify,
    sums: broadcast::Sender<Arc<TimedSums>>,
    /// The number of admitted requests whose usage did not fit into the messages to nodes.
    pub(crate) dropped: AtomicU64,
}

#[derive(Default)]
struct Collected {
    seen: SeenReports,
    delays: NodeDelays,
    sums: UsageSums,
}

/// The sums of one interval, and when it ended.
pub(crate) struct TimedSums {
    sums: UsageSums,
    at: Moment,
}

impl Default for UsageAggregator {
    fn default() -> UsageAggregator {
        UsageAggregator {
            collected: Mutex::default(),
            changed: Notify::new(),
            sums: broadcast::Sender::new(MAX_QUEUED_SUMS),
            dropped: AtomicU64::new(0),
        }
    }
}

impl UsageAggregator {
    /// Adds usage reports of nodes. Duplicates are ignored.
    pub(crate) fn add_reports(&self, reports: Vec<UsageReport>, now: Moment) {
        let mut collected = self.collected();
        for mut report in reports {
            if collected.seen.is_new(&report) {
                collected.delays.discount(&mut report, now);
                collected.sums.add(report);
            }
        }
        self.changed.notify_one();
    }

    /// Drops what is known about the reports of a node that has left the fleet.
    pub(crate) fn forget(&self, node: &NodeId) {
        let mut collected = self.collected();
        collected.seen.forget(node);
        collected.delays.forget(node);
    }

    /// Subscribes to the sums, which are sent about ten times a second while there is usage.
    pub(crate) fn listen(&self) -> broadcast::Receiver<Arc<TimedSums>> {
        self.sums.subscribe()
    }

    fn collected(&self) -> MutexGuard<'_, Collected> {
        self.collected.locked()
    }
}

/// Broadcasts the summed usage to the streams of nodes, until the orchestrator stops.
pub(crate) async fn run(limits: Arc<UsageAggregator>, clock: Clock, stopping: CancellationToken) {
    loop {
        tokio::select! {
            () = limits.changed.notified() => {}
            () = stopping.cancelled() => return,
        }

        tokio::time::sleep(SUM_INTERVAL).await;
        let mut sums = std::mem::take(&mut limits.collected().sums);
        limits.dropped.fetch_add(sums.keep_heaviest(), Relaxed);
        if !sums.is_empty() {
            // Ignore the error, which only means that no node is connected.
            let _ = limits.sums.send(Arc::new(TimedSums { sums, at: clock.now() }));
        }
    }
}

/// Builds the message for one node with the usage of all other nodes. Returns `None` if they have
/// used nothing.
pub(crate) fn for_node(timed: &TimedSums, node: &NodeId) -> Option<FromOrchestrator> {
    let usage = timed.sums.without(node);
    let uptime = Some(timed.at.since(Moment::START));
    (!usage.is_empty()).then(|| FromOrchestrator::Usage(OthersUsage { usage, uptime }))
}

/// The time over which reports are summed up.
const SUM_INTERVAL: Duration = Duration::from_millis(100);
/// How many sums are queued for a slow node before it misses some.
const MAX_QUEUED_SUMS: usize = 32;
