//! The heads whose content the orchestrator's ledger contains, or once contained.
//!
//! These heads distinguish a node that is merely behind from a node with a different history. The
//! set is bounded: the lowest positions are evicted first, and an unknown head is judged by its
//! position.

use imbl::OrdMap;
use tradewind_model::ids::{Epoch, Revision};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};

/// The limit on known heads, which take 80 bytes each. It covers about a day with a commit every
/// five seconds.
const MAX_HEADS: usize = 16_384;

/// The heads whose content the orchestrator's ledger contains, or once contained.
#[derive(Clone, Debug, Default)]
pub struct KnownHeads {
    heads: OrdMap<(Position, Fingerprint), HeadOrigin>,
}

/// How a known head relates to the orchestrator's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadOrigin {
    /// The ledger once had this head. A node that holds it can continue with a delta.
    Own,
    /// The head was merged from another history. A node that holds it needs the whole ledger
    /// instead of a delta.
    Merged,
}

impl KnownHeads {
    /// Remembers a head. Returns the head that was evicted to make room, if any.
    pub fn insert(&mut self, head: &Head, line: HeadOrigin) -> Option<(Position, Fingerprint)> {
        self.heads.insert((head.position(), head.fingerprint), line);
        if self.heads.len() <= MAX_HEADS {
            return None;
        }

        let lowest = self.heads.get_min().map(|(key, _)| *key)?;
        self.heads.remove(&lowest);
        Some(lowest)
    }

    /// Marks all heads as merged, because the orchestrator now continues another history.
    pub(crate) fn leave_line(&mut self) {
        let merged = self.heads.keys().map(|key| (*key, HeadOrigin::Merged));
        self.heads = merged.collect();
    }

    /// Adds the heads that another orchestrator knew. `last` says how the newest of them relates to
    /// this ledger. If it is `Merged`, all of them are added as merged.
    pub(super) fn join(&mut self, other: &KnownHeads, last: HeadOrigin) {
        for (key, line) in &other.heads {
            let line = if last == HeadOrigin::Own { *line } else { HeadOrigin::Merged };
            if line == HeadOrigin::Own || !self.heads.contains_key(key) {
                self.heads.insert(*key, line);
            }
        }

        while self.heads.len() > MAX_HEADS
            && let Some(lowest) = self.heads.get_min().map(|(key, _)| *key)
        {
            self.heads.remove(&lowest);
        }
    }

    /// Returns how `head` relates to the ledger, or `None` if the head is unknown.
    pub fn line(&self, head: &Head) -> Option<HeadOrigin> {
        self.heads.get(&(head.position(), head.fingerprint)).copied()
    }

    /// Whether the orchestrator's own history had different content at the position of `head`.
    ///
    /// Every head that was published since the lowest `HeadOrigin::Own` head is known, so an
    /// unknown head in that range is a contradiction.
    pub(crate) fn contradicts(&self, head: &Head) -> bool {
        let lowest = self.heads.iter().find(|(_, line)| **line == HeadOrigin::Own);
        let covered = lowest.is_some_and(|((position, _), _)| *position <= head.position());
        covered && self.line(head).is_none()
    }

    /// Returns the number of known heads.
    pub fn len(&self) -> usize {
        self.heads.len()
    }

    /// Whether no head is known.
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Iterates over all known heads, so that they can be stored.
    pub fn iter(&self) -> impl Iterator<Item = (Position, Fingerprint, HeadOrigin)> + '_ {
        self.heads.iter().map(|((position, fingerprint), line)| (*position, *fingerprint, *line))
    }

    /// Adds a head that was stored before a restart.
    pub fn restore(&mut self, epoch: u64, revision: u64, fingerprint: [u8; 32], line: HeadOrigin) {
        let position = Position { epoch: Epoch(epoch), revision: Revision(revision) };
        self.heads.insert((position, Fingerprint(fingerprint)), line);
    }
}
