//! Metrics of the node's control plane in Prometheus text format.
//!
//! Counts events, and reads gauges from the published view at each scrape.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::reports::latency::LatencyInfoRow;
use tradewind_replication::config::Status;
use tradewind_replication::effects::Event;
use tradewind_telemetry::histogram;
use tradewind_telemetry::histogram::{FROM_A_MILLISECOND, Histogram};
use tradewind_telemetry::metric_text::{samples, value};

use crate::activation::Activator;
use crate::peers::bytes::PeerBytes;
use crate::view::NodeView;

/// Counters and histograms of the control plane.
#[derive(Debug)]
pub(crate) struct NodeMetrics {
    deltas: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    refused: Mutex<BTreeMap<&'static str, u64>>,
    by_stream: Histogram<14>,
    by_peer: Histogram<14>,
    pub(crate) peer_bytes: PeerBytes,
}

impl Default for NodeMetrics {
    fn default() -> NodeMetrics {
        NodeMetrics {
            deltas: Mutex::default(),
            refused: Mutex::default(),
            by_stream: Histogram::new(&FROM_A_MILLISECOND),
            by_peer: Histogram::new(&FROM_A_MILLISECOND),
            peer_bytes: PeerBytes::default(),
        }
    }
}

impl NodeMetrics {
    pub(crate) fn count(&self, event: &Event) {
        match event {
            Event::Applied { path, replaced, .. } => {
                let result = if *replaced { "replaced" } else { "applied" };
                let mut deltas = self.deltas.locked();
                *deltas.entry((path.as_str(), result)).or_default() += 1;
            }
            Event::Refused { reason, .. } => {
                let mut refused = self.refused.locked();
                *refused.entry(reason).or_default() += 1;
            }
            _ => {}
        }
    }

    /// Records the propagation time of the changes that became active after position `before`.
    /// Rules loaded from disk are ignored.
    pub(crate) fn observe_propagation(
        &self,
        before: Option<Position>,
        status: &Status,
        now: WallTime,
    ) {
        let (Some(before), Some(active)) = (before, status.active) else { return };
        let histogram = match status.path {
            Path::Stream => &self.by_stream,
            Path::Peer => &self.by_peer,
            Path::Disk => return,
        };
        if before >= active || before.epoch != active.epoch {
            return;
        }

        let changed = status.rule_set.ledger.iter().flat_map(|l| l.changed_after(before.revision));
        for record in changed.take_while(|record| record.revision <= active.revision) {
            histogram.observe(Duration::from_millis(now.0.saturating_sub(record.changed.0)));
        }
    }

    /// Writes these metrics, and gauges from the view and the targets' latencies.
    pub(crate) fn write(
        &self,
        view: &NodeView,
        activator: &Activator,
        rows: &[LatencyInfoRow],
        now: Moment,
        out: &mut String,
    ) {
        // Count the applied and the refused rule changes.
        let deltas = self.deltas.locked();
        let deltas = deltas
            .iter()
            .map(|((path, result), count)| ([("path", path), ("result", result)], count));
        samples("tradewind_deltas_total", "counter", "Rule changes received.", deltas, out);

        let refused = self.refused.locked();
        let refused = refused.iter().map(|(reason, count)| ([("reason", reason)], count));
        let help = "Rule changes that failed verification.";
        samples("tradewind_verification_failures_total", "counter", help, refused, out);

        // Add how long changes take to arrive and to activate.
        let help =
            "Time from writing a rule change to activating it on this node, including clock skew.";
        let series =
            [(&[("path", "stream")][..], &self.by_stream), (&[("path", "peer")], &self.by_peer)];
        histogram::write("tradewind_rule_propagation_seconds", help, &series, out);

        let help = "Time taken to activate a set of rule changes on this node.";
        let series = [(&[][..], &*activator.duration)];
        histogram::write("tradewind_apply_duration_seconds", help, &series, out);

        self.peer_bytes.write(out);
        write_rules(view, activator, now, out);

        // Add the latencies of neighbours and targets.
        let rtts = view.neighbours.iter().filter_map(|neighbour| {
            let node = neighbour.card.node.as_ref()?;
            Some(([("peer", node.as_str())], neighbour.rtt?.as_secs_f64()))
        });
        samples(
            "tradewind_peer_rtt_seconds",
            "gauge",
            "Round-trip time to a neighbour.",
            rtts,
            out,
        );

        let latencies = rows.iter().map(|row| {
            (
                [("target", row.target.as_str()), ("source", row.source.as_str())],
                row.latency_ms / 1e3,
            )
        });
        let help = "Estimated response time of the target.";
        samples("tradewind_target_latency_seconds", "gauge", help, latencies, out);
    }
}

fn write_rules(view: &NodeView, activator: &Activator, now: Moment, out: &mut String) {
    let status = &view.status;

    let (active, elsewhere, rejected) = activator.counts();
    let rules = [("active", active), ("not_here", elsewhere), ("rejected", rejected)];
    let rules = rules.map(|(state, count)| ([("state", state)], count));
    samples("tradewind_rules", "gauge", "Number of rules on this node, by state.", rules, out);

    let revisions = [("active", status.active), ("known", status.known)];
    let revisions =
        revisions.map(|(kind, at)| ([("kind", kind)], at.map_or(0, |at| at.revision.0)));
    let help = "Active and latest known revisions of the rule ledger.";
    samples("tradewind_ledger_revision", "gauge", help, revisions, out);

    let overrides = status.rule_set.overrides.len();
    value(
        "tradewind_overrides",
        "gauge",
        "Number of rules written directly to nodes.",
        overrides,
        out,
    );

    let behind = match status.behind {
        Duration::ZERO => Duration::ZERO,
        behind => behind + now.since(view.at),
    };
    let help = "How long this node has been behind the latest known rule revision.";
    value("tradewind_lag_seconds", "gauge", help, behind.as_secs_f64(), out);

    let feeds = [FeedState::Live, FeedState::Lagging, FeedState::Lost];
    let feeds = feeds.map(|feed| ([("state", feed.as_str())], u8::from(status.feed == feed)));
    samples(
        "tradewind_feed_state",
        "gauge",
        "State of the update stream from the orchestrator.",
        feeds,
        out,
    );
}
