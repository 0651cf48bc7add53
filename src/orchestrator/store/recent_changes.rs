//! The list of commits, with the author, the changed rules and the reason for each.
//!
//! The commits of the last hour are kept in memory. Older commits, and all commits after a start,
//! are reconstructed from the histories of the rules. Such a commit lacks the rules whose versions
//! are no longer stored.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use tradewind_model::ids::{Revision, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::RecordKind;
use tradewind_replication::commits::history_entry::RuleHistoryEntry;

use super::Store;
use super::error::StoreError;
use super::history::HistoryEntry;

/// The summary of one commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecentChange {
    pub(crate) position: Position,
    pub(crate) at: WallTime,
    pub(crate) note: CommitNote,
    /// The changed rules, sorted by id and limited to `RECENT_COMMIT_RULES`.
    pub(crate) rules: Vec<ChangedRule>,
    pub(crate) rules_total: usize,
}

/// A rule in a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChangedRule {
    pub(crate) id: RuleId,
    /// The rule's version before the commit, or 0 if it did not exist.
    pub(crate) from: u64,
    /// The rule's version after the commit, or `None` if it was retired.
    pub(crate) to: Option<u64>,
}

/// The newest commits.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    // The commits are ordered oldest first. Invariant: there are at most `RECENT_COMMITS`.
    changes: Mutex<VecDeque<Arc<RecentChange>>>,
    /// Allows only one read of commits from the store at a time, because a read may occupy a core
    /// for a while.
    pub(crate) reading: Arc<tokio::sync::Mutex<()>>,
}

impl RecentChange {
    /// Summarises the commit between two ledgers. Returns `None` if both have the same rules.
    pub(crate) fn between(
        before: &Ledger,
        after: &Ledger,
        note: CommitNote,
    ) -> Option<RecentChange> {
        let mut changed = if before.head().epoch == after.head().epoch {
            after.changed_after(before.head().revision)
        } else {
            // A merge may continue from the other ledger, so all records are compared.
            after.records().cloned().collect()
        };
        let old = |id: &RuleId| before.record(id).and_then(|record| live_version(record));
        changed.retain(|record| old(&record.id) != live_version(record));
        let at = changed.iter().map(|record| record.changed).max()?;

        changed.sort_by(|one, other| one.id.cmp(&other.id));
        let rules = changed.iter().take(limits::RECENT_COMMIT_RULES).map(|record| ChangedRule {
            id: record.id.clone(),
            from: old(&record.id).unwrap_or(0),
            to: live_version(record),
        });
        let rules = rules.collect();
        let rules_total = changed.len();
        Some(RecentChange { position: after.position(), at, note, rules, rules_total })
    }
}

impl RecentChange {
    /// Summarises each commit in another orchestrator's log entry.
    pub(crate) fn filed(
        before: &Ledger,
        after: &Ledger,
        filed: &[RuleHistoryEntry],
    ) -> Vec<RecentChange> {
        let in_force = |filed: &&RuleHistoryEntry| filed.was_in_force();
        let mut versions: BTreeMap<&RuleId, Option<u64>> = BTreeMap::new();
        let mut changes: BTreeMap<Revision, RecentChange> = BTreeMap::new();

        for RuleHistoryEntry { record, note, .. } in filed.iter().filter(in_force) {
            let to = live_version(record);
            let held = || before.record(&record.id).and_then(|record| live_version(record));
            let from = versions.insert(&record.id, to).unwrap_or_else(held);
            if from == to {
                continue;
            }

            let from = from.unwrap_or(0);
            let position = Position { revision: record.revision, ..after.position() };
            let change = changes.entry(record.revision).or_insert_with(|| RecentChange {
                position,
                at: record.changed,
                note: note.clone(),
                rules: Vec::new(),
                rules_total: 0,
            });
            change.rules_total += 1;
            if change.rules.len() < limits::RECENT_COMMIT_RULES {
                change.rules.push(ChangedRule { id: record.id.clone(), from, to });
            }
        }

        changes.into_values().collect()
    }
}

