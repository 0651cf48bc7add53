//! Why an orchestrator takes no writes, and which heads of its followers say so.
//!
//! Only the verdicts; who raises a fence and who ends it is decided elsewhere. Invariant: only a
//! head with a signature that counts ever fences anybody.

use tradewind_model::ids::{Epoch, NodeId, Revision};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::{Head, Position, SignedHead};
use tradewind_model::ledger::trust::Trust;

use super::known_heads::{KnownHeads, Line};

/// Why an orchestrator takes no writes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fence {
    /// The key is there, but the store is not.
    #[error(
        "the cluster key is here, but the store is lost; run `tradewind orchestrator recover`, with \
         `--new-fleet` where there is no fleet"
    )]
    LostStore,
    /// The store that orchestrators share has rules, and they were not read yet.
    #[error("the rules have not been read from the shared store yet")]
    Unread,
    /// A node holds more than this orchestrator; its ledger is to be merged first.
    #[error(
        "node {node} holds revision {} of epoch {}, which is beyond this store, and has not sent its \
         rules yet; to go on without them run `tradewind orchestrator recover`",
        position.revision, position.epoch
    )]
    Ahead {
        /// Which node.
        node: NodeId,
        /// Where it stands.
        position: Position,
    },
    /// A node holds a signed history that is not this one; its ledger is to be merged first.
    #[error(
        "node {node} holds another history at revision {} of epoch {}, and has not sent its rules \
         yet; to go on without them run `tradewind orchestrator recover`",
        position.revision, position.epoch
    )]
    Forked {
        /// Which node.
        node: NodeId,
        /// Where it stands.
        position: Position,
    },
    /// Another orchestrator signs with the same key while this one runs.
    #[error(
        "another orchestrator runs with the key of this one: node {} holds revision {} of its epoch \
         {}; stop one of the two, then run `tradewind orchestrator recover` on the other",
        node.as_ref().map_or("(unnamed)", NodeId::as_str), position.revision, position.epoch
    )]
    Twin {
        /// The node that holds its history, where it said its name.
        node: Option<NodeId>,
        /// Where it stands.
        position: Position,
    },
    /// Another orchestrator signs with the key that replaced this one's.
    #[error(
        "the cluster key was replaced: copy cluster.key and authority.key from the orchestrator where \
         that was done, and start this one again"
    )]
    KeyReplaced,
    /// The store failed, and what it holds is not known.
    #[error("the store failed ({0}); mend the disk and start again")]
    StoreFailed(String),
}

impl Fence {
    /// Words that `parse` takes; none where a restart begins anew.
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

    /// The fence with these words.
    pub fn parse(words: &str) -> Option<Fence> {
        let parts: Vec<&str> = words.split(' ').collect();
        let [kind, node, epoch, revision] = parts[..] else {
            return (words == "lost").then_some(Fence::LostStore);
        };
        let node = NodeId::parse(node)?;
        let (epoch, revision) = (Epoch(epoch.parse().ok()?), Revision(revision.parse().ok()?));
        let position = Position { epoch, revision };
        match kind {
            "ahead" => Some(Fence::Ahead { node, position }),
            "forked" => Some(Fence::Forked { node, position }),
            _ => None,
        }
    }

    /// Whether it ends by itself, once the ledgers of nodes are merged.
    pub fn awaits_merge(&self) -> bool {
        matches!(self, Fence::Ahead { .. } | Fence::Forked { .. })
    }
}

/// What a follower's head says about this orchestrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadVerdict {
    /// It lies on this history, as far as can be told: a delta leads on from there.
    Behind,
    /// It lies on another history, whose content is in this one.
    Merged,
    /// It is not signed by a key that counts, or of another cluster: it says nothing.
    Unfounded,
    /// It is beyond this history.
    Ahead,
    /// It is on another history.
    Forked,
}

impl HeadVerdict {
    /// Whether the follower may hold something that this orchestrator does not.
    pub fn is_news(self) -> bool {
        matches!(self, HeadVerdict::Ahead | HeadVerdict::Forked)
    }
}

/// Judges a follower's head.
pub fn judge_head(
    signed: &SignedHead,
    ledger: &Ledger,
    trust: &Trust,
    known: &KnownHeads,
) -> HeadVerdict {
    let founded = signed.head.cluster == ledger.head().cluster && trust.accepts_head(signed);
    match signed.head == *ledger.head() || founded {
        true => classify_head(&signed.head, ledger, known),
        false => HeadVerdict::Unfounded,
    }
}

/// The same for a head whose signature counts.
pub(super) fn classify_head(theirs: &Head, ledger: &Ledger, known: &KnownHeads) -> HeadVerdict {
    let own = ledger.head();
    match known.line(theirs) {
        _ if theirs == own => HeadVerdict::Behind,
        Some(Line::Own) => HeadVerdict::Behind,
        Some(Line::Merged) => HeadVerdict::Merged,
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
    fn a_fence_survives_its_words() {
        let node = NodeId::parse("fra2").unwrap();
        let position = Position { epoch: Epoch(2), revision: Revision(17) };
        let ahead = Fence::Ahead { node: node.clone(), position };
        for fence in [Fence::LostStore, ahead, Fence::Forked { node, position }] {
            assert_eq!(Fence::parse(&fence.words().unwrap()), Some(fence));
        }
        assert_eq!(Fence::parse("ahead fra2 two 17"), None);
    }
}
