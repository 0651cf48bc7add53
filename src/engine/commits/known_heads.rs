//! Heads whose content is in the orchestrator's ledger, or was in its past.
//!
//! Tells a node that is merely behind from one that holds something else. Bounded: the lowest
//! positions are forgotten first, and a head that is not known is judged by its position.

use imbl::OrdMap;
use tradewind_model::ids::{Epoch, Revision};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};

/// Heads whose content is in the orchestrator's ledger, or was in its past.
#[derive(Clone, Debug, Default)]
pub struct KnownHeads {
    heads: OrdMap<(Position, Fingerprint), Line>,
}

/// How a known head relates to the orchestrator's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// The ledger was there: its holder continues by a delta.
    Own,
    /// Its content was merged from another history: its holder needs a replacement.
    Merged,
}

impl KnownHeads {
    /// Remembers a head; gives the one that was forgotten for it.
    pub fn insert(&mut self, head: &Head, line: Line) -> Option<(Position, Fingerprint)> {
        self.heads.insert((head.position(), head.fingerprint), line);
        let full = self.heads.len() > MAX_HEADS;
        let lowest = full.then(|| self.heads.get_min().map(|(key, _)| *key)).flatten()?;
        self.heads.remove(&lowest);
        Some(lowest)
    }

    /// The orchestrator goes on from another history: what was its own line is merged now.
    pub fn leave_line(&mut self) {
        let merged = self.heads.keys().map(|key| (*key, Line::Merged));
        self.heads = merged.collect();
    }

    /// Takes over what another orchestrator knew, whose last head is on this line.
    pub(super) fn join(&mut self, other: &KnownHeads, last: Line) {
        for (key, line) in &other.heads {
            let line = if last == Line::Own { *line } else { Line::Merged };
            if line == Line::Own || !self.heads.contains_key(key) {
                self.heads.insert(*key, line);
            }
        }
        while self.heads.len() > MAX_HEADS
            && let Some(lowest) = self.heads.get_min().map(|(key, _)| *key)
        {
            self.heads.remove(&lowest);
        }
    }

    /// What is known of a head.
    pub fn line(&self, head: &Head) -> Option<Line> {
        self.heads.get(&(head.position(), head.fingerprint)).copied()
    }

    /// Whether the orchestrator's own history had other content at this position: every head that
    /// it published since the lowest of them is known.
    pub fn contradicts(&self, head: &Head) -> bool {
        let lowest = self.heads.iter().find(|(_, line)| **line == Line::Own);
        let covered = lowest.is_some_and(|((position, _), _)| *position <= head.position());
        covered && self.line(head).is_none()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.heads.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// All of them, for the store.
    pub fn iter(&self) -> impl Iterator<Item = (Position, Fingerprint, Line)> + '_ {
        self.heads.iter().map(|((position, fingerprint), line)| (*position, *fingerprint, *line))
    }

    /// One from before the start.
    pub fn restore(&mut self, epoch: u64, revision: u64, fingerprint: [u8; 32], line: Line) {
        let position = Position { epoch: Epoch(epoch), revision: Revision(revision) };
        self.heads.insert((position, Fingerprint(fingerprint)), line);
    }
}

/// 80 bytes each: enough for a day with a commit every five seconds.
const MAX_HEADS: usize = 16_384;