/// The commits at or after a time, and before a revision.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Period {
    pub(crate) since: WallTime,
    pub(crate) before: Option<Revision>,
}

impl Store {
    /// Returns the newest `RECENT_COMMITS` commits of a period, newest first. Reads the histories
    /// of at most `max_rules` rules.
    pub(crate) fn changes(
        &self,
        ledger: &Ledger,
        Period { since, before }: Period,
        max_rules: usize,
    ) -> Result<Vec<RecentChange>, StoreError> {
        // List the rules that have changed since the period began, the most recent first.
        let mut rules: Vec<&Arc<Record>> = ledger
            .records()
            .filter(|record| record.changed >= since && record.id.kind() == RecordKind::Rule)
            .collect();
        rules.sort_by_key(|record| Reverse(record.revision));

        // Rebuild the commits from the histories of these rules.
        let mut changes: BTreeMap<Revision, RecentChange> = BTreeMap::new();
        for record in rules.iter().take(max_rules) {
            // Stop once the remaining rules are older than every commit in a full list.
            let is_full = changes.len() == limits::RECENT_COMMITS;
            if is_full && changes.keys().next() > Some(&record.revision) {
                break;
            }

            for (RuleHistoryEntry { record: version, note, .. }, from) in
                active_versions(&self.history(&record.id)?)
            {
                if version.changed < since || before.is_some_and(|end| version.revision >= end) {
                    continue;
                }

                // Add this version to its commit, whose rules stay sorted by id.
                let change = changes.entry(version.revision).or_insert_with(|| RecentChange {
                    position: Position { revision: version.revision, ..ledger.position() },
                    at: version.changed,
                    note: note.clone(),
                    rules: Vec::new(),
                    rules_total: 0,
                });

                let id = version.id.clone();
                let to = live_version(version);
                let index = change.rules.partition_point(|other| other.id < id);
                change.rules.insert(index, ChangedRule { id, from, to });
                change.rules.truncate(limits::RECENT_COMMIT_RULES);
                change.rules_total += 1;

                if changes.len() > limits::RECENT_COMMITS {
                    changes.pop_first();
                }
            }
        }

        // Rules whose histories were not read still count towards the total of their last commit.
        for (revision, change) in &mut changes {
            let newer = rules.partition_point(|record| record.revision > *revision);
            let total = rules.partition_point(|record| record.revision >= *revision) - newer;
            change.rules_total = change.rules_total.max(total);
        }

        Ok(changes.into_values().rev().collect())
    }
}

impl RecentChanges {
    /// Reads the commits of the last hour from the store. The number of rules read is limited, so
    /// that a large commit does not delay the start.
    pub(crate) fn read(
        store: &Store,
        ledger: &Ledger,
        now: WallTime,
    ) -> Result<RecentChanges, StoreError> {
        let period = Period { since: WallTime(now.0.saturating_sub(HOUR_MS)), before: None };
        let max_rules = limits::RECENT_COMMITS * limits::RECENT_COMMIT_RULES;
        let changes = store.changes(ledger, period, max_rules)?.into_iter().rev().map(Arc::new);
        Ok(RecentChanges { changes: Mutex::new(changes.collect()), ..RecentChanges::default() })
    }

    /// Replaces all commits, after the store was rewritten.
    pub(crate) fn replace(&self, with: RecentChanges) {
        let with = with.changes.into_inner().unwrap_or_else(PoisonError::into_inner);
        *self.changes.locked() = with;
    }

    /// Adds commits, and drops the oldest beyond the limit.
    pub(crate) fn add(&self, changes: Vec<RecentChange>) {
        let mut held = self.changes.locked();
        held.extend(changes.into_iter().map(Arc::new));
        let surplus = held.len().saturating_sub(limits::RECENT_COMMITS);
        held.drain(..surplus);
    }

    /// The commits of the last hour, newest first.
    pub(crate) fn list(&self, now: WallTime) -> Vec<Arc<RecentChange>> {
        let held = self.changes.locked();
        let since = now.0.saturating_sub(HOUR_MS);
        held.iter().rev().filter(|change| change.at.0 >= since).cloned().collect()
    }
}

