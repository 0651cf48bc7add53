//! Reports rules with too many bad requests, and their probable cause.
//!
//! The cause may be a commit, a target, the relays on the way to a target, or something that nodes
//! need for authentication. Rules with the same cause form one problem.

mod findings;
mod moved_traffic;

use std::cell::LazyCell;
use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::{Dimension, Senders, Victims};
use tradewind_model::reports::outcome_counts::{LONG_POLL_SECONDS, Symptom};
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Rule, TargetAddress};
use tradewind_model::text::plural::plural;

use self::findings::finding;
use super::refusal_problems::ERROR_PERIOD;
use super::relay_problems::reported_for_rule;
use super::target_problems::TargetFaults;
use super::{auth_problems, starved_nodes};
use crate::detector::{Incident, MIN_SILENCE, NEARLY_ALL, RECENT_BAD, second};
use crate::fault_locations::locator::SymptomLocation;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, problem_id};
use crate::fleet::problem_kind::ProblemKind;
use crate::refusals::changes::{BLAME_PERIOD, SuspectChange, Versions, blamed, edits};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Rules, recoveries};
use crate::traffic::rule_watch::RuleWatch;

/// The inputs from which the problems of rules are derived.
pub(super) struct RuleFacts<'a> {
    pub(super) traffic: &'a FleetTraffic,
    pub(super) rules: &'a Rules,
    pub(super) versions: &'a Versions,
    pub(super) faults: &'a TargetFaults<'a>,
    pub(super) now: Moment,
}

/// The worst incident of one rule.
struct RuleIncident<'a> {
    id: &'a RuleId,
    symptom: Symptom,
    watch: &'a RuleWatch,
    incident: Incident,
    severity: Severity,
    change: Option<SuspectChange<'a>>,
    /// Whether the targets that `change` has removed are likely to be still running.
    may_restore_targets: bool,
    /// The rule that served these requests before the change.
    taken_from: Option<&'a RuleId>,
    causes: Causes<'a>,
    location: SymptomLocation<'a>,
    /// Whether the rule passes connections through, so that there is no HTTP status.
    is_passed: bool,
}

/// The known faults of a rule's dependencies, such as targets and relays.
#[derive(Default)]
struct Causes<'a> {
    targets: Vec<&'a TargetAddress>,
    /// Targets that fail only at some nodes or replicas.
    partial: Vec<&'a TargetAddress>,
    /// The description of the first target in `partial`.
    partial_text: Option<String>,
    /// A region that nodes cannot reach over relays.
    cut_off: Option<String>,
    clauses: Vec<String>,
    next: Option<NextStep>,
}

/// Returns the rules whose edits can affect the requests of the rule `id`: the rule itself and its
/// pools.
pub fn sources<'a>(id: &'a RuleId, rules: &'a Rules) -> Vec<&'a RuleId> {
    let mut ids = vec![id];
    if let Some((_, rule)) = rules.get(id) {
        ids.extend((0..rule.targets().len()).filter_map(|index| Some(&rule.added_by(index)?.1)));
    }
    ids.dedup();
    ids
}

impl<'a> RuleFacts<'a> {
    /// Returns the problems of rules, and a map from each blamed target to the id of one problem
    /// that blames it.
    pub(super) fn findings(&self) -> (Vec<Finding>, BTreeMap<&'a TargetAddress, String>) {
        // Find the worst incident of each rule.
        let mut groups: BTreeMap<_, Vec<RuleIncident<'a>>> = BTreeMap::new();
        let recoveries = LazyCell::new(|| recoveries(self.traffic, self.rules));
        for (id, watch) in self.traffic.watches() {
            let has_recovered =
                |incident: &Incident| self.has_recovered_target(id, incident, &recoveries);
            let Some(worst) = self.worst_incident(id, watch, has_recovered) else { continue };

            // Group the rules by their commit, or else by their cause. A rule with neither stays
            // alone.
            let revision = worst.change.map(|change| change.after.revision);
            let Causes { targets, clauses, .. } = &worst.causes;
            let text = clauses.concat();
            let cause = match (targets.first().copied(), worst.location.origin()) {
                (None, Some(origin)) if text.is_empty() => (None, origin),
                (None, None) => (worst.causes.partial.first().copied(), text.clone()),
                (target, _) => (target, text.clone()),
            };
            let is_alone = revision.is_none() && cause == (None, String::new());
            let cause = revision.ok_or(cause);
            groups.entry((worst.kind(), cause, is_alone.then_some(id))).or_default().push(worst);
        }

        // Assign each faulty target to one problem, preferably that of a rule which is not muted.
        let incidents = || groups.values().flatten();
        let mut blamed = BTreeMap::new();
        let is_muted = |rule_incident: &RuleIncident<'_>| {
            self.rules.get(rule_incident.id).is_some_and(|(_, rule)| rule.is_muted)
        };
        for rule_incident in incidents().filter(|it| !is_muted(it)).chain(incidents()) {
            for address in rule_incident.causes.targets.iter().chain(&rule_incident.causes.partial)
            {
                blamed.entry(*address).or_insert_with(|| {
                    problem_id(rule_incident.kind().as_str(), rule_incident.id.as_str())
                });
            }
        }

