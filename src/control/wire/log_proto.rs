//! The log that orchestrators share: entries, and the values that hold them, as bytes.
//!
//! Checks form and limits. Whether an entry continues a ledger is decided where it is applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use tradewind_engine::commits::filed::{Filed, FiledKind};
use tradewind_engine::commits::known_heads::{KnownHeads, Line};
use tradewind_engine::commits::log_entry::LogEntry;
use tradewind_model::ids::{RuleId, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::{KeyLink, PublicKey};
use tradewind_model::ledger::record::Record;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::admin_proto::{decode_remembered, encode_remembered};
use super::commit_note::{decode_noted, encode_noted, origin_from_proto, origin_to_proto};
use super::delta_parts::{DeltaAssembly, delta_to_parts};

/// Names a log, or the writer's attempt to add a value to it.
pub type LogId = [u8; 16];

/// Names an entry by its content and by the entry before it: equal names mean equal histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHash(pub [u8; 32]);

/// The end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHead {
    pub log: LogId,
    /// The number of the last entry.
    pub number: u64,
    /// The public cluster key.
    pub key: PublicKey,
}

/// A value of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogValue {
    pub id: LogId,
    pub content: Content,
    /// Of an entry: the one before it; none where the first release wrote it.
    pub previous: Option<EntryHash>,
}

/// Where the bytes of a value are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Here.
    Inline(Bytes),
    /// In this many parts.
    Parts(u32),
}

/// Everything up to an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBase {
    pub number: u64,
    pub entries: LogValue,
    /// Of the last entry that is contained.
    pub hash: Option<EntryHash>,
}

/// A running orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMember {
    /// Where its gRPC port is.
    pub url: String,
    /// The first release writes entries that do not name the one before.
    pub names_previous: bool,
}

impl EntryHash {
    /// Of an encoded entry, after this one.
    pub fn of(previous: Option<EntryHash>, id: &LogId, entry: &[u8]) -> EntryHash {
        let mut hasher = blake3::Hasher::new();
        if let Some(previous) = previous {
            hasher.update(&previous.0);
        }
        EntryHash(*hasher.update(id).update(entry).finalize().as_bytes())
    }

    fn to_wire(hash: Option<EntryHash>) -> Bytes {
        hash.map_or_else(Bytes::new, |hash| Bytes::copy_from_slice(&hash.0))
    }

    fn from_wire(bytes: &[u8], name: &'static str) -> Result<Option<EntryHash>, WireError> {
        if bytes.is_empty() { Ok(None) } else { field::exact(bytes, name).map(EntryHash).map(Some) }
    }
}

impl LogHead {
    pub fn encode(&self) -> Vec<u8> {
        let (log, key) = (Bytes::copy_from_slice(&self.log), self.key.to_wire());
        proto::LogHead { format: FORMAT, log, number: self.number, key }.encode_to_vec()
    }

    /// # Errors
    /// `TooLarge("format")`: a newer release wrote it.
    pub fn decode(bytes: &[u8]) -> Result<LogHead, WireError> {
        let head = proto::LogHead::decode(bytes).map_err(|_| WireError::Undecodable("log head"))?;
        if head.format > FORMAT {
            return Err(WireError::TooLarge("format"));
        }
        let key = PublicKey::from_wire(&head.key, "key")?;
        Ok(LogHead { log: field::exact(&head.log, "id")?, number: head.number, key })
    }
}

impl LogValue {
    fn to_proto(&self) -> proto::LogValue {
        let (inline, parts) = match &self.content {
            Content::Inline(bytes) => (bytes.clone(), 0),
            Content::Parts(parts) => (Bytes::new(), *parts),
        };
        let previous = EntryHash::to_wire(self.previous);
        proto::LogValue { id: Bytes::copy_from_slice(&self.id), inline, parts, previous }
    }

    fn from_proto(value: proto::LogValue) -> Result<LogValue, WireError> {
        let content = match value.parts {
            0 => Content::Inline(value.inline),
            parts => Content::Parts(parts),
        };
        let previous = EntryHash::from_wire(&value.previous, "previous")?;
        Ok(LogValue { id: field::exact(&value.id, "id")?, content, previous })
    }

    pub fn encode(&self) -> Vec<u8> {
        self.to_proto().encode_to_vec()
    }

    pub fn decode(bytes: Bytes) -> Result<LogValue, WireError> {
        let value = proto::LogValue::decode(bytes);
        LogValue::from_proto(value.map_err(|_| WireError::Undecodable("log value"))?)
    }
}

impl LogBase {
    pub fn encode(&self) -> Vec<u8> {
        let entries = Some(self.entries.to_proto());
        let hash = EntryHash::to_wire(self.hash);
        proto::LogBase { number: self.number, entries, hash }.encode_to_vec()
    }

    pub fn decode(bytes: Bytes) -> Result<LogBase, WireError> {
        let base = proto::LogBase::decode(bytes).map_err(|_| WireError::Undecodable("log base"))?;
        let entries = base.entries.ok_or(WireError::Missing("entries"))?;
        let hash = EntryHash::from_wire(&base.hash, "hash")?;
        Ok(LogBase { number: base.number, entries: LogValue::from_proto(entries)?, hash })
    }
}

impl LogMember {
    pub fn encode(&self) -> Vec<u8> {
        let LogMember { url, names_previous } = self.clone();
        proto::LogMember { url, names_previous }.encode_to_vec()
    }

    pub fn decode(bytes: &[u8]) -> Result<LogMember, WireError> {
        let member = proto::LogMember::decode(bytes);
        let member = member.map_err(|_| WireError::Undecodable("log member"))?;
        Ok(LogMember { url: member.url, names_previous: member.names_previous })
    }
}

