//! Finds the faults of individual targets.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::ReplicaFault;
use tradewind_model::reports::outcome_counts::{Symptom, TargetError};
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Target, TargetAddress};

use super::relay_problems::is_hidden_by_relays;
use crate::detector::{MIN_BASELINE, MIN_SILENCE, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::named;
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::hot_keys;
use crate::traffic::overview::{Failure, Overview, Rules, TargetState, avoiding_nodes};
use crate::traffic::replicas::ReplicaRows;
use crate::traffic::window::WINDOW;

const PASSED_HANDSHAKE: &str = "fails the TLS handshake, but passthrough requires the target to \
                                terminate TLS (`ssl-passthrough` on an Ingress)";

/// The worst fault of each target.
pub(crate) type TargetFaults<'a> = BTreeMap<&'a TargetAddress, TargetFault<'a>>;

/// What is wrong with a target.
pub struct TargetFault<'a> {
    pub(super) kind: TargetFaultKind<'a>,
    /// The description of the fault, worded to follow the target's URL.
    pub text: String,
    /// When the fault began, if known.
    pub since: Option<Moment>,
    pub(super) fails_requests: bool,
    /// Whether nothing listens at the target's address, which no setting of a rule can cause.
    pub(super) is_stopped: bool,
    /// Whether the target's name no longer resolves.
    is_name_gone: bool,
    /// The affected requests per second.
    pub(super) affected: f64,
    /// Advice for the operator if hash balancing sends the target far more than its share.
    pub(super) hot_key: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TargetFaultKind<'a> {
    Unreachable,
    /// The target rejects the requests of the given rule.
    Rejects(&'a RuleId),
    /// The target's name no longer resolves, but no requests fail because of that.
    NameGone,
    Ejected,
    /// Some of the target's replicas are out of use.
    Replicas,
    /// The target has taken itself out of service, and other targets serve its rules.
    Planned,
    /// Some nodes reach the target only through relays.
    Fallback,
    Slow,
}

impl TargetFaultKind<'_> {
    /// Returns the severity, the problem kind and the next step for this fault.
    fn problem(self, address: &TargetAddress) -> (Severity, ProblemKind, String) {
        let (kind, next) = match self {
            TargetFaultKind::Unreachable => (
                ProblemKind::TargetUnreachable,
                format!("check the service at {address} and the network path to it"),
            ),
            TargetFaultKind::Rejects(_) => (
                ProblemKind::TargetRejects,
                format!("compare the version and settings of {address} with the other targets"),
            ),
            TargetFaultKind::NameGone => (
                ProblemKind::TargetNameGone,
                format!("restore the DNS record of {}, or fix the target", address.host),
            ),
            TargetFaultKind::Ejected => (
                ProblemKind::TargetEjected,
                format!("check the service at {address} and the network path from those nodes"),
            ),
            TargetFaultKind::Replicas => (
                ProblemKind::ReplicasFailing,
                "check those servers; `tradewind targets --replicas` lists them".to_owned(),
            ),
            TargetFaultKind::Planned => (
                ProblemKind::TargetOutOfService,
                "no action needed during a deployment, which may take up to ten minutes".to_owned(),
            ),
            TargetFaultKind::Fallback => (
                ProblemKind::FallbackInUse,
                format!("check the network path from those nodes to {address}"),
            ),
            TargetFaultKind::Slow => {
                (ProblemKind::TargetSlow, format!("check the load on the service at {address}"))
            }
        };

        let severity =
            if self == TargetFaultKind::Unreachable { Severity::Error } else { Severity::Warning };
        (severity, kind, next)
    }
}

