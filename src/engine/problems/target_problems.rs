//! What is wrong with single targets. Many targets with the same fault are one problem.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::{Symptom, TargetError};
use tradewind_model::reports::places::ReplicaFault;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Target, TargetAddress};

use super::relay_problems::is_hidden_by_relays;
use crate::detector::{MIN_SILENCE, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::hot_keys;
use crate::traffic::overview::{Failure, Overview, Rules, TargetState, avoiding_nodes};
use crate::traffic::replicas::ReplicaRows;
use crate::traffic::window::WINDOW;

const PASSED_HANDSHAKE: &str =
    "fails the TLS handshake, which passthrough (`ssl-passthrough` on an Ingress) leaves to it";

/// By target.
pub type TargetFaults<'a> = BTreeMap<&'a TargetAddress, Fault<'a>>;

/// What is wrong with a target.
pub struct Fault<'a> {
    kind: Kind<'a>,
    /// What follows the URL.
    pub text: String,
    /// Since when, if that is known.
    pub since: Option<Moment>,
    pub(super) fails_requests: bool,
    /// Requests a second.
    affected: f64,
    /// The advice if a hash gives the target far more than its share.
    pub(super) hot_key: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind<'a> {
    Unreachable,
    /// It rejects the requests of this rule.
    Rejects(&'a RuleId),
    /// Its last addresses still serve.
    NameGone,
    Ejected,
    /// Some of its addresses are out of use.
    Replicas,
    /// It has taken itself out of service, and others serve its rules.
    Planned,
    /// Some nodes reach it only through relays.
    Fallback,
    Slow,
}

impl Kind<'_> {
    /// The severity, the kind and the next step of its problem.
    fn problem(self, address: &TargetAddress) -> (Severity, &'static str, String) {
        let (kind, next) = match self {
            Kind::Unreachable => (
                "target_unreachable",
                format!("check the service at {address}, and the network to it"),
            ),
            Kind::Rejects(_) => (
                "target_rejects",
                format!("compare the version and the settings of {address} with theirs"),
            ),
            Kind::NameGone => (
                "target_name_gone",
                format!("restore the DNS record of {}, or correct the target", address.host()),
            ),
            Kind::Ejected => (
                "target_ejected",
                format!("check the service at {address}, and the network from those nodes"),
            ),
            Kind::Replicas => (
                "replicas_failing",
                "check those servers; `tradewind targets --replicas` lists them".to_owned(),
            ),
            Kind::Planned => (
                "target_out_of_service",
                "nothing during a deployment, which may take ten minutes".to_owned(),
            ),
            Kind::Fallback => {
                ("fallback_in_use", format!("check the network from there to {address}"))
            }
            Kind::Slow => ("target_slow", format!("check the load of the service at {address}")),
        };
        (if self == Kind::Unreachable { Severity::Error } else { Severity::Warning }, kind, next)
    }
}

impl Fault<'_> {
    /// Whether only some nodes or replicas have it, so that the target as a whole is not to blame.
    pub(super) fn is_partial(&self) -> bool {
        matches!(self.kind, Kind::Ejected | Kind::Replicas | Kind::Fallback)
    }

    /// Whether it can be why requests go wrong in this way.
    pub(super) fn explains(&self, rule: &RuleId, symptom: Symptom) -> bool {
        match self.kind {
            Kind::Unreachable => {
                matches!(
                    symptom,
                    Symptom::Failed | Symptom::Abandoned | Symptom::AbandonedLate | Symptom::Slow
                )
            }
            Kind::Rejects(id) => id == rule && symptom == Symptom::Rejected,
            Kind::Slow => symptom == Symptom::Slow,
            Kind::NameGone | Kind::Ejected | Kind::Replicas | Kind::Planned | Kind::Fallback => {
                false
            }
        }
    }
}

