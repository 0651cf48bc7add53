//! The base of the log: a snapshot that replaces all entries up to a certain number.
//!
//! An orchestrator reads the base if it has no local copy, or cannot catch up from its copy by
//! applying entries. This module also splits large values into parts.

use bytes::Bytes;
use tradewind_control::messages::log_proto::{EntryHash, LogBase, LogContent, LogId, LogValue};
use tradewind_proto::etcd::TxnRequest;

use super::log::{
    BASE, LOG, LONG_TIMEOUT, LogError, MAX_INLINE_BYTES, Newer, SharedLog, corrupt_log, entry_key,
    parts_key,
};
use super::position::{LogPosition, Logged};

/// Everything that a log holds.
pub(crate) struct Whole {
    /// The base, encoded as `LogEntries`. It is empty if the log still has all its entries.
    pub(crate) base: Bytes,
    /// The entries after the base.
    pub(crate) entries: Vec<Bytes>,
    pub(crate) end: LogPosition,
}

impl SharedLog {
    /// Reads the base and all entries after it.
    pub(crate) async fn whole(&self) -> Result<Whole, LogError> {
        let mut failed = corrupt_log("log entries are not consecutive");
        // The read is retried, because a concurrent rebase may delete keys that were not read yet.
        for _ in 0..MAX_READ_ATTEMPTS {
            match self.read_whole().await {
                Ok(Some(whole)) => return Ok(whole),
                Ok(None) => {}
                Err(error @ LogError::Damaged(_)) => failed = error,
                Err(error) => return Err(error),
            }
        }
        Err(failed)
    }

    async fn read_whole(&self) -> Result<Option<Whole>, LogError> {
        let (end, _) = self.state().await?.end.ok_or(LogError::Gone)?;

        let mut position = LogPosition::start(end.log);
        let mut base = Bytes::new();
        if let Some((held, _)) = self.held_base().await? {
            position.number = held.number;
            position.hash = match held.hash {
                Some(hash) => Some(hash),
                None => self.hash_of(held.number).await?.map(|(hash, _)| hash),
            };
            base = self.read_value("base-part", held.number, held.entries).await?;
        }

        let mut entries = Vec::new();
        loop {
            let answer = self.run(self.reads_after(position), LONG_TIMEOUT).await?;
            match self.read_newer(position, answer, true).await? {
                Newer::Entries(more, end) if more.is_empty() => {
                    return Ok(Some(Whole { base, entries, end }));
                }
                Newer::Entries(more, last) => {
                    position = last;
                    entries.extend(more.into_iter().map(|logged| logged.entry));
                }
                Newer::Elsewhere => return Ok(None),
            }
        }
    }

    /// Computes the hash of an entry, which a stored base or position may lack. Also returns the
    /// etcd revision that added the entry.
    ///
    /// In a log that began with a base, the base takes the place of the first entry.
    pub(super) async fn hash_of(&self, number: u64) -> Result<Option<(EntryHash, i64)>, LogError> {
        if let Some(found) = self.read(&entry_key(number)).await? {
            let Logged { id, previous, entry, revision, .. } = self.read_entry(found).await?;
            return Ok(Some((EntryHash::of(previous, &id, &entry), revision)));
        }

        let held = self.held_base().await?.filter(|(base, _)| base.number == number);
        let Some((base, revision)) = held else { return Ok(None) };
        let id = base.entries.id;
        let entries = self.read_value("base-part", number, base.entries).await?;
        Ok(Some((EntryHash::of(None, &id, &entries), revision)))
    }

    /// Reads the base's record, and the etcd revision that wrote it. If the content is split into
    /// parts, these are not read.
    async fn held_base(&self) -> Result<Option<(LogBase, i64)>, LogError> {
        let found = self.read(BASE).await?;
        found.map(|found| Ok((LogBase::decode(found.value)?, found.mod_revision))).transpose()
    }

    /// Replaces the base with a snapshot at `position`.
    ///
    /// Only the entries before the previous base are removed, so that an orchestrator that lags
    /// slightly still finds the entries that it needs.
    pub(crate) async fn rebase(
        &self,
        position: LogPosition,
        entries: Bytes,
    ) -> Result<(), LogError> {
        // Do nothing if the current base is at least as new.
        let held = self.held_base().await?;
        if held.as_ref().is_some_and(|(base, _)| base.number >= position.number) {
            return Ok(());
        }

        // Do nothing if the local copy has a different history than the log, as after etcd was
        // restored.
        if matches!(self.newer(position).await?, Newer::Elsewhere) {
            return Ok(());
        }

        let (last, revision) = held.map_or((0, 0), |(base, revision)| (base.number, revision));
        let LogPosition { number, hash, .. } = position;
        let entries = self.value("base-part", number, entries).await?;

        // Switch to the new base and delete obsolete keys, unless the base or the entry at
        // `position` has changed.
        let request = TxnRequest {
            compare: vec![
                self.keys.unchanged(BASE, revision),
                self.keys.unchanged(&entry_key(number), position.revision),
            ],
            success: vec![
                self.keys.put(BASE, LogBase { number, entries, hash }.encode()),
                self.keys.delete_before(LOG, last),
                self.keys.delete_before("log-part/", last),
                self.keys.delete_before("base-part/", number),
            ],
            // No clean-up is needed, because the next rebase removes the unused parts.
            failure: Vec::new(),
        };
        self.client.transact(request, LONG_TIMEOUT).await?;
        Ok(())
    }

    /// Wraps bytes in a `LogValue`. A large value is first written to etcd in parts.
    pub(super) async fn value(
        &self,
        kind: &str,
        number: u64,
        bytes: Bytes,
    ) -> Result<LogValue, LogError> {
        let id = rand::random();
        let content = if bytes.len() > MAX_INLINE_BYTES {
            self.write_parts(kind, number, id, &bytes).await?
        } else {
            LogContent::Inline(bytes)
        };
        Ok(LogValue { id, content, previous: None })
    }

    pub(super) async fn write_parts(
        &self,
        kind: &str,
        number: u64,
        id: LogId,
        bytes: &Bytes,
    ) -> Result<LogContent, LogError> {
        let mut parts = 0;
        for start in (0..bytes.len()).step_by(MAX_INLINE_BYTES) {
            let part = bytes.slice(start..bytes.len().min(start + MAX_INLINE_BYTES));
            let key = format!("{}{parts:08}", parts_key(kind, number, id));
            self.run(vec![self.keys.put(&key, part)], LONG_TIMEOUT).await?;
            parts += 1;
        }
        Ok(LogContent::Parts(parts))
    }

    pub(super) async fn read_value(
        &self,
        kind: &str,
        number: u64,
        value: LogValue,
    ) -> Result<Bytes, LogError> {
        let parts = match value.content {
            LogContent::Inline(bytes) => return Ok(bytes),
            LogContent::Parts(parts) => parts,
        };

        let mut joined = Vec::new();
        for part in 0..parts {
            let key = format!("{}{part:08}", parts_key(kind, number, value.id));
            let found = self.read(&key).await?;
            joined.extend_from_slice(&found.ok_or_else(|| corrupt_log("a part is missing"))?.value);
        }
        Ok(joined.into())
    }
}

/// How often reading the whole log is tried, if keys are removed during the read.
const MAX_READ_ATTEMPTS: usize = 5;
