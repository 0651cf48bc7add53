//! Reports problems of `ready` rules and drained regions.
//!
//! The module is pure. Nodes report their readiness in their traffic summaries, and the caller
//! supplies the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::protocol::follow::Hello;
use tradewind_model::readiness::{Drain, NotReady, NotReadyCause};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::rule::NodeSelector;
use tradewind_model::text::suggested_command::SuggestedCommand;

use crate::detector::{RECENT_BAD, second};
use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Overview;

/// A rule with the action `ready`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyRule {
    /// The id of the rule.
    pub id: RuleId,
    /// The nodes to which the rule applies.
    pub nodes: NodeSelector,
    /// The rules that must have a usable target for a node to be ready.
    pub rules: Vec<RuleId>,
}

/// A rule that a `ready` rule names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredRule {
    /// The nodes to which the rule applies.
    pub nodes: NodeSelector,
    /// Whether the rule has `health.active`.
    pub has_health_check: bool,
}

/// A region that an operator has drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainedRegion {
    /// The settings of the drain rule.
    pub drain: Drain,
    /// When the drain began.
    pub since: WallTime,
    /// The author of the drain rule. Empty if unknown.
    pub author: String,
}

/// The nodes of one region that answer 503, by cause.
pub(crate) type NotReadyNodes<'a> = BTreeMap<NotReadyCause, Vec<(&'a NodeId, &'a NotReady)>>;

impl DrainedRegion {
    /// Whether the drained region has this name, ignoring case.
    pub fn is(&self, region: &str) -> bool {
        self.drain.region.eq_ignore_ascii_case(region)
    }
}

/// The regions in which nodes answer 503 for a `ready` rule.
pub fn not_ready_regions(traffic: &FleetTraffic, now: Moment) -> BTreeMap<&str, NotReadyNodes<'_>> {
    let mut regions: BTreeMap<&str, NotReadyNodes<'_>> = BTreeMap::new();
    for (node, reported) in traffic.nodes(now) {
        if let Some(not_ready) = &reported.not_ready {
            let causes = regions.entry(&reported.region).or_default();
            causes.entry(not_ready.cause).or_default().push((node, not_ready));
        }
    }
    regions
}

/// Returns a problem for each region and cause that makes nodes answer 503. Ignores drained
/// regions.
pub fn not_ready_problems(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let regions = not_ready_regions(traffic, now);
    let problems = regions.iter().flat_map(|(region, causes)| {
        causes.values().filter_map(move |nodes| not_ready_problem(region, nodes))
    });
    problems.collect()
}

/// The problem of nodes that answer 503 for the same cause.
fn not_ready_problem(region: &str, nodes: &[(&NodeId, &NotReady)]) -> Option<Finding> {
    let (first, NotReady { rule, cause, failed_rule }) = nodes.first()?;
    let concerned = failed_rule.as_ref().unwrap_or(rule);

    let (severity, why, next) = match cause {
        NotReadyCause::Drained => return None,
        NotReadyCause::NoTarget => (
            Severity::Error,
            format!("rule {concerned} has no usable target on the affected nodes"),
            NextStep::advise(
                &format!("check the targets of {concerned}"),
                SuggestedCommand::new("latency").option("--node", first),
            ),
        ),
        NotReadyCause::Stalled => (
            Severity::Error,
            "the control tasks are stalled".to_owned(),
            format!("check the log of {first}").into(),
        ),
        NotReadyCause::Starting => (
            Severity::Warning,
            "the initial rules have not finished loading".to_owned(),
            NextStep::run(SuggestedCommand::new("status").option("--node", first)),
        ),
        NotReadyCause::Draining => {
            (Severity::Notice, "draining or shutting down".to_owned(), NextStep::default())
        }
    };

    let names: Vec<&str> = nodes.iter().map(|(node, _)| node.as_str()).collect();
    let in_region = if region.is_empty() { String::new() } else { format!("region {region}: ") };
    let text = format!("{in_region}rule {rule} returns 503 at {}: {why}", named(&names, "nodes"));

    Some(
        Finding::new(severity, ProblemKind::NotReady, text, next)
            .about(region)
            .with_nodes(nodes.iter().map(|(node, _)| *node))
            .with_region(Some(region.to_owned()).filter(|region| !region.is_empty()))
            .with_rule(concerned.clone()),
    )
}