/// The worst fault of each target that has one.
pub fn faults<'a>(
    overview: &'a Overview,
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> TargetFaults<'a> {
    let mut faults = rejecting(traffic, rules, second(now));
    let checks = traffic.failing_checks();
    let indispensable = LazyCell::new(|| indispensable(overview, traffic, rules, now));
    let avoiding = avoiding_nodes(traffic, rules, now);
    let fallbacks = traffic.fallbacks();
    let hot_keys = LazyCell::new(|| hot_keys::advice(overview, rules));
    let passed = LazyCell::new(|| passthrough_targets(rules));

    for (address, target) in &overview.targets {
        let url = address.to_string();
        let recent = second(now).saturating_sub(WINDOW.as_secs());
        let row = traffic.targets.get(&*url);
        let error = row.and_then(|it| it.error(recent));
        let is_stalled = row.is_some_and(|it| it.is_stalled(recent));
        let is_planned = row.is_some_and(|it| it.is_planned_downtime(second(now)))
            && !indispensable.contains(address);
        let replicas = unused_replicas(&traffic.replicas(&url, now));

        let kind = match target.state {
            TargetState::Unreachable { .. } | TargetState::Ejected { .. } if is_planned => {
                Kind::Planned
            }
            TargetState::Unreachable { .. } => Kind::Unreachable,
            _ if error == Some(TargetError::NameGone) => Kind::NameGone,
            TargetState::Ejected { .. } => Kind::Ejected,
            _ if matches!(replicas, Some((Kind::Planned, _))) => Kind::Planned,
            _ if replicas.is_some() => Kind::Replicas,
            _ if fallbacks.contains_key(url.as_str()) => Kind::Fallback,
            TargetState::Slow { .. } => Kind::Slow,
            _ if is_stalled => Kind::Slow,
            TargetState::Used | TargetState::Draining => continue,
        };

        let is_checked = target.state == TargetState::Unreachable { how: Failure::Check };
        let error = error.filter(|_| !is_checked).map(|error| match error {
            TargetError::Handshake if passed.contains(address) => PASSED_HANDSHAKE,
            _ => error.as_str(),
        });
        let detail = match (kind, avoiding.get(address), replicas) {
            (Kind::Ejected, Some((nodes, _)), _) => format!("is not used at {}", node_names(nodes)),
            (Kind::Replicas | Kind::Planned, _, Some((_, text))) => text,
            (Kind::Planned, ..) => {
                "has taken itself out of service by failing its health check".to_owned()
            }
            (Kind::Fallback, ..) => format!(
                "is reached only through relays from {}",
                node_names(&fallbacks[url.as_str()])
            ),
            (Kind::Slow, ..) if is_stalled => TargetError::Stalled.as_str().to_owned(),
            _ => target.state.detail(),
        };
        let text = with_reason(kind, detail, checks.get(url.as_str()).copied(), error);

        let is_worst = faults.get(address).is_none_or(|known| kind < known.kind);
        if is_worst && !is_hidden_by_relays(address, overview, traffic, now) {
            let fails_requests = target.attempts.unsuccessful() > 0;
            let may_be_overload = matches!(kind, Kind::Slow | Kind::Ejected | Kind::Unreachable);
            let hot_key = if may_be_overload { hot_keys.get(address).cloned() } else { None };
            faults.insert(
                address,
                Fault { kind, text, since: target.since, fails_requests, affected: 0.0, hot_key },
            );
        }
    }
    faults
}

/// The text of a fault, with the reason of a failed health check or the target's last error.
fn with_reason(kind: Kind<'_>, detail: String, check: Option<&str>, error: Option<&str>) -> String {
    match (kind, check, error) {
        (Kind::NameGone, _, Some(error)) => {
            format!("{error}; nodes still use its last addresses")
        }
        (Kind::Unreachable, Some(reason), _) => format!("fails its health check ({reason})"),
        (Kind::Unreachable, None, Some(error)) => error.to_owned(),
        (Kind::Ejected, Some(reason), _) => {
            format!("{detail}; its health check fails ({reason})")
        }
        (Kind::Ejected, None, Some(error)) => format!("{detail}; it {error}"),
        _ => detail,
    }
}

