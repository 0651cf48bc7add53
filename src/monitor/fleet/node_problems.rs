//! What is wrong with nodes.
//!
//! A problem that several nodes share is reported once. The cost is O(nodes), and text is only
//! built for nodes with a problem.

use std::collections::BTreeMap;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::text::suggested_command::SuggestedCommand;

use super::followers::{Follower, Followers};
use super::node_state::{
    Condition, NodeState, Observation, Severity, conditions, correct, next_step, reason,
};
use super::problem::{Finding, NextStep, named};
use super::problem_kind::ProblemKind;

/// Nodes that share a problem.
struct SharedProblem<'a> {
    nodes: Vec<&'a Follower>,
    severity: Severity,
    since: Option<Moment>,
    why: String,
    next: NextStep,
}

/// Finds the problems of all nodes, in no particular order. A revoked node has no stream, but is not
/// reported as lost.
pub fn node_problems(
    followers: &Followers,
    seen: &Observation,
    is_revoked: impl Fn(&Follower) -> bool,
) -> Vec<Finding> {
    let mut problems = Vec::new();
    let mut alike: BTreeMap<(NodeState, String), SharedProblem<'_>> = BTreeMap::new();
    let mut rejected: BTreeMap<(&RuleId, Version), SharedProblem<'_>> = BTreeMap::new();

    // Report the conditions of each node, but set aside those that several nodes may share.
    for follower in followers.iter() {
        if follower.stream.is_none() && is_revoked(follower) {
            problems.push(revoked(follower));
            continue;
        }

        for condition in conditions(follower, seen) {
            if condition.state == NodeState::Live {
                problems.extend(lagging(follower));
            }

            let Some(severity) = condition.state.severity() else { continue };
            let next = next_step(follower, condition.state, seen);

            // Only warn about a node that still receives its rules from neighbours.
            if seen.fed(follower, condition.state).is_some_and(|fed| !fed.is_stuck()) {
                let problem =
                    of_one(follower, Finding::new(Severity::Warning, FED, condition.detail, next))
                        .with_since(condition.since);
                problems.push(problem);
                continue;
            }

            match condition.state {
                // A lost node is reported in the problems of its group.
                state if seen.has_lost(follower, state) => {}
                NodeState::Rejecting => note_rejected(&mut rejected, follower, severity),
                NodeState::Alarm | NodeState::NoNeighbours => {
                    let key = (condition.state, condition.detail.clone());
                    let Condition { detail: why, since, .. } = condition;
                    let first = SharedProblem { nodes: Vec::new(), severity, since, why, next };
                    let shared = alike.entry(key).or_insert(first);
                    shared.nodes.push(follower);
                    shared.since = earlier(shared.since, since);
                }
                _ => {
                    let found =
                        Finding::new(severity, kind(condition.state), condition.detail, next);
                    problems.push(of_one(follower, found).with_since(condition.since));
                }
            }
        }
    }

    merge_widespread(&mut problems);

    // Report the shared conditions, and then the rejected rules.
    for ((state, _), shared) in alike {
        problems.extend(Finding::each(&shared.nodes, |nodes| {
            shared.problem(state, nodes, format!("{}: {}", names(nodes), shared.why))
        }));
    }

    problems.extend(rejected.into_iter().map(|((id, version), shared)| {
        let at = names(&shared.nodes);
        let why = &shared.why;
        let text = format!("rule {id} v{} is rejected at {at}: {why}", version.get());
        shared.problem(NodeState::Rejecting, &shared.nodes, text).with_rule(id.clone())
    }));

    problems
}

/// Merges the findings of many nodes in the same state.
fn merge_widespread(problems: &mut Vec<Finding>) {
    for (kind, what) in [
        (ProblemKind::NodeGone, "have disconnected from the orchestrator"),
        (ProblemKind::NodeSilent, "have stopped sending reports"),
        (ProblemKind::NodeBehind, "do not have the latest rules"),
        (FED, "are getting their rules from neighbours instead of the orchestrator"),
    ] {
        if problems.iter().filter(|found| found.kind == kind).count() >= MIN_MERGED_NODES {
            let same: Vec<Finding> = problems.extract_if(.., |found| found.kind == kind).collect();
            problems.extend(Finding::each(&same, |some| of_many(some, what)));
        }
    }
}

