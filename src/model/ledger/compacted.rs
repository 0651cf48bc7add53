//! The ledger: the newest version of every rule at one revision.
//!
//! The orchestrator, every node and the disk all hold this structure. Replication needs only two
//! operations: the sender calls `changes_since` to build a delta, and the receiver calls `apply`.
//! Both cost O(changes), because the maps are persistent and the fingerprint is updated
//! incrementally.
//!
//! A deleted rule leaves a *retired* record, which is a tombstone. The ledger forgets retired
//! records at or below a revision called the *floor*. *Top* is the highest version among the
//! forgotten records. A new rule starts above top, so that no version is ever reused.
//!
//! This module does no IO, and treats the bodies of rules as opaque bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::delta::{Basis, Changes, Delta, Refusal};
use super::fingerprint::{Fingerprint, Lattice};
use super::head::{Branch, Head, Position, SignedHead};
use super::marks;
use super::record::{Body, Record};
use super::trust::Trust;
use crate::ids::{ClusterId, Epoch, Revision, RuleId, Version};
use crate::limits;
use crate::moment::WallTime;
use crate::record_kind::RecordKind;

/// All rules at one revision, with the signed head that authenticates them.
#[derive(Clone, Debug)]
pub struct Ledger {
    content: LedgerContent,
    // Invariant: `signed.head` describes `content`; branches are in order and lead to its epoch.
    signed: SignedHead,
    branches: Vec<Branch>,
}

/// One change in a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The rule to change.
    pub id: RuleId,
    /// The new version. It must be above the rule's current version. For an unknown id, it must be
    /// above `top`, the highest version of any forgotten rule.
    pub version: Version,
    /// The rule's new data, or `Retired` to delete the rule.
    pub body: Body,
}

/// Rules and their indexes, without a signature.
#[derive(Clone, Debug)]
struct LedgerContent {
    rules: OrdMap<RuleId, Arc<Record>>,
    // Invariant: exactly one entry per rule.
    by_revision: OrdSet<(Revision, RuleId)>,
    // Invariant: exactly one entry per retired rule.
    retired: OrdSet<(Revision, RuleId)>,
    lattice: Arc<Lattice>,
    /// The highest version among the deleted rules whose tombstones were dropped.
    top: u64,
    // Invariant: no timestamp in `rules` is later than this. The value is not part of the signed
    // head, because only commits need it.
    newest: WallTime,
}

impl Ledger {
    /// Creates the empty ledger of a new fleet, at revision 0 of the first epoch.
    pub fn genesis(cluster: ClusterId, sign: impl FnOnce(Head) -> SignedHead) -> Ledger {
        let content = LedgerContent::empty();
        let head = Head {
            cluster,
            epoch: FIRST_EPOCH,
            revision: Revision(0),
            floor: Revision(0),
            top: 0,
            fingerprint: content.fingerprint(),
        };
        Ledger { content, signed: sign(head), branches: Vec::new() }
    }

    /// Verifies a replacement, which is a delta with the whole ledger, and builds a ledger from it.
    /// Unlike `apply`, this needs no earlier ledger.
    pub fn from_replace(delta: &Delta, trust: &Trust) -> Result<Ledger, Refusal> {
        if !delta.is_replace() {
            return Err(Refusal::NeedsReplace);
        }
        if !trust.accepts_head(&delta.to) {
            return Err(Refusal::BadSignature);
        }

        let head = &delta.to.head;
        check_branches(&delta.branches, head, trust)?;

        // The branch points must reach back to the first epoch, unless the list is full and the
        // oldest were dropped.
        let is_complete = match delta.branches.first() {
            Some(first) => first.parent == FIRST_EPOCH || delta.branches.len() == limits::BRANCHES,
            None => head.epoch == FIRST_EPOCH,
        };
        if !is_complete {
            return Err(Refusal::Malformed);
        }

        // Insert the records. Refuse duplicates, and tombstones that should have been dropped.
        check_records(&delta.records, Revision(0), head.revision)?;
        let mut content = LedgerContent::empty();
        content.top = head.top;
        for record in &delta.records {
            if record.body.is_retired() && record.revision <= head.floor {
                return Err(Refusal::Malformed);
            }
            let duplicate = content.insert(record.clone());
            if duplicate.is_some() {
                return Err(Refusal::Malformed);
            }
        }

        if content.fingerprint() != head.fingerprint {
            return Err(Refusal::WrongFingerprint);
        }

        Ok(Ledger { content, signed: delta.to, branches: delta.branches.clone() })
    }