        // Report traffic that has stopped without moving to another rule, and then each group.
        let explained: Vec<_> = incidents().filter_map(|it| it.taken_from).collect();
        let mut found = moved_traffic::ended(self, &explained);
        for mut group in groups.into_values() {
            // Break ties by id and not by rate, so that rules with similar traffic do not keep
            // changing order in the text.
            group.sort_by_key(|it| (it.severity, is_muted(it), it.id));
            found.extend(Finding::each(&group, finding));
        }

        (found, blamed)
    }

    /// Returns the worst incident of a rule, including one in requests that it has taken over from
    /// another rule. `has_recovered` says whether a target has recovered since an incident.
    fn worst_incident(
        &self,
        id: &'a RuleId,
        watch: &'a RuleWatch,
        has_recovered: impl Fn(&Incident) -> bool,
    ) -> Option<RuleIncident<'a>> {
        let incidents = watch.incidents(second(self.now)).filter_map(|(symptom, incident)| {
            let is_untried = symptom == Symptom::Failed && watch.last_served < Some(incident.last);
            if is_untried && has_recovered(&incident) {
                return None;
            }

            let change = self.edit_before(id, watch, symptom, &incident);
            self.rule_incident((id, watch), symptom, incident, change)
        });

        let taken_over = moved_traffic::takeover(self, id).and_then(|moved| {
            // Failures are certain even if the previous rule's traffic has not visibly dropped.
            let is_certain = moved.incident.is_certain || moved.symptom == Symptom::Failed;
            let incident = Incident { is_certain, ..moved.incident };
            let rule_incident =
                self.rule_incident((id, watch), moved.symptom, incident, Some(moved.change))?;
            Some(RuleIncident { taken_from: Some(moved.from), ..rule_incident })
        });

        taken_over.into_iter().chain(incidents).min_by(RuleIncident::order)
    }

    /// Whether a target of the rule has recovered since the incident, as the requests of other
    /// rules show. A quiet rule would otherwise remain an error until its next request.
    fn has_recovered_target(
        &self,
        id: &RuleId,
        incident: &Incident,
        recoveries: &BTreeMap<&TargetAddress, (Moment, Moment)>,
    ) -> bool {
        let targets = self.rules.get(id).map_or(&[][..], |(_, rule)| rule.targets());
        targets.iter().filter_map(|it| recoveries.get(&it.address)).any(|(failure, answer)| {
            let failed = second(*failure);
            incident.last <= failed + MIN_SILENCE
                && second(*answer) >= failed.max(incident.last) + MIN_SILENCE / 2
        })
    }

    /// The edit of the rule or of its pools that has probably caused an incident.
    fn edit_before(
        &self,
        id: &'a RuleId,
        watch: &RuleWatch,
        symptom: Symptom,
        incident: &Incident,
    ) -> Option<SuspectChange<'a>> {
        let delay = match (symptom, watch.failed_with) {
            (Symptom::Abandoned | Symptom::Slow, _) => LONG_POLL_SECONDS,
            (Symptom::AbandonedLate | Symptom::Unfinished, _) | (Symptom::Failed, 504) => {
                TIMEOUT_SECONDS
            }
            _ => 0,
        };
        let edits = edits(self.versions, sources(id, self.rules).into_iter());
        blamed(&edits, (incident, delay), watch.last_served, self.now)
    }

    fn rule_incident(
        &self,
        (id, watch): (&'a RuleId, &'a RuleWatch),
        symptom: Symptom,
        mut incident: Incident,
        change: Option<SuspectChange<'a>>,
    ) -> Option<RuleIncident<'a>> {
        let rule = self.rules.get(id).map(|(_, rule)| &**rule);
        let location = watch.locator.locate(symptom, second(self.now));
        let causes = rule.map(|rule| self.causes(id, rule, symptom, &location)).unwrap_or_default();

        // An edit that keeps the targets does not explain why one of them has stopped.
        let has_stopped = |target| self.faults.get(target).is_some_and(|fault| fault.is_stopped);
        let change = change.filter(|it| {
            !(it.keeps_targets()
                && it.id == id
                && !it.reroutes()
                && causes.targets.iter().any(has_stopped))
        });

        // Gather the evidence that this is a real fault.
        let is_explained =
            change.is_some_and(|it| it.after.age < ERROR_PERIOD) || !causes.clauses.is_empty();
        let is_massive = incident.is_certain && incident.share >= MASSIVE_SHARE;
        let broken_path = watch.locator.broken_path(symptom, second(self.now));
        let is_broken_path = broken_path.is_some();
        let is_outage = self.now.since(incident.began()) < BLAME_PERIOD
            && (is_total_loss(watch, &incident, &location, is_broken_path, self.now)
                || symptom == Symptom::Rejected
                    && broken_path
                        .is_some_and(|path| is_rejected_write(path, watch.rejected_with)));

        // Many senders rule out a scanner. A 401 is not evidence, because each sign-in begins with
        // one.
        let hits_many = location.senders() == Some(Senders::Many)
            && location.value(Dimension::Status) != Some("401");
        let is_loss = is_massive || incident.is_lasting_loss() || is_broken_path;

        // Choose the severity, or drop the incident. Most symptoms need strong evidence to be an
        // error, because clients may cause them or the service may intend them.
        let severity = match symptom {
            Symptom::Rejected | Symptom::Redirected | Symptom::Empty if is_outage => {
                Severity::Error
            }
            Symptom::Rejected
                if is_massive && incident.lost >= NEARLY_ALL && incident.outlasts_scanners() =>
            {
                Severity::Error
            }
            Symptom::Rejected | Symptom::Refused if !is_explained => {
                is_loss.then_some(Severity::Warning)?
            }
            Symptom::Redirected | Symptom::Empty if !(is_explained && is_massive) => {
                (is_loss || is_explained).then_some(Severity::Warning)?
            }
            Symptom::Cancelled if !(is_massive || is_explained && incident.is_certain) => (is_loss
                && incident.share >= UNUSUAL_CANCELLED_SHARE)
                .then_some(Severity::Warning)?,
            Symptom::Slow if is_broken_path => Severity::Error,
            Symptom::Slow if !is_massive || slowest(watch).0 < ERROR_LATENCY_MS => {
                // A handful of slow requests may be a warm-up, unless a target is known to be slow.
                let is_evident = incident.harm.requests >= RECENT_BAD || !causes.clauses.is_empty();
                is_evident.then_some(Severity::Warning)?
            }
            _ if incident.is_certain => Severity::Error,
            Symptom::Abandoned | Symptom::Rejected if hits_many => Severity::Error,
            Symptom::Abandoned if location.victims == Some(Victims::Regular) => Severity::Error,
            _ => Severity::Warning,
        };

        incident.harm.is_of_strays = !is_broken_path && is_of_strays(watch, &incident, &location);

        Some(RuleIncident {
            id,
            symptom,
            watch,
            incident,
            severity,
            change,
            may_restore_targets: change
                .is_some_and(|it| self.may_restore_targets(&it, &incident, severity)),
            taken_from: None,
            causes,
            location,
            is_passed: rule.and_then(Passthrough::of).is_some(),
        })
    }

    /// Whether it is reasonable to send requests back to the targets that `change` has removed.
    ///
    /// A deployment usually stops them once the new targets work. Only an error that came right with
    /// the change suggests that it did not get that far.
    fn may_restore_targets(
        &self,
        change: &SuspectChange<'_>,
        incident: &Incident,
        severity: Severity,
    ) -> bool {
        let has_failed =
            |url: &&str| self.traffic.targets.get(*url).is_some_and(|it| it.error(0).is_some());
        let changed = change.second(self.now).unwrap_or(0);
        let has_worked =
            self.traffic.watch(change.id).is_some_and(|it| it.last_served > Some(changed + 2))
                && incident.since > changed + MIN_SILENCE / 2;
        severity == Severity::Error
            && !has_worked
            && !change.removed_targets().iter().any(has_failed)
    }

    fn causes(
        &self,
        id: &RuleId,
        rule: &'a Rule,
        symptom: Symptom,
        location: &SymptomLocation<'_>,
    ) -> Causes<'a> {
        let mut causes = Causes::default();

        // No target was tried for a name that the rule does not list.
        if let Some(name) = location.value(Dimension::Unlisted) {
            let filter = location.value(Dimension::Filter).unwrap_or("dispatch");
            let advice = format!("add the name to {filter}.rules, or correct it at its source");
            return Causes {
                clauses: vec![format!("{filter}.rules does not list {name}")],
                next: Some(NextStep::advise(&advice, format!("tradewind get {id}"))),
                ..causes
            };
        }

        // Blame nodes that lack CPU time next, because all targets seem slow to them.
        if matches!(symptom, Symptom::Slow | Symptom::Abandoned)
            && let Some(starved) = starved_nodes::of_rule(self.traffic, id, location, self.now)
        {
            return Causes {
                clauses: vec![starved],
                next: Some(starved_nodes::ADVICE.into()),
                ..causes
            };
        }

        // Collect the targets whose faults can explain the symptom.
        let is_of_path = location.path_or_host().is_some();
        let mut addresses: Vec<_> = rule.targets().iter().map(|target| &target.address).collect();
        // Put targets that fail only their health check last, because they are the less likely
        // cause.
        addresses.sort_by_key(|it| self.faults.get(it).is_some_and(|fault| !fault.fails_requests));
        for address in addresses {
            let Some(fault) = self.faults.get(address) else { continue };

            let can_be_partial =
                matches!(symptom, Symptom::Failed | Symptom::Abandoned | Symptom::Slow);
            if fault.is_partial() && can_be_partial && !is_of_path {
                if causes.partial.is_empty() {
                    causes.partial_text = Some(format!("{address} {}", fault.text));
                }
                causes.partial.push(address);
            }

            // If only one path is affected, skip a target at which no request fails.
            if !fault.explains(id, symptom) || is_of_path && !fault.fails_requests {
                continue;
            }

            if causes.targets.len() < NAMED_CAUSES {
                causes.clauses.push(format!("{address} {}", fault.text));
            }
            if let Some(advice) = &fault.hot_key {
                causes.clauses.push(advice.clone());
            }
            causes.targets.push(address);
        }

        if let more @ 1.. = causes.targets.len().saturating_sub(NAMED_CAUSES) {
            causes.clauses.push(format!("this also affects {}", plural(more, "more target")));
        }

        // For symptoms other than failures, blame a sole target unless a node, region, path or host
        // stands out.
        if symptom != Symptom::Failed {
            if let [only] = rule.targets()
                && location.origin().is_none()
                && !is_of_path
            {
                causes.targets = vec![&only.address];
            }
            return causes;
        }

        self.add_obstacles(id, rule, &mut causes);
        causes
    }

    /// Adds the causes that keep requests from reaching any target: relays, `limits` and
    /// authentication faults.
    fn add_obstacles(&self, id: &RuleId, rule: &Rule, causes: &mut Causes<'a>) {
        let relays = reported_for_rule(self.traffic, rule, self.now).into_iter();
        for reported in relays.filter(|it| it.problem.fault.blocks_requests()).take(NAMED_CAUSES) {
            let nodes = reported.node_names();
            let region = &reported.problem.region;
            causes.clauses.push(format!("{nodes} cannot reach region {region} through relays"));
            causes.cut_off.get_or_insert_with(|| region.clone());
            causes.next.get_or_insert_with(|| reported.problem.next_step().into());
        }

        if let Some(by) =
            self.traffic.rules.get(id).and_then(|it| it.refusals.full_limit(second(self.now)))
        {
            let (limit, remedy) =
                match (by == id && rule.limits.queue.is_some(), rule.limits.max_in_flight) {
                    (true, None) => ("limits.queue", "add capacity"),
                    (true, Some(_)) => ("limits.queue or limits.maxInFlight", "add capacity"),
                    (false, _) => ("limits.maxInFlight", "raise the limit"),
                };
            causes.clauses.push(format!("the requests exceed {limit} of {by}"));
            let advice = &format!("check whether the targets have slowed down; if not, {remedy}");
            causes
                .next
                .get_or_insert_with(|| NextStep::advise(advice, format!("tradewind get {by}")));
        }

        if let Some(auth) = auth_problems::blocking_rule(self.traffic, id, self.now) {
            causes.clauses.push(auth.cause());
            causes.next.get_or_insert_with(|| auth.next_step().into());
        }
    }
}

