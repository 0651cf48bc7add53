//! The recent changes of a rule or site that can lead to refusals, and the commands that undo them.
//!
//! A change is relevant to a cause if it alters which requests the rule is for, or its filters for
//! that cause. Other edits, such as a new target, neither get the blame nor hide an earlier change.

use std::time::Duration;

use crate::engine::protection::outline::{Outline, ProtectionKind};
use crate::model::ids::{Revision, RuleId, Version};
use crate::model::refusal::RefusalCause;

/// For this long, a change can be named as the cause of refusals.
pub const BLAME_PERIOD: Duration = Duration::from_secs(3_600);

/// One version in the history of a rule or site.
#[derive(Clone, Debug)]
pub struct PastVersion {
    /// Its number.
    pub version: Version,
    /// The commit that made it.
    pub revision: Revision,
    /// The time since the commit, or since the beginning of its rollout.
    pub age: Duration,
    /// Who wrote it; may be empty.
    pub author: String,
    /// None if the commit deleted the rule. In a rollout it is that of the new version.
    pub outline: Option<Outline>,
    /// Whether it created the rule.
    pub is_first: bool,
    /// Whether it is being rolled out, or was.
    pub is_staged: bool,
    /// Whether the commit also removed protection from another rule, and can still be undone as a
    /// whole. Undoing this version alone would leave the other rule open.
    pub has_moved_protection: bool,
}

/// A relevant change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'v> {
    pub(crate) after: &'v PastVersion,
    /// None if the change created the rule.
    before: Option<&'v PastVersion>,
    /// The version that is in force now.
    current: &'v PastVersion,
    /// The versions that followed `after`.
    later: &'v [PastVersion],
    cause: RefusalCause,
}

/// The changes within `BLAME_PERIOD` that are relevant to a cause. Both lists have the newest first.
pub(crate) fn relevant_changes(versions: &[PastVersion], cause: RefusalCause) -> Vec<Change<'_>> {
    let recent = versions.iter().enumerate().take_while(|(_, one)| one.age < BLAME_PERIOD);
    let changes = recent.filter_map(|(place, after)| {
        let before = versions.get(place + 1);
        let is_known = before.is_some() || after.is_first;
        let before = before.filter(|before| before.outline.is_some());
        let change =
            Change { after, before, current: &versions[0], later: &versions[..place], cause };
        (is_known && !is_alike(change.outline_before(), after.outline.as_ref(), cause))
            .then_some(change)
    });
    changes.collect()
}

impl Change<'_> {
    /// Whether the change can be why requests are refused now: it has added or altered what refuses
    /// them, and has not been undone.
    pub(crate) fn is_suspect(&self) -> bool {
        let before = self.outline_before();
        let can_refuse = match (self.cause, &self.after.outline) {
            (RefusalCause::NoRule, _) => before.is_some(),
            (_, None) => false,
            (cause, Some(after)) => match protection_kind(cause) {
                Some(kind) => after.protections.iter().any(|one| one.kind == kind),
                None => after.has_limits,
            },
        };
        can_refuse && !self.later.iter().any(|it| is_alike(before, it.outline.as_ref(), self.cause))
    }

    /// Whether it created a rule. A new site is different: it applies to requests of existing rules.
    pub(crate) fn creates_rule(&self) -> bool {
        self.before.is_none() && self.after.outline.as_ref().is_some_and(|after| !after.is_site)
    }

    /// Whether undoing it also undoes later changes of the rule. The end of its rollout is none.
    pub(crate) fn has_successors(&self) -> bool {
        let own = u64::from(self.after.is_staged);
        self.current.version.get() > self.after.version.get() + own
    }

    /// The command that restores what was in force before.
    pub(crate) fn undo_command(&self, id: &RuleId) -> String {
        let is_current = self.after.version == self.current.version;
        if is_current && self.after.is_staged {
            return format!("tradewind rollout abort {id}");
        }
        if is_current && self.after.has_moved_protection {
            return format!("tradewind rollback {} --yes", self.after.revision.0);
        }
        match self.before {
            Some(before) => format!("tradewind rule rollback {id} --to {}", before.version.get()),
            None => format!("tradewind rule delete {id}"),
        }
    }

    fn outline_before(&self) -> Option<&Outline> {
        self.before?.outline.as_ref()
    }
}

/// Whether two versions refuse the same requests for this cause. `None` stands for no rule.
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
    has_same_settings
        && one.hosts == other.hosts
        && one.alternatives == other.alternatives
        && one.nodes == other.nodes
        && one.is_site == other.is_site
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
