//! Merges two histories of one cluster, neither of which is a prefix of the other.
//!
//! Pure and symmetric: `merge(a, b)` is `merge(b, a)`. Whose ledgers may be merged and when is
//! decided elsewhere. Invariants of the result: every rule that either side holds stands in it, at
//! a version that is not below either's; a version that both sides used for different bodies is not
//! used any more; merging one of the inputs again changes nothing; a body that is not in force
//! afterwards is archived, unless both sides provably knew it before they went different ways.

use std::collections::BTreeMap;
use std::sync::Arc;

use tradewind_model::ids::{Epoch, Revision, RuleId, Version};
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::head::{Branch, Head, SignedHead};
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::ledger::{Change, Ledger};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::RecordKind;

/// What two ledgers come to: one of them, and what changes in it.
#[derive(Clone, Debug)]
pub struct Merge {
    /// The ledger with the higher position: nodes that hold it continue by a delta.
    pub base: Ledger,
    /// The head of the other one.
    pub joined: SignedHead,
    /// What the base takes over, by rule.
    pub changes: Vec<Change>,
    /// When the rules among them that the base lacks began to live.
    pub created: BTreeMap<RuleId, WallTime>,
    /// Versions that lost, by rule.
    pub archived: Vec<Arc<Record>>,
}

/// Merges two ledgers of one cluster.
pub fn merge(one: &Ledger, other: &Ledger) -> Merge {
    let rank = |ledger: &Ledger| (ledger.position(), ledger.head().fingerprint);
    let (base, joined) = if rank(one) >= rank(other) { (one, other) } else { (other, one) };
    let mut merge = Merge {
        base: base.clone(),
        joined: *joined.signed(),
        changes: Vec::new(),
        created: BTreeMap::new(),
        archived: Vec::new(),
    };
    let judge = Judge { base, joined, shared: shared_revision(base, joined) };
    for record in base.records() {
        match joined.record(&record.id) {
            Some(theirs) => judge.both(record, theirs, &mut merge),
            None => judge.only_in_base(record, &mut merge),
        }
    }
    for record in joined.records().filter(|record| base.record(&record.id).is_none()) {
        judge.only_in_joined(record, &mut merge);
    }
    merge.changes.sort_by(|a, b| a.id.cmp(&b.id));
    merge.archived.sort_by(|a, b| a.id.cmp(&b.id));
    merge
}

impl Merge {
    /// Whether nothing of the base changes and nothing is archived.
    pub fn is_settled(&self) -> bool {
        self.changes.is_empty() && self.archived.is_empty()
    }

    /// The merged ledger, in a new epoch above the revisions of both.
    ///
    /// # Errors
    /// Together they hold more rules than a ledger can.
    pub fn commit(
        &self,
        epoch: Epoch,
        now: WallTime,
        branch: impl FnOnce(&Head) -> Branch,
        sign: impl Fn(Head) -> SignedHead,
    ) -> Result<Ledger, Refusal> {
        let mut ledger = self.base.open_epoch_after(&self.joined.head, epoch, branch, &sign);
        for some in self.changes.chunks(limits::COMMIT_RULES) {
            ledger = ledger.commit_created(some, &self.created, now, &sign)?;
        }
        Ok(ledger)
    }
}

/// Decides rule by rule.
struct Judge<'a> {
    base: &'a Ledger,
    joined: &'a Ledger,
    /// Both histories are the same up to here, and perhaps further.
    shared: Revision,
}

