//! What needs attention in the traffic of the fleet: rules whose requests fail, and their targets.
//!
//! Pure. A target that fails is named with the rule that fails for it, or by itself where its rules
//! have others. Where no relay leads to a target, the failing rule names the region instead, and where
//! nodes cannot authenticate its requests, it names what they lack.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::rule::TargetAddress;
use tradewind_model::traffic::Requests;

use super::auth_problems;
use super::level_problems::level_problems;
use super::relay_problems::{self, is_hidden_by_relays, reported_for_rule};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::Problem;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Failure, Overview, Rules, TargetState};

/// What is known to be wrong with the things that a failing rule depends on.
struct Causes<'a> {
    /// The rule's targets that no node gets a response from.
    targets: Vec<(&'a TargetAddress, Failure)>,
    relays: Vec<relay_problems::Reported<'a>>,
    auth: Option<auth_problems::Reported<'a>>,
}

/// Everything that is wrong with traffic; rules first, the ones with most failures first.
pub fn traffic_problems(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &Rules,
    now: Moment,
) -> Vec<Problem> {
    let latest = traffic.latest_rules(now);
    let mut failing: Vec<(&RuleId, Requests)> = overview
        .rules
        .iter()
        .map(|(id, sums)| {
            let latest = latest.get(id).copied().unwrap_or_default();
            // A few requests are too few to tell a share.
            (id, if latest.answered >= ENOUGH { latest } else { sums.requests })
        })
        .filter(|(_, requests)| requests.failed >= FAILURES && requests.failed_share() >= FAILING)
        .collect();
    failing.sort_by_key(|(_, requests)| std::cmp::Reverse(requests.failed));
    let named = failing.iter().take(NAMED);
    let mut problems: Vec<Problem> = named
        .map(|(id, requests)| {
            let since = traffic.failing_since(id);
            let status = overview.rules.get(id).map_or(0, |sums| sums.failed_with);
            let causes = Causes::of(id, overview, traffic, rules, now);
            rule_fails(id, *requests, status, causes, since)
        })
        .collect();
    let named: BTreeSet<String> =
        problems.iter().filter_map(|problem| problem.target.clone()).collect();
    let mut targets: Vec<Problem> = overview
        .targets
        .iter()
        .filter(|(address, _)| !named.contains(&address.to_string()))
        .filter_map(|(address, target)| {
            let severity = match target.state {
                TargetState::Unreachable { .. } => Severity::Error,
                TargetState::Ejected { .. } | TargetState::Slow { .. } => Severity::Warning,
                TargetState::Used | TargetState::Draining => return None,
            };
            if is_hidden_by_relays(address, overview, traffic, now) {
                return None;
            }
            Some(target_fails(address, severity, &target.state, target.since))
        })
        .collect();
    targets.sort_by_key(|problem| problem.severity);
    targets.truncate(NAMED);
    problems.append(&mut targets);
    problems.extend(traffic.recent_cache(now).problems());
    problems.extend(level_problems(overview, rules));
    problems
}

impl<'a> Causes<'a> {
    fn of(
        id: &RuleId,
        overview: &Overview,
        traffic: &'a FleetTraffic,
        rules: &'a Rules,
        now: Moment,
    ) -> Causes<'a> {
        let rule = rules.get(id).map(|(_, rule)| rule);
        let mut targets = Vec::new();
        for address in rule.iter().flat_map(|rule| rule.targets()).map(|target| &target.address) {
            let state = overview.targets.get(address).map(|known| &known.state);
            if let Some(TargetState::Unreachable { how }) = state
                && !is_hidden_by_relays(address, overview, traffic, now)
            {
                targets.push((address, *how));
            }
        }
        let mut relays = rule.map_or_else(Vec::new, |rule| reported_for_rule(traffic, rule, now));
        relays.retain(|reported| reported.problem.fault.blocks_requests());
        Causes { targets, relays, auth: auth_problems::blocking_rule(traffic, id, now) }
    }
}

fn rule_fails(
    id: &RuleId,
    requests: Requests,
    status: u16,
    causes: Causes<'_>,
    since: Option<Moment>,
) -> Problem {
    let share = requests.failed_share();
    let what = if share > 0.995 {
        "all requests fail".to_owned()
    } else {
        format!("{:.0} % of the requests fail", share * 100.0)
    };
    let with = if status == 0 { String::new() } else { format!(" with {status}") };
    let Causes { targets: mut broken, relays, auth } = causes;
    let all = broken.len();
    broken.truncate(CAUSES);
    let mut text = format!("{id}: {what}{with}");
    for (address, how) in &broken {
        text.push_str(&format!("; {address} {}", how.as_str()));
    }
    if all > CAUSES {
        text.push_str(&format!("; so do {} more targets", all - CAUSES));
    }
    for reported in relays.iter().take(CAUSES) {
        let (nodes, region) = (reported.node_names(), &reported.problem.region);
        text.push_str(&format!("; {nodes} cannot reach region {region} over relays"));
    }
    if let Some(auth) = &auth {
        text.push_str(&format!("; {}", auth.cause()));
    }
    let next = match (broken.first(), relays.first(), auth) {
        (Some((address, _)), ..) => {
            format!("check the service at {address}, or: tradewind rule history {id}")
        }
        (None, Some(reported), _) => reported.problem.next_step(),
        (None, None, Some(auth)) => auth.next_step(),
        (None, None, None) => format!("tradewind rule history {id}"),
    };
    Problem {
        rule: Some(id.clone()),
        target: broken.first().map(|(address, _)| address.to_string()),
        since,
        ..Problem::new(Severity::Error, "rule_fails", text, next)
    }
}

fn target_fails(
    address: &TargetAddress,
    severity: Severity,
    state: &TargetState,
    since: Option<Moment>,
) -> Problem {
    let kind = match state {
        TargetState::Unreachable { .. } => "target_unreachable",
        TargetState::Slow { .. } => "target_slow",
        _ => "target_ejected",
    };
    let text = match state {
        TargetState::Unreachable { .. } => format!("{address} {}", state.detail()),
        _ => format!("{address}: {}", state.detail()),
    };
    let next = match state {
        TargetState::Slow { .. } => format!("check the load of the service at {address}"),
        _ => format!("check the service at {address}, and the network to it"),
    };
    Problem { target: Some(address.to_string()), since, ..Problem::new(severity, kind, text, next) }
}

/// Requests from which on the last seconds alone decide.
const ENOUGH: u64 = 10;
/// Fewer failures are no problem of a rule.
const FAILURES: u64 = 2;
/// From this share on a rule fails.
const FAILING: f64 = 0.05;
/// Rules and targets that are named one by one.
const NAMED: usize = 20;
/// Targets that are named as the cause.
const CAUSES: usize = 2;
