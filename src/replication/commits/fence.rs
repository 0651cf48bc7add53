//! The reasons for which an orchestrator refuses writes, and the classification of followers'
//! heads.
//!
//! Such a reason is called a fence, and other modules raise and lift it. Invariant: only a head
//! with a trusted signature can fence an orchestrator.

use tradewind_model::ids::{Epoch, NodeId, Revision};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::{Head, Position, SignedHead};
use tradewind_model::ledger::trust::Trust;

use super::known_heads::{HeadOrigin, KnownHeads};

/// The reason why an orchestrator refuses all writes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fence {
    /// The cluster key exists, but the store is missing.
    #[error(
        "the cluster key exists, but the store is missing; run `tradewind orchestrator recover`, \
         with `--new-fleet` if this is a new fleet"
    )]
    LostStore,
    /// The shared store contains rules that this orchestrator has not read yet.
    #[error("the rules have not been read from the shared store yet")]
    Unread,
    /// A node is ahead of this orchestrator, so the node's ledger must be merged first.
    #[error(
        "node {node} is ahead of this store (at revision {} of epoch {}) and has not sent its \
         rules yet; to continue without them, run `tradewind orchestrator recover`",
        position.revision, position.epoch
    )]
    Ahead {
        /// The node that is ahead.
        node: NodeId,
        /// The position of the node's ledger.
        position: Position,
    },
    /// A node holds a different signed history, so the node's ledger must be merged first.
    #[error(
        "node {node} has a diverging history (at revision {} of epoch {}) and has not sent its \
         rules yet; to continue without them, run `tradewind orchestrator recover`",
        position.revision, position.epoch
    )]
    Forked {
        /// The node that holds the other history.
        node: NodeId,
        /// The position of the node's ledger.
        position: Position,
    },
    /// Another orchestrator signs with the same key while this one runs.
    #[error(
        "another orchestrator is running with the same key (node {} has revision {} of its epoch \
         {}); stop one of them, then run `tradewind orchestrator recover` on the other",
        node.as_ref().map_or("(unnamed)", NodeId::as_str), position.revision, position.epoch
    )]
    Twin {
        /// The node that holds the other orchestrator's history, if its name is known.
        node: Option<NodeId>,
        /// The position of the node's ledger.
        position: Position,
    },
    /// This orchestrator's cluster key was replaced, and another orchestrator signs with the new
    /// key.
    #[error(
        "the cluster key was replaced; copy cluster.key and authority.key from the orchestrator \
         that replaced it, then restart this orchestrator"
    )]
    KeyReplaced,
    /// The store has failed, so its contents are unknown.
    #[error("storage failure ({0}); fix the disk, then restart the orchestrator")]
    StoreFailed(String),
}

impl Fence {
    /// Encodes the fence as text for `parse`. Returns `None` for fences that do not survive a
    /// restart.
    pub fn words(&self) -> Option<String> {
        let at = |kind: &str, node: &NodeId, position: &Position| {
            Some(format!("{kind} {node} {} {}", position.epoch, position.revision))
        };

        match self {
            Fence::LostStore => Some("lost".to_owned()),
            Fence::Ahead { node, position } => at("ahead", node, position),
            Fence::Forked { node, position } => at("forked", node, position),
            Fence::Unread | Fence::Twin { .. } | Fence::KeyReplaced | Fence::StoreFailed(_) => None,
        }
    }

    /// Parses the text that `words` returns.
    pub fn parse(words: &str) -> Option<Fence> {
        let parts: Vec<&str> = words.split(' ').collect();
        let [kind, node, epoch, revision] = parts[..] else {
            return (words == "lost").then_some(Fence::LostStore);
        };

        let node = NodeId::parse(node)?;
        let epoch = Epoch(epoch.parse().ok()?);
        let revision = Revision(revision.parse().ok()?);
        let position = Position { epoch, revision };

        match kind {
            "ahead" => Some(Fence::Ahead { node, position }),
            "forked" => Some(Fence::Forked { node, position }),
            _ => None,
        }
    }

    /// Whether the fence is lifted automatically once the nodes' ledgers are merged.
    pub fn awaits_merge(&self) -> bool {
        matches!(self, Fence::Ahead { .. } | Fence::Forked { .. })
    }
}

/// How a follower's head relates to this orchestrator's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadVerdict {
    /// As far as is known, the head is part of this history. The follower can continue with a
    /// delta.
    Behind,
    /// The head belongs to another history, which has been merged into this one.
    Merged,
    /// The head is ignored, because it lacks a trusted signature or belongs to another cluster.
    Unfounded,
    /// The head is beyond the end of this history.
    Ahead,
    /// The head belongs to another history, which has not been merged.
    Forked,
}

impl HeadVerdict {
    /// Whether the follower's ledger may contain changes that this orchestrator lacks.
    pub fn is_news(self) -> bool {
        matches!(self, HeadVerdict::Ahead | HeadVerdict::Forked)
    }
}

/// Verifies a follower's head, and classifies it against the orchestrator's history.
pub fn judge_head(
    signed: &SignedHead,
    ledger: &Ledger,
    trust: &Trust,
    known: &KnownHeads,
) -> HeadVerdict {
    let founded = signed.head.cluster == ledger.head().cluster && trust.accepts_head(signed);
    if signed.head == *ledger.head() || founded {
        classify_head(&signed.head, ledger, known)
    } else {
        HeadVerdict::Unfounded
    }
}

/// Classifies an already verified head against the orchestrator's history.
pub(super) fn classify_head(theirs: &Head, ledger: &Ledger, known: &KnownHeads) -> HeadVerdict {
    let own = ledger.head();
    match known.line(theirs) {
        _ if theirs == own => HeadVerdict::Behind,
        Some(HeadOrigin::Own) => HeadVerdict::Behind,
        Some(HeadOrigin::Merged) => HeadVerdict::Merged,
        None if theirs.position() > own.position() => HeadVerdict::Ahead,
        None if theirs.position() == own.position() => HeadVerdict::Forked,
        None if known.contradicts(theirs) || !ledger.may_pass_through(theirs) => {
            HeadVerdict::Forked
        }
        None => HeadVerdict::Behind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_round_trips_through_text() {
        let node = NodeId::parse("fra2").unwrap();
        let position = Position { epoch: Epoch(2), revision: Revision(17) };
        let ahead = Fence::Ahead { node: node.clone(), position };
        for fence in [Fence::LostStore, ahead, Fence::Forked { node, position }] {
            assert_eq!(Fence::parse(&fence.words().unwrap()), Some(fence));
        }
        assert_eq!(Fence::parse("ahead fra2 two 17"), None);
    }
}
