//! `status --node` for people: a few lines about one node, and what needs attention there.

use std::collections::BTreeMap;

use serde::Deserialize;
use tradewind_model::text::plural::plural;

use crate::console::output;
use crate::console::propagation::span;

/// The part of `GET /v1/status` that is shown. Earlier releases lack some fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct NodeStatus {
    node: String,
    region: String,
    version: String,
    active: Option<Position>,
    behind_ms: u64,
    orchestrator: Option<String>,
    provisional: bool,
    draining: bool,
    drain_kept: bool,
    rules: RuleCounts,
    overrides: u64,
    overlays: u64,
    neighbours: u64,
    requests: u64,
    rejected: Vec<RejectedRule>,
    alarm: Option<String>,
    not_following: Option<String>,
    rules_missing: Option<String>,
    disk_trouble: Option<String>,
    unresolved: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Position {
    revision: u64,
}

#[derive(Default, Deserialize)]
struct RuleCounts {
    active: u64,
}

#[derive(Deserialize)]
struct RejectedRule {
    id: String,
    why: String,
}

impl NodeStatus {
    /// A line for each fact, and one for each problem.
    pub(super) fn text(&self) -> String {
        let facts = [
            ("node", self.node.clone()),
            ("region", self.region.clone()),
            ("version", self.version.clone()),
            ("state", self.state().to_owned()),
            ("orchestrator", self.orchestrator.clone().unwrap_or_else(|| "none".to_owned())),
            ("rules", self.rules()),
            ("neighbours", self.neighbours.to_string()),
            ("requests", self.requests.to_string()),
        ];
        let facts = facts.iter().filter(|(_, value)| !value.is_empty());
        let facts = facts.map(|(name, value)| format!("{name:15}{value}"));
        output::lines(facts.chain(self.problems().iter().map(|it| format!("warning: {it}"))))
    }

    fn state(&self) -> &'static str {
        if self.drain_kept {
            "draining, also after a restart"
        } else if self.draining {
            "draining"
        } else if self.provisional {
            "provisional"
        } else {
            "in service"
        }
    }

    /// Such as `12 active, revision 48, 1 override`.
    fn rules(&self) -> String {
        let mut parts = vec![format!("{} active", self.rules.active)];
        parts.extend(self.active.as_ref().map(|at| format!("revision {}", at.revision)));
        if self.behind_ms > 0 {
            parts.push(format!("behind for {}", span(self.behind_ms)));
        }
        for (count, noun) in [(self.overrides, "override"), (self.overlays, "overlay")] {
            if count > 0 {
                parts.push(plural(count, noun));
            }
        }
        parts.join(", ")
    }

    fn problems(&self) -> Vec<String> {
        let texts = [&self.alarm, &self.not_following, &self.rules_missing].into_iter().flatten();
        let mut problems: Vec<String> = texts.filter(|text| !text.is_empty()).cloned().collect();
        problems.extend(self.disk_trouble.iter().map(|why| format!("the disk fails: {why}")));
        problems.extend(
            self.rejected.iter().map(|it| format!("rule {} is rejected: {}", it.id, it.why)),
        );
        problems.extend(self.unresolved.iter().map(|(url, why)| format!("{url}: {why}")));
        problems
    }
}
