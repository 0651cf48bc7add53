//! Turns writes into commits: checks preconditions, assigns versions and recognises retries.
//!
//! `Commits` holds the ledger and the responses to recent writes. It neither stores commits nor
//! interprets rule bodies. Only the last head of a group of commits is signed, by `seal`.
//! Invariants:
//!
//! - A refused write changes nothing.
//! - A retry of a write receives the original answer.
//! - Cloning is cheap, so a group that could not be stored can be rolled back as a whole.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use tradewind_model::ids::{Epoch, NodeId, RuleId, Version, WriteId};
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::head::{Branch, Head, Position, SignedHead};
use tradewind_model::ledger::key::{PrivateKey, PublicKey, Signature};
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::ledger::trust::Trust;
use tradewind_model::ledger::{Change, Ledger, marks};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use super::adopted_memory::{AdoptedMemory, settled_hash};
use super::fence::Fence;
pub use super::history_entry::{HistoryKind, RuleHistoryEntry};
use super::known_heads::{HeadOrigin, KnownHeads};
use super::unmerged::Unmerged;
pub use super::write::{Intent, IntentResult, Outcome, Write, WriteResponse};
use super::write_error::{Fault, FaultKind, Faults, WriteError};
use super::write_memory::{Remembered, WriteMemory, WritePrint};

/// The placeholder signature of a head that `Commits::seal` has not signed yet.
const UNSIGNED: Signature = Signature([0; 64]);

/// The orchestrator's ledger, and the responses to its recent writes.
#[derive(Clone, Debug)]
pub struct Commits {
    pub(super) ledger: Ledger,
    pub(super) key: PublicKey,
    pub(super) trust: Trust,
    pub(super) fence: Option<Fence>,
    pub(super) memory: WriteMemory,
    // The keys of the authors whose overrides are accepted without a certificate.
    pub(super) pinned: OrdMap<NodeId, PublicKey>,
    // The latest key of each node that has connected.
    pub(super) members: OrdMap<NodeId, PublicKey>,
    // When the first overrides were adopted into an empty ledger.
    pub(super) founded: Option<WallTime>,
    pub(super) adopted: AdoptedMemory,
    pub(super) known: KnownHeads,
    pub(super) unmerged: Unmerged,
}

impl Commits {
    /// Creates a sequencer that continues `ledger`. `key` is the public half of the signing key.
    pub fn new(ledger: Ledger, key: PublicKey, fence: Option<Fence>) -> Commits {
        let mut known = KnownHeads::default();
        known.insert(ledger.head(), HeadOrigin::Own);
        let unmerged = Unmerged::from_fence(fence.as_ref(), ledger.head());

        Commits {
            ledger,
            key,
            trust: Trust::configured(vec![key]),
            fence,
            memory: WriteMemory::default(),
            pinned: OrdMap::new(),
            members: OrdMap::new(),
            founded: None,
            adopted: AdoptedMemory::default(),
            known,
            unmerged,
        }
    }

    /// Replaces the trusted keys, so that they include earlier cluster keys.
    #[must_use]
    pub fn trusting(self, trust: Trust) -> Commits {
        Commits { trust, ..self }
    }

    /// Opens the first epoch that `key` may sign, if the ledger is still in an epoch of the
    /// previous key. Returns whether an epoch was opened.
    pub fn begin_epoch_of_key(&mut self, key: &PrivateKey) -> bool {
        if self.fence.is_some() {
            return false;
        }
        let Some(first) = self.first_epoch() else { return false };
        if self.ledger.head().epoch >= first {
            return false;
        }

        let branch = |parent: &Head| Branch::sign(parent, first, key);
        self.ledger = self.ledger.open_epoch(first, branch, |head| unsigned(head, self.key));
        self.unmerged.opened = Some(first);
        true
    }

    /// Returns the first epoch that this orchestrator's key may sign, or `None` for a cluster's
    /// first key.
    pub(super) fn first_epoch(&self) -> Option<Epoch> {
        self.trust.first_epoch(&self.key)
    }

    /// Restores the stored answer to a write after a restart. Answers must be restored oldest
    /// first.
    pub fn remember(&mut self, id: WriteId, remembered: Remembered) {
        self.memory.insert(id, remembered);
    }

    /// Pins the key with which `node` may write overrides without a certificate.
    pub fn pin(&mut self, node: NodeId, key: PublicKey) {
        if self.pinned.len() < limits::PINNED_AUTHORS {
            self.pinned.insert(node, key);
        }
    }

    /// Records that a node has connected, so that it may hand in overrides from before it had a
    /// certificate.
    pub fn admit(&mut self, node: NodeId, key: PublicKey) {
        if self.members.len() < limits::FOLLOWERS || self.members.contains_key(&node) {
            self.members.insert(node, key);
        }
    }

    /// Reverses `admit` for a node that was removed from the fleet.
    pub fn dismiss(&mut self, node: &NodeId) {
        self.members.remove(node);
    }

