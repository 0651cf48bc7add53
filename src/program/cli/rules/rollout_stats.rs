//! A rollout and the stats of its two versions, as JSON and as rows of a table.

use serde::Serialize;
use serde_json::{Value, json};
use tradewind_client::api::{RequestCounts, RolloutComparison, RolloutGroup, RolloutStatus};
use tradewind_model::reports::traffic::share;

/// The request counts and latencies of the nodes that run one version, over one period.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionStats {
    requests: u64,
    failed: u64,
    p50_ms: f64,
    p99_ms: f64,
}

pub(super) fn rollout_json(rollout: &RolloutStatus) -> Value {
    let group = |group: Option<RolloutGroup>| {
        let group = group.unwrap_or_default();
        let [now, before] = now_and_before(&group);
        json!({ "nodes": group.nodes, "now": now, "before": before })
    };
    let comparisons = rollout
        .comparisons
        .iter()
        .map(|one| json!({ "rule": one.rule, "new": group(one.new), "old": group(one.old) }));

    json!({
        "id": rollout.id,
        "rules": rollout.rules,
        "state": rollout.state,
        "detail": rollout.detail,
        "stages": rollout.stages,
        "stage": rollout.stage,
        "stageNumber": rollout.stage_number,
        "beganMs": rollout.began_ms,
        "changedMs": rollout.changed_ms,
        "author": rollout.author,
        "message": rollout.message,
        "nodesNew": rollout.nodes_new,
        "nodesOld": rollout.nodes_old,
        "comparisons": Value::from_iter(comparisons),
        "unclear": rollout.unclear,
    })
}

/// Returns two table rows for each version: the current stats of its nodes, and the earlier stats
/// of the same nodes.
pub(super) fn stats_rows(one: &RolloutComparison) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (version, group) in [("new", one.new), ("old", one.old)] {
        let group = group.unwrap_or_default();
        for (time, stats) in ["", ", before"].iter().zip(now_and_before(&group)) {
            let cell = |value: f64, unit: &str| match stats.requests {
                0 => "-".to_owned(),
                _ => format!("{value:.1} {unit}"),
            };
            rows.push(vec![
                one.rule.clone(),
                format!("{version}{time}"),
                group.nodes.to_string(),
                stats.requests.to_string(),
                cell(share(stats.failed, stats.requests) * 100.0, "%"),
                cell(stats.p50_ms, "ms"),
                cell(stats.p99_ms, "ms"),
            ]);
        }
    }
    rows
}

fn now_and_before(group: &RolloutGroup) -> [VersionStats; 2] {
    let stats = |counts: Option<RequestCounts>, p50_ms, p99_ms| {
        let RequestCounts { answered: requests, failed } = counts.unwrap_or_default();
        VersionStats { requests, failed, p50_ms, p99_ms }
    };
    [
        stats(group.requests, group.p50_ms, group.p99_ms),
        stats(group.requests_before, group.p50_ms_before, group.p99_ms_before),
    ]
}
