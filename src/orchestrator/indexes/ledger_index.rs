//! An incremental index over the ledger. An update reads only the records that have changed, so it
//! costs nothing while no rule changes.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;

/// Values that are derived from the ledger's records, by rule id. Records that yield no value are
/// left out.
#[derive(Debug)]
pub(crate) struct LedgerIndex<T> {
    seen: Option<Position>,
    pub(crate) rules: BTreeMap<RuleId, T>,
}

impl<T> Default for LedgerIndex<T> {
    fn default() -> LedgerIndex<T> {
        LedgerIndex { seen: None, rules: BTreeMap::new() }
    }
}

impl<T> LedgerIndex<T> {
    /// Updates the index by calling `read` for each changed record. `None` removes the record from
    /// the index.
    pub(crate) fn follow(&mut self, ledger: &Ledger, read: impl Fn(&Record) -> Option<T>) {
        self.follow_versions(ledger, |record, _| read(record));
    }

    /// Updates the index like `follow`, but also passes the record's previous value to `read`.
    pub(crate) fn follow_versions(
        &mut self,
        ledger: &Ledger,
        read: impl Fn(&Record, Option<&T>) -> Option<T>,
    ) {
        let position = ledger.position();
        // Never go backwards. The caller's ledger may be older than the one that is already
        // indexed.
        if self.seen >= Some(position) {
            return;
        }

        let changed = ledger.changes_for_index(self.seen).unwrap_or_else(|| {
            let is_same_epoch = self.seen.is_some_and(|seen| seen.epoch == position.epoch);
            self.rules.retain(|id, _| is_same_epoch && ledger.record(id).is_some());
            ledger.records().cloned().collect()
        });

        for record in changed {
            match read(&record, self.rules.get(&record.id)) {
                Some(found) => self.rules.insert(record.id.clone(), found),
                None => self.rules.remove(&record.id),
            };
        }
        self.seen = Some(position);
    }
}