fn passthrough_targets(rules: &Rules) -> BTreeSet<&TargetAddress> {
    let passing = rules.values().filter(|(_, rule)| Passthrough::of(rule).is_some());
    passing.flat_map(|(_, rule)| rule.targets()).map(|target| &target.address).collect()
}

/// The kind and the text for a target of which some replicas are out of use.
fn unused_replicas(rows: &ReplicaRows<'_>) -> Option<(Kind<'static>, String)> {
    let unused = rows.iter().filter(|(_, nodes)| !nodes.is_empty());
    let addresses: Vec<String> = unused.map(|(address, _)| address.to_string()).collect();
    if addresses.is_empty() {
        return None;
    }
    let is_planned = |nodes: &Vec<_>| {
        nodes.is_empty() || nodes.iter().any(|(_, it)| *it == ReplicaFault::Planned)
    };
    let kind = if rows.values().all(is_planned) { Kind::Planned } else { Kind::Replicas };
    let nodes = node_names(&rows.values().flatten().map(|(node, _)| *node).collect());
    let listed = named(&Vec::from_iter(addresses.iter().map(String::as_str)), "addresses");
    Some((
        kind,
        format!(
            "has {} of {} replicas out of use at {nodes}: {listed}",
            addresses.len(),
            rows.len()
        ),
    ))
}

fn node_names(nodes: &BTreeSet<&NodeId>) -> String {
    named(&Vec::from_iter(nodes.iter().map(|node| node.as_str())), "nodes")
}

/// The targets of the rules that fail, or have no working target. Their downtime is never harmless.
fn indispensable<'a>(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> BTreeSet<&'a TargetAddress> {
    let works = |target: &Target| {
        let state = overview.targets.get(&target.address).map(|it| &it.state);
        target.weight > 0 && !matches!(state, Some(TargetState::Unreachable { .. }))
    };
    let unserved = rules.iter().filter(|(id, (_, rule))| {
        let watch = traffic.watch(id).into_iter();
        let fails =
            watch.flat_map(|it| it.incidents(second(now))).any(|(it, _)| it == Symptom::Failed);
        let is_answered =
            overview.rules.get(id).is_some_and(|it| it.requests.answered > it.requests.failed);
        fails || !(is_answered || rule.targets().iter().any(works))
    });
    unserved.flat_map(|(_, (_, rule))| rule.targets()).map(|it| &it.address).collect()
}

/// Targets at which requests hang, with since when: those that a rule has alone, and that end no attempt.
/// Nodes cannot eject them, and the problem is reported for the rule.
pub fn hanging<'a>(
    overview: &Overview,
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> BTreeMap<&'a TargetAddress, Moment> {
    let sole = rules.iter().filter_map(|(id, (_, rule))| {
        let [target] = rule.targets() else { return None };
        let watch = traffic.watch(id)?;
        let mut incidents = watch.incidents(second(now)).chain(watch.prevailing(second(now)));
        let (_, incident) = incidents.find(|(symptom, _)| *symptom == Symptom::Abandoned)?;
        let is_silent = overview.targets.get(&target.address)?.attempts.total() == 0;
        is_silent.then(|| (&target.address, incident.began()))
    });
    sole.collect()
}

/// The targets that reject what others in their region serve. A scanner reaches all of those alike.
fn rejecting<'a>(traffic: &FleetTraffic, rules: &'a Rules, second: u64) -> TargetFaults<'a> {
    let mut faults = TargetFaults::new();
    for (id, (version, rule)) in rules {
        let Some(row) = traffic.rules.get(id) else { continue };
        let watched = || {
            let current = row.targets.iter().filter(|it| it.key.version == Some(*version));
            current.filter_map(|it| Some((it.key.place, it.rejections.as_ref()?)))
        };

        for (index, own) in watched() {
            let Some(own) = own.incident(second).filter(|it| it.is_lasting(REJECTED)) else {
                continue;
            };
            let Some(target) = rule.target_at(index) else { continue };
            let is_sibling =
                |index| rule.target_at(index).is_some_and(|it| it.region == target.region);
            let active = own.since.max(own.last.saturating_sub(MIN_SILENCE));
            let siblings = watched().filter(|(other, it)| {
                *other != index && it.last_second() > active && is_sibling(*other)
            });
            let serves: Vec<bool> = siblings.map(|(_, it)| it.share() <= 1.0 - REJECTED).collect();
            let serving = serves.iter().filter(|serves| **serves).count();
            if serving > 0 && serving as f64 >= serves.len() as f64 * MIN_SERVING_SIBLINGS {
                let status = traffic.watch(id).map_or(0, |watch| watch.rejected_with);
                let answer =
                    if status == 0 { "with gRPC errors".to_owned() } else { status.to_string() };
                let text = format!("answers {answer} where other targets of {id} succeed");
                let fault = Fault {
                    kind: Kind::Rejects(id),
                    text,
                    since: Some(own.began()),
                    fails_requests: true,
                    affected: own.rate,
                    hot_key: None,
                };
                faults.insert(&target.address, fault);
            }
        }
    }
    faults
}