impl TargetFault<'_> {
    /// Returns the severity, the problem kind and the next step. A target that is unreachable and
    /// has lost its name is reported for the name.
    pub(super) fn problem(&self, address: &TargetAddress) -> (Severity, ProblemKind, String) {
        if self.kind == TargetFaultKind::Unreachable && self.is_name_gone {
            let (_, kind, next) = TargetFaultKind::NameGone.problem(address);
            return (Severity::Error, kind, next);
        }
        self.kind.problem(address)
    }

    /// Whether the fault affects only some nodes or replicas, so that the target as a whole is not
    /// to blame.
    pub(super) fn is_partial(&self) -> bool {
        matches!(
            self.kind,
            TargetFaultKind::Ejected | TargetFaultKind::Replicas | TargetFaultKind::Fallback
        )
    }

    pub(super) fn is_slowness(&self) -> bool {
        self.kind == TargetFaultKind::Slow
    }

    /// Whether the fault can cause `symptom` in the requests of `rule`.
    pub(super) fn explains(&self, rule: &RuleId, symptom: Symptom) -> bool {
        match self.kind {
            TargetFaultKind::Unreachable => {
                matches!(
                    symptom,
                    Symptom::Failed | Symptom::Abandoned | Symptom::AbandonedLate | Symptom::Slow
                )
            }
            TargetFaultKind::Rejects(id) => id == rule && symptom == Symptom::Rejected,
            TargetFaultKind::Slow => symptom == Symptom::Slow,
            TargetFaultKind::NameGone
            | TargetFaultKind::Ejected
            | TargetFaultKind::Replicas
            | TargetFaultKind::Planned
            | TargetFaultKind::Fallback => false,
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
        // Gather what nodes have reported about the target.
        let url = address.to_string();
        let recent = second(now).saturating_sub(WINDOW.as_secs());
        let row = traffic.targets.get(&*url);
        let error = row.and_then(|it| it.error(recent));
        let is_stalled = row.is_some_and(|it| it.is_stalled(recent));
        let is_planned = row.is_some_and(|it| it.is_planned_downtime(second(now)))
            && !indispensable.contains(address);
        let replicas = unused_replicas(&traffic.replicas(&url, now));

        let uses_fallback = fallbacks.contains_key(url.as_str());
        let replica_fault = replicas.as_ref().map(|(kind, _)| *kind);
        let signs = FaultSigns { error, replica_fault, is_planned, is_stalled, uses_fallback };
        let Some(kind) = signs.worst_fault(&target.state) else { continue };

        // Describe the fault.
        let is_stopped =
            kind == TargetFaultKind::Unreachable && error == Some(TargetError::Refused);
        let is_checked = target.state == TargetState::Unreachable { how: Failure::Check };
        let error = match error {
            _ if is_checked => None,
            Some(TargetError::Handshake) if passed.contains(address) => Some(PASSED_HANDSHAKE),
            error => error.map(TargetError::with_remedy),
        };
        let detail = match (kind, avoiding.get(address), replicas) {
            (TargetFaultKind::Ejected, Some((nodes, _)), _) => {
                format!("is out of rotation at {}", node_names(nodes))
            }
            (TargetFaultKind::Replicas | TargetFaultKind::Planned, _, Some((_, text))) => text,
            (TargetFaultKind::Planned, ..) => {
                "has taken itself out of service by failing its health check".to_owned()
            }
            (TargetFaultKind::Fallback, ..) => format!(
                "is reached only through relays from {}",
                node_names(&fallbacks[url.as_str()])
            ),
            (TargetFaultKind::Slow, ..) if is_stalled => TargetError::Stalled.as_str().to_owned(),
            _ => target.state.detail(),
        };
        let text = with_reason(kind, detail, checks.get(url.as_str()).copied(), error);

        // Record the fault, unless the target has a worse one or unreachable relays explain it.
        let is_worst = faults.get(address).is_none_or(|known| kind < known.kind);
        if is_worst && !is_hidden_by_relays(address, overview, traffic, now) {
            let fails_requests = target.attempts.unsuccessful() > 0;
            let may_be_overload = matches!(
                kind,
                TargetFaultKind::Slow | TargetFaultKind::Ejected | TargetFaultKind::Unreachable
            );
            let hot_key = if may_be_overload { hot_keys.get(address).cloned() } else { None };
            faults.insert(
                address,
                TargetFault {
                    kind,
                    text,
                    since: target.since,
                    fails_requests,
                    is_stopped,
                    is_name_gone: signs.error == Some(TargetError::NameGone),
                    affected: 0.0,
                    hot_key,
                },
            );
        }
    }

    faults
}

/// What nodes report about a target, besides its state.
struct FaultSigns {
    error: Option<TargetError>,
    replica_fault: Option<TargetFaultKind<'static>>,
    is_planned: bool,
    is_stalled: bool,
    uses_fallback: bool,
}

impl FaultSigns {
    fn worst_fault(&self, state: &TargetState) -> Option<TargetFaultKind<'static>> {
        Some(match state {
            TargetState::Unreachable { .. } | TargetState::Ejected { .. } if self.is_planned => {
                TargetFaultKind::Planned
            }
            TargetState::Unreachable { .. } => TargetFaultKind::Unreachable,
            _ if self.error == Some(TargetError::NameGone) => TargetFaultKind::NameGone,
            TargetState::Ejected { .. } => TargetFaultKind::Ejected,
            _ if self.replica_fault == Some(TargetFaultKind::Planned) => TargetFaultKind::Planned,
            _ if self.replica_fault.is_some() => TargetFaultKind::Replicas,
            _ if self.uses_fallback => TargetFaultKind::Fallback,
            TargetState::Slow { .. } => TargetFaultKind::Slow,
            _ if self.is_stalled => TargetFaultKind::Slow,
            TargetState::Used | TargetState::Draining => return None,
        })
    }
}

/// The text of a fault, with the reason of a failed health check or the target's last error.
fn with_reason(
    kind: TargetFaultKind<'_>,
    detail: String,
    check: Option<&str>,
    error: Option<&str>,
) -> String {
    match (kind, check, error) {
        (TargetFaultKind::NameGone, _, Some(error)) => error.to_owned(),
        (TargetFaultKind::Unreachable, Some(reason), _) => {
            format!("fails its health check ({reason})")
        }
        (TargetFaultKind::Unreachable, None, Some(error)) => error.to_owned(),
        (TargetFaultKind::Ejected, Some(reason), _) => {
            format!("{detail}; its health check fails ({reason})")
        }
        (TargetFaultKind::Ejected, None, Some(error)) => format!("{detail}; it {error}"),
        _ => detail,
    }
}

