//! Encodes the log that orchestrators share: its entries, and the stored values that hold them.
//!
//! Decoding checks only the form and the limits. The code that applies an entry checks whether it
//! continues the ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use tradewind_model::ids::{RuleId, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::record::Record;
use tradewind_proto::codecs::{AsIs, EmptyIsNone, Required};
use tradewind_proto::convert::{Codec, Field, decode, encode};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, fields, message, v1 as proto};
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_replication::commits::known_heads::{HeadOrigin, KnownHeads};
use tradewind_replication::commits::log_entry::LogEntry;

use super::admin_proto::{decode_remembered, encode_remembered};
use super::commit_note::{decode_noted, encode_noted};
use super::delta_parts::{DeltaAssembly, delta_to_parts};

/// Identifies a log, or a writer's attempt to add a value to the log.
pub type LogId = [u8; 16];

/// A hash of an entry and of the previous entry's hash, so equal hashes imply equal histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHash(pub [u8; 32]);

/// The head of the shared log, which identifies the log and its last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHead {
    pub log: LogId,
    /// The number of the last entry.
    pub number: u64,
    /// The public cluster key.
    pub key: PublicKey,
}

/// A value in the shared store, which holds one log entry or a snapshot of many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogValue {
    pub id: LogId,
    pub content: LogContent,
    /// The hash of the previous entry, if this value is an entry. A stored entry may lack it.
    pub previous: Option<EntryHash>,
}

/// Where the bytes of a value are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogContent {
    /// The bytes are stored in the value itself.
    Inline(Bytes),
    /// The bytes are stored separately, in this many parts.
    Parts(u32),
}

/// A snapshot of the log up to the entry `number`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBase {
    pub number: u64,
    pub entries: LogValue,
    /// The hash of the last entry in the snapshot.
    pub hash: Option<EntryHash>,
}

/// A running orchestrator, as it registers itself in the shared store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMember {
    /// The URL of the orchestrator's gRPC port.
    pub url: String,
}

message!(LogHead { log, number = AsIs, key }, written = |_, message| message.format = FORMAT);
message!(LogBase { number = AsIs, entries = Required, hash = EmptyIsNone });
// Without `names_previous`, other members would accept entries without checking their hash.
message!(LogMember { url = AsIs }, written = |_, message| message.names_previous = true);

fields! {
    EntryHash as Bytes: |it| it.0.to_wire(), |wire, name| field::exact(wire, name).map(EntryHash);
    LogValue as proto::LogValue: |it| {
        let (inline, parts) = match &it.content {
            LogContent::Inline(bytes) => (bytes.clone(), 0),
            LogContent::Parts(parts) => (Bytes::new(), *parts),
        };
        let previous = EmptyIsNone.write(&it.previous);
        proto::LogValue { id: it.id.to_wire(), inline, parts, previous }
    }, |wire, _| {
        let content = match wire.parts {
            0 => LogContent::Inline(wire.inline.clone()),
            parts => LogContent::Parts(parts),
        };
        let previous = EmptyIsNone.read(&wire.previous, "previous")?;
        Ok(LogValue { id: field::exact(&wire.id, "id")?, content, previous })
    };
}

impl EntryHash {
    /// Hashes an encoded entry that follows `previous`.
    pub fn of(previous: Option<EntryHash>, id: &LogId, entry: &[u8]) -> EntryHash {
        let mut hasher = blake3::Hasher::new();
        if let Some(previous) = previous {
            hasher.update(&previous.0);
        }
        EntryHash(*hasher.update(id).update(entry).finalize().as_bytes())
    }
}

impl LogHead {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// # Errors
    /// Returns `TooLarge("format")` if a newer release wrote the head.
    pub fn decode(bytes: &[u8]) -> Result<LogHead, WireError> {
        let head = proto::LogHead::decode(bytes).map_err(|_| WireError::Undecodable("log head"))?;
        if head.format > FORMAT {
            return Err(WireError::TooLarge("format"));
        }
        LogHead::from_wire(&head, "log head")
    }
}

impl LogValue {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub fn decode(bytes: Bytes) -> Result<LogValue, WireError> {
        decode(bytes, "log value")
    }
}

impl LogBase {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub fn decode(bytes: Bytes) -> Result<LogBase, WireError> {
        decode(bytes, "log base")
    }
}

impl LogMember {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub fn decode(bytes: &[u8]) -> Result<LogMember, WireError> {
        decode(bytes, "log member")
    }
}

pub fn encode_entry(entry: &LogEntry) -> Vec<u8> {
    entry_to_proto(entry).encode_to_vec()
}

pub fn decode_entry(bytes: Bytes) -> Result<LogEntry, WireError> {
    let entry = proto::LogEntry::decode(bytes).map_err(|_| WireError::Undecodable("log entry"))?;
    entry_from_proto(entry)
}

/// Joins consecutive encoded entries into one `LogEntries` message.
pub fn join_entries(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut joined = Vec::new();
    for entry in entries {
        // This writes the field `entries` by hand, because the entry is already encoded.
        prost::encoding::encode_varint(ENTRIES_TAG, &mut joined);
        prost::encoding::encode_varint(entry.len() as u64, &mut joined);
        joined.extend(entry);
    }
    joined
}

pub fn decode_entries(bytes: Bytes) -> Result<Vec<LogEntry>, WireError> {
    let entries = proto::LogEntries::decode(bytes);
    let entries = entries.map_err(|_| WireError::Undecodable("log entries"))?.entries;
    entries.into_iter().map(entry_from_proto).collect()
}

