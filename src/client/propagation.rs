//! Formats the propagation of a commit through the fleet, as text and as JSON.

use serde_json::{Value, json};

use super::output::lines;
use crate::api::{NodeRejection, NodeStatus, Propagation, RejectedRule};

pub fn propagation_text(state: &Propagation) -> String {
    // Say how many nodes have the commit, how fast they got it, and from where.
    let ms = |value: f64| format!("{} ms", value.round());
    let mut reached = format!("reached    {}/{}", state.reached, state.connected);
    if state.timed && state.reached > 0 {
        reached.push_str(&format!(
            "  p50 {}  p99 {}  last {} ({})",
            ms(state.p50_ms),
            ms(state.p99_ms),
            ms(state.last_ms),
            state.last_node
        ));
    }
    reached.push_str(&format!(
        "   {} from an orchestrator, {} from a neighbour",
        state.by_stream, state.by_peer
    ));

    // List the nodes that reject it, have not confirmed it, or cannot be reached.
    let mut text = vec![reached];
    for NodeRejection { node, rejected } in &state.rejections {
        let RejectedRule { id: rule, why, .. } = rejected.clone().unwrap_or_default();
        text.push(format!("rejected   {rule} at {node}: {why}"));
    }

    if !state.unconfirmed.is_empty() {
        let nodes = state.unconfirmed.join(", ");
        text.push(format!(
            "unconfirmed on {nodes}: delivered by a neighbour, activation not yet confirmed"
        ));
    }

    if !state.unreachable.is_empty() {
        let nodes: Vec<String> = state.unreachable.iter().map(unreachable_text).collect();
        let count = nodes.len();
        let known = if count == 1 { "node" } else { "nodes" };
        text.push(format!(
            "{count} known {known} unreachable: {} (will catch up after reconnecting)",
            nodes.join(", ")
        ));
    }

    lines(text)
}

fn unreachable_text(status: &NodeStatus) -> String {
    let node = &status.node;
    let seen = status.last_seen_ms_ago;
    match revision(status) {
        Some(at) => format!("{node} (last seen {}, revision {at})", ago(seen)),
        None => format!("{node} ({})", span(seen)),
    }
}

pub fn propagation_json(state: &Propagation) -> Value {
    let position = state.position.unwrap_or_default();
    let unreachable = state.unreachable.iter().map(|row| {
        json!({ "node": row.node, "lastSeenMs": row.last_seen_ms_ago, "revision": revision(row) })
    });
    let rejections = state.rejections.iter().map(|one| {
        let rejected = one.rejected.clone().unwrap_or_default();
        json!({ "node": one.node, "rule": rejected.id, "why": rejected.why })
    });

    let mut value = json!({
        "epoch": position.epoch,
        "revision": position.revision,
        "connected": state.connected,
        "reached": state.reached,
        "p50Ms": state.p50_ms,
        "p99Ms": state.p99_ms,
        "lastMs": state.last_ms,
        "lastNode": state.last_node,
        "byStream": state.by_stream,
        "byPeer": state.by_peer,
        "waiting": state.waiting,
        "unreachable": Value::from_iter(unreachable),
        "rejections": Value::from_iter(rejections),
    });

    if !state.unconfirmed.is_empty() {
        value["unconfirmed"] = json!(state.unconfirmed);
    }
    value
}

fn revision(node: &NodeStatus) -> Option<u64> {
    Some(node.report.as_ref()?.active?.revision)
}

/// Formats an age, as in `41 s ago`.
pub fn ago(ms: u64) -> String {
    format!("{} ago", span(ms))
}

/// Formats a duration, as in `41 s` or `3 h`.
pub fn span(ms: u64) -> String {
    match ms / 1000 {
        seconds if seconds < 120 => format!("{seconds} s"),
        seconds if seconds < 7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use tradewind_proto::v1::{Position, Report};

    use super::*;

    fn gone(node: &str, last_seen_ms_ago: u64, revision: Option<u64>) -> NodeStatus {
        let active = revision.map(|revision| Position { epoch: 1, revision, fleet: 0 });
        let report = Some(Report { active, ..Report::default() });
        NodeStatus { node: node.to_string(), last_seen_ms_ago, report, ..NodeStatus::default() }
    }

    #[test]
    fn propagation_summary_matches_documented_format() {
        let state = Propagation {
            connected: 1000,
            reached: 1000,
            p50_ms: 43.2,
            p99_ms: 140.4,
            last_ms: 211.9,
            last_node: "sin4".to_string(),
            by_stream: 971,
            by_peer: 29,
            unreachable: vec![gone("gru2", 41_000, Some(47002)), gone("syd9", 10_800_000, None)],
            timed: true,
            ..Propagation::default()
        };
        let expected = [
            "reached    1000/1000  p50 43 ms  p99 140 ms  last 212 ms (sin4)",
            "   971 from an orchestrator, 29 from a neighbour\n",
            "2 known nodes unreachable: gru2 (last seen 41 s ago, revision 47002), ",
            "syd9 (3 h) (will catch up after reconnecting)",
        ];
        assert_eq!(propagation_text(&state), expected.concat());
    }
}