pub fn encode_entry(entry: &LogEntry) -> Vec<u8> {
    entry_to_proto(entry).encode_to_vec()
}

pub fn decode_entry(bytes: Bytes) -> Result<LogEntry, WireError> {
    let entry = proto::LogEntry::decode(bytes).map_err(|_| WireError::Undecodable("log entry"))?;
    entry_from_proto(entry)
}

/// Several entries, each as bytes; they follow each other.
pub fn join_entries(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut joined = Vec::new();
    for entry in entries {
        // The field `entries` of `LogEntries`: its number and type, its length, the message.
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
    let pinned = entry.pinned.iter().map(|(node, key)| proto::LogAuthor {
        node: node.as_str().to_owned(),
        key: Bytes::copy_from_slice(&key.0),
    });
    let none = BTreeMap::new();
    proto::LogEntry {
        delta: delta.into_iter().flat_map(delta_to_parts).collect(),
        filed: entry.filed.iter().map(|filed| filed_to_proto(filed, &records)).collect(),
        answers: answers.collect(),
        pinned: pinned.collect(),
        known: entry.known.as_ref().map(known_to_proto),
        dismissed: entry.dismissed.iter().map(|node| node.as_str().to_owned()).collect(),
        discarded: entry.discarded.iter().map(|filed| filed_to_proto(filed, &none)).collect(),
        links: entry.links.iter().map(proto::KeyLink::from).collect(),
    }
}

fn entry_from_proto(entry: proto::LogEntry) -> Result<LogEntry, WireError> {
    let (mut assembly, mut delta) = (DeltaAssembly::default(), None);
    for part in &entry.delta {
        if delta.is_some() {
            return Err(WireError::OutOfOrder);
        }
        delta = assembly.push(part)?;
    }
    if !assembly.is_empty() {
        return Err(WireError::Truncated);
    }
    let (records, none) = (records_of(delta.as_ref()), BTreeMap::new());
    let filed = entry.filed.into_iter().map(|filed| filed_from_proto(filed, &records));
    let filed = filed.collect::<Result<_, _>>()?;
    let answers = entry.answers.into_iter().map(|answer| {
        let id = WriteId::parse(&answer.id).ok_or(WireError::Invalid("write id"))?;
        Ok((id, decode_remembered(&answer.answer)?))
    });
    let pinned = entry.pinned.into_iter().map(|author| {
        Ok((field::node_id(&author.node)?, PublicKey::from_wire(&author.key, "key")?))
    });
    let discarded = entry.discarded.into_iter().map(|filed| filed_from_proto(filed, &none));
    Ok(LogEntry {
        filed,
        answers: answers.collect::<Result<_, WireError>>()?,
        pinned: pinned.collect::<Result<_, WireError>>()?,
        known: entry.known.as_ref().map(known_from_proto).transpose()?,
        dismissed: entry
            .dismissed
            .iter()
            .map(|node| field::node_id(node))
            .collect::<Result<_, _>>()?,
        discarded: discarded.collect::<Result<_, _>>()?,
        links: entry.links.iter().map(KeyLink::try_from).collect::<Result<_, _>>()?,
        delta,
    })
}

/// A version that stands in the delta beside it is not written twice.
fn filed_to_proto(filed: &Filed, records: &Records<'_>) -> proto::LogFiled {
    let is_there = records.get(&filed.record.id) == Some(&&filed.record);
    let (rule, record) = match is_there {
        true => (filed.record.id.as_str().to_owned(), Bytes::new()),
        false => (String::new(), encode_noted(&filed.record, &CommitNote::default()).into()),
    };
    proto::LogFiled {
        kind: filed.kind as u32,
        node: filed.node.as_ref().map_or_else(String::new, |node| node.as_str().to_owned()),
        author: filed.note.author().to_owned(),
        message: filed.note.message().to_owned(),
        record,
        rule,
        origin: filed.note.origin().map(origin_to_proto),
    }
}

fn filed_from_proto(filed: proto::LogFiled, records: &Records<'_>) -> Result<Filed, WireError> {
    let record = match filed.record.is_empty() {
        false => decode_noted(&filed.record)?.0,
        true => {
            let id = field::rule_id(&filed.rule)?;
            (*records.get(&id).ok_or(WireError::Missing("record"))?).clone()
        }
    };
    let kind = usize::try_from(filed.kind).ok().and_then(|kind| FiledKind::ALL.get(kind));
    let node = match filed.node.as_str() {
        "" => None,
        node => Some(field::node_id(node)?),
    };
    let kind = *kind.ok_or(WireError::Invalid("kind"))?;
    let note = CommitNote::new(&filed.author, &filed.message);
    Ok(Filed { record, kind, node, note: note.with_origin(filed.origin.map(origin_from_proto)) })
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
        own: line == Line::Own,
    });
    proto::LogHeads { heads: heads.collect() }
}

fn known_from_proto(heads: &proto::LogHeads) -> Result<KnownHeads, WireError> {
    let mut known = KnownHeads::default();
    for head in &heads.heads {
        let position = Position::from_wire(&head.position, "position")?;
        let fingerprint = field::exact(&head.fingerprint, "fingerprint")?;
        let line = if head.own { Line::Own } else { Line::Merged };
        known.restore(position.epoch.0, position.revision.0, fingerprint, line);
    }
    Ok(known)
}

/// The format of the log that this program writes.
const FORMAT: u32 = 1;
/// Field 1, length-delimited.
const ENTRIES_TAG: u64 = 1 << 3 | 2;

#[cfg(test)]
#[path = "tests/log_proto.rs"]
mod tests;
