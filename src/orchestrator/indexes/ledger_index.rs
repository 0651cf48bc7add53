//! What some rules of the ledger say, kept up to date by its changes: looking costs nothing while no
//! rule changes.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;

/// What was read of the rules that have it.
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
    /// Reads what has changed.
    pub(crate) fn follow(&mut self, ledger: &Ledger, read: impl Fn(&Record) -> Option<T>) {
        self.follow_versions(ledger, |record, _| read(record));
    }

    /// The same where `read` also gets what was last read of the rule.
    pub(crate) fn follow_versions(
        &mut self,
        ledger: &Ledger,
        read: impl Fn(&Record, Option<&T>) -> Option<T>,
    ) {
        let position = ledger.position();
        // A reader may come with an older view than the last one.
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