/// Whether the clients and paths that used to be served are unaffected by an incident.
fn is_of_strays(watch: &RuleWatch, incident: &Incident, location: &SymptomLocation<'_>) -> bool {
    match (location.victims, location.senders()) {
        (Some(victims), _) => victims == Victims::Stray,
        // Without history, only a single client is excused. If a node saw no other client, require
        // more evidence: on a quiet site, the others may simply not have arrived yet.
        (None, Some(Senders::OneAmongOthers)) => true,
        (None, Some(Senders::OneAlone)) => {
            watch.last_served > Some(incident.since) || incident.is_additional
        }
        (None, Some(Senders::Many) | None) => false,
    }
}

/// Whether many clients have suddenly lost nearly all of their good responses.
fn is_total_loss(
    watch: &RuleWatch,
    incident: &Incident,
    location: &SymptomLocation<'_>,
    is_broken_path: bool,
    now: Moment,
) -> bool {
    let was_serving =
        watch.last_served.is_some_and(|last| last.abs_diff(incident.since) <= MIN_SILENCE);
    let is_sudden = incident.is_collapse() || incident.is_lasting_loss() && was_serving;

    // Accept a smaller loss if a path that used to work is broken, because a health check may still
    // succeed. Otherwise require nearly all, because the bad requests may go to a new link that is
    // meant to redirect.
    let is_total = if is_broken_path {
        incident.lost >= MASSIVE_SHARE
    } else {
        incident.lost >= NEARLY_ALL
            && watch.last_served.is_none_or(|last| last + 2 * MIN_SILENCE <= incident.last)
    };

    // The senders are unknown if the requests are too few to tell. They are also unknown if a
    // scanner has left, or if others get the same status beside it. Neither is an outage.
    let may_hit_many = match location.senders() {
        // The only caller of these paths may be a load balancer.
        Some(Senders::OneAlone) => location.victims == Some(Victims::Regular),
        Some(senders) => senders == Senders::Many,
        None => !incident.has_paused(second(now)) && !location.is_of_one_public_network(),
    };

    is_sudden && is_total && may_hit_many
}

