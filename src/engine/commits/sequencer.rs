//! The single point where writes become history: preconditions, versions, write ids.
//!
//! Holds the ledger and what was answered lately. Does not sign each commit (a group is sealed
//! once, by its last head), does not store, does not know what a body says. Invariants: a refused
//! write changes nothing; a repeat of a write gets the first answer; a copy is cheap, so that a
//! group that could not be stored is taken back whole.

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
pub use super::filed::{Filed, FiledKind};
use super::known_heads::{KnownHeads, Line};
use super::unmerged::Unmerged;
pub use super::write::{Answer, Intent, IntentResult, Outcome, Write};
use super::write_error::{Fault, FaultKind, Faults, WriteError};
use super::write_memory::{Remembered, WriteMemory, WritePrint};

/// The orchestrator's ledger and its memory of writes.
#[derive(Clone, Debug)]
pub struct Commits {
    pub(super) ledger: Ledger,
    pub(super) key: PublicKey,
    pub(super) trust: Trust,
    pub(super) fence: Option<Fence>,
    pub(super) memory: WriteMemory,
    // Authors that handed in without a certificate while there was no history.
    pub(super) pinned: OrdMap<NodeId, PublicKey>,
    // Nodes that connected, by their last key.
    pub(super) members: OrdMap<NodeId, PublicKey>,
    // When the first overrides were adopted into an empty ledger.
    pub(super) founded: Option<WallTime>,
    pub(super) adopted: AdoptedMemory,
    pub(super) known: KnownHeads,
    pub(super) unmerged: Unmerged,
}