    /// Returns the changes that a ledger at `position` lacks, in O(changes).
    ///
    /// The result contains the whole ledger if `position` is `None`, is not part of this history,
    /// or lies below the floor, up to which deletions are forgotten.
    pub fn changes_since(&self, position: Option<Position>) -> Changes {
        let head = &self.signed.head;
        if position.is_some_and(|at| at >= head.position()) {
            return Changes::Current;
        }

        let floor = head.floor;
        match position.filter(|at| self.passes_through(*at) && at.revision >= floor) {
            Some(at) => Changes::Delta(Delta {
                basis: Basis::After(at),
                to: self.signed,
                branches: self.branches.iter().filter(|b| b.epoch > at.epoch).copied().collect(),
                records: self.content.changed_after(at.revision),
            }),
            None => Changes::Delta(self.replacement()),
        }
    }

    /// The whole ledger as a delta.
    pub fn replacement(&self) -> Delta {
        Delta {
            basis: Basis::Nothing,
            to: self.signed,
            branches: self.branches.clone(),
            records: self.content.changed_after(Revision(0)),
        }
    }

    /// Whether `head` may be an earlier or the current state of this ledger. Its position must be
    /// part of this history, and no branch point may contradict its fingerprint.
    pub fn may_pass_through(&self, head: &Head) -> bool {
        let closing = self.branches.iter().find(|branch| branch.parent == head.epoch);
        let is_contradicted = closing.is_some_and(|branch| {
            branch.revision == head.revision && branch.fingerprint != head.fingerprint
        });

        self.passes_through(head.position()) && !is_contradicted
    }

    /// Whether replacing `other` by this ledger loses no write. Each rule of `other` must be
    /// unchanged here, have a higher version, or have been retired and forgotten.
    pub fn keeps_versions_of(&self, other: &Ledger) -> bool {
        other.records().all(|theirs| match self.record(&theirs.id) {
            Some(mine) => {
                mine.version > theirs.version
                    || mine.version == theirs.version && mine.body == theirs.body
            }
            None => theirs.version.get() <= self.signed.head.top,
        })
    }

    /// Whether `position` is part of this ledger's history. Fingerprints are not compared.
    fn passes_through(&self, position: Position) -> bool {
        let opening = self.branches.iter().find(|branch| branch.epoch == position.epoch);
        let is_after_start = opening.is_none_or(|branch| position.revision > branch.revision);

        let closing = self.branches.iter().find(|branch| branch.parent == position.epoch);
        let epoch_end = match closing {
            Some(branch) => branch.revision,
            None if position.epoch == self.signed.head.epoch => self.signed.head.revision,
            None => return false,
        };

        is_after_start && position.revision <= epoch_end
    }

    /// Verifies `delta` and returns the resulting ledger. `self` is unchanged.
    ///
    /// The delta must belong to this fleet, be signed by a trusted key, and continue this history
    /// to a later position. Its records must be sorted and in range, and must raise versions. The
    /// result must match the signed fingerprint.
    pub fn apply(&self, delta: &Delta, trust: &Trust) -> Result<Ledger, Refusal> {
        let mine = self.signed.head;
        let to = delta.to.head;
        if to.cluster != mine.cluster {
            return Err(Refusal::OtherCluster);
        }
        if to.position() <= mine.position() {
            return Err(Refusal::NotNewer);
        }

        match delta.basis {
            Basis::Nothing => self.apply_replace(delta, trust),
            Basis::After(from) => self.apply_changes(from, delta, trust),
        }
    }

    fn apply_replace(&self, delta: &Delta, trust: &Trust) -> Result<Ledger, Refusal> {
        let next = Ledger::from_replace(delta, trust)?;

        // Check for lost writes only within one epoch. A new epoch resolves a fork, so it may drop
        // commits that came after its branch point.
        if next.signed.head.epoch == self.signed.head.epoch {
            self.check_continued(&next)?;
        }
        Ok(next)
    }

