//! Positions in the shared log, and the check that an entry continues a position.
//!
//! A position includes a hash, because after etcd was restored or emptied the same number may
//! belong to a different history. Invariant: orchestrators at equal positions have applied the same
//! entries.

use bytes::Bytes;
use tradewind_control::messages::log_proto::{EntryHash, LogId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPosition {
    pub(crate) log: LogId,
    /// The number of the last entry that is known.
    pub(crate) number: u64,
    /// The etcd revision that added the last entry.
    pub(crate) revision: i64,
    /// The hash of the last entry. If the copy on disk lacks it, it is `None` until that entry is
    /// read again.
    pub(crate) hash: Option<EntryHash>,
    /// Whether the etcd key `last` holds `hash`. A stored log may lack that key.
    pub(crate) is_named: bool,
}

/// An entry that was read from the log.
#[derive(Clone, Debug)]
pub(crate) struct Logged {
    pub(crate) number: u64,
    /// The etcd revision that added the entry.
    pub(crate) revision: i64,
    /// A random id, by which the writer recognises its own entry.
    pub(crate) id: LogId,
    /// The hash of the previous entry. A stored entry may lack it.
    pub(crate) previous: Option<EntryHash>,
    pub(crate) entry: Bytes,
}

impl LogPosition {
    /// The beginning of a log.
    pub(crate) fn start(log: LogId) -> LogPosition {
        let hash = Some(EntryHash::of(None, &log, &[]));
        LogPosition { log, number: 0, revision: 0, hash, is_named: false }
    }

    /// The position of an orchestrator that knows no log.
    pub(crate) fn nowhere() -> LogPosition {
        LogPosition::start(LogId::default())
    }

    /// Returns the position after `next`, if that entry directly follows this position. This is
    /// checked by comparing hashes. If either hash is missing, `unnamed` says whether to accept the
    /// entry anyway.
    pub(crate) fn after(&self, next: &Logged, unnamed: bool) -> Option<LogPosition> {
        let continues = match (next.previous, self.hash) {
            (Some(previous), Some(hash)) => previous == hash,
            _ => unnamed,
        };
        let fits = continues && next.number == self.number + 1;

        let hash = || EntryHash::of(next.previous, &next.id, &next.entry);
        fits.then(|| LogPosition {
            log: self.log,
            number: next.number,
            revision: next.revision,
            hash: Some(hash()),
            is_named: next.previous.is_some(),
        })
    }

    /// Whether this position matches `end`, the end of the log that was read from etcd.
    pub(crate) fn is_end(&self, end: &LogPosition) -> bool {
        let is_same = match (self.hash, end.hash) {
            (Some(own), Some(last)) => own == last,
            _ => self.revision == end.revision || self.number == 0,
        };
        is_same && self.log == end.log && self.number == end.number
    }

    /// Encodes the value that the etcd key `last` has when the log ends at this position.
    pub(super) fn last(&self) -> Bytes {
        let hash = self.hash.map_or([0; 32], |hash| hash.0);
        [&self.log[..], &self.number.to_be_bytes(), &hash].concat().into()
    }

    /// Completes this position with the hash from `last`, the value of the etcd key of that name.
    /// The hash stays unknown if the value describes another position, as it does after entries
    /// without a hash.
    pub(super) fn named_by(self, last: &[u8]) -> LogPosition {
        let hash = last.last_chunk().copied().map(EntryHash);
        let named = LogPosition { hash, is_named: true, ..self };
        if named.last() == last {
            named
        } else {
            LogPosition { hash: None, is_named: false, ..self }
        }
    }

    /// Encodes the position for the copy on disk, which stores the hash separately.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.log[..], &self.number.to_le_bytes(), &self.revision.to_le_bytes()].concat()
    }

    /// Encodes what `encode` leaves out: the value of the key `last`, which includes the hash, and
    /// `is_named`.
    pub(crate) fn encode_name(&self) -> Vec<u8> {
        match self.hash {
            Some(_) => [&self.last()[..], &[u8::from(self.is_named)]].concat(),
            None => Vec::new(),
        }
    }

    /// Decodes the outputs of `encode` and `encode_name`. A stored `name` may be missing or belong
    /// to an earlier position, and is then ignored.
    pub(crate) fn decode(bytes: &[u8], name: Option<&[u8]>) -> Option<LogPosition> {
        let (log, rest) = bytes.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        let revision = i64::from_le_bytes(rest.try_into().ok()?);
        let position = LogPosition { number, revision, ..LogPosition::start(*log) };
        if number == 0 {
            return Some(position);
        }

        let (is_named, last) = name.and_then(|name| name.split_last()).unwrap_or((&0, &[]));
        let named = position.named_by(last);
        Some(LogPosition { is_named: named.is_named && *is_named == 1, ..named })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(number: u64, previous: Option<EntryHash>, text: &'static str) -> Logged {
        let entry = Bytes::from_static(text.as_bytes());
        Logged { number, revision: 7, id: [1; 16], previous, entry }
    }

    #[test]
    fn log_entry_must_match_hash_of_its_predecessor() {
        let start = LogPosition::start([9; 16]);
        let one = start.after(&logged(1, start.hash, "one"), false).unwrap();
        let other = start.after(&logged(1, start.hash, "other"), false).unwrap();
        assert_ne!(one.hash, other.hash);
        assert!(!one.is_end(&other));

        let next = logged(2, one.hash, "next");
        assert!(one.after(&next, true).is_some());
        assert!(other.after(&next, true).is_none(), "equal numbers, another history");
        assert!(one.after(&logged(3, one.hash, "next"), true).is_none());

        // A stored entry may lack the hash of its predecessor, although the next one has it.
        let unnamed = logged(2, None, "unnamed");
        assert!(one.after(&unnamed, false).is_none());
        let unnamed = one.after(&unnamed, true).unwrap();
        assert!(unnamed.after(&logged(3, unnamed.hash, "named"), false).is_some());
    }

    #[test]
    fn log_position_round_trips_with_and_without_hash() {
        let start = LogPosition::start([9; 16]);
        let position = start.after(&logged(1, start.hash, "one"), false).unwrap();
        let later = position.after(&logged(2, None, "two"), true).unwrap();
        for position in [start, position, later] {
            let (bytes, name) = (position.encode(), position.encode_name());
            assert_eq!(LogPosition::decode(&bytes, Some(&name)), Some(position));
        }

        // A stored copy may have the hash of an earlier position.
        let read = LogPosition::decode(&later.encode(), Some(&position.encode_name())).unwrap();
        assert_eq!(read, LogPosition { hash: None, is_named: false, ..later });
        assert_eq!(LogPosition::decode(&later.encode(), None), Some(read));
        assert_eq!(position.named_by(&later.last()).hash, None);
        assert_eq!(LogPosition { hash: None, ..position }.named_by(&position.last()), position);
    }
}