/// Returns a notice for each drained region, with the rate of requests that still arrive there.
///
/// `wall` is the wall-clock time at `now`. `uncounted` names the nodes of a region whose requests
/// are missing from `overview`.
pub fn drain_notices(
    drains: &[DrainedRegion],
    overview: &Overview,
    uncounted: impl Fn(&DrainedRegion) -> Option<String>,
    now: Moment,
    wall: WallTime,
) -> Vec<Finding> {
    let notice = |drained: &DrainedRegion| {
        let DrainedRegion { drain: Drain { region, message }, since, author } = drained;

        // Compute the rate of the requests that still arrive.
        let sums = overview.regions.iter().filter(|(name, _)| drained.is(name));
        let requests: u64 = sums.map(|(_, (requests, _))| requests.answered).sum();
        // The rate is rounded up, so that 0 means that no request arrives.
        let rate = requests.saturating_mul(1_000).div_ceil(millis(overview.covered).max(1));

        // Describe the drain and the remaining traffic.
        let by = if author.is_empty() { String::new() } else { format!(" by {author}") };
        let why = if message.is_empty() { String::new() } else { format!(" ({message})") };
        let arriving = match rate {
            0 => "requests have stopped arriving".to_owned(),
            1 => "up to 1 request per second is still arriving".to_owned(),
            rate => format!("{rate} requests per second are still arriving"),
        };
        let arriving = match uncounted(drained) {
            None => arriving,
            Some(nodes) if rate == 0 => {
                format!("the request rate at {nodes} is unknown")
            }
            Some(nodes) => format!("{arriving}, and an unknown number at {nodes}"),
        };

        let text = format!("region {region} is drained{by}{why}: {arriving}");
        let age = Duration::from_millis(wall.0.saturating_sub(since.0));
        let next = NextStep::run(SuggestedCommand::new("undrain").option("--region", region));
        Finding::new(Severity::Notice, ProblemKind::RegionDrained, text, next)
            .with_region(region.clone())
            .with_since(Some(now - age).filter(|since| *since > Moment::START))
    };

    drains.iter().map(notice).collect()
}

/// Names the nodes of a drained region that may still serve clients, but report no traffic.
pub fn unreported_nodes(
    drained: &DrainedRegion,
    followers: &Followers,
    traffic: &FleetTraffic,
    now: Moment,
) -> Option<String> {
    let reporting: BTreeSet<&NodeId> = traffic.nodes(now).map(|(node, _)| node).collect();
    let in_region = running(followers).filter(|node| drained.is(&node.region));
    names(in_region.filter(|node| !reporting.contains(&node.node)))
}

/// Reports drains that have no effect at some nodes, or that leave no region in service.
pub fn drain_problems(
    drains: &[DrainedRegion],
    ready: &[ReadyRule],
    followers: &Followers,
) -> Vec<Finding> {
    // Report nodes without a `ready` rule.
    let mut problems = Vec::new();
    for drained in drains {
        let region = &drained.drain.region;
        let nodes = running(followers).filter(|node| drained.is(&node.region));
        let lacks_rule = |node: &&Hello| !ready.iter().any(|rule| selects(&rule.nodes, node));
        let Some(lacking) = names(nodes.filter(lacks_rule)) else { continue };

        let text = format!(
            "region {region} is drained, but no ready rule applies at {lacking}, so the drain \
             does not divert any traffic"
        );
        let next = "add a ready rule, and point your DNS or BGP health checks at it (see \
                    docs/reference/rules.md#ready)";
        let problem = Finding::new(Severity::Warning, ProblemKind::DrainWithoutEffect, text, next);
        problems.push(problem.with_region(region.clone()));
    }

    // Warn if no region is left in service.
    let is_drained = |node: &Hello| drains.iter().any(|drained| drained.is(&node.region));
    if let Some(node) = running(followers).next()
        && running(followers).all(is_drained)
    {
        let text = "all regions are drained, so no node is ready to accept traffic".to_owned();
        let next = NextStep::run(SuggestedCommand::new("undrain").option("--region", &node.region));
        problems.push(Finding::new(Severity::Warning, ProblemKind::AllRegionsDrained, text, next));
    }

    problems
}

