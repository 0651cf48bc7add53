//! What is wrong with single targets. Many targets with the same fault are one problem.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::TargetAddress;

use super::relay_problems::is_hidden_by_relays;
use crate::detector::second;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Overview, Rules, TargetState};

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
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind<'a> {
    Unreachable,
    /// It rejects the requests of this rule.
    Rejects(&'a RuleId),
    Ejected,
    Slow,
}

impl Fault<'_> {
    /// Whether it can be why requests go wrong in this way.
    pub(super) fn explains(&self, rule: &RuleId, symptom: Symptom) -> bool {
        match self.kind {
            Kind::Unreachable => !matches!(symptom, Symptom::Rejected | Symptom::Cancelled),
            Kind::Rejects(id) => id == rule && symptom == Symptom::Rejected,
            Kind::Ejected | Kind::Slow => false,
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
    let (mut faults, checks) =
        (rejecting(traffic, rules, second(now)), traffic.outcomes.failing_checks());
    for (address, target) in &overview.targets {
        let kind = match target.state {
            TargetState::Unreachable { .. } => Kind::Unreachable,
            TargetState::Ejected { .. } => Kind::Ejected,
            TargetState::Slow { .. } => Kind::Slow,
            TargetState::Used | TargetState::Draining => continue,
        };
        let text = match (kind, checks.get(address.to_string().as_str())) {
            (Kind::Unreachable, Some(reason)) => format!("fails its health check ({reason})"),
            (Kind::Ejected, Some(reason)) => {
                format!("{}; its health check fails ({reason})", target.state.detail())
            }
            _ => target.state.detail(),
        };
        let is_worst = faults.get(address).is_none_or(|known| kind < known.kind);
        if is_worst && !is_hidden_by_relays(address, overview, traffic, now) {
            let fails_requests = target.attempts.unsuccessful() > 0;
            faults.insert(
                address,
                Fault { kind, text, since: target.since, fails_requests, affected: 0.0 },
            );
        }
    }
    faults
}

/// The targets that reject what others in their region serve. A scanner reaches all of those alike.
fn rejecting<'a>(traffic: &FleetTraffic, rules: &'a Rules, second: u64) -> TargetFaults<'a> {
    let mut faults = TargetFaults::new();
    for (id, (version, rule)) in rules {
        let watched = || {
            traffic
                .outcomes
                .targets(id, *version)
                .filter(|(_, it)| second <= it.last + SILENCE_SECONDS)
        };
        for (place, own) in
            watched().filter(|(_, it)| it.share >= MOST && it.last >= it.served + MIN_SECONDS)
        {
            let Some(target) = rule.target_at(place) else { continue };
            let is_sibling =
                |place| rule.target_at(place).is_some_and(|it| it.region == target.region);
            let siblings = watched().filter(|(other, it)| {
                *other != place && it.last > own.served && is_sibling(*other)
            });
            let (serving, others): (Vec<_>, Vec<_>) =
                siblings.partition(|(_, it)| it.share <= 1.0 - MOST);
            if serving.len() >= others.len().max(1) {
                let status = traffic.outcomes.rules.get(id).map_or(0, |watch| watch.rejected_with);
                let answer =
                    if status == 0 { "with gRPC errors".to_owned() } else { status.to_string() };
                let text = format!("answers {answer} where other targets of {id} succeed");
                let fault = Fault {
                    kind: Kind::Rejects(id),
                    text,
                    since: Some(Moment::START + Duration::from_secs(own.served)),
                    fails_requests: true,
                    affected: own.count / (own.last - own.served) as f64,
                };
                faults.insert(&target.address, fault);
            }
        }
    }
    faults
}

/// The problems of the targets that are not `blamed` in another one.
pub(super) fn findings(faults: &TargetFaults<'_>, blamed: &[&TargetAddress]) -> Vec<Finding> {
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (address, fault) in faults.iter().filter(|(address, _)| !blamed.contains(address)) {
        let detail = (fault.kind != Kind::Slow).then_some(&fault.text);
        alike.entry((fault.kind, detail)).or_default().push((address.to_string(), fault));
    }
    let groups =
        alike.values().flat_map(|same| same.chunks(if same.len() < MANY { 1 } else { same.len() }));
    groups.map(finding).collect()
}

fn finding(same: &[(String, &Fault<'_>)]) -> Finding {
    let (address, fault) = &same[0];
    let check = format!("check the service at {address}, and the network to it");
    let (severity, kind, colon, next) = match fault.kind {
        Kind::Unreachable => (Severity::Error, "target_unreachable", "", check),
        Kind::Rejects(_) => (
            Severity::Warning,
            "target_rejects",
            "",
            format!("compare the version and the settings of {address} with theirs"),
        ),
        Kind::Ejected => (Severity::Warning, "target_ejected", ":", check),
        Kind::Slow => (
            Severity::Warning,
            "target_slow",
            ":",
            format!("check the load of the service at {address}"),
        ),
    };
    let mut text = format!("{address}{colon} {}", fault.text);
    if same.len() > 1 {
        let others: Vec<&str> = same[1..].iter().map(|(address, _)| address.as_str()).collect();
        text.push_str(&format!("; likewise {}", named(&others, "more targets")));
    }
    let mut found = Finding::new(severity, kind, text, next);
    (found.target, found.since) = (Some(address.clone()), fault.since);
    found.affected = same.iter().map(|(_, fault)| fault.affected).sum();
    if let Kind::Rejects(id) = fault.kind {
        found.rule = Some(id.clone());
    }
    found
}

/// For this long the others have to succeed while a target rejects this share.
const MIN_SECONDS: u64 = 5;
const MOST: f64 = 0.8;
const SILENCE_SECONDS: u64 = 30;
/// From this many targets on, those with the same fault are one problem.
const MANY: usize = 3;
