//! The table of the versions that each rule had, with who wrote them and why.
//!
//! The table keeps the newest `limits::HISTORY` versions of each rule. Versions that lost in a
//! merge are in `archive`, and are listed first.
//!
//! Invariant: the history skips no version that was active. A merge takes over a whole ledger
//! without recording each rule here. While a merged version is current, it is read from the ledger
//! instead. It is recorded here when a newer version replaces it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use redb::{ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};
use tradewind_control::messages::commit_note::{decode_noted, encode_noted};
use tradewind_control::messages::ledger_proto::decode_record;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Record;
use tradewind_model::limits;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_rules::documents::rollout_proto::{rollout_of, versions};

use super::error::StoreError;
use super::{RECORDS, Store, corrupt};

/// A remembered version of a rule.
pub(crate) struct HistoryEntry {
    pub(crate) cursor: HistoryCursor,
    pub(crate) filed: RuleHistoryEntry,
}

/// Where a version is in the history of its rule: the greatest cursor is shown first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HistoryCursor {
    is_archived: bool,
    number: u64,
}

impl Store {
    /// Whether a remembered version of the rule has this data. An unreadable history has none.
    pub(crate) fn remembers(&self, id: &RuleId, data: &Bytes) -> bool {
        let history = self.history(id).unwrap_or_default();
        let mut earlier = history.iter().filter_map(|entry| entry.filed.record.body.data());
        earlier.any(|earlier| versions(earlier).contains(data))
    }

    /// The remembered versions of a rule, newest first.
    pub(crate) fn history(&self, id: &RuleId) -> Result<Vec<HistoryEntry>, StoreError> {
        let transaction = self.database()?.begin_read()?;
        let records = transaction.open_table(RECORDS)?;
        let held = records.get(id.as_str())?.map(|record| record.value().to_vec());

        // Read the recorded versions, newest first.
        let table = transaction.open_table(HISTORY)?;
        let lines = table.range((id.as_str(), 0)..=(id.as_str(), u64::MAX))?.rev();
        let filed = lines.map(|line| {
            let (key, value) = line?;
            let (kind, node, record) = value.value();
            let cursor = HistoryCursor { is_archived: false, number: key.value().1 };
            Ok(HistoryEntry { cursor, filed: read_history_entry(kind, node, record)? })
        });
        let mut filed = filed.collect::<Result<Vec<HistoryEntry>, StoreError>>()?;

        // Add the current version if it came with a merge, because it is then only in the ledger.
        let held = held.map(|record| decode_record(&record)).transpose();
        let held = held.map_err(corrupt("a rule"))?;
        let newest = filed.iter().map(|entry| &entry.filed).find(|filed| filed.was_in_force());
        if let Some(held) = held.filter(|held| !is_filed(held, newest.map(|newest| &newest.record)))
        {
            let number = filed.first().map_or(0, |newest| newest.cursor.number + 1);
            let cursor = HistoryCursor { is_archived: false, number };
            filed.insert(0, HistoryEntry { cursor, filed: taken_over(held) });
        }

        // List the archived versions first.
        let archived = self.archived_of(id)?.into_iter().rev().map(|archived| {
            let cursor = HistoryCursor { is_archived: true, number: archived.number };
            Ok(HistoryEntry { cursor, filed: archived.filed })
        });
        archived.chain(filed.into_iter().map(Ok)).collect()
    }
}

/// Adds versions to the histories of their rules.
///
/// `replaced` holds the previous ledger and the records that have changed since. A replaced version
/// that is missing from its history is added first.
pub(crate) fn write(
    transaction: &WriteTransaction,
    replaced: Option<(&Ledger, &[Arc<Record>])>,
    filed: &[RuleHistoryEntry],
) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(HISTORY)?;
    let mut histories: BTreeMap<RuleId, HistoryState> = BTreeMap::new();

    if let Some((before, changed)) = replaced {
        for after in changed {
            let Some(held) = before.record(&after.id) else { continue };
            if is_same(held, after) {
                continue;
            }

            let history = HistoryState::of(&held.id, &table, &mut histories)?;
            if !is_filed(held, history.in_force.as_ref()) {
                history.add(&taken_over((**held).clone()), &mut table)?;
            }
        }
    }

    for filed in filed.iter().filter(|filed| filed.kind != HistoryKind::Archived) {
        HistoryState::of(&filed.record.id, &table, &mut histories)?.add(filed, &mut table)?;
    }
    Ok(())
}

/// The facts about a rule's history that are needed to append a version.
struct HistoryState {
    /// The numbers of the stored versions, oldest first.
    numbers: VecDeque<u64>,
    next: u64,
    /// The id of the rollout, if the last version is a stage that the next stage may overwrite.
    rollout: Option<String>,
    /// The last version that was active.
    in_force: Option<Record>,
}