fn passthrough_targets(rules: &Rules) -> BTreeSet<&TargetAddress> {
    let passing = rules.values().filter(|(_, rule)| Passthrough::of(rule).is_some());
    passing.flat_map(|(_, rule)| rule.targets()).map(|target| &target.address).collect()
}

/// Returns the kind and the text of the fault if some replicas of a target are out of use.
fn unused_replicas(rows: &ReplicaRows<'_>) -> Option<(TargetFaultKind<'static>, String)> {
    let unused = rows.iter().filter(|(_, nodes)| !nodes.is_empty());
    let addresses: Vec<String> = unused.map(|(address, _)| address.to_string()).collect();
    if addresses.is_empty() {
        return None;
    }

    let is_planned = |nodes: &Vec<_>| {
        nodes.is_empty() || nodes.iter().any(|(_, it)| *it == ReplicaFault::Planned)
    };
    let kind = if rows.values().all(is_planned) {
        TargetFaultKind::Planned
    } else {
        TargetFaultKind::Replicas
    };

    let nodes = node_names(&rows.values().flatten().map(|(node, _)| *node).collect());
    let listed = named(&Vec::from_iter(addresses.iter().map(String::as_str)), "addresses");
    Some((
        kind,
        format!(
            "has {} of {} replicas out of rotation at {nodes}: {listed}",
            addresses.len(),
            rows.len()
        ),
    ))
}

fn node_names(nodes: &BTreeSet<&NodeId>) -> String {
    named(&Vec::from_iter(nodes.iter().map(|node| node.as_str())), "nodes")
}

/// Returns the targets of rules that fail or have no working target. The downtime of such a target
/// is never harmless.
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

/// Returns the targets at which requests hang, and when the hang began.
///
/// Such a target is the only target of a rule, and completes no attempt. Nodes cannot eject it, and
/// the problem is reported for the rule.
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

/// Finds targets that reject requests while the rule's other targets in the same region serve them.
/// A scanner cannot explain that, because it reaches all targets alike.
fn rejecting<'a>(traffic: &FleetTraffic, rules: &'a Rules, second: u64) -> TargetFaults<'a> {
    let mut faults = TargetFaults::new();
    for (id, (version, rule)) in rules {
        let Some(row) = traffic.rules.get(id) else { continue };
        let watched = || {
            let current = row.targets.iter().filter(|it| it.key.version == Some(*version));
            current.filter_map(|it| Some((it.key.number, it.rejections.as_ref()?)))
        };

        // Find the targets that keep rejecting most of their requests.
        for (index, rejections) in watched() {
            let Some(incident) =
                rejections.incident(second).filter(|it| it.is_lasting(REJECTED_SHARE))
            else {
                continue;
            };
            // Among thousands of quiet rules, some have a few rejections in a row by chance.
            if incident.harm.requests < MIN_BASELINE {
                continue;
            }

            // Count the other targets of the region that served requests in the same period.
            let Some(target) = rule.target_at(index) else { continue };
            let is_sibling =
                |index| rule.target_at(index).is_some_and(|it| it.region == target.region);
            let active = incident.since.max(incident.last.saturating_sub(MIN_SILENCE));
            let siblings = watched().filter(|(other, it)| {
                *other != index && it.last_second() > active && is_sibling(*other)
            });
            let serves: Vec<bool> =
                siblings.map(|(_, it)| it.share() <= 1.0 - REJECTED_SHARE).collect();
            let serving = serves.iter().filter(|serves| **serves).count();

            // Blame the target if enough of the others succeed.
            if serving > 0 && serving as f64 >= serves.len() as f64 * MIN_SERVING_SIBLINGS {
                let status = traffic.watch(id).map_or(0, |watch| watch.rejected_with);
                let answer =
                    if status == 0 { "gRPC errors".to_owned() } else { status.to_string() };
                let text = format!("returns {answer} while other targets of {id} succeed");
                let fault = TargetFault {
                    kind: TargetFaultKind::Rejects(id),
                    text,
                    since: Some(incident.began()),
                    fails_requests: true,
                    is_stopped: false,
                    is_name_gone: false,
                    affected: incident.rate,
                    hot_key: None,
                };
                faults.insert(&target.address, fault);
            }
        }
    }

    faults
}

/// The share of the other targets that must serve requests before one target is blamed. Below this
/// share, the requests themselves are at fault.
const MIN_SERVING_SIBLINGS: f64 = 0.5;
/// The share of its requests that a target must reject to be faulty. Another target must serve the
/// same share to be considered healthy.
const REJECTED_SHARE: f64 = 0.8;
