//! A copy of the shared log from which no entry leads on: what only the copy has goes into the log.
//!
//! After etcd was restored, emptied or moved, its log and the orchestrators' copies may have gone
//! different ways. Invariant: nothing that was acknowledged on either way is lost.

use tradewind_model::ids::WriteId;
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::WallTime;

use super::fence::Fence;
use super::filed::Filed;
use super::known_heads::Line;
use super::recovery::Offer;
use super::sequencer::Commits;
use super::write_memory::Remembered;

/// What a log takes over from a copy, besides its ledger.
#[derive(Clone, Debug, Default)]
pub struct TakenOver {
    /// For the rules' histories.
    pub filed: Vec<Filed>,
    /// What repeats of its writes are answered.
    pub answers: Vec<(WriteId, Remembered)>,
}

impl Commits {
    /// Whether a log has everything that is here.
    pub fn is_contained_in(&self, log: &Commits) -> bool {
        self.ledger.head().revision.0 == 0 || !log.judge(self.ledger.signed()).is_news()
    }

    /// Merges a copy into the log, at whose end this is.
    ///
    /// # Errors
    /// Together they hold too many rules.
    pub fn merge_copy(
        &mut self,
        copy: &Commits,
        key: &PrivateKey,
        now: WallTime,
    ) -> Result<TakenOver, Refusal> {
        let offer = Offer { from: None, ledger: copy.ledger.clone() };
        let filed = self.merge(&offer, key, now)?;
        // Nodes that hold one of its earlier heads go on by a delta if the copy's own head does.
        let line = self.known.line(copy.ledger.head()).unwrap_or(Line::Merged);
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

    /// Goes on from a log that contains everything here, and keeps what only this process knows.
    pub fn go_on_from(&self, log: Commits) -> Commits {
        let mut next =
            Commits { members: self.members.clone(), unmerged: self.unmerged.clone(), ..log };
        next.unmerged.opened = None;
        // There is a store again.
        next.fence = self.fence.clone().filter(|fence| *fence != Fence::LostStore);
        next.has_read();
        next.end_fence();
        next
    }
}

impl Commits {
    /// The rules of the log were read; whether something waited for that.
    pub fn has_read(&mut self) -> bool {
        let waited = self.fence == Some(Fence::Unread);
        if waited {
            self.fence = None;
        }
        waited
    }

    /// The log whose rules were to be read is gone.
    pub fn lose_unread(&mut self) {
        if self.fence == Some(Fence::Unread) {
            self.fence = Some(Fence::LostStore);
        }
    }
}

#[cfg(test)]
#[path = "../tests/log_copy.rs"]
mod tests;
