//! The shared log: numbered entries, each with one writer and the hash of the previous entry.
//!
//! An entry is appended by one transaction that checks the end of the log. If two writers race, the
//! loser receives the winner's entry. `proto/tradewind/v1/log.proto` describes the keys.
//!
//! A transaction may reach etcd twice. If the first copy succeeds, the second takes the failure
//! branch, which must therefore be harmless.

use std::time::Duration;

use bytes::Bytes;
use tradewind_control::messages::log_proto::{
    EntryHash, LogBase, LogContent, LogHead, LogId, LogMember, LogValue,
};
use tradewind_model::ledger::key::PublicKey;
use tradewind_proto::error::WireError;
use tradewind_proto::etcd::{KeyValue, RequestOp, TxnRequest, TxnResponse};

use super::address::EtcdOptions;
use super::base::Whole;
use super::client::{EtcdClient, EtcdError};
use super::operations::{KeyPrefix, ReadResults};
pub(crate) use super::position::{LogPosition, Logged};

/// The log of one cluster.
pub(crate) struct SharedLog {
    pub(super) client: EtcdClient,
    pub(super) keys: KeyPrefix,
}

/// The result of an attempt to append an entry.
#[derive(Debug)]
pub(crate) enum Proposed {
    /// The entry was appended at this position.
    Added(LogPosition),
    /// The entry was not appended, because the log has changed.
    Overtaken(Newer),
}

/// The result of reading the entries after a position.
#[derive(Debug)]
pub(crate) enum Newer {
    /// The next batch of entries, and the position after it. An empty batch means that the end of
    /// the log is reached.
    Entries(Vec<Logged>, LogPosition),
    /// The reader cannot catch up from its position. Either a snapshot has replaced the next
    /// entries, or the log has a different history.
    Elsewhere,
}

/// Where the log ends and which orchestrators are running, as read at one moment.
pub(crate) struct SharedLogState {
    /// The last position of the log, and the cluster key stored with it. `None` if there is no log.
    pub(crate) end: Option<(LogPosition, PublicKey)>,
    /// The running orchestrators.
    pub(crate) members: Vec<LogMember>,
    /// The etcd revision at which this state was read.
    pub(crate) revision: i64,
}

/// An event of the shared log, which the driver receives.
pub(crate) enum LogEvent {
    /// Entries from the watch, which the driver may already have.
    Entries(Vec<Logged>),
    /// The result of appending the entry with this id.
    Proposed(LogId, Result<Proposed, LogError>),
    /// The result of reading the entries after the driver's position.
    Newer(Result<Newer, LogError>),
    /// The result of reading the whole log.
    Whole(Result<Whole, LogError>),
    /// The result of beginning a new log. `None` means that a log already existed.
    Begun(Result<Option<LogPosition>, LogError>),
    /// The result of polling the log's end and members.
    State(Result<SharedLogState, LogError>),
}

/// Why the log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LogError {
    #[error("{0}")]
    Etcd(#[from] EtcdError),
    /// A newer release wrote the log. Nothing was changed.
    #[error("the log in etcd was written by a newer release; upgrade to that release")]
    Newer,
    /// etcd has no log. Nothing was changed.
    #[error(
        "the rule log is missing from etcd; restore etcd from a backup, or run `tradewind \
         orchestrator recover` to start a new log from the local rules"
    )]
    Gone,
    /// The copy on disk cannot be read. Nothing was changed.
    #[error("failed to read the local copy of the rules: {0}")]
    Store(String),
    /// The data in etcd is inconsistent. Nothing was changed.
    #[error(
        "the log in etcd is corrupt ({0}); restore etcd from a backup, or delete all keys under \
         the --store prefix and run `tradewind orchestrator recover` to start a new log from the \
         local rules"
    )]
    Damaged(String),
}

impl SharedLog {
    pub(crate) fn new(options: &EtcdOptions) -> Result<SharedLog, LogError> {
        Ok(SharedLog { client: EtcdClient::new(options)?, keys: KeyPrefix(options.prefix.clone()) })
    }