    /// Checks that `next` continues this ledger within the same epoch: no version decreases, no
    /// deletion is undone, and no version has two bodies.
    fn check_continued(&self, next: &Ledger) -> Result<(), Refusal> {
        let mine = &self.signed.head;
        let to = &next.signed.head;
        if to.floor < mine.floor || to.top < mine.top {
            return Err(Refusal::Malformed);
        }

        for record in next.content.rules.values() {
            self.content.check_record(record, mine.revision)?;
        }

        // A rule may be missing only if it was deleted and its tombstone dropped. `top` is then at
        // least that rule's version.
        for record in self.content.rules.values() {
            let kept = next.content.rules.contains_key(&record.id);
            if !kept && record.version.get() > to.top {
                return Err(Refusal::Contradiction(record.id.clone(), record.version));
            }
        }

        Ok(())
    }

    fn apply_changes(
        &self,
        from: Position,
        delta: &Delta,
        trust: &Trust,
    ) -> Result<Ledger, Refusal> {
        let mine = self.signed.head;
        let to = delta.to.head;

        // Check the signatures first, so that a forged delta is blamed on its sender, and cannot
        // make this node request the whole ledger.
        if !trust.accepts_head(&delta.to) {
            return Err(Refusal::BadSignature);
        }
        let (past_branches, new_branches): (Vec<Branch>, Vec<Branch>) =
            delta.branches.iter().partition(|branch| branch.epoch <= mine.epoch);
        check_branches(&new_branches, &to, trust)?;

        // The delta must continue this ledger's history without a gap.
        let shares_history = past_branches.iter().all(|branch| self.branches.contains(branch));
        let leads_to_epoch = match new_branches.first() {
            Some(branch) => self.leads_to_branch(branch),
            None => to.epoch == mine.epoch,
        };
        let has_basis = from <= mine.position() && from.revision <= mine.revision;
        let is_below_floor = mine.revision < to.floor;
        if !shares_history || !leads_to_epoch || !has_basis || is_below_floor {
            return Err(Refusal::NeedsReplace);
        }

        // Refuse a head that moves backwards, and malformed records.
        if to.floor < mine.floor || to.top < mine.top || to.revision < mine.revision {
            return Err(Refusal::Malformed);
        }
        check_records(&delta.records, from.revision, to.revision)?;

        // Apply the records to a copy.
        let mut content = self.content.clone();
        for record in &delta.records {
            content.apply_record(record, mine.revision)?;
        }
        content.drop_retired(to.floor);

        // Compare the result with the signed head, whose `top` may exceed the computed one. If a
        // rule was deleted, forgotten and created again between the two heads, the delta does not
        // show the forgotten version.
        if content.top > to.top || content.fingerprint() != to.fingerprint {
            return Err(Refusal::WrongFingerprint);
        }
        content.top = to.top;

        let branches = self.branches.iter().copied().chain(new_branches).collect();
        Ok(Ledger { content, signed: delta.to, branches: trim_branches(branches) })
    }

    /// Whether this ledger is at or before the branch point, so that the new epoch continues it.
    fn leads_to_branch(&self, branch: &Branch) -> bool {
        let mine = &self.signed.head;
        let differs = mine.revision == branch.revision && mine.fingerprint != branch.fingerprint;
        branch.parent == mine.epoch && mine.revision <= branch.revision && !differs
    }

    /// Commits `changes` as the next revision and returns the new ledger. The caller signs the new
    /// head with the cluster key.
    ///
    /// # Errors
    /// Returns `Contradiction` for the first rule whose version would not increase, and `Malformed`
    /// if an id occurs twice or there are too many rules.
    pub fn commit(
        &self,
        changes: &[Change],
        now: WallTime,
        sign: impl FnOnce(Head) -> SignedHead,
    ) -> Result<Ledger, Refusal> {
        self.commit_keeping(limits::RETIRED, changes, &BTreeMap::new(), now, sign)
    }

    /// Like `commit`, but new rules keep the creation times in `created`.
    ///
    /// Of two rules that match equally well, the older one takes precedence. A rule that moves into
    /// this ledger therefore has to keep its age. Times after this commit are clamped to the time
    /// of the commit.
    ///
    /// # Errors
    /// Returns the same errors as `commit`.
    pub fn commit_created(
        &self,
        changes: &[Change],
        created: &BTreeMap<RuleId, WallTime>,
        now: WallTime,
        sign: impl FnOnce(Head) -> SignedHead,
    ) -> Result<Ledger, Refusal> {
        self.commit_keeping(limits::RETIRED, changes, created, now, sign)
    }