fn revoked(follower: &Follower) -> Finding {
    let text =
        "the node was revoked; if it is still running, it continues to serve traffic with its last \
         known rules"
            .to_owned();
    let forget = SuggestedCommand::new("forget").operand(&follower.hello.node);
    let next = NextStep::advise("rejoin the node with a new token, or stop it and run", forget);
    of_one(follower, Finding::new(Severity::Notice, ProblemKind::NodeRevoked, text, next))
}

/// Merges findings of the same kind, because nodes rarely fail together without a common cause.
fn of_many(same: &[Finding], what: &str) -> Finding {
    if let [only] = same {
        return only.clone();
    }

    let first = &same[0];
    let is_one_region = same.iter().all(|finding| finding.region == first.region);
    let region = if is_one_region { first.region.clone() } else { None };

    let in_region = region.as_ref().map_or(String::new(), |region| format!(" in {region}"));
    let nodes: Vec<&str> = same.iter().flat_map(|it| &it.node).map(NodeId::as_str).collect();
    let text = format!("{}{in_region} {what}", named(&nodes, "nodes"));
    let next = NextStep::advise(
        "check the nodes' machines and their connectivity to the orchestrator",
        "tradewind status",
    );

    let since = same.iter().filter_map(|it| it.since).min();
    Finding::new(first.severity, first.kind, text, next)
        .with_region(region)
        .with_since(since)
        .with_nodes(same.iter().flat_map(|it| &it.node))
}

/// Returns a warning if the stream of an up-to-date node lags.
fn lagging(follower: &Follower) -> Option<Finding> {
    let text =
        "the orchestrator stream is lagging, so the node gets rule updates from its neighbours"
            .to_owned();
    let found = Finding::new(
        Severity::Warning,
        FED,
        text,
        "check the node's connectivity to the orchestrator",
    );
    Some(of_one(follower, found).with_since(follower.lags_since()?))
}

fn note_rejected<'a>(
    rejected: &mut BTreeMap<(&'a RuleId, Version), SharedProblem<'a>>,
    follower: &'a Follower,
    severity: Severity,
) {
    let since = follower.since.rejecting;
    let format = follower.hello.rule_format;

    for one in follower.rejected() {
        let shared = rejected.entry((&one.id, one.version)).or_insert_with(|| SharedProblem {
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

fn of_one(follower: &Follower, mut found: Finding) -> Finding {
    found.what = format!("{}: {}", follower.hello.node, found.what);
    found.with_node(follower.hello.node.clone()).with_region(region_of(follower))
}

impl SharedProblem<'_> {
    fn problem(&self, state: NodeState, nodes: &[&Follower], text: String) -> Finding {
        let only = if let [node] = nodes { Some(*node) } else { None };
        Finding::new(self.severity, kind(state), text, self.next.clone())
            .with_nodes(nodes.iter().map(|follower| &follower.hello.node))
            .with_region(only.and_then(region_of))
            .with_since(self.since)
    }
}

fn region_of(follower: &Follower) -> Option<String> {
    Some(follower.hello.region.clone()).filter(|region| !region.is_empty())
}

fn names(nodes: &[&Follower]) -> String {
    let nodes: Vec<&str> = nodes.iter().map(|follower| follower.hello.node.as_str()).collect();
    named(&nodes, "nodes")
}

fn earlier(one: Option<Moment>, other: Option<Moment>) -> Option<Moment> {
    one.into_iter().chain(other).min()
}

fn kind(state: NodeState) -> ProblemKind {
    match state {
        NodeState::Gone => ProblemKind::NodeGone,
        NodeState::Silent => ProblemKind::NodeSilent,
        NodeState::Behind => ProblemKind::NodeBehind,
        NodeState::Rejecting => ProblemKind::RuleRejected,
        NodeState::NoNeighbours => ProblemKind::NoNeighbours,
        // Only `Alarm` reaches this arm, because the other remaining states are not problems.
        _ => ProblemKind::Alarm,
    }
}

const FED: ProblemKind = ProblemKind::NodeFedByNeighbour;
/// The number of nodes in the same state at which their problems are merged.
const MIN_MERGED_NODES: usize = 3;

#[cfg(test)]
#[path = "../tests/problems.rs"]
mod tests;
