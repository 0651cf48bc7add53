//! Tracks the usage of fleet-wide rate limits, at this node and at the others.
//!
//! Invariant: each usage report is applied once, even if it arrives by several paths.

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tradewind_model::ids::NodeId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::rule::rate_limit::{OthersUsage, REPORT_DELAY_MAX, UsageReport};
use tradewind_monitor::traffic::usage::UsageGossip;
use tradewind_monitor::traffic::usage_delay::{NodeDelays, SenderDelay};
use tradewind_proxy::phases::rate_limit::limiter::RateLimiter;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::metric_text;

use super::levels_file::LevelsFile;
use crate::view::NodeView;

/// This node's state of the fleet-wide rate limits.
#[derive(Clone)]
pub(crate) struct NodeSharedLimits {
    node: NodeId,
    started: WallTime,
    pub(crate) clock: Clock,
    pub(crate) limiter: Arc<RateLimiter>,
    pub(crate) file: Arc<LevelsFile>,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    gossip: Arc<Mutex<UsageGossip>>,
    delays: Arc<Mutex<NodeDelays>>,
    /// Whether this node's last report went to its neighbours, and not to an orchestrator.
    is_known_to_peers: Arc<AtomicBool>,
}

/// Applies the usage reports that arrive on one stream from an orchestrator.
pub(crate) struct StreamLimits {
    limits: NodeSharedLimits,
    delay: Mutex<SenderDelay>,
}

impl NodeSharedLimits {
    /// Creates the state, and restores the buckets that an earlier process saved in the `data`
    /// directory.
    pub(crate) fn new(
        node: NodeId,
        data: &Path,
        clock: Clock,
        limiter: Arc<RateLimiter>,
        view: Arc<ArcSwap<NodeView>>,
    ) -> NodeSharedLimits {
        NodeSharedLimits {
            node,
            started: clock.wall(),
            clock,
            file: Arc::new(LevelsFile::open(data, limiter.clone(), clock)),
            limiter,
            view,
            gossip: Arc::default(),
            delays: Arc::default(),
            is_known_to_peers: Arc::default(),
        }
    }

    /// This node's new report, if there is one, and the reports of neighbours that it passes on.
    pub(crate) fn take_reports(&self) -> Vec<UsageReport> {
        let now = self.clock.now();
        let usage = self.limiter.report(self.deferring_nodes(), now);

        let mut gossip = self.gossip.locked();
        if !usage.is_empty() {
            let node = self.node.clone();
            let number = self.report_number(now);
            gossip.say(UsageReport { node, started: self.started.0, number, usage });
            self.is_known_to_peers.store(!self.follows(), Relaxed);
        }
        gossip.take()
    }

    /// The number of nodes that may defer slight usage, if this node is one of them.
    ///
    /// Only nodes without an orchestrator defer, because each of their reports travels over every link.
    /// They begin after their first report, so that all others count them.
    fn deferring_nodes(&self) -> Option<usize> {
        let may_defer = !self.follows() && self.is_known_to_peers.load(Relaxed);
        let neighbours = self.view.load().neighbours.len();
        may_defer.then(|| self.gossip.locked().reporting_nodes().max(neighbours + 1))
    }

    /// Processes usage reports from a neighbour, and returns the reports to send back.
    ///
    /// If this node follows an orchestrator, the reports are forwarded, and applied only when they
    /// come back from it. The neighbour then receives this node's own recent reports. Without an
    /// orchestrator, the reports are applied at once, and nothing is returned.
    pub(crate) fn receive_reports(&self, mut reports: Vec<UsageReport>) -> Vec<UsageReport> {
        let now = self.clock.now();
        reports.retain(|report| self.gossip.locked().heard(report));
        if !reports.is_empty() {
            self.limiter.used.notify_one();
        }

        if self.follows() {
            // Return only recent reports. The neighbour may already have received older ones from
            // its orchestrator.
            let oldest = self.report_number(now - REPORT_DELAY_MAX);
            let mut own = self.gossip.locked().own();
            own.retain(|report| report.number >= oldest);
            return own;
        }

        for mut report in reports {
            self.delays.locked().discount(&mut report, now);
            self.limiter.learn(&report.usage, now);
        }
        Vec::new()
    }

    pub(crate) fn for_stream(self) -> StreamLimits {
        StreamLimits { limits: self, delay: Mutex::default() }
    }

    pub(crate) fn follows(&self) -> bool {
        self.view.load().orchestrator.is_some()
    }

    /// Writes the metrics of rate limits as Prometheus text.
    pub(crate) fn write_metrics(&self, out: &mut String) {
        self.limiter.write_metrics(out);
        let dropped = self.limiter.dropped.load(Relaxed) + self.gossip.locked().dropped();
        metric_text::usage_dropped(dropped, out);
    }

    fn report_number(&self, at: Moment) -> u64 {
        self.started.0 + millis(at.since(Moment::START))
    }
}

impl StreamLimits {
    /// Applies the usage of other nodes, as reported by the orchestrator.
    pub(crate) fn learn(&self, mut others: OthersUsage) {
        let now = self.limits.clock.now();
        if let Some(uptime) = others.uptime {
            self.delay.locked().discount(&mut others.usage, uptime, now);
        }
        self.limits.limiter.learn(&others.usage, now);
    }
}