    /// Reads the end of the log and its members.
    pub(crate) async fn state(&self) -> Result<SharedLogState, LogError> {
        let reads = vec![self.keys.get(HEAD), self.keys.get(LAST), self.members()];
        let answer = self.run(reads, SHORT_TIMEOUT).await?;
        let revision = revision_of(&answer);
        let mut found = ReadResults::of(answer);
        Ok(SharedLogState {
            end: read_end(&mut found)?,
            members: read_members(&mut found),
            revision,
        })
    }

    /// Begins a new log, and returns its position. Returns `None` if a log already exists.
    pub(crate) async fn begin(
        &self,
        key: PublicKey,
        base: Option<Vec<u8>>,
    ) -> Result<Option<LogPosition>, LogError> {
        let mut position = LogPosition::start(rand::random());
        // Delete the entries of any earlier log, which would be mistaken for entries of the new
        // one.
        let mut writes = vec![self.keys.delete(LOG), self.keys.delete("log-part/")];

        // Replace any earlier snapshot (base) with ours, or just delete it.
        if let Some(base) = base {
            // Number the base 1. An orchestrator with an empty copy is at 0, and so sees that it
            // has something to read.
            position.number = 1;
            let base = Bytes::from(base);
            let entries = self.value("base-part", position.number, base.clone()).await?;
            position.hash = Some(EntryHash::of(None, &entries.id, &base));

            let own = parts_key("base-part", position.number, entries.id);
            writes.extend(self.keys.delete_others("base-part/", &own));
            let base = LogBase { number: position.number, entries, hash: position.hash };
            writes.push(self.keys.put(BASE, base.encode()));
        } else {
            writes.extend([self.keys.delete_key(BASE), self.keys.delete("base-part/")]);
        }
        writes.extend(self.end_of_log(&position, key));

        // Commit these writes only if there is no log yet.
        let compare = vec![self.keys.unchanged(HEAD, 0)];
        let failure = vec![self.keys.get(HEAD), self.keys.get(LAST)];
        let request = TxnRequest { compare, success: writes, failure };
        let answer = self.client.transact(request, LONG_TIMEOUT).await?;
        if answer.succeeded {
            return Ok(Some(LogPosition {
                revision: revision_of(&answer),
                is_named: true,
                ..position
            }));
        }

        // Check whether the existing log is our own. An earlier attempt may have created it
        // although the response was lost.
        let end = read_end(&mut ReadResults::of(answer))?;
        Ok(end.map(|(end, _)| end).filter(|end| end.log == position.log))
    }

    /// Ends the log, if `last` is still its last position. The entries stay until another log
    /// begins.
    pub(crate) async fn end(&self, last: LogPosition) -> Result<bool, LogError> {
        let Newer::Entries(entries, end) = self.newer(last).await? else { return Ok(false) };
        if !entries.is_empty() {
            return Ok(false);
        }

        let request = TxnRequest {
            compare: vec![self.keys.unchanged(HEAD, end.revision)],
            success: vec![self.keys.delete_key(HEAD), self.keys.delete_key(LAST)],
            failure: vec![self.keys.get(HEAD)],
        };
        let answer = self.client.transact(request, LONG_TIMEOUT).await?;
        // A missing head also means success. An earlier attempt may have deleted it although the
        // response was lost.
        Ok(answer.succeeded || ReadResults::of(answer).next_one().is_none())
    }