impl Judge<'_> {
    /// The higher version wins; at equal ones the later revision, then the greater hash.
    fn both(&self, mine: &Arc<Record>, theirs: &Arc<Record>, merge: &mut Merge) {
        let (earlier, later) =
            if mine.created < theirs.created { (mine, theirs) } else { (theirs, mine) };
        let is_dated = matches!(mine.id.kind(), RecordKind::Revocation | RecordKind::Join);
        if is_dated && earlier.created < later.created && earlier.version >= later.version {
            // Such a record refuses what was issued before its time, so the later time has to stay.
            merge.take(later, earlier.version.next().unwrap_or(earlier.version));
        } else if mine.version != theirs.version {
            let mine_wins = mine.version > theirs.version;
            let (winner, loser) = if mine_wins { (mine, theirs) } else { (theirs, mine) };
            if !mine_wins {
                merge.take(theirs, theirs.version);
            }
            if loser.body != winner.body {
                self.archive_unless_shared(loser, merge);
            }
        } else if mine.body != theirs.body {
            let rank = |record: &Record| (record.revision, *record.element().finalize().as_bytes());
            let mine_wins = rank(mine) > rank(theirs);
            let (winner, loser) = if mine_wins { (mine, theirs) } else { (theirs, mine) };
            // Nodes hold this version with two bodies: only a new one says which is meant.
            merge.take(winner, mine.version.next().unwrap_or(mine.version));
            merge.archive(loser);
        }
    }

    fn only_in_base(&self, record: &Arc<Record>, merge: &mut Merge) {
        let other = self.joined.head();
        if record.revision > other.floor || record.body.is_retired() {
            if record.version.get() <= other.top {
                merge.take(record, self.above_both(record));
            }
            return;
        }
        // The other side may have retired it and forgotten that.
        merge.retire(record, self.above_both(record));
        self.archive_unless_shared(record, merge);
    }

    fn only_in_joined(&self, record: &Arc<Record>, merge: &mut Merge) {
        let (mine, other) = (self.base.head(), self.joined.head());
        let version = record.version.get();
        if record.revision > mine.floor {
            let free = version > mine.top.max(other.top);
            merge.take(record, if free { record.version } else { self.above_both(record) });
            return;
        }
        // Where the base may have used the version, it has forgotten a later one: its top says so.
        if version > mine.top {
            merge.retire(record, self.above_both(record));
        }
        self.archive_unless_shared(record, merge);
    }

    fn archive_unless_shared(&self, record: &Arc<Record>, merge: &mut Merge) {
        if record.revision > self.shared {
            merge.archive(record);
        }
    }

    /// Above this version and above every version that either side has forgotten.
    fn above_both(&self, record: &Record) -> Version {
        let top = self.base.head().top.max(self.joined.head().top);
        Version::new(record.version.get().max(top) + 1).unwrap_or(Version::MAX)
    }
}

impl Merge {
    fn take(&mut self, record: &Arc<Record>, version: Version) {
        let (id, body) = (record.id.clone(), record.body.clone());
        self.created.insert(id.clone(), record.created);
        self.changes.push(Change { id, version, body });
    }

    fn retire(&mut self, record: &Arc<Record>, version: Version) {
        self.changes.push(Change { id: record.id.clone(), version, body: Body::Retired });
    }

    /// A retired version has no body that could be lost.
    fn archive(&mut self, record: &Arc<Record>) {
        if !record.body.is_retired() {
            self.archived.push(record.clone());
        }
    }
}

/// The latest revision that both histories provably share; they may share more.
///
/// A record that both hold comes from one commit, and so does a rule that one side holds as it was
/// created and the other in a later version: times rise from commit to commit. Histories that
/// share a commit share all that came before it.
fn shared_revision(one: &Ledger, other: &Ledger) -> Revision {
    let pairs = one.records().filter_map(|mine| Some((mine, other.record(&mine.id)?)));
    let shared = pairs.filter_map(|(mine, theirs)| {
        let (older, newer) =
            if mine.version <= theirs.version { (mine, theirs) } else { (theirs, mine) };
        let as_created = older.created == older.changed && older.version < newer.version;
        let same = mine == theirs || as_created && older.created == newer.created;
        same.then_some(older.revision)
    });
    shared.max().unwrap_or(Revision(0))
}

#[cfg(test)]
#[path = "tests/merge.rs"]
mod tests;
