//! Heads that nodes hold and whose content the orchestrator lacks.
//!
//! The module `recovery` adds and removes the heads. The list is bounded: a head that does not fit
//! is judged again when its node reports it next.

use imbl::{OrdMap, OrdSet};
use tradewind_model::ids::{Epoch, NodeId};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};

use super::fence::Fence;

/// The placeholder fingerprint of a head of which only the position is known.
pub(super) const UNKNOWN_FINGERPRINT: Fingerprint = Fingerprint([0; 32]);
/// The limit on unmerged heads. A real fleet has only a few.
const MAX_HEADS: usize = 1_024;

/// Heads that nodes hold and whose content the orchestrator lacks.
#[derive(Clone, Debug, Default)]
pub(super) struct Unmerged {
    heads: OrdMap<Key, (Head, NodeId)>,
    /// The heads that an operator has agreed to continue without.
    excused: OrdSet<Key>,
    /// The epoch that this process opened last.
    pub(super) opened: Option<Epoch>,
}

type Key = (Position, Fingerprint);

impl Unmerged {
    /// Restores the head that writes were waiting for before a restart. The stored fence records
    /// only the head's position.
    pub(super) fn from_fence(fence: Option<&Fence>, own: &Head) -> Unmerged {
        let mut unmerged = Unmerged::default();
        if let Some(Fence::Ahead { node, position } | Fence::Forked { node, position }) = fence {
            let Position { epoch, revision } = *position;
            unmerged
                .insert(Head { epoch, revision, fingerprint: UNKNOWN_FINGERPRINT, ..*own }, node);
        }
        unmerged
    }

    /// Records that `node` holds `head`. Returns whether writes must wait for the node's ledger.
    pub(super) fn insert(&mut self, head: Head, node: &NodeId) -> bool {
        let key = (head.position(), head.fingerprint);
        if self.heads.len() < MAX_HEADS {
            self.heads.insert(key, (head, node.clone()));
        }
        !self.excused.contains(&key)
    }

    pub(super) fn heads(&self) -> impl Iterator<Item = (&Head, &NodeId)> {
        self.heads.values().map(|(head, node)| (head, node))
    }

    /// Returns the node and position of the first head that writes are waiting for.
    pub(super) fn awaited(&self) -> Option<(NodeId, Position)> {
        let mut awaited = self.heads.iter().filter(|(key, _)| !self.excused.contains(*key));
        awaited.next().map(|((position, _), (_, node))| (node.clone(), *position))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Head) -> bool) {
        let heads = std::mem::take(&mut self.heads);
        self.heads = heads.into_iter().filter(|(_, (head, _))| keeps(head)).collect();
    }

    /// Stops writes from waiting for any of the current heads.
    pub(super) fn excuse(&mut self) {
        self.excused = self.heads.keys().copied().collect();
    }
}
