//! The text output of `status --node`: the state and the problems of one node.

use tradewind_client::output;
use tradewind_client::propagation::span;
use tradewind_control::messages::peer::json::status::StatusDocument;
use tradewind_model::text::plural::plural;

use crate::cli::suggestions::addressed;

pub(super) fn text(status: &StatusDocument) -> String {
    let facts = [
        ("node", status.node.clone()),
        ("region", status.region.clone()),
        ("version", status.version.clone()),
        ("state", state(status).to_owned()),
        ("orchestrator", status.orchestrator.clone().unwrap_or_else(|| "none".to_owned())),
        ("rules", rules(status)),
        ("neighbours", status.neighbours.to_string()),
        ("requests", status.requests.to_string()),
    ];

    let facts = facts.iter().filter(|(_, value)| !value.is_empty());
    let facts = facts.map(|(name, value)| format!("{name:15}{value}"));
    output::lines(
        facts.chain(problems(status).iter().map(|it| format!("warning: {}", addressed(it)))),
    )
}

fn state(status: &StatusDocument) -> &'static str {
    if status.draining && status.drain_kept {
        "draining (persists across restarts)"
    } else if status.draining {
        "draining"
    } else if status.provisional {
        "provisional"
    } else {
        "in service"
    }
}

/// Summarises the rules of a node, such as `12 active, revision 48, 1 override`.
fn rules(status: &StatusDocument) -> String {
    let mut parts = vec![format!("{} active", status.rules.active)];
    parts.extend(status.active.as_ref().map(|at| format!("revision {}", at.revision)));
    if status.behind_ms > 0 {
        parts.push(format!("behind for {}", span(status.behind_ms)));
    }
    for (count, noun) in [(status.overrides, "override"), (status.overlays, "overlay")] {
        if count > 0 {
            parts.push(plural(count, noun));
        }
    }

    parts.join(", ")
}

fn problems(status: &StatusDocument) -> Vec<String> {
    let texts =
        [&status.alarm].into_iter().chain(&status.not_following).chain(&status.rules_missing);
    let mut problems: Vec<String> = texts.filter(|text| !text.is_empty()).cloned().collect();

    problems.extend(status.disk_trouble.iter().map(|why| format!("disk error: {why}")));
    problems
        .extend(status.rejected.iter().map(|it| format!("rule {} is rejected: {}", it.id, it.why)));
    problems.extend(status.unresolved.iter().map(|(url, why)| format!("{url}: {why}")));
    problems
}
