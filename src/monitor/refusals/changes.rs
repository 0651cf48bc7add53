//! The recent changes of a rule or site that can make requests go wrong, and the commands that undo them.
//!
//! A change is *relevant* to a refusal cause if it alters which requests the rule matches, or the
//! rule's filters for that cause. Other edits, such as a new target, are not blamed and do not hide
//! an earlier change. Versions of a site that apply only to other hosts are ignored too. Every edit
//! of an auth service's rule is relevant, because its targets decide who is admitted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use tradewind_model::ids::{Revision, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::rule::outline::{Outline, ProtectionKind};
use tradewind_replication::protection::host_index::HostIndex;

use crate::detector::{Incident, MIN_SILENCE, second};
use crate::fleet::problem::{NextStep, named};

/// How long after its commit a change can be blamed for refusals.
pub const BLAME_PERIOD: Duration = Duration::from_hours(1);

/// One version in the history of a rule or site.
#[derive(Clone, Debug)]
pub struct PastVersion {
    /// The version number.
    pub version: Version,
    /// The commit that created this version.
    pub revision: Revision,
    /// The time since the commit, or since the beginning of its rollout.
    pub age: Duration,
    /// The author of this version. May be empty.
    pub author: String,
    /// The source of the `sync` process that wrote this version, such as `the Docker daemon of vm`.
    pub sync_source: Option<String>,
    /// The part of the rule that the control plane reads, or `None` if the commit deleted the rule.
    /// During a rollout, this describes the new version.
    pub outline: Option<Outline>,
    /// The URLs of the version's targets that get requests while all are healthy.
    pub targets: BTreeSet<String>,
    /// Whether this version created the rule.
    pub is_first: bool,
    /// Whether this version is or was part of a rollout.
    pub is_staged: bool,
    /// Whether the commit also removed protection from another rule, and can still be undone as a
    /// whole. Undoing this version alone would leave the other rule open.
    pub has_moved_protection: bool,
}

/// A change of a rule or site that may be blamed for a problem.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SuspectChange<'v> {
    /// The rule or site that was changed.
    pub(crate) id: &'v RuleId,
    pub(crate) after: &'v PastVersion,
    /// The previous version, or `None` if the change created the rule.
    before: Option<&'v PastVersion>,
    /// The version that is active now.
    current: &'v PastVersion,
    /// The versions that followed `after`.
    later: &'v [PastVersion],
    /// The rule whose requests are refused, if it is known.
    refused_rule: Option<&'v Outline>,
    /// Whether the changed rule is the auth service of the rule or site that refuses.
    pub(crate) is_of_auth_service: bool,
}

/// The versions of rules and sites, each with the newest first.
pub type Versions = BTreeMap<RuleId, Vec<PastVersion>>;

/// Returns the changes within `BLAME_PERIOD` that may explain why `subject` refuses requests of
/// `rule` for `cause`, newest first.
pub(crate) fn relevant_changes<'v>(
    versions: &'v Versions,
    rule: &RuleId,
    subject: &'v RuleId,
    cause: RefusalCause,
) -> Vec<SuspectChange<'v>> {
    let current = |id: &RuleId| versions.get(id)?.first()?.outline.as_ref();
    let refused_rule = current(rule);

    let mut changes = recent_changes(versions, subject, refused_rule);
    changes.retain(|change| {
        let before = change.outline_before();
        let after = change.after.outline.as_ref();
        !is_alike(before, after, cause) && (change.applies(before) || change.applies(after))
    });

    if protection_kind(cause) == Some(ProtectionKind::Authentication) {
        for service in current(subject).into_iter().flat_map(|outline| &outline.auth_rules) {
            let edits = recent_changes(versions, service, refused_rule);
            changes.extend(
                edits.into_iter().map(|it| SuspectChange { is_of_auth_service: true, ..it }),
            );
        }
        changes.sort_by_key(|change| change.after.age);
    }

    changes
}

