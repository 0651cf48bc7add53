//! Heads that nodes hold and whose content the orchestrator lacks.
//!
//! Only a list: who puts a head on it and who takes it off is `recovery`'s business. Bounded;
//! beyond that a node is judged anew when it comes again.

use imbl::{OrdMap, OrdSet};
use tradewind_model::ids::{Epoch, NodeId};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};

use super::fence::Fence;

/// Heads that nodes hold and whose content the orchestrator lacks.
#[derive(Clone, Debug, Default)]
pub(super) struct Unmerged {
    heads: OrdMap<Key, (Head, NodeId)>,
    /// Those that an operator agreed to go on without.
    excused: OrdSet<Key>,
    /// The epoch that this process opened last.
    pub(super) opened: Option<Epoch>,
}

type Key = (Position, Fingerprint);

impl Unmerged {
    /// A fence from before the start stands for a head of which only the position is known.
    pub(super) fn from_fence(fence: Option<&Fence>, own: &Head) -> Unmerged {
        let mut unmerged = Unmerged::default();
        if let Some(Fence::Ahead { node, position } | Fence::Forked { node, position }) = fence {
            let (epoch, revision) = (position.epoch, position.revision);
            unmerged.insert(Head { epoch, revision, fingerprint: NOT_KNOWN, ..*own }, node);
        }
        unmerged
    }

    /// A node holds this head. Whether writes have to wait for its ledger.
    pub(super) fn insert(&mut self, head: Head, node: &NodeId) -> bool {
        let key = (head.position(), head.fingerprint);
        if self.heads.len() < MAX_HEADS {
            self.heads.insert(key, (head, node.clone()));
        }
        !self.excused.contains(&key)
    }

    /// Every head with a node that holds it.
    pub(super) fn heads(&self) -> impl Iterator<Item = (&Head, &NodeId)> {
        self.heads.values().map(|(head, node)| (head, node))
    }

    /// The first head that writes wait for.
    pub(super) fn awaited(&self) -> Option<(NodeId, Position)> {
        let mut awaited = self.heads.iter().filter(|(key, _)| !self.excused.contains(*key));
        awaited.next().map(|((position, _), (_, node))| (node.clone(), *position))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Head) -> bool) {
        let heads = std::mem::take(&mut self.heads);
        self.heads = heads.into_iter().filter(|(_, (head, _))| keeps(head)).collect();
    }

    /// Writes don't wait for any of these any more.
    pub(super) fn excuse(&mut self) {
        self.excused = self.heads.keys().copied().collect();
    }
}

/// Stands for the content of a head of which only the position is known.
pub(super) const NOT_KNOWN: Fingerprint = Fingerprint([0; 32]);
/// A fleet has a few.
const MAX_HEADS: usize = 1_024;