    /// Remembers that `record`, an override written by `node`, has already been adopted or has lost
    /// a conflict.
    pub(crate) fn settled_before(&mut self, record: &Record, node: &str) {
        self.adopted.insert_hash(settled_hash(&record.id, record.version, node, &record.body));
    }

    /// The authors that may write without a certificate.
    pub fn pinned(&self) -> impl Iterator<Item = (&NodeId, &PublicKey)> {
        self.pinned.iter()
    }

    /// Returns the ledger. Its head is only signed after `seal`.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the cluster keys whose signatures are accepted.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Returns the reason for refusing writes, if the orchestrator is fenced.
    pub fn fence(&self) -> Option<&Fence> {
        self.fence.as_ref()
    }

    /// Stops accepting writes. Returns `false` if there already is a fence, which is then kept.
    pub fn raise_fence(&mut self, fence: Fence) -> bool {
        let fresh = self.fence.is_none();
        self.fence.get_or_insert(fence);
        fresh
    }

    /// Accepts or refuses one write, and commits its changes to the ledger.
    ///
    /// # Errors
    /// Returns why the write was refused. The state is then unchanged.
    pub fn decide(&mut self, write: &Write, now: WallTime) -> Result<Decision, WriteError> {
        // A retry receives the original response, even from a fenced orchestrator.
        let print = write.write_id.is_some().then(|| WritePrint::of(&write.intents));
        if let Some(id) = &write.write_id
            && let Some(before) = self.memory.recall(id)
        {
            if before.print.is_some() && before.print != print {
                return Err(WriteError::OtherWrite(id.clone()));
            }
            let answer = before.answer.clone();
            return Ok(Decision { answer, repeated: true, ..Decision::default() });
        }

        // Check the conditions that apply to the write as a whole.
        if let Some(fence) = &self.fence {
            return Err(WriteError::Fenced(fence.clone()));
        }
        let is_marked = |since: WallTime| {
            let mut marks = write.marks.iter().filter_map(|id| self.ledger.record(id));
            marks.any(|record| record.created >= since)
        };
        if write.unmarked_since.is_some_and(is_marked) {
            return Err(WriteError::Marked);
        }

        // Plan a change for each rule and each mark.
        let has_only_marks = write.intents.is_empty() && !write.marks.is_empty();
        let (mut changes, results) =
            if has_only_marks { (Vec::new(), Vec::new()) } else { self.plan(&write.intents)? };
        changes.extend(write.marks.iter().filter_map(|id| {
            let version = self.ledger.next_version(id)?;
            Some(Change { id: id.clone(), version, body: Body::Retired })
        }));

        // Build the next ledger, without using it yet.
        let ledger = if changes.is_empty() {
            self.ledger.clone()
        } else {
            let mut created = self.created_before(&write.renamed);
            let kept = self.kept_marks(&changes, now, &mut created);
            let all: Vec<Change> = changes.iter().cloned().chain(kept).collect();
            // The plan was checked against this ledger, so only the limit on rules can still fail.
            self.commit_created(&all, &created, now).map_err(|_| WriteError::TooMany)?
        };

        let answer = WriteResponse { results, position: ledger.position() };
        if write.dry_run {
            return Ok(Decision { answer, repeated: true, ..Decision::default() });
        }

        // Switch to the new ledger, and remember the response for retries.
        let written = changes.iter().filter_map(|change| ledger.record(&change.id));
        let filed = written
            .map(|record| RuleHistoryEntry::committed((**record).clone(), write.note.clone()));
        let filed = filed.collect();
        self.ledger = ledger;

        let mut decision = Decision { answer, filed, ..Decision::default() };
        if let Some(id) = write.write_id.clone() {
            let remembered = Remembered { answer: decision.answer.clone(), print };
            decision.forgotten = self.memory.insert(id.clone(), remembered.clone());
            decision.remembered = Some((id, remembered));
        }
        Ok(decision)
    }

    /// Signs the head of the last commit. Must be called before the ledger is published.
    pub fn seal(&mut self, key: &PrivateKey) {
        assert!(
            key.public() == self.key,
            "the ledger must be sealed with the same key that opened it"
        );
        if self.ledger.signed().signature == UNSIGNED {
            self.ledger = self.ledger.signed_again(|head| head.sign(key));
            self.known.insert(self.ledger.head(), HeadOrigin::Own);
        }
    }

    /// Returns changes that rewrite the marks which are still needed, if this commit could exceed
    /// the limit on retired records.
    ///
    /// Marks are stored as retired records, of which the ledger forgets the oldest. Their original
    /// creation times are added to `created`.
    fn kept_marks(
        &self,
        changes: &[Change],
        now: WallTime,
        created: &mut BTreeMap<RuleId, WallTime>,
    ) -> Vec<Change> {
        if self.ledger.retired_count() + changes.len() <= limits::RETIRED {
            return Vec::new();
        }

        let marks = self.ledger.records_from("", "tradewind.");
        let kept = marks.filter(|record| {
            marks::is_needed(record, now) && !changes.iter().any(|change| change.id == record.id)
        });

        let again = kept.take(limits::KEPT_MARKS).filter_map(|record| {
            created.insert(record.id.clone(), record.created);
            let version = self.ledger.next_version(&record.id)?;
            Some(Change { id: record.id.clone(), version, body: Body::Retired })
        });
        again.collect()
    }