/// Warns about entries of `ready.rules` that have no effect on readiness.
pub fn ignored_rule_problems(
    ready: &[ReadyRule],
    required: impl Fn(&RuleId) -> Option<RequiredRule>,
    followers: &Followers,
) -> Vec<Finding> {
    let pairs = ready.iter().flat_map(|ready| ready.rules.iter().map(move |id| (ready, id)));
    let problems = pairs.filter_map(|(ready, id)| {
        let (why, remedy) = match required(id) {
            None => ("does not exist".to_owned(), format!("create rule {id}")),
            Some(rule) if !rule.has_health_check => {
                ("has no health.active".to_owned(), format!("add health.active to {id}"))
            }
            Some(rule) => {
                let nodes = running(followers).filter(|node| selects(&ready.nodes, node));
                let left_out = names(nodes.filter(|node| !selects(&rule.nodes, node)))?;
                let why = format!("does not apply to {left_out}");
                (why, "use the same `nodes` in both rules".to_owned())
            }
        };

        let text = format!("rule {} ignores rule {id} in its ready.rules: {id} {why}", ready.id);
        let next = format!("{remedy}, or remove {id} from ready.rules");
        let problem = Finding::new(Severity::Warning, ProblemKind::ReadyRuleIgnored, text, next);
        Some(problem.with_rule(ready.id.clone()))
    });
    problems.collect()
}

/// Warnings about `ready` rules whose checks an `access` filter keeps refusing.
///
/// Successful checks are not counted, so the share of refused checks is unknown.
pub fn refused_check_problems(
    ready: &[ReadyRule],
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<Finding> {
    let reasons = traffic.refusal_reasons();
    let problems = reasons.filter_map(|(rule, history, reason)| {
        if reason.cause != RefusalCause::Access || !ready.iter().any(|one| one.id == *rule) {
            return None;
        }
        let ongoing = history.ongoing(reason, 0..second(now), RECENT_BAD)?;
        if ongoing.active_seconds < MIN_REFUSED_SECONDS {
            return None;
        }

        let by = reason.by.as_ref()?;
        let noun = if by == rule { "rule" } else { "site" };
        let text = format!(
            "the access filter of {noun} {by} refuses health checks of rule {rule}, so DNS or BGP \
             may take healthy nodes out of service"
        );
        let next = format!(
            "allow the addresses of your health checkers in {noun} {by}, or exempt their path with \
             the filter's `when`"
        );

        let problem = Finding::new(Severity::Warning, ProblemKind::ReadyChecksRefused, text, next);
        Some(problem.with_rule(rule.clone()))
    });
    problems.collect()
}

/// The nodes that have not shut down.
fn running(followers: &Followers) -> impl Iterator<Item = &Hello> {
    followers.iter().filter(|follower| !follower.shut_down).map(|follower| &follower.hello)
}

fn selects(selector: &NodeSelector, node: &Hello) -> bool {
    selector.selects(&node.region, &node.labels)
}

/// The names of these nodes for a message; `None` if there are none.
fn names<'a>(nodes: impl Iterator<Item = &'a Hello>) -> Option<String> {
    let names: Vec<&str> = nodes.map(|node| node.node.as_str()).collect();
    (!names.is_empty()).then(|| named(&names, "nodes"))
}

/// Refusals must occur in this many different seconds to come from a health checker rather than a
/// stray client.
const MIN_REFUSED_SECONDS: u32 = 3;

#[cfg(test)]
#[path = "../tests/readiness.rs"]
mod tests;