/// The problems of the targets that are not `blamed` in another one.
pub(super) fn findings(
    faults: &TargetFaults<'_>,
    blamed: &[&TargetAddress],
    rules: &Rules,
) -> Vec<Finding> {
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (address, fault) in faults.iter().filter(|(address, _)| !blamed.contains(address)) {
        let detail = (fault.kind != Kind::Slow).then_some(&fault.text);
        alike.entry((fault.kind, detail)).or_default().push((*address, fault));
    }
    // The text is about the first one, and the latest is the news.
    alike.values_mut().for_each(|same| same.sort_by_key(|(_, fault)| Reverse(fault.since)));
    let groups =
        alike.values().flat_map(|same| same.chunks(if same.len() < MANY { 1 } else { same.len() }));
    groups.map(|same| finding(same, rules)).collect()
}

fn finding(same: &[(&TargetAddress, &Fault<'_>)], rules: &Rules) -> Finding {
    let (address, fault) = same[0];
    let (severity, kind, mut next) = fault.kind.problem(address);
    if let Some(advice) = &fault.hot_key {
        next = format!("{next}; {advice}");
    }
    let colon = if fault.kind == Kind::Slow { ":" } else { "" };
    let mut text = format!("{address}{colon} {}", fault.text);
    if same.len() > 1 {
        let others: Vec<String> =
            same[1..].iter().map(|(address, _)| address.to_string()).collect();
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        text.push_str(&format!("; likewise {}", named(&others, "more targets")));
    }
    let uses = rules.iter().filter_map(|(id, (_, rule))| {
        Some((id, &rule.targets().iter().find(|it| it.address == *address)?.region))
    });
    let (ids, regions): (Vec<&RuleId>, Vec<&String>) = uses.unzip();
    let region = regions.into_iter().find(|region| !region.is_empty());
    let rule = if let Kind::Rejects(id) = fault.kind { Some(id) } else { ids.first().copied() };
    if !matches!(fault.kind, Kind::Rejects(_)) {
        let ids: Vec<&str> = ids.iter().map(|id| id.as_str()).collect();
        text.push_str(&format!("; it is a target of {}", named(&ids, "rules")));
    }
    text.extend(region.map(|region| format!(" in region {region}")));
    let mut found = Finding::new(severity, kind, text, next).with_rule(rule.cloned());
    (found.target, found.region, found.since) =
        (Some(address.to_string()), region.cloned(), fault.since);
    found.affected = same.iter().map(|(_, fault)| fault.affected).sum();
    let addresses: BTreeSet<_> = same.iter().map(|(address, _)| *address).collect();
    let users = rules
        .iter()
        .filter(|(_, (_, rule))| rule.targets().iter().any(|it| addresses.contains(&it.address)));
    found.with_rules(users.map(|(id, _)| id)).about(addresses)
}

/// Unless this share of the other targets serves, the requests are at fault and not one target.
const MIN_SERVING_SIBLINGS: f64 = 0.5;
/// A target rejects at least this share, and serves as much.
const REJECTED: f64 = 0.8;
/// From this many targets on, those with the same fault are one problem.
const MANY: usize = 3;