impl HistoryState {
    /// Returns the state of a rule's history from `known`, and reads it from the table on first
    /// use.
    fn of<'a>(
        id: &RuleId,
        table: &Table<'_, (&'static str, u64), (u8, &'static str, &'static [u8])>,
        known: &'a mut BTreeMap<RuleId, HistoryState>,
    ) -> Result<&'a mut HistoryState, redb::Error> {
        if !known.contains_key(id) {
            let mut read =
                HistoryState { numbers: VecDeque::new(), next: 0, rollout: None, in_force: None };
            for line in table.range((id.as_str(), 0)..=(id.as_str(), u64::MAX))?.rev() {
                let (key, value) = line?;
                if read.numbers.is_empty() || read.in_force.is_none() {
                    let (kind, node, record) = value.value();
                    let filed = read_history_entry(kind, node, record).ok();
                    if read.numbers.is_empty() {
                        read.next = key.value().1 + 1;
                        read.rollout = filed.as_ref().and_then(replaceable_stage);
                    }
                    let in_force = filed.filter(RuleHistoryEntry::was_in_force);
                    read.in_force = read.in_force.or(in_force.map(|filed| filed.record));
                }

                read.numbers.push_front(key.value().1);
            }
            known.insert(id.clone(), read);
        }

        Ok(known.get_mut(id).expect("it was inserted if it was missing"))
    }

    fn add(
        &mut self,
        filed: &RuleHistoryEntry,
        table: &mut Table<'_, (&'static str, u64), (u8, &'static str, &'static [u8])>,
    ) -> Result<(), redb::Error> {
        let id = filed.record.id.as_str();
        let rollout = rollout_in(filed);
        if rollout.is_some() && rollout == self.rollout {
            // Each stage overwrites the previous one, so that a rollout does not push older
            // versions out of the history.
            if let Some(previous) = self.numbers.pop_back() {
                table.remove((id, previous))?;
            }
        }

        let node = filed.node.as_ref().map_or("", |node| node.as_str());
        let record = encode_noted(&filed.record, &filed.note);
        table.insert((id, self.next), (filed.kind as u8, node, record.as_slice()))?;

        self.numbers.push_back(self.next);
        self.next += 1;
        self.rollout = replaceable_stage(filed);
        if filed.was_in_force() {
            self.in_force = Some(filed.record.clone());
        }

        // Drop the oldest version if the history is full.
        if self.numbers.len() > limits::HISTORY {
            let oldest = self.numbers.pop_front();
            if let Some(oldest) = oldest {
                table.remove((id, oldest))?;
            }
        }
        Ok(())
    }
}

/// The rollout that a version is in.
fn rollout_in(filed: &RuleHistoryEntry) -> Option<String> {
    Some(rollout_of(filed.record.body.data()?)?.id)
}

/// Returns the id of a version's rollout, if the next stage may overwrite that version in the
/// history. An automatic pause is never overwritten. It shows that a person was already asked, so
/// that a resumed rollout is not paused again.
fn replaceable_stage(filed: &RuleHistoryEntry) -> Option<String> {
    if filed.note.author() == OWN_AUTHOR {
        return None;
    }
    rollout_in(filed)
}

/// The author of the commits that pause and revert rollouts.
pub(crate) const OWN_AUTHOR: &str = "tradewind";

/// Whether the history already has the version `held`. `newest` is the last version in the history
/// that was active.
fn is_filed(held: &Record, newest: Option<&Record>) -> bool {
    newest.is_some_and(|newest| is_same(newest, held))
}

/// Builds the history entry for a version that was merged from the ledger of a node.
fn taken_over(record: Record) -> RuleHistoryEntry {
    RuleHistoryEntry { record, kind: HistoryKind::Merged, node: None, note: CommitNote::default() }
}

/// Whether two records of a rule are the same version. Revisions are not compared, because a merge
/// may change them.
pub(crate) fn is_same(one: &Record, other: &Record) -> bool {
    one.version == other.version && one.body == other.body
}

/// Decodes one row of the history table.
pub(crate) fn read_history_entry(
    kind: u8,
    node: &str,
    record: &[u8],
) -> Result<RuleHistoryEntry, StoreError> {
    let known = HistoryKind::ALL.get(usize::from(kind)).copied();
    let (record, note) = decode_noted(record).map_err(corrupt("a rule's history"))?;
    Ok(RuleHistoryEntry {
        record,
        kind: known.ok_or_else(|| StoreError::Damaged("a rule's history".to_owned()))?,
        node: NodeId::parse(node),
        note,
    })
}

/// Formats the cursor for a page token.
impl fmt::Display for HistoryCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_archived { ARCHIVED_PREFIX } else { "" }, self.number)
    }
}

impl FromStr for HistoryCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<HistoryCursor, Self::Err> {
        let archived = text.strip_prefix(ARCHIVED_PREFIX);
        let number = archived.unwrap_or(text).parse()?;
        Ok(HistoryCursor { is_archived: archived.is_some(), number })
    }
}

/// Maps a rule id and a number to the version's kind, the node that wrote it as an override, and
/// its record with the commit note.
pub(crate) const HISTORY: TableDefinition<'_, (&str, u64), (u8, &str, &[u8])> =
    TableDefinition::new("history");
const ARCHIVED_PREFIX: &str = "archived-";