    /// Commits `changes`. If the ledger then has more than `retired` tombstones, the older ones are
    /// dropped.
    fn commit_keeping(
        &self,
        retired: usize,
        changes: &[Change],
        created: &BTreeMap<RuleId, WallTime>,
        now: WallTime,
        sign: impl FnOnce(Head) -> SignedHead,
    ) -> Result<Ledger, Refusal> {
        if changes.len() > limits::COMMIT_RULES + limits::KEPT_MARKS {
            return Err(Refusal::Malformed);
        }

        let mine = self.signed.head;
        let revision = mine.revision.next();
        let mut content = self.content.clone();
        let changed = content.next_time(now);

        // Turn each change into a record. A live rule keeps its creation time.
        let mut seen = std::collections::BTreeSet::new();
        for change in changes {
            let is_duplicate = !seen.insert(&change.id);
            if is_duplicate {
                return Err(Refusal::Malformed);
            }

            let created_at = match content.rules.get(&change.id) {
                Some(current) if !current.body.is_retired() => current.created,
                _ => created.get(&change.id).map_or(changed, |at| (*at).min(changed)),
            };
            let record = Record {
                id: change.id.clone(),
                version: change.version,
                revision,
                created: created_at,
                changed,
                body: change.body.clone(),
            };
            content.apply_record(&Arc::new(record), mine.revision)?;
        }
        if content.rules.len() > limits::RULES {
            return Err(Refusal::Malformed);
        }

        // Drop old tombstones, but never those of this commit. A node that is one commit behind
        // would otherwise need the whole ledger.
        let floor = content.next_floor(mine.floor, retired).min(mine.revision);
        content.drop_retired(floor);

        let head =
            Head { revision, floor, top: content.top, fingerprint: content.fingerprint(), ..mine };
        Ok(Ledger { content, signed: sign(head), branches: self.branches.clone() })
    }

    /// Opens a new epoch. The returned ledger has the same rules, the next revision and a new
    /// branch point.
    pub fn open_epoch(
        &self,
        epoch: Epoch,
        branch: impl FnOnce(&Head) -> Branch,
        sign: impl FnOnce(Head) -> SignedHead,
    ) -> Ledger {
        self.open_epoch_after(&self.signed.head, epoch, branch, sign)
    }

    /// Opens a new epoch that also supersedes the history whose head is `other`. The new revision
    /// is above those of both histories. `top`, the highest forgotten version, is the greater of
    /// their two values.
    pub fn open_epoch_after(
        &self,
        other: &Head,
        epoch: Epoch,
        branch: impl FnOnce(&Head) -> Branch,
        sign: impl FnOnce(Head) -> SignedHead,
    ) -> Ledger {
        let mine = self.signed.head;
        assert!(epoch > mine.epoch, "a new epoch must be greater than the current epoch");

        let mut branches = self.branches.clone();
        branches.push(branch(&mine));

        let revision = mine.revision.max(other.revision).next();
        let mut content = self.content.clone();
        content.top = mine.top.max(other.top);
        let head = Head { epoch, revision, top: content.top, ..mine };
        Ledger { content, signed: sign(head), branches: trim_branches(branches) }
    }

    /// Returns this ledger with a new signature on its head. The orchestrator leaves a group of
    /// commits unsigned until the last one, and also signs again after a key rotation.
    pub fn signed_again(&self, sign: impl FnOnce(Head) -> SignedHead) -> Ledger {
        Ledger { signed: sign(self.signed.head), ..self.clone() }
    }

    /// Whether the rules still match the head's fingerprint. Costs O(rules).
    pub fn is_intact(&self) -> bool {
        let mut lattice = Lattice::empty();
        for record in self.content.rules.values() {
            lattice.add(&record.element());
        }
        lattice.fingerprint() == self.signed.head.fingerprint
    }

    /// The ledger's head with its signature.
    pub fn signed(&self) -> &SignedHead {
        &self.signed
    }

    /// The ledger's head.
    pub fn head(&self) -> &Head {
        &self.signed.head
    }

    /// The ledger's epoch and revision.
    pub fn position(&self) -> Position {
        self.signed.head.position()
    }

    /// The branch points of this ledger's history, oldest first.
    pub fn branches(&self) -> &[Branch] {
        &self.branches
    }