fn entry_to_proto(entry: &LogEntry) -> proto::LogEntry {
    let delta = entry.delta.as_ref();
    let records = records_of(delta);
    let answers = entry.answers.iter().map(|(id, remembered)| proto::LogAnswer {
        id: id.as_str().to_owned(),
        answer: encode_remembered(remembered).into(),
    });
    let none = BTreeMap::new();

    proto::LogEntry {
        delta: delta.into_iter().flat_map(delta_to_parts).collect(),
        filed: entry.filed.iter().map(|filed| history_entry_to_proto(filed, &records)).collect(),
        answers: answers.collect(),
        pinned: entry.pinned.to_wire(),
        known: entry.known.as_ref().map(known_to_proto),
        dismissed: entry.dismissed.to_wire(),
        discarded: entry
            .discarded
            .iter()
            .map(|filed| history_entry_to_proto(filed, &none))
            .collect(),
        links: entry.links.to_wire(),
    }
}

fn entry_from_proto(entry: proto::LogEntry) -> Result<LogEntry, WireError> {
    // Reassemble the delta. An entry has at most one, and it must be complete.
    let mut assembly = DeltaAssembly::default();
    let mut delta = None;
    for part in &entry.delta {
        if delta.is_some() {
            return Err(WireError::OutOfOrder);
        }
        delta = assembly.push(part)?;
    }
    if !assembly.is_empty() {
        return Err(WireError::Truncated);
    }

    // Decode the versions for the rules' histories, which may refer to the delta's records.
    let records = records_of(delta.as_ref());
    let none = BTreeMap::new();
    let filed = entry.filed.into_iter().map(|filed| history_entry_from_proto(filed, &records));
    let filed = filed.collect::<Result<_, _>>()?;
    let answers = entry.answers.into_iter().map(|answer| {
        let id = WriteId::parse(&answer.id).ok_or(WireError::Invalid("write id"))?;
        Ok((id, decode_remembered(&answer.answer)?))
    });
    let discarded = entry.discarded.into_iter().map(|filed| history_entry_from_proto(filed, &none));

    Ok(LogEntry {
        filed,
        answers: answers.collect::<Result<_, WireError>>()?,
        pinned: Field::from_wire(&entry.pinned, "pinned")?,
        known: entry.known.as_ref().map(known_from_proto).transpose()?,
        dismissed: Field::from_wire(&entry.dismissed, "dismissed")?,
        discarded: discarded.collect::<Result<_, _>>()?,
        links: Field::from_wire(&entry.links, "links")?,
        delta,
    })
}

/// Converts a version that is filed in a rule's history. If the entry's delta has the same record,
/// only the rule's id is written.
fn history_entry_to_proto(
    filed: &RuleHistoryEntry,
    records: &Records<'_>,
) -> proto::LogHistoryEntry {
    let is_in_delta = records.get(&filed.record.id) == Some(&&filed.record);
    let (rule, record) = if is_in_delta {
        (filed.record.id.as_str().to_owned(), Bytes::new())
    } else {
        (String::new(), encode_noted(&filed.record, &CommitNote::default()).into())
    };

    proto::LogHistoryEntry {
        kind: filed.kind as u32,
        node: EmptyIsNone.write(&filed.node),
        author: filed.note.author().to_owned(),
        message: filed.note.message().to_owned(),
        record,
        rule,
        origin: filed.note.origin().to_wire(),
    }
}

fn history_entry_from_proto(
    filed: proto::LogHistoryEntry,
    records: &Records<'_>,
) -> Result<RuleHistoryEntry, WireError> {
    let record = if filed.record.is_empty() {
        let id = field::rule_id(&filed.rule)?;
        (*records.get(&id).ok_or(WireError::Missing("record"))?).clone()
    } else {
        decode_noted(&filed.record)?.0
    };

    let kind = usize::try_from(filed.kind).ok().and_then(|kind| HistoryKind::ALL.get(kind));
    let node = EmptyIsNone.read(&filed.node, "node")?;
    let kind = *kind.ok_or(WireError::Invalid("kind"))?;
    let note = CommitNote::new(&filed.author, &filed.message);
    Ok(RuleHistoryEntry {
        record,
        kind,
        node,
        note: note.with_origin(Field::from_wire(&filed.origin, "origin")?),
    })
}

/// The records of a delta, by rule.
type Records<'a> = BTreeMap<&'a RuleId, &'a Record>;

fn records_of(delta: Option<&Delta>) -> Records<'_> {
    let records = delta.into_iter().flat_map(|delta| &delta.records);
    records.map(|record| (&record.id, &**record)).collect()
}

fn known_to_proto(known: &KnownHeads) -> proto::LogHeads {
    let heads = known.iter().map(|(position, fingerprint, line)| proto::LogKnownHead {
        position: Some((&position).into()),
        fingerprint: Bytes::copy_from_slice(&fingerprint.0),
        own: line == HeadOrigin::Own,
    });
    proto::LogHeads { heads: heads.collect() }
}

fn known_from_proto(heads: &proto::LogHeads) -> Result<KnownHeads, WireError> {
    let mut known = KnownHeads::default();
    for head in &heads.heads {
        let position: Position = Required.read(&head.position, "position")?;
        let fingerprint = field::exact(&head.fingerprint, "fingerprint")?;
        let line = if head.own { HeadOrigin::Own } else { HeadOrigin::Merged };
        known.restore(position.epoch.0, position.revision.0, fingerprint, line);
    }
    Ok(known)
}

/// The format of the log that this program writes.
const FORMAT: u32 = 1;
/// The protobuf tag of `LogEntries.entries`: field 1, length-delimited.
const ENTRIES_TAG: u64 = 1 << 3 | 2;

#[cfg(test)]
#[path = "tests/log_proto.rs"]
mod tests;