/// Returns the recent edits of these rules, newest first. The commit that ends a rollout is not an
/// edit.
pub(crate) fn edits<'v>(
    versions: &'v Versions,
    ids: impl Iterator<Item = &'v RuleId>,
) -> Vec<SuspectChange<'v>> {
    let changes = ids.flat_map(|id| recent_changes(versions, id, None));
    let mut edits: Vec<_> =
        changes.filter(|it| it.before.is_some_and(|it| !it.is_staged)).collect();
    edits.sort_by_key(|change| change.after.age);
    edits
}

/// Returns the changes that have created or deleted a rule, or altered which requests it matches.
pub(crate) fn reroutings(versions: &Versions) -> impl Iterator<Item = SuspectChange<'_>> {
    versions
        .keys()
        .flat_map(|id| recent_changes(versions, id, None))
        .filter(SuspectChange::reroutes)
}

/// Returns the likely cause of an incident that appears `delay` seconds after a change. `changes`
/// is sorted newest first.
///
/// If no request was served between several changes, the oldest of them is blamed, so that undoing
/// it restores a version that worked.
pub(crate) fn blamed<'v>(
    changes: &[SuspectChange<'v>],
    (incident, delay): (&Incident, u64),
    last_served: Option<u64>,
    now: Moment,
) -> Option<SuspectChange<'v>> {
    // Look back to the last served request, because on a quiet rule the first request after a
    // change may come much later.
    let start = *incident.cause_period(delay).start();
    let start = last_served.unwrap_or(u64::MAX).min(start);
    let Incident { since, found, .. } = *incident;

    // Consider changes around the incident's start. If the rule has stopped serving entirely,
    // exclude those after which it still served for a while.
    let ended = last_served.filter(|served| *served < found).unwrap_or(0);
    let first =
        start.max(ended.saturating_sub(MIN_SILENCE + delay))..=found.min(since + MIN_SILENCE);

    // Also consider changes just before the incident was detected, because its earlier bad requests
    // may have come from a scanner.
    let last = found.saturating_sub(MIN_SILENCE + delay).max(start)..=found;

    let within = changes.iter().find(|it| it.is_within(&first, now) || it.is_within(&last, now))?;
    Some(first_untried(changes, last_served, now).unwrap_or(*within))
}

/// Returns the oldest change after the last served request. `changes` is sorted newest first.
pub(crate) fn first_untried<'v>(
    changes: &[SuspectChange<'v>],
    last_served: Option<u64>,
    now: Moment,
) -> Option<SuspectChange<'v>> {
    let served = last_served?;
    let newest = changes.first()?.second(now)?;

    // Ignore a request that was reported within two seconds of a change, because reports are late
    // and it may predate the change. In a quick series of changes, do so only for the newest,
    // because an earlier one may have served the request.
    let is_untried = |change: &&SuspectChange<'_>| {
        let is_apart = served + 1 < newest || std::ptr::eq(*change, &changes[0]);
        let tried = change.second(now).map(|at| if is_apart { at + 2 } else { at });
        tried.is_some_and(|tried| served < tried && tried < second(now))
    };
    changes.iter().rfind(is_untried).copied()
}

/// All changes of one rule or site within `BLAME_PERIOD` whose previous state is known.
fn recent_changes<'v>(
    versions: &'v Versions,
    id: &'v RuleId,
    refused_rule: Option<&'v Outline>,
) -> Vec<SuspectChange<'v>> {
    let Some(versions) = versions.get(id) else { return Vec::new() };

    let recent = versions.iter().enumerate().take_while(|(_, one)| one.age < BLAME_PERIOD);
    let changes = recent.filter_map(|(index, after)| {
        let before = versions.get(index + 1);
        (before.is_some() || after.is_first).then(|| SuspectChange {
            id,
            after,
            before: before.filter(|before| before.outline.is_some()),
            current: &versions[0],
            later: &versions[..index],
            refused_rule,
            is_of_auth_service: false,
        })
    });
    changes.collect()
}

