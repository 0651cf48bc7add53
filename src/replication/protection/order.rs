//! Orders the changes of a write that does not arrive as one commit.
//!
//! Overrides travel one by one, and a rollout may contain only some rules of a write. In both
//! cases:
//!
//! - A rule must not take effect before the protection of its hosts.
//! - Protection must not be loosened before the other changes of its hosts take effect.
//!
//! Paths are not compared, because back ends disagree on which paths are equal.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::rule_set::{Origin, RuleSet};
use tradewind_model::limits;
use tradewind_model::rule::outline::{OutlineReader, RuleChange};

use super::host_index::HostIndex;
use crate::effects::{OverrideWrite, WriteRefused};

/// Returns, for each of `changes`, the rules in `changes` and `earlier` that must take effect
/// before it or with it. Returns `None` if the total exceeds `limits::WRITE_PREREQUISITES`.
pub fn prerequisites<'a>(
    changes: &'a [RuleChange],
    earlier: &'a [RuleChange],
) -> Option<Vec<BTreeSet<&'a RuleId>>> {
    // Index the changes by host, and separately those that tighten protection.
    let mut protecting = HostIndex::default();
    let mut changed = HostIndex::default();
    for change in changes.iter().chain(earlier) {
        if let Some(after) = change.tightened() {
            protecting.insert_rule(after, &change.id);
        }
        for version in change.before.iter().chain(&change.after) {
            changed.insert_rule(version, &change.id);
        }
    }

    // A rule waits for the protection of its hosts. Loosened protection waits for all other changes
    // of its hosts.
    let mut total = 0;
    let prerequisites_of = |change: &RuleChange| {
        let mut first = BTreeSet::new();
        // Skip sites, which serve no requests themselves and so expose nothing.
        if let Some(after) = change.after.as_ref().filter(|after| !after.is_site) {
            first.extend(protecting.overlapping_rule(after));
        }
        if let Some(before) = change.loosened() {
            first.extend(changed.overlapping_rule(before));
        }

        first.remove(&change.id);
        total += first.len();
        (total <= limits::WRITE_PREREQUISITES).then_some(first)
    };
    changes.iter().map(prerequisites_of).collect()
}

/// Fills in `requires` for writes at a node. The node's existing overrides can be prerequisites
/// too, because other nodes may not have them yet.
///
/// # Errors
/// The writes have too many prerequisites; none of them was touched.
pub fn order_overrides(
    writes: &mut [OverrideWrite],
    set: &RuleSet,
    reader: &impl OutlineReader,
) -> Result<(), WriteRefused> {
    let protects = |data: Option<&Bytes>| data.is_some_and(|data| reader.protects(data));
    let outline = |data: Option<&Bytes>| reader.outline(data?);

    // Collect the existing overrides that protect hosts.
    let protecting = set.overrides.iter().filter(|held| protects(held.body.data()));
    let mut earlier: Vec<RuleChange> = protecting
        .map(|held| RuleChange {
            id: held.id.clone(),
            before: None,
            after: outline(held.body.data()),
        })
        .collect();

    // Stop if no protection is involved.
    let is_relevant = |write: &OverrideWrite| {
        protects(write.body.data()) || protects(shared_data(set, &write.id).as_ref())
    };
    if earlier.is_empty() && !writes.iter().any(is_relevant) {
        return Ok(());
    }

    let change = |write: &OverrideWrite| RuleChange {
        id: write.id.clone(),
        before: outline(shared_data(set, &write.id).as_ref()),
        after: outline(write.body.data()),
    };
    let changes: Vec<RuleChange> = writes.iter().map(change).collect();

    let mut held_protection = HostIndex::default();
    for change in &earlier {
        if let Some(after) = &change.after {
            held_protection.insert_rule(after, change.id.clone());
        }
    }

    // If protection is loosened, collect the earlier deletions too. A deleted rule must be gone
    // before it loses its protection.
    let mut deleted = Deleted::default();
    if changes.iter().any(|change| change.loosened().is_some()) {
        for held in set.overrides.iter().filter(|held| held.body.is_retired()) {
            match outline(ledger_data(set, &held.id)) {
                before @ Some(_) => {
                    earlier.push(RuleChange { id: held.id.clone(), before, after: None });
                }
                None => deleted.insert(held),
            }
        }
    }

    // Fill in the prerequisites of each write.
    let first = prerequisites(&changes, &earlier).ok_or(WriteRefused::TooManyPrerequisites)?;
    for ((write, change), first) in writes.iter_mut().zip(&changes).zip(first) {
        write.requires = first.into_iter().cloned().collect();
        if change.loosened().is_some() {
            write.requires.extend(deleted.protected_by(&write.id, set).iter().cloned());
        }
        if let (Some(before), None) = (&change.before, &change.after) {
            // Make a deletion require the overrides that protected the rule. A deletion has no
            // hosts, so a later removal of that protection could not find it otherwise.
            write.requires.extend(held_protection.overlapping_rule(before));
        }
    }
    Ok(())
}

/// Deleted rules that were never in the ledger, so that their hosts are not known any more.
#[derive(Default)]
struct Deleted {
    all: Vec<RuleId>,
    /// The deleted rules, keyed by the overrides that protected them.
    by_prerequisite: BTreeMap<RuleId, Vec<RuleId>>,
}

impl Deleted {
    fn insert(&mut self, deletion: &Override) {
        self.all.push(deletion.id.clone());
        for mark in &deletion.requires {
            self.by_prerequisite.entry(mark.id.clone()).or_default().push(deletion.id.clone());
        }
    }

    /// Returns the deleted rules that the rule `id` may have protected. If `id` is in the ledger,
    /// all are returned, because deletions only record the overrides that protected them.
    fn protected_by(&self, id: &RuleId, set: &RuleSet) -> &[RuleId] {
        if ledger_data(set, id).is_some() {
            return &self.all;
        }
        self.by_prerequisite.get(id).map_or(&[], Vec::as_slice)
    }
}

/// The data of a rule, unless it is from the rules file, which other nodes do not have.
fn shared_data(set: &RuleSet, id: &RuleId) -> Option<Bytes> {
    set.effective(id).filter(|rule| rule.origin != Origin::File)?.body.data().cloned()
}

fn ledger_data<'a>(set: &'a RuleSet, id: &RuleId) -> Option<&'a Bytes> {
    set.ledger.as_ref()?.record(id)?.body.data()
}
