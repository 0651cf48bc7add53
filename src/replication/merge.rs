//! Merges two histories of one cluster, neither of which is a prefix of the other.
//!
//! The merge is pure and symmetric: `merge(a, b)` equals `merge(b, a)`. `commits::recovery` decides
//! which ledgers are merged, and when. Invariants of the result:
//!
//! - It contains every rule of either side, at a version that is not lower than on either side.
//! - A version that the two sides used for different bodies is no longer used.
//! - Merging one of the inputs again changes nothing.
//! - A losing body is archived, unless both sides provably had it before they diverged.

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

/// The result of merging two ledgers: one of them as the base, and the changes to apply to it.
#[derive(Clone, Debug)]
pub struct Merge {
    /// The ledger with the higher position. Nodes that hold it can continue with a delta.
    pub base: Ledger,
    /// The head of the ledger that is merged into the base.
    pub joined: SignedHead,
    /// The changes to apply to the base, sorted by rule id.
    pub changes: Vec<Change>,
    /// The creation times of the changed rules, for those that the base lacks.
    pub created: BTreeMap<RuleId, WallTime>,
    /// The versions that lost, sorted by rule id.
    pub archived: Vec<Arc<Record>>,
}

/// Merges two ledgers of one cluster.
pub(crate) fn merge(one: &Ledger, other: &Ledger) -> Merge {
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
    pub(crate) fn is_settled(&self) -> bool {
        self.changes.is_empty() && self.archived.is_empty()
    }

    /// Builds the merged ledger, in a new epoch that starts above the revisions of both inputs.
    ///
    /// # Errors
    /// Fails if the merged ledger would hold too many rules.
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

/// Decides the outcome of a merge for each rule.
struct Judge<'a> {
    base: &'a Ledger,
    joined: &'a Ledger,
    /// The latest revision that both histories provably share.
    shared: Revision,
}

impl Judge<'_> {
    /// Merges a rule that both ledgers contain. The higher version wins, then the later revision,
    /// and then the greater hash.
    fn both(&self, mine: &Arc<Record>, theirs: &Arc<Record>, merge: &mut Merge) {
        let (earlier, later) =
            if mine.created < theirs.created { (mine, theirs) } else { (theirs, mine) };
        let is_dated = matches!(mine.id.kind(), RecordKind::Revocation | RecordKind::Join);

        if is_dated && earlier.created < later.created && earlier.version >= later.version {
            // Take the later record, although its version is not higher. A revocation or join
            // record invalidates credentials that were issued before it, so the later time must
            // win.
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

            // Nodes hold this version with two different bodies, so the winner needs a new version.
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

        // Retire the rule. It is so old that the other side may have retired it and forgotten the
        // record since.
        merge.retire(record, self.above_both(record));
        self.archive_unless_shared(record, merge);
    }

    fn only_in_joined(&self, record: &Arc<Record>, merge: &mut Merge) {
        let mine = self.base.head();
        let other = self.joined.head();
        let version = record.version.get();
        if record.revision > mine.floor {
            let free = version > mine.top.max(other.top);
            merge.take(record, if free { record.version } else { self.above_both(record) });
            return;
        }

        // Treat the rule as retired. It is so old that the base may have retired it and forgotten
        // the record since. A new record is only needed above `top`, the highest version that the
        // base has forgotten.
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

    /// Returns a version above that of `record`, and above every version that either side has
    /// forgotten.
    fn above_both(&self, record: &Record) -> Version {
        let top = self.base.head().top.max(self.joined.head().top);
        Version::new(record.version.get().max(top) + 1).unwrap_or(Version::MAX)
    }
}

impl Merge {
    fn take(&mut self, record: &Arc<Record>, version: Version) {
        self.created.insert(record.id.clone(), record.created);
        self.changes.push(Change { id: record.id.clone(), version, body: record.body.clone() });
    }

    fn retire(&mut self, record: &Arc<Record>, version: Version) {
        self.changes.push(Change { id: record.id.clone(), version, body: Body::Retired });
    }

    /// Archives a losing version, unless it is retired and so has no body to keep.
    fn archive(&mut self, record: &Arc<Record>) {
        if !record.body.is_retired() {
            self.archived.push(record.clone());
        }
    }
}

/// The latest revision that both histories provably share; they may share more.
///
/// Histories that share a commit also share all earlier commits. Either of these proves a shared
/// commit:
///
/// - Both sides hold the same record.
/// - One side holds a rule as it was created, and the other holds a later version with the same
///   creation time. That time identifies the commit, because it increases with every commit.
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