impl Commits {
    /// An engine that goes on from a ledger. `key` is the public half of what signs.
    pub fn new(ledger: Ledger, key: PublicKey, fence: Option<Fence>) -> Commits {
        let mut known = KnownHeads::default();
        known.insert(ledger.head(), Line::Own);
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

    /// The same with the keys that came before its own.
    #[must_use]
    pub fn trusting(self, trust: Trust) -> Commits {
        Commits { trust, ..self }
    }

    /// Opens the first epoch that this key signs, where the ledger is still in one of the key before it.
    /// Whether it did.
    pub fn begin_epoch_of_key(&mut self, key: &PrivateKey) -> bool {
        let Some(first) = self.first_epoch().filter(|_| self.fence.is_none()) else { return false };
        if self.ledger.head().epoch >= first {
            return false;
        }
        let branch = |parent: &Head| Branch::sign(parent, first, key);
        self.ledger = self.ledger.open_epoch(first, branch, |head| unsigned(head, self.key));
        self.unmerged.opened = Some(first);
        true
    }

    /// The first epoch that the own key signs; none for the first key of a cluster.
    pub(super) fn first_epoch(&self) -> Option<Epoch> {
        self.trust.first_epoch(&self.key)
    }

    /// Remembers an answer from before the start; oldest first.
    pub fn remember(&mut self, id: WriteId, remembered: Remembered) {
        self.memory.insert(id, remembered);
    }

    /// Pins an author from before the start.
    pub fn pin(&mut self, node: NodeId, key: PublicKey) {
        if self.pinned.len() < limits::PINNED_AUTHORS {
            self.pinned.insert(node, key);
        }
    }

    /// A node has connected: it may hand in what it wrote before it had a certificate.
    pub fn admit(&mut self, node: NodeId, key: PublicKey) {
        if self.members.len() < limits::FOLLOWERS || self.members.contains_key(&node) {
            self.members.insert(node, key);
        }
    }

    /// A node was forgotten: it has to connect again before it may hand anything in.
    pub fn dismiss(&mut self, node: &NodeId) {
        self.members.remove(node);
    }

    /// Remembers that this version by this node was settled before the start.
    pub fn settled_before(&mut self, record: &Record, node: &str) {
        self.adopted.insert_hash(settled_hash(&record.id, record.version, node, &record.body));
    }

    /// The authors that may write without a certificate.
    pub fn pinned(&self) -> impl Iterator<Item = (&NodeId, &PublicKey)> {
        self.pinned.iter()
    }

    /// The ledger; its head is signed only after `seal`.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Whose signatures count here.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Why no writes are taken, if so.
    pub fn fence(&self) -> Option<&Fence> {
        self.fence.as_ref()
    }

    /// Takes no more writes. The first reason stands.
    pub fn raise_fence(&mut self, fence: Fence) -> bool {
        let fresh = self.fence.is_none();
        self.fence.get_or_insert(fence);
        fresh
    }

    /// Decides one write; on success the ledger has moved, if there was anything to change.
    ///
    /// # Errors
    /// Says why the write was refused; nothing changed then.
    pub fn decide(&mut self, write: &Write, now: WallTime) -> Result<Decision, WriteError> {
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
        let (mut changes, results) = match write.marks.is_empty() || !write.intents.is_empty() {
            true => self.plan(&write.intents)?,
            false => (Vec::new(), Vec::new()),
        };
        changes.extend(write.marks.iter().filter_map(|id| {
            let version = self.ledger.next_version(id)?;
            Some(Change { id: id.clone(), version, body: Body::Retired })
        }));
        let ledger = match changes.is_empty() {
            true => self.ledger.clone(),
            // The plan was checked against the same ledger: only the number of rules is left.
            false => {
                let mut created = self.created_before(&write.renamed);
                let kept = self.kept_marks(&changes, now, &mut created);
                let all: Vec<Change> = changes.iter().cloned().chain(kept).collect();
                let ledger = self.commit_created(&all, &created, now);
                ledger.map_err(|_| WriteError::TooMany)?
            }
        };
        let answer = Answer { results, position: ledger.position() };
        if write.dry_run {
            return Ok(Decision { answer, repeated: true, ..Decision::default() });
        }
        let written = changes.iter().filter_map(|change| ledger.record(&change.id));
        let filed = written.map(|record| Filed::committed((**record).clone(), write.note.clone()));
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

    /// Signs the head of the last commit; before anybody sees it.
    pub fn seal(&mut self, key: &PrivateKey) {
        assert!(key.public() == self.key, "the key that this ledger was opened with");
        if self.ledger.signed().signature == UNSIGNED {
            self.ledger = self.ledger.signed_again(|head| head.sign(key));
            self.known.insert(self.ledger.head(), Line::Own);
        }
    }

    /// Where a commit makes the ledger forget old records: those of them that must not be forgotten,
    /// written again. `created` gets when they were written first.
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
            let (id, version) = (record.id.clone(), self.ledger.next_version(&record.id)?);
            Some(Change { id, version, body: Body::Retired })
        });
        again.collect()
    }

    /// When rules with new ids were created under their former ones.
    fn created_before(&self, renamed: &BTreeMap<RuleId, RuleId>) -> BTreeMap<RuleId, WallTime> {
        let live = |id| self.ledger.record(id).filter(|record| !record.body.is_retired());
        let created = renamed.iter().map(|(id, former)| Some((id.clone(), live(former)?.created)));
        created.flatten().collect()
    }

    /// The ledger after these changes, with an empty signature; for rules that began to live
    /// elsewhere, `created` says when.
    pub(super) fn commit_created(
        &self,
        changes: &[Change],
        created: &BTreeMap<RuleId, WallTime>,
        now: WallTime,
    ) -> Result<Ledger, Refusal> {
        self.ledger.commit_created(changes, created, now, |head| unsigned(head, self.key))
    }

    /// What would change and what the writer would be told, or everything that is wrong.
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

    /// Nothing where there is a fault.
    fn plan_one(
        &self,
        intent: &Intent,
        fault: &mut impl FnMut(FaultKind),
    ) -> Option<(Option<Change>, IntentResult)> {
        let id = intent.id.clone();
        let live = self.ledger.record(&id).filter(|record| !record.body.is_retired());
        let current = live.map_or(0, |record| record.version.get());
        let mismatch = intent.expected.filter(|expected| *expected != current);
        if let Some(expected) = mismatch {
            fault(FaultKind::Mismatch { expected, current });
        } else if intent.body.is_retired() && live.is_none() {
            fault(FaultKind::NotFound);
            return None;
        }
        let same = live.is_some_and(|record| record.body == intent.body);
        if same && intent.version.is_none_or(|named| named.get() == current) {
            let outcome = Outcome::Unchanged;
            let result = IntentResult { id, version: current, previous: current, outcome };
            return mismatch.is_none().then_some((None, result));
        }
        let Some(next) = self.ledger.next_version(&id) else {
            fault(FaultKind::Exhausted);
            return None;
        };
        let version = intent.version.unwrap_or(next);
        let highest = next.get().saturating_add(limits::VERSION_JUMP - 1).min(Version::MAX.get());
        if version < next || version.get() > highest {
            let (named, lowest) = (version.get(), next.get());
            fault(FaultKind::VersionRange { named, lowest, highest });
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

/// What a decided write leads to.
#[derive(Clone, Debug)]
pub struct Decision {
    /// For the writer, once everything is stored.
    pub answer: Answer,
    /// For the rules' histories.
    pub filed: Vec<Filed>,
    /// There is nothing to store: the answer was given before, or it was a dry run.
    pub repeated: bool,
    /// What a repeat will be answered.
    pub remembered: Option<(WriteId, Remembered)>,
    /// How many of the oldest remembered answers were dropped for this one.
    pub forgotten: usize,
}

impl Default for Decision {
    fn default() -> Decision {
        let epoch = Epoch(1);
        let position = Position { epoch, revision: tradewind_model::ids::Revision(0) };
        let answer = Answer { results: Vec::new(), position };
        Decision { answer, filed: Vec::new(), repeated: false, remembered: None, forgotten: 0 }
    }
}

pub(super) fn unsigned(head: Head, key: PublicKey) -> SignedHead {
    SignedHead { head, key, signature: UNSIGNED }
}

const UNSIGNED: Signature = Signature([0; 64]);

#[cfg(test)]
#[path = "../tests/commits.rs"]
pub(crate) mod tests;
