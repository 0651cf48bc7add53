//! What needs attention in a fleet, as a list for people and programs; here what nodes show.
//!
//! Pure. The same problem at several nodes is one entry. Cost: O(nodes), and text only where
//! something is wrong.

use std::collections::BTreeMap;

use tradewind_model::ids::{NodeId, Revision, RuleId, Version};
use tradewind_model::moment::Moment;

use super::followers::{Follower, Followers};
use super::next_command::next_command;
use super::node_state::{Condition, NodeState, Observation, Severity, conditions, correct, reason};

/// Something that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// How much it matters.
    pub severity: Severity,
    /// A stable word, such as `node_gone`.
    pub kind: &'static str,
    /// The node, where it is about one.
    pub node: Option<NodeId>,
    /// The region, where it is about one.
    pub region: Option<String>,
    /// The rule, where it is about one.
    pub rule: Option<RuleId>,
    /// The URL of the target, where it is about one.
    pub target: Option<String>,
    /// The commit that caused it, where that is known.
    pub revision: Option<Revision>,
    /// Since when, where that is known.
    pub since: Option<Moment>,
    /// Subject, cause and evidence, for people.
    pub text: String,
    /// What to do about it, for people; may be empty.
    pub next: String,
}

impl Problem {
    /// One that is about nothing in particular; fields say more.
    pub fn new(severity: Severity, kind: &'static str, text: String, next: String) -> Problem {
        let (node, region, rule, target, since) = (None, None, None, None, None);
        Problem { severity, kind, node, region, rule, target, revision: None, since, text, next }
    }

    /// The command in the next step, ready for a shell, if there is exactly one.
    pub fn command(&self) -> Option<String> {
        next_command(&self.next)
    }

    /// Text and next step on one line.
    pub fn line(&self) -> String {
        match self.next.as_str() {
            "" => self.text.clone(),
            next => format!("{}; next: {next}", self.text),
        }
    }
}

/// Nodes that share a problem.
struct Shared<'a> {
    nodes: Vec<&'a Follower>,
    severity: Severity,
    since: Option<Moment>,
    why: String,
    next: String,
}

/// Everything that is wrong with nodes, in no particular order.
pub fn node_problems(followers: &Followers, seen: &Observation) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut alike: BTreeMap<(NodeState, String), Shared<'_>> = BTreeMap::new();
    let mut rejected: BTreeMap<(&RuleId, Version), Shared<'_>> = BTreeMap::new();
    for follower in followers.iter() {
        for condition in conditions(follower, seen) {
            if condition.state == NodeState::Live {
                problems.extend(lagging(follower));
            }
            let Some(severity) = condition.state.severity() else { continue };
            if seen.fed(follower, condition.state).is_some_and(|fed| !fed.is_stuck()) {
                let problem = of_one(follower, Severity::Warning, condition);
                problems.push(Problem { kind: "node_fed_by_neighbour", ..problem });
                continue;
            }
            match condition.state {
                // The problems of its group include it.
                state if seen.has_lost(follower, state) => {}
                NodeState::Rejecting => note_rejected(&mut rejected, follower, severity),
                NodeState::Alarm | NodeState::NoNeighbours => {
                    let key = (condition.state, condition.detail.clone());
                    let Condition { detail: why, next, since, .. } = condition;
                    let first = Shared { nodes: Vec::new(), severity, since, why, next };
                    let shared = alike.entry(key).or_insert(first);
                    shared.nodes.push(follower);
                    shared.since = earlier(shared.since, since);
                }
                _ => problems.push(of_one(follower, severity, condition)),
            }
        }
    }
    problems.extend(alike.into_iter().map(|((state, _), shared)| {
        let text = format!("{}: {}", names(&shared.nodes), shared.why);
        shared.problem(state, text)
    }));
    problems.extend(rejected.into_iter().map(|((id, version), shared)| {
        let (at, why) = (names(&shared.nodes), &shared.why);
        let text = format!("rule {id} v{} is rejected at {at}: {why}", version.get());
        Problem { rule: Some(id.clone()), ..shared.problem(NodeState::Rejecting, text) }
    }));
    problems
}

/// A node that is up to date although its stream is slow.
fn lagging(follower: &Follower) -> Option<Problem> {
    let condition = Condition {
        state: NodeState::Live,
        since: Some(follower.lags_since()?),
        detail: "its stream lags, so it gets new rules from its neighbours".to_owned(),
        next: "check its network to the orchestrator".to_owned(),
    };
    Some(Problem {
        kind: "node_fed_by_neighbour",
        ..of_one(follower, Severity::Warning, condition)
    })
}

fn note_rejected<'a>(
    rejected: &mut BTreeMap<(&'a RuleId, Version), Shared<'a>>,
    follower: &'a Follower,
    severity: Severity,
) {
    let (since, format) = (follower.since.rejecting, follower.hello.rule_format);
    for one in follower.rejected().iter().take(REJECTED) {
        let shared = rejected.entry((&one.id, one.version)).or_insert_with(|| Shared {
            nodes: Vec::new(),
            severity,
            since,
            why: reason(one, format).to_owned(),
            next: correct(one, format),
        });
        shared.nodes.push(follower);
        shared.since = earlier(shared.since, since);
    }
}

fn of_one(follower: &Follower, severity: Severity, condition: Condition) -> Problem {
    let Condition { state, detail, next, since } = condition;
    let hello = &follower.hello;
    Problem {
        node: Some(hello.node.clone()),
        region: region_of(follower),
        since,
        ..Problem::new(severity, kind(state), format!("{}: {detail}", hello.node), next)
    }
}

impl Shared<'_> {
    fn problem(&self, state: NodeState, text: String) -> Problem {
        let only = Some(&self.nodes).filter(|nodes| nodes.len() == 1).map(|nodes| nodes[0]);
        Problem {
            node: only.map(|follower| follower.hello.node.clone()),
            region: only.and_then(region_of),
            since: self.since,
            ..Problem::new(self.severity, kind(state), text, self.next.clone())
        }
    }
}

fn region_of(follower: &Follower) -> Option<String> {
    Some(follower.hello.region.clone()).filter(|region| !region.is_empty())
}

fn names(nodes: &[&Follower]) -> String {
    let nodes: Vec<&str> = nodes.iter().map(|follower| follower.hello.node.as_str()).collect();
    named(&nodes, "nodes")
}

/// `fra1`, or `9 nodes (fra1, fra2, fra3 and 6 more)`.
pub fn named(all: &[&str], what: &str) -> String {
    let first = || all.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
    match (all.len(), all.len().saturating_sub(NAMED)) {
        (1, _) => first(),
        (count, 0) => format!("{count} {what} ({})", first()),
        (count, more) => format!("{count} {what} ({} and {more} more)", first()),
    }
}

fn earlier(one: Option<Moment>, other: Option<Moment>) -> Option<Moment> {
    one.into_iter().chain(other).min()
}

fn kind(state: NodeState) -> &'static str {
    match state {
        NodeState::Gone => "node_gone",
        NodeState::Silent => "node_silent",
        NodeState::Behind => "node_behind",
        NodeState::Rejecting => "rule_rejected",
        other => other.as_str(),
    }
}

/// Those that a text names.
const NAMED: usize = 3;
/// Rejected rules of one node that become problems of their own.
const REJECTED: usize = 20;

#[cfg(test)]
#[path = "../tests/problems.rs"]
mod tests;
