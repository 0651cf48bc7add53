//! Examines the traffic that a rule no longer receives.
//!
//! If a commit has moved the requests to another rule for the same hosts, they are judged at that
//! rule, although it has no baseline. Traffic that merely ends produces a notice.

use tradewind_model::ids::RuleId;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::Outline;
use tradewind_replication::protection::host_index::HostIndex;

use super::RuleFacts;
use crate::detector::{Incident, MIN_SILENCE, NEARLY_ALL, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::refusals::changes::{SuspectChange, reroutings};

/// The share of a rule's missing requests that must appear at another rule to show that they have
/// moved. It is low because clients leave after an error.
const MIN_MOVED_SHARE: f64 = 0.25;

/// A commit that has moved requests from a rule that served them to a rule that answers them badly.
pub(super) struct Takeover<'a> {
    pub(super) from: &'a RuleId,
    pub(super) change: SuspectChange<'a>,
    pub(super) symptom: Symptom,
    /// The incident at the new rule. It is certain if the rule `from` has lost a matching amount of
    /// traffic.
    pub(super) incident: Incident,
}

/// Checks whether the bad requests of the rule `to` were served by another rule until a commit
/// moved them. Returns that rule and the commit.
pub(super) fn takeover<'a>(facts: &RuleFacts<'a>, to: &RuleId) -> Option<Takeover<'a>> {
    let RuleFacts { traffic, now, .. } = *facts;
    let watch = traffic.watch(to)?;
    let (symptom, incident) = watch.prevailing(second(now))?;
    let rule = &facts.rules.get(to)?.1;
    let hosts = &rule.hosts;

    // Test whether one change has moved the requests away from the rule `from`.
    let judge = |change: SuspectChange<'a>, from: &'a RuleId| {
        if from == to {
            return None;
        }

        let previous = traffic.watch(from)?;
        let changed = change.second(now)?;
        let current = facts.rules.get(from).map(|(_, rule)| &rule.hosts);
        let before = if change.id == from { change.outline_before() } else { None };
        let before = before.map(|outline| &outline.hosts);

        // The move is certain if the previous rule lost a matching amount of traffic at that time.
        let is_certain = previous.traffic_drop.incident(second(now)).is_some_and(|traffic_drop| {
            change.is_within(&traffic_drop.cause_period(0), now)
                && incident.rate >= traffic_drop.rate * MIN_MOVED_SHARE
        });

        // Without such a drop, still suspect a new rule, because one path may be too small to show
        // at the previous rule. Ignore symptoms that are normal for sign-ins or streams.
        let is_suspected = change.creates_rule()
            && matches!(symptom, Symptom::Rejected | Symptom::Failed | Symptom::Abandoned)
            && incident.share >= NEARLY_ALL
            && previous.last_served >= Some(changed.saturating_sub(second(now) - changed));

        // Require that the incident began with the commit. A rule that served its clients
        // afterwards fails for another reason.
        let has_begun_with_it = incident.since <= watch.first.max(changed) + MIN_SILENCE
            || watch.last_served <= Some(changed);

        let ports = &rule.ports;
        let shares_port = facts
            .rules
            .get(from)
            .map(|(_, it)| &it.ports)
            .is_none_or(|other| other == ports || other.iter().any(|it| ports.contains(it)));

        let incident = Incident { is_certain, since: incident.since.max(changed), ..incident };
        // Require that the rule was unused before the commit. Otherwise the bad requests may be its
        // own scanners or long polls.
        let is_unused = watch.first >= changed
            || symptom == Symptom::Rejected && watch.last_served <= Some(changed);
        let has_moved = previous.first < changed && is_unused && (is_certain || is_suspected);
        (has_moved && has_begun_with_it && shares_port && overlap(before.or(current)?, hosts))
            .then_some(Takeover { from, change, symptom, incident })
    };

    // Try each change of routing, and prefer a certain match, then the newest change. A change of
    // `to` itself may have taken requests from any rule.
    let found = reroutings(facts.versions).flat_map(|change| {
        let others =
            traffic.watches().map(|(id, _)| id).take(if change.id == to { usize::MAX } else { 0 });
        others.chain([change.id]).filter_map(move |from| judge(change, from))
    });
    found.min_by_key(|it| (!it.incident.is_certain, it.change.after.age))
}

/// Returns notices for the rules whose steady traffic has almost stopped, except for the
/// `explained` rules.
pub(super) fn ended(facts: &RuleFacts<'_>, explained: &[&RuleId]) -> Vec<Finding> {
    let second = second(facts.now);
    let rules = facts.traffic.watches().filter_map(|(id, watch)| {
        let traffic_drop = watch.traffic_drop.incident(second).filter(|it| it.is_certain)?;
        let is_idle = watch.last_served < second.checked_sub(MIN_SILENCE / 2)
            && watch.prevailing(second).is_none()
            && watch.incidents(second).next().is_none();
        (is_idle
            && traffic_drop.lost >= NEARLY_ALL
            && facts.rules.contains_key(id)
            && !explained.contains(&id))
        .then_some((id, traffic_drop))
    });

    Finding::each(&Vec::from_iter(rules), stopped)
}

fn stopped(rules: &[(&RuleId, Incident)]) -> Finding {
    let (first, traffic_drop) =
        rules.iter().max_by(|one, other| one.1.rate.total_cmp(&other.1.rate)).unwrap_or(&rules[0]);
    let names: Vec<&str> = rules.iter().map(|(id, _)| id.as_str()).collect();
    let rate: f64 = rules.iter().map(|(_, traffic_drop)| traffic_drop.rate).sum();

    let text = format!(
        "{}: traffic has stopped (previously {rate:.1} requests/s)",
        named(&names, "rules")
    );
    let advice = "if this is unexpected, check DNS, the load balancer and recent changes";
    let next = NextStep::advise(advice, "tradewind rule history");

    let found = Finding::new(Severity::Notice, ProblemKind::TrafficStopped, text, next);
    let found = found.with_rules(rules.iter().map(|(id, _)| *id));
    found.with_rule((*first).clone()).with_since(traffic_drop.began())
}

/// Whether two lists of host patterns match a common host.
fn overlap(one: &[HostPattern], other: &[HostPattern]) -> bool {
    let [one, other] = [one, other].map(|it| Outline { hosts: it.to_vec(), ..Outline::default() });
    let mut hosts = HostIndex::default();
    hosts.insert_rule(&one, ());
    !hosts.overlapping_rule(&other).is_empty()
}
