//! Turns the incidents of rules into findings, with their text and next step.

use std::collections::BTreeSet;

use tradewind_model::reports::fault_locations::Dimension;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::text::suggested_command::SuggestedCommand;

use super::{MASSIVE_SHARE, RuleIncident, slowest};
use crate::detector::Incident;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};

/// Builds one problem for rules with the same cause.
pub(super) fn finding(group: &[RuleIncident<'_>]) -> Finding {
    let first = &group[0];
    let incidents: Vec<Incident> = group.iter().map(|it| it.incident).collect();
    let (affected, part) = Incident::together(&incidents);
    let has_one_origin = group.iter().all(|it| it.location.origin() == first.location.origin());

    let text = group_text(group, &part);
    let location_clauses = common_location(group, has_one_origin);
    let next = group_next_step(group);

    // Take the commit and the causes from the first rule, which is the worst.
    let mut found = Finding::new(first.severity, first.kind(), text, next)
        .with(
            ClauseRole::Commit,
            first.change.map(|it| format!("{}, the likely cause", it.since_text())),
        )
        .with(
            ClauseRole::Evidence,
            first.taken_from.map(|from| format!("{from} served them before")),
        )
        .with(ClauseRole::Place, location_clauses)
        .with(ClauseRole::Cause, first.causes.clauses.iter().chain(&first.causes.partial_text));

    found.affected = affected;
    found.harm = Some(first.incident.harm);
    found.rule = Some(first.id.clone());
    found.target = first.causes.targets.first().map(ToString::to_string);
    found.revision = first.change.map(|change| change.after.revision);
    found.since = group.iter().map(|it| it.incident.began()).min();
    found.cut_off.clone_from(&first.causes.cut_off);
    found.share = Some(Incident::common_share(&incidents));

    // Name a node, region, path or host only if all rules share it.
    if has_one_origin {
        found = found.located(&first.location);
    }
    found
        .path
        .take_if(|path| group.iter().any(|it| it.location.value(Dimension::Path) != Some(path)));
    found
        .host
        .take_if(|host| group.iter().any(|it| it.location.value(Dimension::Host) != Some(host)));

    found.with_rules(group.iter().map(|it| it.id))
}

/// Names the rules and their symptoms. `part` is a phrase such as `40 % of the`.
fn group_text(group: &[RuleIncident<'_>], part: &str) -> String {
    let mut ids: Vec<&str> = group.iter().map(|incident| incident.id.as_str()).collect();
    ids.sort_unstable();

    let whats: BTreeSet<String> = group.iter().map(RuleIncident::what).collect();
    let what = Vec::from_iter(whats).join(" or ");
    let noun = if group.iter().all(|it| it.is_passed) { "connections" } else { "requests" };
    format!("{}: {part} {noun} {what}", named(&ids, "rules"))
}

/// Describes where the bad requests occur, as far as that is the same for all rules.
fn common_location(group: &[RuleIncident<'_>], has_one_origin: bool) -> Vec<String> {
    let first = &group[0];
    let clauses_of = |RuleIncident { location, causes, .. }: &RuleIncident<'_>| {
        location.clauses(if causes.clauses.is_empty() { &[] } else { &causes.targets })
    };

    let mut location_clauses = clauses_of(first);
    if group.iter().any(|incident| clauses_of(incident) != location_clauses) {
        location_clauses.clear();
        if has_one_origin {
            location_clauses.extend(first.location.origin().map(|it| format!("only at {it}")));
        }
    }
    location_clauses
}

/// Returns the first rule's next step, or advises undoing the whole commit if several of its
/// changes are suspected.
fn group_next_step(group: &[RuleIncident<'_>]) -> NextStep {
    let first = &group[0];
    let is_safe = group.iter().all(|it| it.gone_targets().is_none());
    match first.change.filter(|it| is_safe && it.after.sync_source.is_none() && !it.after.is_staged)
    {
        Some(change) if group.iter().flat_map(|it| it.change).any(|it| it.id != change.id) => {
            NextStep::advise(
                "if this is unintended, undo this commit",
                format!("tradewind rollback {} --yes", change.after.revision.0),
            )
        }
        _ => first.next(),
    }
}

impl RuleIncident<'_> {
    fn what(&self) -> String {
        let failed_with = self.status(self.watch.failed_with);
        let rejected_with = self.status(self.watch.rejected_with);

        match self.symptom {
            Symptom::Failed if self.is_passed => "fail".into(),
            Symptom::Failed if failed_with == 0 => {
                "fail with a truncated response or a gRPC error".into()
            }
            Symptom::Failed => format!("fail with {failed_with}"),
            Symptom::Rejected if rejected_with == 0 => "are rejected with a gRPC error".into(),
            Symptom::Rejected => format!("get {rejected_with} from a target"),
            Symptom::Refused => "are refused".into(),
            Symptom::Unfinished => "stall mid-response until the client disconnects".into(),
            Symptom::Redirected => "get a redirect from a target instead of a page".into(),
            Symptom::Empty => "get an empty page from a target".into(),
            Symptom::Slow => match slowest(self.watch) {
                // The median describes the slow requests only if they are the majority.
                (last, usual) if last > usual * 2.0 && self.incident.share >= MASSIVE_SHARE => {
                    format!("are slow ({last:.0} ms, usually {usual:.0} ms)")
                }
                _ if self.location.value(Dimension::BrokenPath).is_some() => {
                    "take seconds longer than usual".into()
                }
                (_, usual) => format!("are much slower than the usual {usual:.0} ms"),
            },
            _ => "get no response before the client disconnects".into(),
        }
    }

    fn next(&self) -> NextStep {
        let history = format!("tradewind rule history {}", self.id);
        match (self.change, self.causes.targets.first(), &self.causes.next) {
            (_, None, Some(next)) => next.clone(),
            // Deleting a new rule without protection is safe: its requests just return to the
            // previous rule.
            (Some(change), ..) if self.taken_from.is_some() && change.creates_open_rule() => {
                let command = format!("tradewind rule delete {}", change.id);
                NextStep::advise("if this is unintended, delete the new rule", command)
            }
            (Some(change), ..) => match self.gone_targets() {
                Some(gone) => NextStep::advise(
                    &format!(
                        "check the new targets; a rollback would restore {gone}, which may no longer exist"
                    ),
                    format!("tradewind rule history {}", change.id),
                ),
                None => change.undo_step(),
            },
            (None, Some(address), _) => NextStep::advise(
                &format!("check the service at {address}, and review recent changes"),
                history,
            ),
            (None, None, None) => self.next_at_location(),
        }
    }

    /// Names the targets that a rollback would restore, if they have probably been stopped. A
    /// rollout keeps its old targets in use, and `sync` has advice of its own.
    fn gone_targets(&self) -> Option<String> {
        let change =
            self.change.filter(|it| !it.after.is_staged && it.after.sync_source.is_none())?;
        let removed = change.removed_targets();
        (!removed.is_empty() && !self.may_restore_targets).then(|| named(&removed, "targets"))
    }

    /// The commonest status of the bad requests, or else the `last` one. Nodes with few requests
    /// report only that. It is 0 if the status does not show the fault.
    fn status(&self, last: u16) -> u16 {
        self.location.value(Dimension::Status).and_then(|it| it.parse().ok()).unwrap_or(last)
    }

    fn next_at_location(&self) -> NextStep {
        // A truncated body, a gRPC error and a passed-through connection have no 5xx status.
        let has_5xx = self.symptom == Symptom::Failed
            && !self.is_passed
            && self.status(self.watch.failed_with) >= 500;
        let options = [
            ("--status", has_5xx.then_some("5xx")),
            ("--tenant", self.location.value(Dimension::Tenant)),
            ("--node", self.location.value(Dimension::Node)),
        ];
        let mut tap = SuggestedCommand::new("tap").option("--rule", self.id);
        for (flag, value) in options.into_iter().filter_map(|(flag, it)| Some((flag, it?))) {
            tap = tap.option(flag, value);
        }

        let is_answered =
            matches!(self.symptom, Symptom::Rejected | Symptom::Redirected | Symptom::Empty);
        let advice =
            match (self.location.path_or_host(), self.location.origin(), self.location.server()) {
                (Some(path), ..) => format!("check how the application handles {path}"),
                (_, Some(origin), _) if is_answered => {
                    format!("check whether the targets block or rate-limit {origin}")
                }
                (_, Some(origin), _) => {
                    format!(
                        "check the network, the firewalls and DNS between {origin} and its targets"
                    )
                }
                (_, _, Some(server)) => format!("check the {server}"),
                _ if !self.causes.partial.is_empty() => {
                    format!("check the servers of {}", self.causes.partial[0])
                }
                _ => "to see their targets and paths".to_owned(),
            };

        NextStep::advise(&advice, tap.to_string())
    }
}
