//! The entries of the shared log, with which orchestrators replay each other's commits.
//!
//! Orchestrators that share a store agree only on the order of entries. Invariant: orchestrators
//! that have applied the same entries have the same ledger, answers and histories.

use tradewind_model::ids::{NodeId, WriteId};
use tradewind_model::ledger::delta::{Changes, Delta, Refusal};
use tradewind_model::ledger::key::{KeyLink, PublicKey};

use super::fence::Fence;
use super::history_entry::RuleHistoryEntry;
use super::known_heads::{HeadOrigin, KnownHeads};
use super::sequencer::Commits;
use super::write_memory::Remembered;

/// The changes that one group of commits has made.
#[derive(Clone, Debug, Default)]
pub struct LogEntry {
    /// The delta from the previous ledger, or `None` if the ledger is unchanged.
    pub delta: Option<Delta>,
    /// New entries for the rules' histories.
    pub filed: Vec<RuleHistoryEntry>,
    /// The responses for retries of the group's writes.
    pub answers: Vec<(WriteId, Remembered)>,
    /// Authors that may write without a certificate.
    pub pinned: Vec<(NodeId, PublicKey)>,
    /// All heads whose content the ledger contains, or once contained. Present only if another
    /// history was merged.
    pub known: Option<KnownHeads>,
    /// Nodes that an operator removed.
    pub dismissed: Vec<NodeId>,
    /// Archived versions that an operator discarded.
    pub discarded: Vec<RuleHistoryEntry>,
    /// Rotations of the cluster key that take effect with this entry.
    pub links: Vec<KeyLink>,
}

impl LogEntry {
    /// Builds the entry that leads from `before` to `after`, with its delta, pinned authors and
    /// links. The caller fills in the other fields.
    pub fn between(before: &Commits, after: &Commits) -> LogEntry {
        let from = before.ledger();
        let to = after.ledger();

        // Use the whole ledger if the delta does not apply to `from`. This can happen after a
        // merge, whose result may build on the other history.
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

        let left = from.head().epoch;
        let reached = to.head().epoch;
        let is_new = |link: &&KeyLink| left < link.first_epoch && link.first_epoch <= reached;
        let links = after.trust.links().iter().filter(is_new).copied().collect();

        LogEntry { delta, pinned, links, ..LogEntry::default() }
    }

    /// Whether the entry changes nothing.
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
    /// Applies an entry of the shared log. Returns how many old responses were evicted.
    ///
    /// # Errors
    /// Fails if the entry does not continue this ledger. The state is then unchanged.
    pub fn take_entry(&mut self, entry: &LogEntry) -> Result<usize, Refusal> {
        let mut trust = self.trust.clone();
        for link in &entry.links {
            trust.follow(link);
        }

        // Apply the delta, unless the ledger already has its head. That can happen if the entry
        // comes from the log's base, a snapshot that replaces older entries.
        if let Some(delta) =
            entry.delta.as_ref().filter(|delta| delta.to.head != *self.ledger.head())
        {
            let next = self.ledger.apply(delta, &trust)?;
            if next.head().epoch != self.ledger.head().epoch {
                self.unmerged.opened = None;
            }
            self.ledger = next;
        }

        // Refuse writes if this orchestrator's cluster key has been replaced.
        self.trust = trust;
        if self.trust.is_replaced(&self.key, self.ledger.head().epoch) {
            self.fence = Some(Fence::KeyReplaced);
        }

        // Update the state that is kept beside the ledger.
        match &entry.known {
            Some(known) => self.restore_known(known.clone()),
            None => drop(self.known.insert(self.ledger.head(), HeadOrigin::Own)),
        }
        for (node, key) in &entry.pinned {
            self.pin(node.clone(), *key);
        }
        for node in &entry.dismissed {
            self.dismiss(node);
        }
        for filed in &entry.filed {
            self.remember_settled(filed);
        }

        let answers = entry.answers.iter().cloned();
        let forgotten = answers.map(|(id, answer)| self.memory.insert(id, answer)).sum();
        self.end_fence();
        Ok(forgotten)
    }
}

#[cfg(test)]
#[path = "../tests/log_entry.rs"]
mod tests;