    /// Adds an entry after `last`, if that is still the end.
    ///
    /// # Errors
    /// If `may_be_done` is true for the error, the entry may have been added, or may still be.
    pub(crate) async fn propose(
        &self,
        last: LogPosition,
        key: PublicKey,
        (id, entry): (LogId, Bytes),
    ) -> Result<Proposed, LogError> {
        let number = last.number + 1;
        let hash = Some(EntryHash::of(last.hash, &id, &entry));
        let position = LogPosition { number, hash, is_named: true, ..last };

        // Prepare the writes. A large entry is uploaded in parts beforehand.
        let is_large = entry.len() > MAX_INLINE_BYTES;
        let content = if is_large {
            self.write_parts("log-part", number, id, &entry).await?
        } else {
            LogContent::Inline(entry)
        };
        let value = LogValue { id, content, previous: last.hash };
        let mut writes = vec![self.keys.put(&entry_key(number), value.encode())];
        writes.extend(self.end_of_log(&position, key));

        // Commit them only if the log still ends at `last`.
        let mut compare = vec![self.keys.unchanged(HEAD, last.revision)];
        // The hash is compared too, because a restored etcd may reach the same revision with other
        // entries.
        if last.is_named {
            compare.push(self.keys.has_value(LAST, last.last()));
        }
        let request = TxnRequest { compare, success: writes, failure: self.reads_after(last) };
        let answer = self.client.transact(request, WRITE_TIMEOUT).await?;
        if answer.succeeded {
            return Ok(Proposed::Added(LogPosition { revision: revision_of(&answer), ..position }));
        }

        let newer = self.read_newer(last, answer, false).await?;
        // Check whether the next entry is our own. An earlier attempt may have added it although
        // the response was lost.
        if let Newer::Entries(entries, _) = &newer
            && let Some(own) = entries.first().filter(|first| first.id == id)
        {
            return Ok(Proposed::Added(LogPosition { revision: own.revision, ..position }));
        }

        if is_large {
            // Delete the parts of the rejected entry. If this fails, the next rebase removes them.
            let parts = parts_key("log-part", number, id);
            drop(self.run(vec![self.keys.delete(&parts)], SHORT_TIMEOUT).await);
        }
        Ok(Proposed::Overtaken(newer))
    }

    /// Reads the next batch of entries after a position. An empty batch means that there are no
    /// more.
    pub(crate) async fn newer(&self, last: LogPosition) -> Result<Newer, LogError> {
        let last = match last.hash {
            Some(_) => last,
            None => match self.find(last).await? {
                Some(found) => found,
                None => return Ok(Newer::Elsewhere),
            },
        };

        let answer = self.run(self.reads_after(last), WRITE_TIMEOUT).await?;
        self.read_newer(last, answer, false).await
    }

    /// Adds the hash to a position that was stored without one. Returns `None` if the log no longer
    /// has that entry.
    async fn find(&self, last: LogPosition) -> Result<Option<LogPosition>, LogError> {
        let found = self.hash_of(last.number).await?;
        let found = found.filter(|(_, revision)| *revision == last.revision);
        Ok(found.map(|(hash, _)| LogPosition { hash: Some(hash), ..last }))
    }

    pub(super) fn reads_after(&self, last: LogPosition) -> Vec<RequestOp> {
        let entries = self.keys.range(&entry_key(last.number + 1), LOG, ENTRIES_PER_READ);
        vec![self.keys.get(HEAD), self.keys.get(LAST), entries]
    }

    /// Parses the response to the operations of `reads_after`.
    ///
    /// An entry without the hash of its predecessor is accepted only when the whole log is read
    /// (`is_whole`).
    pub(super) async fn read_newer(
        &self,
        last: LogPosition,
        answer: TxnResponse,
        is_whole: bool,
    ) -> Result<Newer, LogError> {
        let mut found = ReadResults::of(answer);
        let (end, _) = read_end(&mut found)?.ok_or(LogError::Gone)?;

        if end.log != last.log {
            return Ok(Newer::Elsewhere);
        }
        if end.number == last.number {
            let is_unknown = last.hash.is_none() || end.hash.is_none();
            let is_end = last.is_end(&end) || is_whole && is_unknown;
            let end = LogPosition { hash: last.hash.or(end.hash), ..end };
            return Ok(if is_end { Newer::Entries(Vec::new(), end) } else { Newer::Elsewhere });
        }

        let mut entries = Vec::new();
        let mut position = last;
        for found in found.next() {
            let logged = self.read_entry(found).await?;
            let Some(next) = position.after(&logged, is_whole) else { break };
            position = next;
            entries.push(logged);
        }
        Ok(if entries.is_empty() { Newer::Elsewhere } else { Newer::Entries(entries, position) })
    }

    pub(super) async fn read_entry(&self, found: KeyValue) -> Result<Logged, LogError> {
        let number = std::str::from_utf8(&found.key).ok().and_then(|key| key.rsplit('/').next());
        let number = number.and_then(|number| number.parse().ok());
        let number = number.ok_or_else(|| corrupt_log("invalid entry number"))?;

        let value = LogValue::decode(found.value)?;
        let LogValue { id, previous, .. } = value;
        let entry = self.read_value("log-part", number, value).await?;
        Ok(Logged { number, revision: found.mod_revision, id, previous, entry })
    }