/// Returns the versions that were active, newest first. Each comes with the version number of its
/// predecessor, or 0 if the rule did not exist.
fn active_versions(history: &[HistoryEntry]) -> Vec<(&RuleHistoryEntry, u64)> {
    let all: Vec<&RuleHistoryEntry> =
        history.iter().map(|it| &it.filed).filter(|it| it.was_in_force()).collect();
    let before = |at: usize, record: &Record| match all.get(at + 1) {
        Some(earlier) => live_version(&earlier.record).unwrap_or(0),
        None if record.created == record.changed => 0,
        // The predecessor is no longer stored, so assume that it had the previous number.
        None => record.version.get() - 1,
    };
    all.iter().enumerate().map(|(at, filed)| (*filed, before(at, &filed.record))).collect()
}

/// The version of a record, unless the record is deleted or is not a rule.
fn live_version(record: &Record) -> Option<u64> {
    record.is_live_rule().then(|| record.version.get())
}

const HOUR_MS: u64 = 3_600_000;

#[cfg(test)]
mod tests {
    use tradewind_model::ledger::key::PrivateKey;
    use tradewind_model::ledger::record::Body;
    use tradewind_replication::commits::sequencer::{Commits, Intent, Write};

    use super::*;

    fn id(text: &str) -> RuleId {
        RuleId::parse(text).unwrap()
    }

    fn intent(rule: &str, text: Option<&'static str>) -> Intent {
        let body = text.map_or(Body::Retired, |text| Body::Live(text.into()));
        Intent { id: id(rule), body, expected: None, version: None }
    }

    fn write(commits: &mut Commits, intents: Vec<Intent>) -> Option<RecentChange> {
        let before = commits.ledger().clone();
        let note = CommitNote::new("anna@laptop", "why");
        commits.decide(&Write { intents, ..Write::default() }, WallTime(7)).unwrap();
        RecentChange::between(&before, commits.ledger(), note)
    }

    #[test]
    fn commit_lists_old_and_new_rule_versions() {
        let key = PrivateKey::from_seed([1; 32]);
        let ledger = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
        let mut commits = Commits::new(ledger, key.public(), None);
        let changed = |id: &str, from, to| ChangedRule { id: super::tests::id(id), from, to };

        let first = write(&mut commits, vec![intent("b", Some("1")), intent("a", Some("1"))]);
        assert_eq!(first.unwrap().rules, [changed("a", 0, Some(1)), changed("b", 0, Some(1))]);
        assert_eq!(write(&mut commits, vec![intent("a", Some("1"))]), None);

        let second = write(&mut commits, vec![intent("a", None), intent("b", Some("2"))]).unwrap();
        assert_eq!(second.rules, [changed("a", 1, None), changed("b", 1, Some(2))]);
        assert_eq!(second.position.revision.0, 2);

        let many = (0..30).map(|number| intent(&format!("r{number}"), Some("1"))).collect();
        let many = write(&mut commits, many).unwrap();
        assert_eq!((many.rules.len(), many.rules_total), (limits::RECENT_COMMIT_RULES, 30));
    }

    #[test]
    fn recent_commits_are_limited_by_age_and_count() {
        let recent = RecentChanges::default();
        let change = |at: u64| RecentChange {
            position: Position {
                epoch: tradewind_model::ids::Epoch(1),
                revision: Default::default(),
            },
            at: WallTime(at),
            note: CommitNote::default(),
            rules: Vec::new(),
            rules_total: 0,
        };

        recent.add(vec![change(1), change(HOUR_MS), change(HOUR_MS + 1)]);
        let times = |now| recent.list(WallTime(now)).iter().map(|it| it.at.0).collect::<Vec<_>>();
        assert_eq!(times(HOUR_MS + 2), [HOUR_MS + 1, HOUR_MS]);

        recent.add((0..500).map(|number| change(HOUR_MS + number)).collect());
        assert_eq!(times(HOUR_MS).len(), limits::RECENT_COMMITS);
        assert_eq!(times(HOUR_MS)[0], HOUR_MS + 499);
    }
}