    /// The newest version of a rule, live or retired.
    pub fn record(&self, id: &RuleId) -> Option<&Arc<Record>> {
        self.content.rules.get(id)
    }

    /// All records in id order, including retired ones.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.content.rules.values()
    }

    /// The records whose ids start with `prefix` and sort after `after`, in id order. An empty
    /// `after` starts at the first record.
    pub fn records_from(&self, after: &str, prefix: &str) -> impl Iterator<Item = &Arc<Record>> {
        use std::ops::Bound::{Excluded, Unbounded};

        let after = RuleId::parse(after).map_or(Unbounded, Excluded);
        let prefix = prefix.to_owned();
        let rest = self.content.rules.range((after, Unbounded)).map(|(_, record)| record);
        rest.filter(move |record| record.id.as_str().starts_with(&prefix))
    }

    /// The records that changed after `revision`, oldest first. Costs O(changes).
    pub fn changed_after(&self, revision: Revision) -> Vec<Arc<Record>> {
        self.content.changed_after(revision)
    }

    /// The records that changed since an index was last updated, at position `seen`.
    ///
    /// Returns `None` if the index must be rebuilt, because the epoch has changed or the ledger has
    /// forgotten deletions since then.
    pub fn changes_for_index(&self, seen: Option<Position>) -> Option<Vec<Arc<Record>>> {
        let head = self.head();
        let seen = seen.filter(|seen| seen.epoch == head.epoch && seen.revision >= head.floor)?;
        Some(self.changed_after(seen.revision))
    }

    /// An upper bound on the `created` and `changed` times of all records.
    pub fn newest_time(&self) -> WallTime {
        self.content.newest
    }

    /// The records about certificates, in id order.
    pub fn certificates(&self) -> impl Iterator<Item = &Arc<Record>> {
        let first = RuleId::parse(&format!("{}0", marks::CERTIFICATE));
        let first = first.expect("the prefix and a digit are an id");

        let from = self.content.rules.range(first..).map(|(_, record)| record);
        let all = from.take_while(|record| record.id.as_str().starts_with(marks::CERTIFICATE));
        all.filter(|record| record.id.kind() == RecordKind::Certificate)
    }

    /// How many rules are live.
    pub fn live_count(&self) -> usize {
        let certificates = self.certificates().filter(|record| !record.body.is_retired());
        self.content.rules.len() - self.content.retired.len() - certificates.count()
    }

    /// How many tombstones of deleted rules the ledger holds.
    pub fn retired_count(&self) -> usize {
        self.content.retired.len()
    }

    /// The lowest version that a write of this rule may take.
    pub fn next_version(&self, id: &RuleId) -> Option<Version> {
        Version::new(self.last_version(id) + 1)
    }

    /// The highest version that a rule may have had. An unknown id may belong to a deleted rule
    /// that was forgotten, so it gets the highest forgotten version (`top`).
    pub fn last_version(&self, id: &RuleId) -> u64 {
        self.record(id).map_or(self.content.top, |record| record.version.get())
    }
}

impl LedgerContent {
    fn empty() -> LedgerContent {
        LedgerContent {
            rules: OrdMap::new(),
            by_revision: OrdSet::new(),
            retired: OrdSet::new(),
            lattice: Arc::new(Lattice::empty()),
            top: 0,
            newest: WallTime(0),
        }
    }

    fn fingerprint(&self) -> Fingerprint {
        self.lattice.fingerprint()
    }

    fn changed_after(&self, revision: Revision) -> Vec<Arc<Record>> {
        let least = RuleId::parse("0").expect("a single digit is an id, and the least one");
        self.by_revision
            .range((revision.next(), least)..)
            .map(|(_, id)| self.rules.get(id).expect("the index names only held rules").clone())
            .collect()
    }

    /// Checks a record, and inserts it if it is newer than `known`, the revision from which this
    /// content was copied.
    fn apply_record(&mut self, record: &Arc<Record>, known: Revision) -> Result<(), Refusal> {
        self.check_record(record, known)?;
        if record.revision > known {
            self.insert(record.clone());
        }
        Ok(())
    }

