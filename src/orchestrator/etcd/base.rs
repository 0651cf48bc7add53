//! The base of the log, which stands for all entries up to one, and large values in parts.
//!
//! What an orchestrator reads that has no copy, or one from which no entry leads on.

use bytes::Bytes;
use tradewind_control::wire::log_proto::{Content, EntryHash, LogBase, LogId, LogValue};
use tradewind_proto::etcd::TxnRequest;

use super::log::{
    BASE, INLINE, LOG, LONG_TIMEOUT, LogError, Newer, SharedLog, entry_key, lost, parts_key,
};
use super::position::{LogPosition, Logged};

/// Everything that a log holds.
pub(crate) struct Whole {
    /// Entries up to one of the log, as `LogEntries`; none where it has all since its beginning.
    pub(crate) base: Bytes,
    /// Those that follow.
    pub(crate) entries: Vec<Bytes>,
    pub(crate) end: LogPosition,
}

impl SharedLog {
    /// Everything that the log holds, for whom no entry leads on.
    pub(crate) async fn whole(&self) -> Result<Whole, LogError> {
        let mut failed = lost("its entries do not follow each other");
        // A newer base may remove what was to be read next.
        for _ in 0..READINGS {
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
        let (mut position, mut base) = (LogPosition::start(end.log), Bytes::new());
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

    /// The hash of an entry of the first release, which names none, and the revision that added it. A
    /// log that was begun with a base has no first entry: the base stands for it.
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

    /// The base without its parts, and the revision that wrote it.
    async fn held_base(&self) -> Result<Option<(LogBase, i64)>, LogError> {
        let found = self.read(BASE).await?;
        found.map(|found| Ok((LogBase::decode(found.value)?, found.mod_revision))).transpose()
    }

    /// Replaces the base by everything up to a position, and removes the entries before the last one: an
    /// orchestrator that is a little behind still finds those after it.
    pub(crate) async fn rebase(
        &self,
        position: LogPosition,
        entries: Bytes,
    ) -> Result<(), LogError> {
        let held = self.held_base().await?;
        if held.as_ref().is_some_and(|(base, _)| base.number >= position.number) {
            return Ok(());
        }
        // The copy may be of another history than a log that was restored.
        if matches!(self.newer(position).await?, Newer::Elsewhere) {
            return Ok(());
        }
        let (last, revision) = held.map_or((0, 0), |(base, revision)| (base.number, revision));
        let (number, hash) = (position.number, position.hash);
        let entries = self.value("base-part", number, entries).await?;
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
            // Parts that nobody needs are removed by the next base.
            failure: Vec::new(),
        };
        self.client.transact(request, LONG_TIMEOUT).await?;
        Ok(())
    }

    /// A value, which is written in parts first if it is large.
    pub(super) async fn value(
        &self,
        kind: &str,
        number: u64,
        bytes: Bytes,
    ) -> Result<LogValue, LogError> {
        let id = rand::random();
        let content = match bytes.len() > INLINE {
            true => self.write_parts(kind, number, id, &bytes).await?,
            false => Content::Inline(bytes),
        };
        Ok(LogValue { id, content, previous: None })
    }

    pub(super) async fn write_parts(
        &self,
        kind: &str,
        number: u64,
        id: LogId,
        bytes: &Bytes,
    ) -> Result<Content, LogError> {
        let mut parts = 0;
        for start in (0..bytes.len()).step_by(INLINE) {
            let part = bytes.slice(start..bytes.len().min(start + INLINE));
            let key = format!("{}{parts:08}", parts_key(kind, number, id));
            self.run(vec![self.keys.put(&key, part)], LONG_TIMEOUT).await?;
            parts += 1;
        }
        Ok(Content::Parts(parts))
    }

    pub(super) async fn read_value(
        &self,
        kind: &str,
        number: u64,
        value: LogValue,
    ) -> Result<Bytes, LogError> {
        let parts = match value.content {
            Content::Inline(bytes) => return Ok(bytes),
            Content::Parts(parts) => parts,
        };
        let mut joined = Vec::new();
        for part in 0..parts {
            let key = format!("{}{part:08}", parts_key(kind, number, value.id));
            let found = self.read(&key).await?;
            joined.extend_from_slice(&found.ok_or_else(|| lost("a part is missing"))?.value);
        }
        Ok(joined.into())
    }
}

/// How often the whole log is read anew, when some of it was removed meanwhile.
const READINGS: usize = 5;