/// Whether a broken path receives `POST` requests, like a payment webhook, and its status does not
/// suggest an intended removal or rate limit.
fn is_rejected_write(path: &str, status: u16) -> bool {
    path.starts_with("POST ") && !matches!(status, 404 | 410 | 429)
}

/// Returns the latest and the usual median latency from the rule's slowest region, in milliseconds.
fn slowest(watch: &RuleWatch) -> (f64, f64) {
    let medians = watch.medians.iter().map(|(_, it)| (it.last_ms, it.usual_ms));
    medians.max_by(|one, other| one.0.total_cmp(&other.0)).unwrap_or_default()
}

impl RuleIncident<'_> {
    /// Sorts the worst incident first. Slow responses come after wrong responses.
    fn order(&self, other: &Self) -> std::cmp::Ordering {
        let rank = |it: &Self| (it.severity, it.taken_from.is_none(), it.symptom == Symptom::Slow);
        rank(self).cmp(&rank(other)).then(other.incident.rate.total_cmp(&self.incident.rate))
    }

    fn kind(&self) -> ProblemKind {
        match self.symptom {
            _ if self.location.value(Dimension::Unlisted).is_some() => ProblemKind::UnlistedCell,
            Symptom::Failed => ProblemKind::RuleFails,
            Symptom::Rejected | Symptom::Refused => ProblemKind::RejectionsRose,
            Symptom::Redirected | Symptom::Empty => ProblemKind::ResponsesChanged,
            Symptom::Slow => ProblemKind::RuleSlow,
            _ => ProblemKind::RuleHangs,
        }
    }
}

/// The share of bad requests that a few unusual clients can no longer explain.
const MASSIVE_SHARE: f64 = 0.5;
/// The share of cancelled requests that normal browser behaviour does not reach.
const UNUSUAL_CANCELLED_SHARE: f64 = 0.15;
/// The maximum number of targets, and of regions, that a problem names as its cause.
const NAMED_CAUSES: usize = 2;
/// The default timeout for a response head.
const TIMEOUT_SECONDS: u64 = 60;
/// The latency below which a slow rule is only a warning.
const ERROR_LATENCY_MS: f64 = 1_000.0;