    /// Returns the original creation time of each renamed rule, by its new id.
    fn created_before(&self, renamed: &BTreeMap<RuleId, RuleId>) -> BTreeMap<RuleId, WallTime> {
        let live = |id| self.ledger.record(id).filter(|record| !record.body.is_retired());
        let created =
            renamed.iter().map(|(id, previous)| Some((id.clone(), live(previous)?.created)));
        created.flatten().collect()
    }

    /// Returns the unsigned ledger that results from `changes`. `created` has the creation times of
    /// rules that existed elsewhere before.
    pub(super) fn commit_created(
        &self,
        changes: &[Change],
        created: &BTreeMap<RuleId, WallTime>,
        now: WallTime,
    ) -> Result<Ledger, Refusal> {
        self.ledger.commit_created(changes, created, now, |head| unsigned(head, self.key))
    }

    /// Returns the changes and results of `intents` without committing them, or all their faults.
    fn plan(&self, intents: &[Intent]) -> Result<(Vec<Change>, Vec<IntentResult>), WriteError> {
        if intents.is_empty() {
            return Err(WriteError::Empty);
        }
        if intents.len() > limits::COMMIT_RULES {
            return Err(WriteError::TooMany);
        }

        let mut seen = BTreeSet::new();
        let mut faults = Vec::new();
        let mut changes = Vec::new();
        let mut results = Vec::with_capacity(intents.len());
        for (at, intent) in intents.iter().enumerate() {
            let mut fault = |kind| faults.push(Fault { at, id: intent.id.clone(), kind });
            if !seen.insert(&intent.id) {
                fault(FaultKind::Duplicate);
            } else if let Some((change, result)) = self.plan_one(intent, &mut fault) {
                changes.extend(change);
                results.push(result);
            }
        }

        match Faults::found(faults) {
            Some(faults) => Err(WriteError::Faults(faults)),
            None => Ok((changes, results)),
        }
    }

    /// Plans the change of one rule. Returns `None` if it has reported a fault through `fault`.
    fn plan_one(
        &self,
        intent: &Intent,
        fault: &mut impl FnMut(FaultKind),
    ) -> Option<(Option<Change>, IntentResult)> {
        let id = intent.id.clone();
        let live = self.ledger.record(&id).filter(|record| !record.body.is_retired());
        let current = live.map_or(0, |record| record.version.get());

        // Check the precondition. Continue after a mismatch, so that other faults are reported too.
        let mismatch = intent.expected.filter(|expected| *expected != current);
        if let Some(expected) = mismatch {
            fault(FaultKind::Mismatch { expected, current });
        } else if intent.body.is_retired() && live.is_none() {
            fault(FaultKind::NotFound);
            return None;
        }

        // Skip a write that changes nothing.
        let same = live.is_some_and(|record| record.body == intent.body);
        if same && intent.version.is_none_or(|named| named.get() == current) {
            let outcome = Outcome::Unchanged;
            let result = IntentResult { id, version: current, previous: current, outcome };
            return mismatch.is_none().then_some((None, result));
        }

        // Choose the version, and check its range.
        let Some(next) = self.ledger.next_version(&id) else {
            fault(FaultKind::Exhausted);
            return None;
        };
        let version = intent.version.unwrap_or(next);
        let highest = next.get().saturating_add(limits::VERSION_JUMP - 1).min(Version::MAX.get());
        if version < next || version.get() > highest {
            fault(FaultKind::VersionRange { named: version.get(), lowest: next.get(), highest });
            return None;
        }

        let retired = intent.body.is_retired();
        let outcome = if retired { Outcome::Retired } else { Outcome::Written };
        let result =
            IntentResult { id: id.clone(), version: version.get(), previous: current, outcome };
        let change = Change { id, version, body: intent.body.clone() };
        mismatch.is_none().then_some((Some(change), result))
    }
}

/// The result of an accepted write: its response, and the data to store.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The response to send once the commit is stored.
    pub answer: WriteResponse,
    /// New entries for the rules' histories.
    pub filed: Vec<RuleHistoryEntry>,
    /// Whether the write was a retry or a dry run, which leaves nothing to store.
    pub repeated: bool,
    /// The response to store for retries, if the write has an id.
    pub remembered: Option<(WriteId, Remembered)>,
    /// The number of old responses that were evicted to make room.
    pub forgotten: usize,
}

impl Default for Decision {
    fn default() -> Decision {
        let epoch = Epoch(1);
        let position = Position { epoch, revision: tradewind_model::ids::Revision(0) };
        let answer = WriteResponse { results: Vec::new(), position };
        Decision { answer, filed: Vec::new(), repeated: false, remembered: None, forgotten: 0 }
    }
}

pub(super) fn unsigned(head: Head, key: PublicKey) -> SignedHead {
    SignedHead { head, key, signature: UNSIGNED }
}

#[cfg(test)]
#[path = "../tests/commits.rs"]
pub(crate) mod tests;
