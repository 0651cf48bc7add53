//! What one group of commits changes, so that other orchestrators can follow it.
//!
//! Orchestrators that share a store agree on the order of entries and nothing else. Invariant: who
//! has taken the same entries has the same ledger, the same answers and the same histories.

use tradewind_model::ids::{NodeId, WriteId};
use tradewind_model::ledger::delta::{Changes, Delta, Refusal};
use tradewind_model::ledger::key::{KeyLink, PublicKey};

use super::fence::Fence;
use super::filed::Filed;
use super::known_heads::{KnownHeads, Line};
use super::sequencer::Commits;
use super::write_memory::Remembered;

/// What one group of commits changes.
#[derive(Clone, Debug, Default)]
pub struct LogEntry {
    /// The way from the ledger before; none where it did not move.
    pub delta: Option<Delta>,
    /// For the rules' histories.
    pub filed: Vec<Filed>,
    /// What repeats of its writes are answered.
    pub answers: Vec<(WriteId, Remembered)>,
    /// Authors that may write without a certificate.
    pub pinned: Vec<(NodeId, PublicKey)>,
    /// All known heads, where another history was merged.
    pub known: Option<KnownHeads>,
    /// Nodes that an operator removed.
    pub dismissed: Vec<NodeId>,
    /// Archived versions that an operator discarded.
    pub discarded: Vec<Filed>,
    /// Rotations of the cluster key that take effect with this entry.
    pub links: Vec<KeyLink>,
}

impl LogEntry {
    /// The way from `before` to `after`; the caller adds what neither of them holds.
    pub fn between(before: &Commits, after: &Commits) -> LogEntry {
        let (from, to) = (before.ledger(), after.ledger());
        // A merge may go on from the other history, to which no changes lead.
        let leads_on = |delta: &Delta| {
            from.head().epoch == to.head().epoch || from.apply(delta, &before.trust).is_ok()
        };
        let delta = match to.changes_since(Some(from.position())) {
            Changes::Delta(delta) if from.head() != to.head() => {
                Some(if leads_on(&delta) { delta } else { to.replacement() })
            }
            _ => None,
        };
        let new = after.pinned().filter(|(node, key)| before.pinned.get(*node) != Some(*key));
        let pinned = new.map(|(node, key)| (node.clone(), *key)).collect();
        let (left, reached) = (from.head().epoch, to.head().epoch);
        let is_new = |link: &&KeyLink| left < link.first_epoch && link.first_epoch <= reached;
        let links = after.trust.links().iter().filter(is_new).copied().collect();
        LogEntry { delta, pinned, links, ..LogEntry::default() }
    }

    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.delta.is_none()
            && self.filed.is_empty()
            && self.answers.is_empty()
            && self.pinned.is_empty()
            && self.known.is_none()
            && self.dismissed.is_empty()
            && self.discarded.is_empty()
    }
}

impl Commits {
    /// Goes on as another orchestrator did. Gives how many of the oldest answers were forgotten.
    ///
    /// # Errors
    /// The entry does not continue this ledger. Nothing was touched.
    pub fn take_entry(&mut self, entry: &LogEntry) -> Result<usize, Refusal> {
        let mut trust = self.trust.clone();
        for link in &entry.links {
            trust.follow(link);
        }
        // A base may hold the same ledger.
        if let Some(delta) =
            entry.delta.as_ref().filter(|delta| delta.to.head != *self.ledger.head())
        {
            let next = self.ledger.apply(delta, &trust)?;
            if next.head().epoch != self.ledger.head().epoch {
                self.unmerged.opened = None;
            }
            self.ledger = next;
        }
        self.trust = trust;
        if self.trust.is_replaced(&self.key, self.ledger.head().epoch) {
            self.fence = Some(Fence::KeyReplaced);
        }
        match &entry.known {
            Some(known) => self.restore_known(known.clone()),
            None => drop(self.known.insert(self.ledger.head(), Line::Own)),
        }
        for (node, key) in &entry.pinned {
            self.pin(node.clone(), *key);
        }
        entry.dismissed.iter().for_each(|node| self.dismiss(node));
        entry.filed.iter().for_each(|filed| self.remember_settled(filed));
        let answers = entry.answers.iter().cloned();
        let forgotten = answers.map(|(id, answer)| self.memory.insert(id, answer)).sum();
        self.end_fence();
        Ok(forgotten)
    }
}

#[cfg(test)]
#[path = "../tests/log_entry.rs"]
mod tests;