    /// Checks a record of a later ledger against this content, which is at revision `known`. A
    /// record up to that revision must be identical here. A newer record must raise the version.
    fn check_record(&self, record: &Arc<Record>, known: Revision) -> Result<(), Refusal> {
        let held = self.rules.get(&record.id);
        let fits = if record.revision <= known {
            held == Some(record)
        } else {
            record.version.get() > held.map_or(self.top, |held| held.version.get())
        };

        if !fits {
            return Err(Refusal::Contradiction(record.id.clone(), record.version));
        }
        Ok(())
    }

    /// The timestamp of the next commit. It increases with every commit, even if the clock goes
    /// back.
    fn next_time(&self, now: WallTime) -> WallTime {
        now.max(WallTime(self.newest.0.saturating_add(1)))
    }

    /// Inserts a record, and updates the indexes and the incremental hash. Returns the replaced
    /// record.
    fn insert(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
        self.newest = self.newest.max(record.created).max(record.changed);

        let key = (record.revision, record.id.clone());
        let lattice = Arc::make_mut(&mut self.lattice);
        lattice.add(&record.element());
        let retired = record.body.is_retired();

        let old = self.rules.insert(record.id.clone(), record);
        if let Some(old) = &old {
            lattice.remove(&old.element());
            let old_key = (old.revision, old.id.clone());
            self.by_revision.remove(&old_key);
            self.retired.remove(&old_key);
        }

        if retired {
            self.retired.insert(key.clone());
        }
        self.by_revision.insert(key);
        old
    }

    /// Drops the tombstones up to the revision `floor`, and raises `top` to their highest version.
    /// Costs O(dropped).
    fn drop_retired(&mut self, floor: Revision) {
        while let Some(key) = self.retired.get_min().filter(|(at, _)| *at <= floor).cloned() {
            self.retired.remove(&key);
            self.by_revision.remove(&key);
            if let Some(old) = self.rules.remove(&key.1) {
                Arc::make_mut(&mut self.lattice).remove(&old.element());
                self.top = self.top.max(old.version.get());
            }
        }
    }

    /// The revision up to which tombstones are dropped after a commit. It stays at `floor` until
    /// there are more than `most` tombstones, and then rises to drop the older half.
    fn next_floor(&self, floor: Revision, most: usize) -> Revision {
        if self.retired.len() <= most {
            return floor;
        }

        let middle = self.retired.iter().nth(most / 2);
        middle.map_or(floor, |(revision, _)| (*revision).max(floor))
    }
}

/// Checks that the records are sorted by revision and id, lie in `(after, upto]`, have distinct ids
/// and are not too many.
fn check_records(records: &[Arc<Record>], after: Revision, upto: Revision) -> Result<(), Refusal> {
    let in_range = records.iter().all(|r| r.revision > after && r.revision <= upto);
    let in_order = records.array_windows().all(|[a, b]| (a.revision, &a.id) < (b.revision, &b.id));
    let bounded = records.len() <= limits::RULES + limits::RETIRED;

    let mut ids: Vec<&RuleId> = records.iter().map(|r| &r.id).collect();
    ids.sort_unstable();
    let distinct = ids.array_windows().all(|[a, b]| a != b);

    if in_range && in_order && bounded && distinct { Ok(()) } else { Err(Refusal::Malformed) }
}

/// Checks that the branch points form a chain up to the epoch of `head`, belong to its fleet, and
/// have acceptable signatures.
fn check_branches(branches: &[Branch], head: &Head, trust: &Trust) -> Result<(), Refusal> {
    let rising = branches.iter().all(|branch| branch.parent < branch.epoch);
    let linked =
        branches.array_windows().all(|[a, b]| a.epoch == b.parent && a.revision < b.revision);
    let arrives = branches
        .last()
        .is_none_or(|last| last.epoch == head.epoch && last.revision < head.revision);
    if branches.len() > limits::BRANCHES || !rising || !linked || !arrives {
        return Err(Refusal::Malformed);
    }

    let signed =
        branches.iter().all(|b| b.cluster == head.cluster) && trust.accepts_branches(branches);
    if signed { Ok(()) } else { Err(Refusal::BadSignature) }
}

/// Drops the oldest branch points beyond `limits::BRANCHES`.
fn trim_branches(mut branches: Vec<Branch>) -> Vec<Branch> {
    let beyond = branches.len().saturating_sub(limits::BRANCHES);
    branches.drain(..beyond);
    branches
}

const FIRST_EPOCH: Epoch = Epoch(1);

#[cfg(test)]
mod tests;