impl SuspectChange<'_> {
    /// Whether the change may be the cause of the current refusals: it has added or altered the
    /// refusing setting, and has not been undone.
    pub(crate) fn is_suspect(&self, cause: RefusalCause) -> bool {
        let before = self.outline_before();
        if self.is_of_auth_service {
            return before.is_some() && self.after.outline.is_some();
        }

        let can_refuse = match (cause, &self.after.outline) {
            (RefusalCause::NoRule, _) => before.is_some(),
            (_, None) => false,
            (_, after) if !self.applies(after.as_ref()) => false,
            (cause, Some(after)) => match protection_kind(cause) {
                Some(kind) => after.protections.iter().any(|one| one.kind == kind),
                None => after.has_limits,
            },
        };

        can_refuse && !self.later.iter().any(|it| is_alike(before, it.outline.as_ref(), cause))
    }

    /// Whether this change restores the settings from before the `earlier` change of the same rule.
    pub(crate) fn undoes(&self, earlier: &SuspectChange<'_>, cause: RefusalCause) -> bool {
        self.id == earlier.id
            && !self.is_of_auth_service
            && is_alike(earlier.outline_before(), self.after.outline.as_ref(), cause)
    }

    /// The second of the commit, or `None` if the commit predates this process.
    pub(crate) fn second(&self, now: Moment) -> Option<u64> {
        Some(now.since(Moment::START).checked_sub(self.after.age)?.as_secs())
    }

    /// Whether the change took effect at any node during `seconds`. A rollout keeps reaching
    /// further nodes until it ends.
    pub(crate) fn is_within(&self, seconds: &RangeInclusive<u64>, now: Moment) -> bool {
        let end = now.since(Moment::START).checked_sub(self.time_active().unwrap_or_default());
        self.second(now) <= Some(*seconds.end())
            && end.is_some_and(|it| it.as_secs() >= *seconds.start())
    }

    /// Describes the commit, as in `since revision 12 by anna`.
    pub(crate) fn since_text(&self) -> String {
        let PastVersion { revision, author, sync_source, .. } = self.after;
        let by = match sync_source {
            Some(source) => format!(" by the sync with {source}"),
            None if author.is_empty() => String::new(),
            None => format!(" by {author}"),
        };
        format!("since revision {}{by}", revision.0)
    }

    /// Advises the operator how to undo the change.
    pub(crate) fn undo_step(&self) -> NextStep {
        let id = self.id;
        if let Some(source) = &self.after.sync_source {
            return NextStep::from(format!(
                "{id} is synced from {source}, so fix it at the source: check the container's \
                 state and labels, or the Kubernetes objects"
            ));
        }

        let Some(command) = self.undo_command() else {
            let advice = "if this is unintended, fix and reapply the rule";
            return NextStep::advise(advice, format!("tradewind get {id}"));
        };

        let later = if self.has_successors() { " and all later changes" } else { "" };
        let removed = self.removed_targets();
        let condition = if removed.is_empty() || self.after.is_staged {
            String::new()
        } else {
            format!(" and you have not stopped {}", named(&removed, "previous targets"))
        };
        NextStep::advise(
            &format!("if this is unintended{condition}, undo this change{later}"),
            command,
        )
    }

    /// Whether the change has created or deleted a rule, or altered which requests it matches.
    pub(crate) fn reroutes(&self) -> bool {
        let before = self.outline_before();
        let after = self.after.outline.as_ref();
        !is_alike(before, after, RefusalCause::NoRule)
            && before.or(after).is_some_and(|it| !it.is_site)
    }

    /// Whether the change has left the rule's targets as they were.
    pub(crate) fn keeps_targets(&self) -> bool {
        self.before.is_some_and(|before| before.targets == self.after.targets)
    }

    /// The targets that undoing the change would bring back.
    pub(crate) fn removed_targets(&self) -> Vec<&str> {
        let previous =
            self.before.into_iter().flat_map(|it| it.targets.difference(&self.current.targets));
        previous.map(String::as_str).collect()
    }

    /// Whether the change created a rule. False for a new site, which applies to the requests of
    /// existing rules.
    pub(crate) fn creates_rule(&self) -> bool {
        self.before.is_none() && self.after.outline.as_ref().is_some_and(|after| !after.is_site)
    }

    /// Whether the change created a rule without protection of its own, and was not made by `sync`.
    pub(crate) fn creates_open_rule(&self) -> bool {
        let is_open = self.current.outline.as_ref().is_some_and(|it| !it.protects());
        self.creates_rule() && is_open && self.after.sync_source.is_none()
    }

    /// Whether undoing the change would also undo later changes of the rule. The commit that ends
    /// its rollout is ignored.
    fn has_successors(&self) -> bool {
        let own = u64::from(self.after.is_staged);
        self.current.version.get() > self.after.version.get() + own
    }

    /// How long the change has been active at all nodes. `None` while it is being rolled out.
    pub(crate) fn time_active(&self) -> Option<Duration> {
        let mut versions = std::iter::once(self.after).chain(self.later.iter().rev());
        versions.find(|version| !version.is_staged).map(|version| version.age)
    }

    /// The command that restores what was active before. There is none for a new rule: without the
    /// rule, its requests would get a 404, or go to another rule that may not protect them.
    fn undo_command(&self) -> Option<String> {
        let id = self.id;
        let is_current = self.after.version == self.current.version;
        if is_current && self.after.is_staged {
            return (!self.creates_rule()).then(|| format!("tradewind rollout abort {id}"));
        }
        if is_current && self.after.has_moved_protection {
            return Some(format!("tradewind rollback {} --yes", self.after.revision.0));
        }

        match self.before.map(|before| before.version.get()) {
            Some(version) => Some(format!("tradewind rule rollback {id} --to {version}")),
            None => (!self.creates_rule()).then(|| format!("tradewind rule delete {id}")),
        }
    }

    /// Whether this version exists and, if it is a site, has a host in common with the refused rule.
    fn applies(&self, version: Option<&Outline>) -> bool {
        let Some(version) = version else { return false };
        if !version.is_site {
            return true;
        }
        let Some(rule) = self.refused_rule else { return true };

        let mut hosts = HostIndex::default();
        hosts.insert_rule(version, ());
        !hosts.overlapping_rule(rule).is_empty()
    }

    pub(crate) fn outline_before(&self) -> Option<&Outline> {
        self.before?.outline.as_ref()
    }
}

/// Whether two versions refuse the same requests for this cause. `None` means that the rule does
/// not exist.
fn is_alike(one: Option<&Outline>, other: Option<&Outline>, cause: RefusalCause) -> bool {
    let (Some(one), Some(other)) = (one, other) else { return one.is_none() && other.is_none() };

    let has_same_settings = match protection_kind(cause) {
        Some(kind) => {
            let [one, other] = [one, other].map(|outline| outline.protections.iter());
            one.filter(|it| it.kind == kind).eq(other.filter(|it| it.kind == kind))
        }
        // An outline does not have the values of `limits`, so every edit may have changed them.
        None => cause == RefusalCause::NoRule || !(one.has_limits || other.has_limits),
    };

    has_same_settings && one.matches_like(other)
}

fn protection_kind(cause: RefusalCause) -> Option<ProtectionKind> {
    match cause {
        RefusalCause::Access => Some(ProtectionKind::Access),
        RefusalCause::NoCredentials | RefusalCause::Authentication => {
            Some(ProtectionKind::Authentication)
        }
        RefusalCause::RateLimit => Some(ProtectionKind::RateLimit),
        _ => None,
    }
}