    /// Runs operations in one unconditional transaction.
    pub(super) async fn run(
        &self,
        operations: Vec<RequestOp>,
        within: Duration,
    ) -> Result<TxnResponse, LogError> {
        let request = TxnRequest { success: operations, ..TxnRequest::default() };
        Ok(self.client.transact(request, within).await?)
    }

    pub(super) async fn read(&self, key: &str) -> Result<Option<KeyValue>, LogError> {
        Ok(ReadResults::of(self.run(vec![self.keys.get(key)], LONG_TIMEOUT).await?).next_one())
    }

    fn members(&self) -> RequestOp {
        self.keys.range(MEMBERS, MEMBERS, MEMBERS_LIMIT)
    }

    /// Returns the writes of the keys `head` and `last`, which record where the log ends.
    fn end_of_log(&self, position: &LogPosition, key: PublicKey) -> [RequestOp; 2] {
        let head = LogHead { log: position.log, number: position.number, key };
        [self.keys.put(HEAD, head.encode()), self.keys.put(LAST, position.last())]
    }
}

/// The end of a log, from the values of `head` and `last`.
fn read_end(found: &mut ReadResults) -> Result<Option<(LogPosition, PublicKey)>, LogError> {
    let head = found.next_one();
    let last = found.next_one();
    let Some(found) = head else { return Ok(None) };

    let LogHead { log, number, key } = LogHead::decode(&found.value)?;
    let position = LogPosition { number, revision: found.mod_revision, ..LogPosition::start(log) };
    Ok(Some((position.named_by(&last.map_or_else(Bytes::new, |last| last.value)), key)))
}

fn read_members(found: &mut ReadResults) -> Vec<LogMember> {
    let members = found.next().into_iter();
    members.filter_map(|found| LogMember::decode(&found.value).ok()).collect()
}

fn revision_of(answer: &TxnResponse) -> i64 {
    answer.header.as_ref().map_or(0, |header| header.revision)
}

pub(super) fn entry_key(number: u64) -> String {
    format!("{LOG}{number:020}")
}

pub(super) fn parts_key(kind: &str, number: u64, id: LogId) -> String {
    format!("{kind}/{number:020}/{:032x}/", u128::from_be_bytes(id))
}

pub(super) fn corrupt_log(what: &str) -> LogError {
    LogError::Damaged(what.to_owned())
}

#[cfg(test)]
impl SharedLog {
    /// Deletes a folder of keys, like `etcdctl del --prefix`. An empty `folder` deletes everything.
    pub(crate) async fn remove(&self, folder: &str) {
        self.run(vec![self.keys.delete(folder)], LONG_TIMEOUT).await.unwrap();
    }
}

impl LogError {
    /// Whether a transaction may have been done, or may still be.
    pub(crate) fn may_be_done(&self) -> bool {
        matches!(self, LogError::Etcd(EtcdError::Unanswered(_)))
    }

    /// Whether the error may be temporary.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, LogError::Etcd(EtcdError::Unanswered(_) | EtcdError::Unreachable(_)))
    }

    /// Whether the orchestrator's settings for etcd are wrong.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, LogError::Etcd(EtcdError::Refused(_)))
    }
}

impl From<WireError> for LogError {
    fn from(error: WireError) -> LogError {
        match error {
            WireError::TooLarge("format") => LogError::Newer,
            other => LogError::Damaged(other.to_string()),
        }
    }
}

const HEAD: &str = "head";
const LAST: &str = "last";
pub(super) const BASE: &str = "base";
pub(super) const LOG: &str = "log/";
pub(super) const MEMBERS: &str = "orchestrators/";
/// The size limit of one value, because etcd accepts requests of up to 1.5 MiB.
pub(super) const MAX_INLINE_BYTES: usize = 1 << 20;
const ENTRIES_PER_READ: i64 = 32;
const MEMBERS_LIMIT: i64 = 64;
/// How long a write waits for a majority: an election takes one to two seconds.
const WRITE_TIMEOUT: Duration = Duration::from_millis(4_500);
/// The timeout of requests that are repeated soon anyway.
const SHORT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The timeout of requests on which a start or a large write depends.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(10);
