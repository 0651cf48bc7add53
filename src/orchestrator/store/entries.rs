//! Exports the whole store as entries of the shared log, from which an orchestrator without a copy
//! starts.

use redb::ReadableTable;
use tradewind_control::messages::log_proto::encode_entry;
use tradewind_replication::commits::history_entry::RuleHistoryEntry;
use tradewind_replication::commits::log_entry::LogEntry;

use super::error::StoreError;
use super::history::{HISTORY, read_history_entry};
use super::{Store, archive};
use crate::etcd::log::LogPosition;

impl Store {
    /// The histories of all rules, each oldest first, and then all archived versions.
    pub(crate) fn filed(&self) -> Result<Vec<RuleHistoryEntry>, StoreError> {
        let reader = self.reader()?;
        let table = reader.transaction.open_table(HISTORY)?;
        let lines = table.iter()?.map(|line| {
            let (_, value) = line?;
            let (kind, node, record) = value.value();
            read_history_entry(kind, node, record)
        });
        let mut filed = lines.collect::<Result<Vec<RuleHistoryEntry>, StoreError>>()?;

        filed.extend(archive::read_all(&reader.transaction)?);
        Ok(filed)
    }

    /// Returns the store's position in the log, and its whole content as encoded log entries. The
    /// first entry replaces the ledger, and the rest carry the histories of the rules.
    pub(crate) fn entries(&self) -> Result<(Option<LogPosition>, Vec<Vec<u8>>), StoreError> {
        let reader = self.reader()?;
        let held = reader.held()?;

        let ledger = held.commits.ledger();
        let pinned = held.commits.pinned().map(|(node, key)| (node.clone(), *key));
        let first = LogEntry {
            delta: (ledger.head().revision.0 > 0).then(|| ledger.replacement()),
            answers: reader.answers()?,
            pinned: pinned.collect(),
            known: Some(held.commits.known().clone()),
            links: held.commits.trust().links().to_vec(),
            ..LogEntry::default()
        };
        let mut entries = vec![encode_entry(&first)];

        // Pack the histories and the archive into further entries.
        let mut filed: Vec<RuleHistoryEntry> = Vec::new();
        let mut flush_above = |filed: &mut Vec<RuleHistoryEntry>, least: usize| {
            if filed.len() > least {
                let filed = std::mem::take(filed);
                entries.push(encode_entry(&LogEntry { filed, ..LogEntry::default() }));
            }
        };

        let table = reader.transaction.open_table(HISTORY)?;
        for line in table.iter()? {
            let (_, value) = line?;
            let (kind, node, record) = value.value();
            filed.push(read_history_entry(kind, node, record)?);
            flush_above(&mut filed, VERSIONS_PER_ENTRY);
        }

        filed.extend(archive::read_all(&reader.transaction)?);
        flush_above(&mut filed, 0);
        Ok((held.position, entries))
    }
}

/// The number of rule versions beyond which a new log entry is begun.
const VERSIONS_PER_ENTRY: usize = 1_000;
