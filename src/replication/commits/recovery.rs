//! Recovers rules that only the fleet has, by merging the ledgers of nodes into the orchestrator's.
//!
//! Each node reports its head. If a head is ahead or forked, the orchestrator refuses writes until
//! that node's ledger is merged. A new write could otherwise lose in the merge. Invariants:
//!
//! - Each head is merged once.
//! - A merge that changes anything opens a new epoch.
//! - A ledger that a node has reported is only given up with an operator's consent.

use std::sync::Arc;

use tradewind_model::ids::{ClusterId, Epoch, NodeId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::delta::{Delta, Refusal};
use tradewind_model::ledger::head::{Branch, Head, Position, SignedHead};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::record::Record;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::moment::WallTime;

use super::fence::{Fence, HeadVerdict, classify_head, judge_head};
use super::history_entry::{HistoryKind, RuleHistoryEntry};
use super::known_heads::{HeadOrigin, KnownHeads};
use super::sequencer::{Commits, unsigned};
use super::unmerged::UNKNOWN_FINGERPRINT;
use crate::merge::{Merge, merge};

/// A ledger that is offered for merging.
#[derive(Clone, Debug)]
pub struct OfferedLedger {
    /// The node that sent the ledger, if known.
    pub from: Option<NodeId>,
    /// The ledger to merge.
    pub ledger: Ledger,
}

/// The losses that an operator accepts in a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLosses {
    /// Start without rules if no node has a ledger.
    pub new_fleet: bool,
    /// Continue without the ledgers that nodes have reported but not sent.
    pub loss: bool,
}

/// The result of a recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The position at which the new epoch branches off, or the current position if nothing had to
    /// change.
    pub branch: Position,
    /// New entries for the rules' histories: the versions that were merged or archived.
    pub filed: Vec<RuleHistoryEntry>,
    /// The nodes that have reported a ledger but not sent it, with their positions.
    pub lacking: Vec<(NodeId, Position)>,
}

impl Recovered {
    /// Returns the versions that were archived instead of merged.
    pub fn archived(&self) -> impl Iterator<Item = &RuleHistoryEntry> {
        self.filed.iter().filter(|filed| filed.kind == HistoryKind::Archived)
    }
}

/// The reason why a recovery failed. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// No node answered with a valid ledger.
    #[error(
        "no node returned a ledger for this fleet; pass `--from URL` to query specific nodes, or \
         `--new-fleet` to create a new fleet"
    )]
    NothingFound,
    /// A node has reported a head that the offered ledgers do not contain.
    #[error(
        "the most recent ledger found is at revision {} of epoch {}, but node {node} has revision \
         {} of epoch {} and has not sent it; pass that node with `--from URL`, or pass `--yes` to \
         continue without it",
        .found.revision, .found.epoch, .known.revision, .known.epoch
    )]
    Less {
        /// The position after merging the offered ledgers.
        found: Position,
        /// The position that the node has reported.
        known: Position,
        /// The node that has not sent its ledger.
        node: NodeId,
    },
    /// The new epoch could not be written.
    #[error("the merged ledger {0}")]
    Refused(Refusal),
}

impl Commits {
    /// Verifies a node's head, and classifies it against this orchestrator's history.
    pub fn judge(&self, signed: &SignedHead) -> HeadVerdict {
        judge_head(signed, &self.ledger, &self.trust, &self.known)
    }

    /// Returns the heads whose content this ledger contains, or once contained.
    pub fn known(&self) -> &KnownHeads {
        &self.known
    }

    /// Replaces the known heads with stored ones, and adds the current head.
    pub fn restore_known(&mut self, known: KnownHeads) {
        self.known = known;
        self.known.insert(self.ledger.head(), HeadOrigin::Own);
    }

    /// Records that `node` holds this head. Returns whether the head is ahead or forked, in which
    /// case writes are refused until the node's ledger is merged.
    pub fn saw(&mut self, node: &NodeId, signed: &SignedHead) -> bool {
        let verdict = self.judge(signed);
        if !verdict.is_news() {
            return false;
        }
        if !self.unmerged.insert(signed.head, node) {
            return true;
        }

        let node = node.clone();
        let position = signed.position();
        self.raise_fence(match verdict {
            HeadVerdict::Ahead => Fence::Ahead { node, position },
            _ => Fence::Forked { node, position },
        });
        true
    }

