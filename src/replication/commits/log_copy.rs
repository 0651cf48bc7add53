//! Merges an orchestrator's local copy into the shared log, when no log entry continues the copy.
//!
//! The log and the copies can diverge after etcd was restored, emptied or moved. Invariant: no
//! write that was acknowledged on either side is lost.

use tradewind_model::ids::WriteId;
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::WallTime;

use super::fence::Fence;
use super::history_entry::RuleHistoryEntry;
use super::known_heads::HeadOrigin;
use super::recovery::OfferedLedger;
use super::sequencer::Commits;
use super::write_memory::Remembered;

/// The data that the shared log takes over from a local copy, besides the ledger.
#[derive(Clone, Debug, Default)]
pub struct TakenOver {
    /// New entries for the rules' histories.
    pub filed: Vec<RuleHistoryEntry>,
    /// The responses for retries of the copy's writes.
    pub answers: Vec<(WriteId, Remembered)>,
}

impl Commits {
    /// Whether `log` already contains everything in this ledger.
    pub fn is_contained_in(&self, log: &Commits) -> bool {
        self.ledger.head().revision.0 == 0 || !log.judge(self.ledger.signed()).is_news()
    }

    /// Merges `copy` into `self`, which is the state at the end of the shared log.
    ///
    /// # Errors
    /// Fails if the merged ledger would hold too many rules.
    pub fn merge_copy(
        &mut self,
        copy: &Commits,
        key: &PrivateKey,
        now: WallTime,
    ) -> Result<TakenOver, Refusal> {
        let offer = OfferedLedger { from: None, ledger: copy.ledger.clone() };
        let filed = self.merge(&offer, key, now)?;

        // Take over the copy's known heads. If its newest head is part of this history, so are the
        // heads that led to it.
        let line = self.known.line(copy.ledger.head()).unwrap_or(HeadOrigin::Merged);
        self.known.join(&copy.known, line);

        for (node, author) in &copy.pinned {
            if !self.pinned.contains_key(node) {
                self.pin(node.clone(), *author);
            }
        }

        let is_new = |(id, _): &(&WriteId, &Remembered)| self.memory.recall(id).is_none();
        let answers = copy.memory.iter().filter(is_new);
        let answers = answers.map(|(id, remembered)| (id.clone(), remembered.clone())).collect();
        Ok(TakenOver { filed, answers })
    }

    /// Returns the state of `log`, combined with the state that only this process has. `log` must
    /// contain everything in this ledger.
    pub fn go_on_from(&self, log: Commits) -> Commits {
        let mut next =
            Commits { members: self.members.clone(), unmerged: self.unmerged.clone(), ..log };
        next.unmerged.opened = None;

        // Keep the fence, unless it is for a lost store: the log has now supplied the rules.
        next.fence = self.fence.clone().filter(|fence| *fence != Fence::LostStore);
        next.has_read();
        next.end_fence();
        next
    }
}

impl Commits {
    /// Lifts `Fence::Unread` after the log's rules have been read. Returns whether that fence was
    /// raised.
    pub fn has_read(&mut self) -> bool {
        let waited = self.fence == Some(Fence::Unread);
        if waited {
            self.fence = None;
        }
        waited
    }

    /// Turns `Fence::Unread` into `Fence::LostStore`, because the unread log no longer exists.
    pub fn lose_unread(&mut self) {
        if self.fence == Some(Fence::Unread) {
            self.fence = Some(Fence::LostStore);
        }
    }
}

#[cfg(test)]
#[path = "../tests/log_copy.rs"]
mod tests;
