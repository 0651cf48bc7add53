//! What needs attention in the traffic of the fleet: in its rules, its targets and at its nodes.
//!
//! A target that fails is named with the rule that fails for it, or by itself where its rules have others.

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::connections::ConnectionFault;

use super::level_problems::level_problems;
use super::rule_problems::Facts;
use super::target_problems;
use crate::detector::{Incident, MIN_BASELINE, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, Next, named, worst_first};
use crate::refusals::changes::Versions;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::node_watch::NodeWatch;
use crate::traffic::overview::{Overview, Rules};

/// Everything that is wrong with traffic, what affects most requests first. A commit in `versions` is
/// named if it came just before.
pub fn traffic_problems(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &Rules,
    versions: &Versions,
    now: Moment,
) -> Vec<Finding> {
    let faults = target_problems::faults(overview, traffic, rules, now);
    let (mut found, blamed) = Facts { traffic, rules, versions, faults: &faults, now }.findings();
    found.extend(never_answered(overview, traffic, now));
    found.extend(shedding_nodes(traffic, second(now)));
    found.extend(unrouted_requests(traffic, second(now)));
    found.extend(lost_connections(traffic, second(now)));
    found.extend(target_problems::findings(&faults, &blamed, rules));
    worst_first(&mut found);
    found.truncate(MAX_PROBLEMS);
    found.extend(traffic.recent_cache(now).findings());
    found.extend(traffic.cookie_findings(now));
    found.extend(level_problems(overview, rules));
    found
}

fn shedding_nodes(traffic: &FleetTraffic, second: u64) -> Option<Finding> {
    let what = "requests are shed with 503, because --max-requests or --max-memory is reached";
    let advice =
        "look for a rule whose requests pile up and give it limits.maxInFlight, or add capacity";
    of_nodes(traffic, |node| node.shed.incident(second), "node_overloaded", what, advice)
}

/// Nodes whose requests no longer reach any rule, as after a change in front of them.
fn unrouted_requests(traffic: &FleetTraffic, second: u64) -> impl Iterator<Item = Finding> {
    let malformed = (
        "requests are refused as malformed",
        "if a load balancer has begun to send the PROXY protocol or TLS, the nodes need --proxy-protocol or --listen-tls",
    );
    let unknown = (
        "requests match no rule, and get 404",
        "check which Host the load balancer or CDN sends; `tradewind tap --status 404` shows it",
    );
    [(true, malformed), (false, unknown)].into_iter().filter_map(
        move |(are_malformed, (what, advice))| {
            let incident = |node: &NodeWatch| {
                let incident = node.unrouted.incident(second).filter(Incident::is_collapse);
                incident.filter(|_| node.are_malformed == are_malformed)
            };
            of_nodes(traffic, incident, "requests_unrouted", what, advice)
        },
    )
}

/// Nodes at which clients do not get as far as a request.
fn lost_connections(traffic: &FleetTraffic, second: u64) -> impl Iterator<Item = Finding> {
    let what = "connections are closed at once, because --max-connections or the limit of open files is reached, \
        or the CPU cannot keep up with TLS handshakes";
    let full = |node: &NodeWatch| node.refused_connections.incident(second);
    let full = of_nodes(
        traffic,
        full,
        "node_full",
        what,
        "raise these limits, or add capacity; the node's log names the cause",
    );
    let failing = ConnectionFault::ALL.into_iter().filter_map(move |fault| {
        let incident = |node: &NodeWatch| {
            let incident = node.unusable.incident(second).filter(|_| node.fault == Some(fault));
            incident.filter(|it| it.is_collapse())
        };
        let advice =
            "the node's log names clients and errors; check the certificates and the load balancer";
        let what = format!("connections {}", fault.as_str());
        let found = of_nodes(traffic, incident, "connections_fail", &what, advice)?;
        // Scanners try out protocols and ciphers.
        let severity =
            if fault == ConnectionFault::Handshake { Severity::Warning } else { found.severity };
        Some(Finding { severity, ..found })
    });
    full.into_iter().chain(failing)
}

/// One problem for all nodes with such an incident.
fn of_nodes(
    traffic: &FleetTraffic,
    incident: impl Fn(&NodeWatch) -> Option<Incident>,
    kind: &'static str,
    what: &str,
    advice: &str,
) -> Option<Finding> {
    let nodes = traffic.nodes.iter().filter_map(|(node, row)| Some((node, incident(&row.watch)?)));
    let (nodes, incidents): (Vec<&NodeId>, Vec<Incident>) = nodes.unzip();
    let since = incidents.iter().map(Incident::began).min()?;
    let names: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
    let (affected, part) = Incident::together(&incidents);
    let text = format!("{}: {part} {what}", named(&names, "nodes"));
    let next = Next::advise(advice, "tradewind top");
    let found = Finding { affected, ..Finding::new(Severity::Error, kind, text, next) };
    Some(found.with_nodes(nodes).with_since(since))
}

/// Without earlier responses, a service that hangs cannot be told from one that only has long polls.
fn never_answered(overview: &Overview, traffic: &FleetTraffic, now: Moment) -> Option<Finding> {
    let mut rules = traffic.recent_unanswered(now).rules;
    rules.retain(|id, left| {
        *left as f64 >= MIN_BASELINE
            && overview.rules.get(id).is_none_or(|it| it.requests.answered == 0)
    });
    traffic.rules_with_incidents(now).for_each(|id| _ = rules.remove(id));
    let first = rules.keys().next()?;
    let names: Vec<&str> = rules.keys().map(|id| id.as_str()).collect();
    let text = format!("{}: all clients leave without a response", named(&names, "rules"));
    let next = Next::advise(
        "unless these are long polls, check the targets",
        format!("tradewind tap --rule {first}"),
    );
    let mut found = Finding::new(Severity::Notice, "no_responses", text, next);
    found.rule = Some(first.clone());
    Some(found.with_rules(rules.keys()))
}

const MAX_PROBLEMS: usize = 40;
