//! Looks up the state of rules at an earlier revision in their histories, for `tradewind rollback`.

use tradewind_model::ids::Revision;
use tradewind_model::ledger::record::Record;
use tradewind_model::limits;
use tradewind_model::record_kind::RecordKind;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};

use super::records::LedgerRecords;
use super::store::error::StoreError;

/// A query for the rules that have changed since a revision.
pub(crate) struct ChangedSinceQuery {
    pub(crate) revision: Revision,
    pub(crate) prefix: String,
    /// Whether to list only the rules that the commit directly after `revision` changed.
    pub(crate) next_only: bool,
    /// The rule id after which the page begins.
    pub(crate) after: String,
}

/// A rule that has changed since the queried revision.
pub(crate) struct ChangedSince {
    pub(crate) current: Record,
    pub(crate) earlier: RuleAtRevision,
}

/// The state of a rule at the queried revision.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RuleAtRevision {
    Rule(Record),
    NoRule,
    /// The rule's history does not reach back to that revision.
    Forgotten,
}

/// Returns one page of the rules that have changed since a revision, sorted by id, and the id after
/// which the next page begins. A page ends at `most` rules or about `most_bytes`.
pub(crate) fn changed_since(
    records: &LedgerRecords,
    since: &ChangedSinceQuery,
    (most, most_bytes): (usize, usize),
) -> Result<(Vec<ChangedSince>, String), StoreError> {
    let view = records.view();
    let mut changed = Vec::new();
    let mut bytes = 0;

    for current in view.ledger.records_from(&since.after, &since.prefix) {
        if current.revision <= since.revision || current.id.kind() != RecordKind::Rule {
            continue;
        }

        // With `next_only`, skip a rule that the next commit did not change.
        let versions = records.store.history(&current.id)?;
        let active_versions =
            || versions.iter().map(|entry| &entry.filed).filter(|one| one.was_in_force());
        let next = since.revision.next();
        if since.next_only && !active_versions().any(|one| one.record.revision == next) {
            continue;
        }

        // Skip a rule that existed neither then nor now.
        let earlier = earlier(active_versions(), since.revision);
        if current.body.is_retired() && earlier == RuleAtRevision::NoRule {
            continue;
        }

        // Add the rule, and stop when the page is full.
        let current = (**current).clone();
        bytes += current.size();
        changed.push(ChangedSince { current, earlier });
        if changed.len() >= most || bytes >= most_bytes {
            let last = changed.last().map(|one| one.current.id.to_string());
            return Ok((changed, last.unwrap_or_default()));
        }
    }

    Ok((changed, String::new()))
}

/// Finds the state of a rule at `revision`. `versions` are the versions that were active, newest
/// first.
fn earlier<'a>(
    versions: impl Iterator<Item = &'a RuleHistoryEntry>,
    revision: Revision,
) -> RuleAtRevision {
    let mut oldest = None;
    let mut count = 0;
    for filed in versions {
        if filed.record.revision <= revision {
            if filed.record.body.is_retired() {
                return RuleAtRevision::NoRule;
            }
            return RuleAtRevision::Rule(filed.record.clone());
        }
        oldest = Some(filed);
        count += 1;
    }

    // All known versions are newer than `revision`, so the rule did not exist then if the oldest is
    // its first. That is uncertain if the history is full, or begins with a version that a node may
    // have used before it was merged.
    let is_first = oldest.is_some_and(|oldest| {
        let is_whole = count < limits::HISTORY && oldest.kind != HistoryKind::Merged;
        is_whole || oldest.record.created == oldest.record.changed
    });
    if is_first { RuleAtRevision::NoRule } else { RuleAtRevision::Forgotten }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tradewind_model::ids::{RuleId, Version};
    use tradewind_model::ledger::commit_note::CommitNote;
    use tradewind_model::ledger::record::Body;
    use tradewind_model::moment::WallTime;

    use super::*;

    fn filed(revision: u64, text: &str, kind: HistoryKind) -> RuleHistoryEntry {
        let body = match text {
            "" => Body::Retired,
            text => Body::Live(Bytes::copy_from_slice(text.as_bytes())),
        };
        let record = Record {
            id: RuleId::parse("a").unwrap(),
            version: Version::new(revision).unwrap(),
            revision: Revision(revision),
            created: WallTime(1),
            changed: WallTime(revision),
            body,
        };
        RuleHistoryEntry { record, kind, node: None, note: CommitNote::default() }
    }

    #[test]
    fn finds_rule_at_past_revision_unless_history_is_truncated() {
        use HistoryKind::{Merged, Retired, Written};
        let versions = [
            filed(9, "c", Written),
            filed(6, "", Retired),
            filed(4, "b", Written),
            filed(2, "a", Written),
        ];

        let at = |revision| earlier(versions.iter(), Revision(revision));
        assert_eq!(at(1), RuleAtRevision::NoRule);
        assert_eq!(at(3), RuleAtRevision::Rule(versions[3].record.clone()));
        assert_eq!([at(6), at(8)], [RuleAtRevision::NoRule, RuleAtRevision::NoRule]);
        assert_eq!(at(9), RuleAtRevision::Rule(versions[0].record.clone()));

        // A merged version came from a node, which may have held it for a long time.
        let merged = [filed(9, "c", Written), filed(4, "b", Merged)];
        assert_eq!(earlier(merged.iter(), Revision(3)), RuleAtRevision::Forgotten);

        let full: Vec<RuleHistoryEntry> =
            (0..limits::HISTORY as u64).map(|at| filed(100 - at, "x", Written)).collect();
        assert_eq!(earlier(full.iter(), Revision(3)), RuleAtRevision::Forgotten);
    }
}