    /// Merges the ledger that a node sent. Returns new entries for the rules' histories.
    ///
    /// # Errors
    /// Fails if the merged ledger would hold too many rules. The state is then unchanged.
    pub fn merge(
        &mut self,
        offer: &OfferedLedger,
        key: &PrivateKey,
        now: WallTime,
    ) -> Result<Vec<RuleHistoryEntry>, Refusal> {
        let theirs = offer.ledger.signed();
        if !self.judge(theirs).is_news() {
            self.end_fence();
            return Ok(Vec::new());
        }

        // Refuse writes instead of merging if a second orchestrator runs with the same key.
        if self.is_continued_by(&offer.ledger) {
            self.fence =
                Some(Fence::Twin { node: offer.from.clone(), position: theirs.position() });
            return Ok(Vec::new());
        }

        let merged = merge(&self.ledger, &offer.ledger);
        let mut filed: Vec<RuleHistoryEntry> =
            merged.archived.iter().filter_map(|lost| offer.archived(lost)).collect();

        let keeps_own_history = merged.base.head() == self.ledger.head();

        // Commit the merge in a new epoch. This is unnecessary if the offered ledger is from an
        // earlier epoch and adds nothing.
        let same_epoch = theirs.head.epoch == self.ledger.head().epoch;
        if !keeps_own_history || same_epoch || !merged.changes.is_empty() {
            self.commit_merge(&merged, key, now)?;
            let taken = merged.changes.iter().filter_map(|change| self.ledger.record(&change.id));
            filed.extend(taken.map(|record| RuleHistoryEntry {
                record: (**record).clone(),
                kind: HistoryKind::Merged,
                node: offer.from.clone(),
                note: CommitNote::default(),
            }));
        }

        self.known.insert(
            &theirs.head,
            if keeps_own_history { HeadOrigin::Merged } else { HeadOrigin::Own },
        );
        self.end_fence();
        Ok(filed)
    }

    fn commit_merge(
        &mut self,
        merged: &Merge,
        key: &PrivateKey,
        now: WallTime,
    ) -> Result<(), Refusal> {
        let epoch = self.next_epoch(merged.joined.head.epoch.max(merged.base.head().epoch));
        let branch = |parent: &Head| Branch::sign(parent, epoch, key);
        let ledger = merged.commit(epoch, now, branch, |head| unsigned(head, self.key))?;

        if merged.base.head() != self.ledger.head() {
            self.known.insert(self.ledger.head(), HeadOrigin::Own);
            self.known.leave_line();
        }
        self.ledger = ledger;
        self.unmerged.opened = Some(epoch);
        Ok(())
    }

    /// Returns an epoch above all epochs seen so far, so that every node accepts it.
    fn next_epoch(&self, at_least: Epoch) -> Epoch {
        let seen = self.unmerged.heads().map(|(head, _)| head.epoch);
        let next =
            seen.chain([at_least, self.ledger.head().epoch]).max().map_or(0, |seen| seen.0) + 1;
        self.first_epoch().map_or(Epoch(next), |first| first.max(Epoch(next)))
    }

    /// Whether `theirs` branched off this history in the epoch that this process opened last.
    ///
    /// Only a second orchestrator that runs with the same key can have caused that.
    fn is_continued_by(&self, theirs: &Ledger) -> bool {
        let mine = self.ledger.branches();
        let left_here = |branch: &&Branch| {
            let left = Head {
                epoch: branch.parent,
                revision: branch.revision,
                fingerprint: branch.fingerprint,
                ..*self.ledger.head()
            };
            Some(branch.parent) == self.unmerged.opened
                && self.known.line(&left) == Some(HeadOrigin::Own)
        };

        theirs.branches().iter().filter(left_here).any(|branch| !mine.contains(branch))
    }

    /// Stops waiting for the ledger with this head, because the node that was asked for it now has
    /// a different head. Any other node that holds the head reports it again.
    pub fn forget_head(&mut self, head: &Head) {
        self.unmerged.retain(|held| held != head);
        self.end_fence();
    }

    /// Stops waiting for the heads that have been merged. If none remains, lifts the fence that
    /// made writes wait for them.
    pub(super) fn end_fence(&mut self) {
        self.unmerged.retain(|head| {
            if head.fingerprint == UNKNOWN_FINGERPRINT {
                head.position() > self.ledger.position()
            } else {
                classify_head(head, &self.ledger, &self.known).is_news()
            }
        });

        if self.fence.as_ref().is_some_and(Fence::awaits_merge) {
            let next = self.unmerged.awaited();
            self.fence = next.map(|(node, position)| Fence::Ahead { node, position });
        }
    }

