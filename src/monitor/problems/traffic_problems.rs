//! Collects the problems in the fleet's traffic at rules, targets and nodes.
//!
//! A failing target is reported with the rule that it breaks, or by itself if its rules have other
//! targets.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::connections::ConnectionFault;

use super::level_problems::{account_for_overflow, level_problems, missing_zones};
use super::regions::{self, RegionFacts};
use super::role_problems::role_problems;
use super::rule_problems::RuleFacts;
use super::target_problems::TargetFaults;
use super::{starved_nodes, target_findings, target_problems};
use crate::detector::{Incident, MIN_BASELINE, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::problems::assessment::presentation::worst_first;
use crate::refusals::changes::Versions;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::node_watch::NodeWatch;
use crate::traffic::overview::{Overview, Rules};

/// Returns all traffic problems, starting with those that affect the most requests. A commit in
/// `versions` is blamed if it came just before a problem.
pub fn traffic_problems(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &Rules,
    versions: &Versions,
    now: Moment,
) -> Vec<Finding> {
    let mut faults = target_problems::faults(overview, traffic, rules, now);
    let starved = excuse_slow_targets(&mut faults, overview, traffic, now);

    let (mut found, blamed) =
        RuleFacts { traffic, rules, versions, faults: &faults, now }.findings();
    found.extend(failing_nodes(&found));
    found.extend(starved);
    found.extend(never_answered(overview, traffic, now));
    found.extend(shedding_nodes(traffic, second(now)));
    found.extend(unrouted_requests(traffic, second(now)));
    found.extend(lost_connections(traffic, second(now)));
    found.extend(target_findings::findings(&faults, &blamed, traffic, rules, now));
    found.extend(target_findings::forbidden(traffic, now));
    found.extend(role_problems(traffic, now));
    regions::group(&mut found, &RegionFacts { overview, traffic, rules });
    worst_first(&mut found);

    found.extend(traffic.recent_cache(now).findings());
    found.extend(traffic.cookie_findings(now));
    found.extend(level_problems(overview, rules));
    found.extend(missing_zones(traffic, now));
    account_for_overflow(&mut found, traffic, now);
    found
}

/// Removes the faults of targets that seem slow only because nodes lack CPU time. Returns the
/// problems of those nodes instead.
fn excuse_slow_targets(
    faults: &mut TargetFaults<'_>,
    overview: &Overview,
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<Finding> {
    let starved = LazyCell::new(|| starved_nodes::by_region(traffic, now));
    let mut nodes: BTreeSet<&NodeId> = BTreeSet::new();
    faults.retain(|address, fault| {
        if !fault.is_slowness() {
            return true;
        }

        let has_used_it =
            |region: &str| overview.flows.contains_key(&(region.to_owned(), (*address).clone()));
        let Some((_, of_region)) = starved.iter().find(|(region, _)| has_used_it(region)) else {
            return true;
        };

        nodes.extend(of_region);
        false
    });

    Finding::each(&Vec::from_iter(nodes), starved_nodes::finding)
}

/// Returns a finding for each node to which the failures of a rule are limited. The finding is part
/// of the rule's problem.
fn failing_nodes(of_rules: &[Finding]) -> Vec<Finding> {
    let mut found = BTreeMap::new();
    for whole in of_rules
        .iter()
        .filter(|it| it.kind == ProblemKind::RuleFails && it.severity == Severity::Error)
    {
        let Some(node) = &whole.node else { continue };
        let next = NextStep::advise(
            "check the network path from this node to the targets",
            "tradewind top",
        );
        let part = Finding::new(
            Severity::Error,
            ProblemKind::NodeFails,
            format!("{node}: requests fail"),
            next,
        );
        found.insert(
            node,
            Finding {
                part_of: Some(whole.id()),
                ..part.with_node(node.clone()).with_since(whole.since)
            },
        );
    }

    found.into_values().collect()
}

fn shedding_nodes(traffic: &FleetTraffic, second: u64) -> Vec<Finding> {
    let what = "requests are rejected with 503 because --max-requests, --max-memory or a rule's \
                share of the node has been reached";
    let advice = "find the rule with a request backlog and set limits.maxInFlight on it, or add \
                  capacity";
    of_nodes(traffic, |node| node.shed.incident(second), ProblemKind::NodeOverloaded, what, advice)
}

/// Reports nodes whose requests no longer reach any rule, for example after a change at a load
/// balancer.
fn unrouted_requests(traffic: &FleetTraffic, second: u64) -> impl Iterator<Item = Finding> {
    let malformed = (
        "requests are refused as malformed",
        "if a load balancer has started sending the PROXY protocol or TLS, the nodes need \
         --proxy-protocol or --listen-tls",
    );
    let unknown = (
        "requests get 404 because no rule matches",
        "check the Host header sent by the load balancer or CDN with `tradewind tap --status 404`",
    );

    [(true, malformed), (false, unknown)].into_iter().flat_map(
        move |(are_malformed, (what, advice))| {
            let incident = |node: &NodeWatch| {
                if node.are_malformed != are_malformed {
                    return None;
                }
                node.unrouted.incident(second).filter(Incident::is_collapse)
            };
            of_nodes(traffic, incident, ProblemKind::RequestsUnrouted, what, advice)
        },
    )
}

/// Reports nodes at which connections are refused, or fail before the first request.
fn lost_connections(traffic: &FleetTraffic, second: u64) -> impl Iterator<Item = Finding> {
    // Report nodes that refuse connections for lack of capacity.
    let what = "connections are closed immediately, because --max-connections or the open file limit \
        has been reached, or the CPU cannot keep up with TLS handshakes";
    let full = |node: &NodeWatch| node.refused_connections.incident(second);
    let full = of_nodes(
        traffic,
        full,
        ProblemKind::NodeFull,
        what,
        "raise these limits, or add capacity; the node's log shows the cause",
    );

    // Report nodes whose connections fail, separately for each kind of fault.
    let failing = ConnectionFault::ALL.into_iter().flat_map(move |fault| {
        let incident = |node: &NodeWatch| {
            if node.fault != Some(fault) {
                return None;
            }
            node.unusable.incident(second).filter(Incident::is_collapse)
        };
        let advice =
            "see the node's log for client addresses and errors; check the certificates and the \
             load balancer";
        let what = format!("connections {}", fault.as_str());
        let mut found = of_nodes(traffic, incident, ProblemKind::ConnectionsFail, &what, advice);

        // Failed handshakes are only a warning, because scanners try out protocols and ciphers.
        if fault == ConnectionFault::Handshake {
            for finding in &mut found {
                finding.severity = Severity::Warning;
            }
        }
        found
    });

    full.into_iter().chain(failing)
}

/// Returns a problem for each node for which `incident` finds an incident.
fn of_nodes(
    traffic: &FleetTraffic,
    incident: impl Fn(&NodeWatch) -> Option<Incident>,
    kind: ProblemKind,
    what: &str,
    advice: &str,
) -> Vec<Finding> {
    let nodes = traffic.nodes.iter().filter_map(|(node, row)| Some((node, incident(&row.watch)?)));
    Finding::each(&Vec::from_iter(nodes), |some| {
        let (nodes, incidents): (Vec<&NodeId>, Vec<Incident>) = some.iter().copied().unzip();
        let since = incidents.iter().map(Incident::began).min();
        let names: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
        let (affected, part) = Incident::together(&incidents);

        let text = format!("{}: {part} {what}", named(&names, "nodes"));
        let next = NextStep::advise(advice, "tradewind top");
        let found = Finding {
            affected,
            harm: Some(incidents[0].harm),
            ..Finding::new(Severity::Error, kind, text, next)
        };
        found.with_nodes(nodes).with_since(since)
    })
}

/// Reports rules whose clients all leave without a response. These are only notices: without
/// earlier responses, a hanging service looks the same as a service with only long polls.
fn never_answered(overview: &Overview, traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let mut rules = traffic.recent_unanswered(now).rules;
    rules.retain(|id, left| {
        *left as f64 >= MIN_BASELINE
            && overview.rules.get(id).is_none_or(|it| it.requests.answered == 0)
    });
    for id in traffic.rules_with_incidents(now) {
        rules.remove(id);
    }

    Finding::each(&Vec::from_iter(rules.keys()), |ids| {
        let first = ids[0];
        let names: Vec<&str> = ids.iter().map(|id| id.as_str()).collect();
        let text = format!(
            "{}: all clients disconnect before they get a response",
            named(&names, "rules")
        );
        let next = NextStep::advise(
            "check whether the targets are hanging; this is normal for long polling",
            format!("tradewind tap --rule {first}"),
        );

        let mut found = Finding::new(Severity::Notice, ProblemKind::NoResponses, text, next);
        found.rule = Some(first.clone());
        found.with_rules(ids.iter().copied())
    })
}
