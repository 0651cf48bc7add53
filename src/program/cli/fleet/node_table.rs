//! The nodes in `status`, as a table and as JSON.

use serde_json::{Value, json};
use tradewind_client::api::{NodeStatus, Report};
use tradewind_client::output;
use tradewind_client::propagation::{ago, span};
use tradewind_monitor::fleet::node_state::NodeState;
use tradewind_monitor::fleet::node_state::NodeState::{Draining, Gone, Live, ShutDown, Silent};

use crate::cli::suggestions::addressed;

/// A report younger than this is shown as `now`. Nodes report once a second.
const JUST_NOW_MS: u64 = 2_500;

/// A table column: its heading, and a function that formats the cell from a node and its last
/// report.
type Column = (&'static str, fn(&NodeStatus, &Report) -> String);

const COLUMNS: &[Column] = &[
    ("NODE", |node, _| node.node.clone()),
    ("REGION", |node, _| node.region.clone()),
    ("STATE", |node, _| state(node)),
    ("REVISION", |_, report| report.active.map_or("-".to_owned(), |at| at.revision.to_string())),
    ("BEHIND", |node, _| behind(node)),
    ("REJECTED", |_, report| unless_zero(report.rejected.len() as u64)),
    ("OVERRIDES", |_, report| unless_zero(report.overrides)),
    ("REQUESTS", |node, report| {
        if node.fed_by.is_empty() { unless_zero(report.requests) } else { "unknown".to_owned() }
    }),
    ("SEEN", |node, _| match node.last_seen_ms_ago {
        ms if node.connected && ms < JUST_NOW_MS => "now".to_owned(),
        ms => ago(ms),
    }),
    ("VERSION", |node, _| node.program_version.clone()),
    ("RELAY", |node, _| node.relay_address.clone()),
    ("PORTS", |_, report| report.ports.join(", ")),
];

pub(super) fn table(nodes: &[&NodeStatus]) -> String {
    let headings: Vec<&str> = COLUMNS.iter().map(|(heading, _)| *heading).collect();
    let rows = nodes.iter().map(|node| {
        let report = node.report.clone().unwrap_or_default();
        COLUMNS.iter().map(|(_, cell)| cell(node, &report)).collect()
    });
    output::table(&headings, rows.collect())
}

pub(super) fn row_json(node: &NodeStatus) -> Value {
    let report = node.report.clone().unwrap_or_default();
    let rejected = report.rejected.iter();
    let rejected = rejected.map(|it| json!({ "id": it.id, "version": it.version, "why": it.why }));

    let mut row = json!({
        "node": node.node,
        "region": node.region,
        "peerAddress": node.peer_address,
        "trafficAddresses": node.traffic_addresses,
        "connected": node.connected,
        "lastSeenMs": node.last_seen_ms_ago,
        "behindMs": node.behind_ms,
        "activeRevision": report.active.map(|at| at.revision),
        "feed": report.feed,
        "rejected": Value::from_iter(rejected),
        "overrides": report.overrides,
        "draining": report.draining,
        "requests": report.requests,
        "alarm": report.alarm,
        "state": node.state,
        "detail": node.detail,
        "next": addressed(&node.next),
        "programVersion": node.program_version,
        "ruleFormat": node.rule_format,
        "relayAddress": node.relay_address,
    });

    if !report.ports.is_empty() {
        row["ports"] = json!(report.ports);
    }
    if !node.group.is_empty() {
        row["group"] = json!(node.group);
    }
    if let Some(indirect) = &node.sighting {
        row["fedBy"] = json!(node.fed_by);
        row["confirmed"] = json!(indirect.confirmed);
    }

    row
}

/// Whether the node is a member of a group and is silent or gone. For a group, losing a member is
/// not a problem by itself.
pub(super) fn is_lost(node: &NodeStatus) -> bool {
    let is_missing = matches!(NodeState::parse(&node.state), Some(Gone | Silent));
    !node.group.is_empty() && node.fed_by.is_empty() && is_missing
}

/// Whether `status` omits the node from the table of nodes, because the row of its group covers it.
pub(super) fn is_summarised(node: &NodeStatus) -> bool {
    let is_well = matches!(NodeState::parse(&node.state), Some(Live | Draining | ShutDown));
    !node.group.is_empty() && is_well || is_lost(node)
}

fn state(node: &NodeStatus) -> String {
    match &node.sighting {
        None => node.state.clone(),
        Some(indirect) if indirect.confirmed => format!("fed by {}", node.fed_by),
        Some(_) => format!("fed by {}, unconfirmed", node.fed_by),
    }
}

/// Formats how long a node has lacked the newest revision. Shows a dash for a stopped node.
fn behind(node: &NodeStatus) -> String {
    let has_stopped =
        matches!(NodeState::parse(&node.state), Some(Gone | ShutDown)) && node.fed_by.is_empty();
    match node.behind_ms {
        ms if ms == 0 || has_stopped => "-".to_owned(),
        ms @ ..10_000 => format!("{ms} ms"),
        ms => span(ms),
    }
}

fn unless_zero(count: u64) -> String {
    if count == 0 { "-".to_owned() } else { count.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_table_formats_lag_and_omits_it_for_stopped_nodes() {
        for (state, behind_ms, shown) in [
            ("live", 0, "-"),
            ("behind", 1_200, "1200 ms"),
            ("silent", 115_022, "115 s"),
            ("gone", 115_022, "-"),
            ("shut_down", 115_022, "-"),
        ] {
            let node = NodeStatus { state: state.to_owned(), behind_ms, ..NodeStatus::default() };
            assert_eq!(behind(&node), shown, "{state}");
        }
    }
}
