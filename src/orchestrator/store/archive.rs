//! The store's tables for merges. One archives the rule versions that lost a merge. The other lists
//! the known heads, which identify the ledger states whose content is already in this ledger.
//!
//! A store may lack both tables. An archived version stays until an operator restores or discards
//! it, or until it is evicted because the archive exceeds `MAX_VERSIONS`.

use redb::{
    AccessGuard, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    StorageError, TableDefinition, WriteTransaction,
};
use tradewind_control::messages::ledger_proto as coding;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_platform::storage::format::open_table;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_replication::commits::known_heads::{HeadOrigin, KnownHeads};
use tradewind_replication::commits::sequencer::Commits;

use super::error::StoreError;
use super::{Store, corrupt};

/// An archived version, with its number among the archived versions of its rule.
pub(crate) struct Archived {
    pub(crate) number: u64,
    pub(crate) filed: RuleHistoryEntry,
}

impl Store {
    /// Returns a page of archived versions, sorted by rule and number, and the total number of
    /// versions.
    pub(crate) fn archived(
        &self,
        after: (&str, u64),
        most: usize,
    ) -> Result<(Vec<Archived>, u64), StoreError> {
        let read = self.database()?.begin_read()?;
        let Some(table) = open_table(&read, ARCHIVE)? else { return Ok((Vec::new(), 0)) };
        let lines = table.range((after.0, after.1.saturating_add(1))..)?.take(most);
        Ok((lines.map(read_line).collect::<Result<_, _>>()?, table.len()?))
    }

    /// Returns the versions that `rule discard` removes: the archived version with this `number`,
    /// or else all archived versions and the loser of an open conflict.
    pub(crate) fn discardable(
        &self,
        rule: &RuleId,
        number: Option<u64>,
    ) -> Result<Vec<RuleHistoryEntry>, StoreError> {
        let archived = self.archived_of(rule)?.into_iter();
        let conflict = self.conflict_of(rule)?;

        let named = archived.filter(|version| number.is_none_or(|number| version.number == number));
        let mut versions: Vec<RuleHistoryEntry> = named.map(|version| version.filed).collect();
        if number.is_none() {
            versions.extend(conflict.map(|conflict| conflict.lost));
        }
        Ok(versions)
    }

    /// The archived versions of one rule, oldest first.
    pub(crate) fn archived_of(&self, rule: &RuleId) -> Result<Vec<Archived>, StoreError> {
        let read = self.database()?.begin_read()?;
        let Some(table) = open_table(&read, ARCHIVE)? else { return Ok(Vec::new()) };
        table.range((rule.as_str(), 0)..=(rule.as_str(), u64::MAX))?.map(read_line).collect()
    }
}

pub(crate) fn read_all(read: &ReadTransaction) -> Result<Vec<RuleHistoryEntry>, StoreError> {
    let Some(table) = open_table(read, ARCHIVE)? else { return Ok(Vec::new()) };
    table.iter()?.map(|line| Ok(read_line(line)?.filed)).collect()
}

/// Removes these versions from the archive.
pub(crate) fn discard(
    transaction: &WriteTransaction,
    discarded: &[RuleHistoryEntry],
) -> Result<(), redb::Error> {
    if discarded.is_empty() {
        return Ok(());
    }

    let mut table = transaction.open_table(ARCHIVE)?;
    for RuleHistoryEntry { record, node, .. } in discarded {
        let id = record.id.as_str();
        let encoded = coding::encode_record(record);
        let node = node.as_ref().map_or("", NodeId::as_str);
        table.retain_in((id, 0)..=(id, u64::MAX), |_, held| held != (node, encoded.as_slice()))?;
    }
    Ok(())
}

pub(crate) fn clear(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.open_table(ARCHIVE)?.retain(|_, _| false).map_err(Into::into)
}

/// Archives the versions that lost a merge, skipping duplicates.
pub(crate) fn write_archived(
    transaction: &WriteTransaction,
    filed: &[RuleHistoryEntry],
) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(ARCHIVE)?;
    for filed in filed.iter().filter(|filed| filed.kind == HistoryKind::Archived) {
        let id = filed.record.id.as_str();
        let record = coding::encode_record(&filed.record);
        let mut next = 1;
        let mut known = false;
        for line in table.range((id, 0)..=(id, u64::MAX))? {
            let (key, value) = line?;
            next = key.value().1 + 1;
            known |= value.value().1 == record.as_slice();
        }

        if !known {
            let node = filed.node.as_ref().map_or("", NodeId::as_str);
            table.insert((id, next), (node, record.as_slice()))?;
        }
    }

    while table.len()? > MAX_VERSIONS {
        table.pop_first()?;
    }
    Ok(())
}

/// Adds the ledger's current head to the table of heads whose content the ledger includes. With
/// `all`, rewrites the whole table.
pub(crate) fn write_known(
    transaction: &WriteTransaction,
    commits: &Commits,
    all: bool,
) -> Result<(), redb::Error> {
    let known = commits.known();
    let mut table = transaction.open_table(HEADS)?;
    if all || table.is_empty()? {
        table.retain(|_, _| false)?;
        for (position, fingerprint, line) in known.iter() {
            let key = (position.epoch.0, position.revision.0, &fingerprint.0);
            table.insert(key, line == HeadOrigin::Own)?;
        }
    }

    let head = commits.ledger().head();
    table.insert((head.epoch.0, head.revision.0, &head.fingerprint.0), true)?;
    while table.len()? > known.len() as u64 {
        table.pop_first()?;
    }
    Ok(())
}

/// Reads the heads whose content the ledger already includes, from its own history or from merges.
/// A store may lack their table.
pub(crate) fn read_known(transaction: &ReadTransaction) -> Result<KnownHeads, StoreError> {
    let mut known = KnownHeads::default();
    let Some(table) = open_table(transaction, HEADS)? else { return Ok(known) };

    for line in table.iter()? {
        let (key, own) = line?;
        let (epoch, revision, fingerprint) = key.value();
        let line = if own.value() { HeadOrigin::Own } else { HeadOrigin::Merged };
        known.restore(epoch, revision, *fingerprint, line);
    }
    Ok(known)
}

type ArchivedLine<'a> = Result<
    (AccessGuard<'a, (&'static str, u64)>, AccessGuard<'a, (&'static str, &'static [u8])>),
    StorageError,
>;

fn read_line(line: ArchivedLine<'_>) -> Result<Archived, StoreError> {
    let (key, value) = line?;
    let (node, record) = value.value();
    let record = coding::decode_record(record).map_err(corrupt("an archived version"))?;
    let node = NodeId::parse(node);
    let note = CommitNote::default();
    let filed = RuleHistoryEntry { record, kind: HistoryKind::Archived, node, note };
    Ok(Archived { number: key.value().1, filed })
}

/// Maps a rule id and a number to the node that sent the archived version, and its record.
const ARCHIVE: TableDefinition<'_, (&str, u64), (&str, &[u8])> = TableDefinition::new("archive");
/// Maps a known head (epoch, revision, fingerprint) to whether it is from the ledger's own history,
/// rather than merged.
const HEADS: TableDefinition<'_, (u64, u64, &[u8; 32]), bool> = TableDefinition::new("heads");

/// The capacity of the archive, which is enough for several merges of a large ledger.
const MAX_VERSIONS: u64 = 100_000;