    /// Merges the offered ledgers and lifts the fence.
    ///
    /// # Errors
    /// Fails if a merge fails, or if `consent` does not cover a loss. The state is then unchanged.
    pub fn recover(
        &mut self,
        mut offers: Vec<OfferedLedger>,
        consent: AcceptedLosses,
        key: &PrivateKey,
        now: WallTime,
    ) -> Result<Recovered, RecoverError> {
        // Work on a copy, so that an error leaves the state unchanged.
        let mut next = self.clone();
        if matches!(next.fence, Some(Fence::Twin { .. })) {
            next.fence = None;
            next.unmerged.opened = None;
        }

        // Merge the offers, starting with the highest position.
        offers.sort_by_key(|offer| std::cmp::Reverse(offer.ledger.position()));
        let mut filed = Vec::new();
        let mut found = false;
        for offer in &offers {
            if next.judge(offer.ledger.signed()) == HeadVerdict::Unfounded {
                // A ledger of a replaced key or another cluster is only archived, for an operator
                // to review.
                filed.extend(offer.ledger.records().filter_map(|record| offer.archived(record)));
                continue;
            }
            found = true;
            filed.extend(next.merge(offer, key, now).map_err(RecoverError::Refused)?);
        }
        next.end_fence();

        // Giving up any ledger needs the operator's consent.
        let held = next.unmerged.heads();
        let lacking: Vec<_> = held.map(|(head, node)| (node.clone(), head.position())).collect();
        let furthest = lacking.iter().max_by_key(|(_, position)| *position);
        if let Some((node, known)) = furthest
            && !consent.loss
        {
            let found = next.ledger.position();
            return Err(RecoverError::Less { found, known: *known, node: node.clone() });
        }
        let lost = next.fence == Some(Fence::LostStore) && !found;
        if lost && !consent.new_fleet {
            return Err(RecoverError::NothingFound);
        }

        // Accept writes again.
        if !lacking.is_empty() {
            next.go_on_without(key);
        }
        next.fence = None;
        next.seal(key);

        // Report where the new epoch branches off.
        let has_moved = next.ledger.position() != self.ledger.position();
        let branch = match next.ledger.branches().last() {
            Some(last) if has_moved => Position { epoch: last.parent, revision: last.revision },
            _ => next.ledger.position(),
        };
        *self = next;
        Ok(Recovered { branch, filed, lacking })
    }

    /// Opens an epoch above the ledgers that nodes have reported but not sent. These ledgers no
    /// longer fence the orchestrator, but are still merged if they arrive.
    fn go_on_without(&mut self, key: &PrivateKey) {
        let epoch = self.next_epoch(self.ledger.head().epoch);
        let heads = self.unmerged.heads().map(|(head, _)| *head);
        let highest = heads.max_by_key(|head| head.revision).unwrap_or(*self.ledger.head());

        let branch = |parent: &Head| Branch::sign(parent, epoch, key);
        let sign = |head| unsigned(head, self.key);
        self.ledger = self.ledger.open_epoch_after(&highest, epoch, branch, sign);
        self.unmerged.opened = Some(epoch);
        self.unmerged.excuse();
    }
}

impl OfferedLedger {
    /// Builds the history entry for a losing version from either ledger. Returns `None` for a
    /// retired record, which has no body to keep.
    fn archived(&self, record: &Arc<Record>) -> Option<RuleHistoryEntry> {
        if record.body.is_retired() {
            return None;
        }

        let is_offered = self.ledger.record(&record.id) == Some(record);
        Some(RuleHistoryEntry {
            record: (**record).clone(),
            kind: HistoryKind::Archived,
            node: if is_offered { self.from.clone() } else { None },
            note: CommitNote::default(),
        })
    }
}

/// Reads a ledger that an operator named or that a node stored. Any signer is accepted, so this
/// only verifies that the content matches the ledger's own head.
///
/// # Errors
/// Fails if the ledger is invalid.
pub fn named_ledger(offered: &Delta) -> Result<Ledger, Refusal> {
    let signers = offered.branches.iter().map(|branch| branch.key).chain([offered.to.key]);
    Ledger::from_replace(offered, &Trust::configured(signers.collect()))
}

/// Reads an offered ledger, and verifies it against the trusted keys.
///
/// # Errors
/// Fails if the ledger is invalid or belongs to another cluster.
pub fn offered_ledger(
    offered: &Delta,
    cluster: ClusterId,
    trust: &Trust,
) -> Result<Ledger, Refusal> {
    if offered.to.head.cluster != cluster {
        return Err(Refusal::OtherCluster);
    }
    Ledger::from_replace(offered, trust)
}

#[cfg(test)]
#[path = "../tests/recovery.rs"]
mod tests;
