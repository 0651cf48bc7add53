//! The `ready` rules and the drains of the ledger.

use std::sync::Mutex;

use tradewind_control::wire::rules::readiness::{
    NoHealthCheck, check_health_checks, drain, ready_rule,
};
use tradewind_engine::commits::write::Intent;
use tradewind_engine::problems::readiness::{DrainedRegion, ReadyRule};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::readiness::Drain;

use super::ledger_index::LedgerIndex;
use crate::store::Store;

#[derive(Debug, Default)]
pub(crate) struct ReadinessIndex(Mutex<LedgerIndex<Entry>>);

#[derive(Clone, Debug)]
enum Entry {
    Ready(ReadyRule),
    Drain(Drain),
}

impl ReadinessIndex {
    pub(crate) fn ready_rules(&self, ledger: &Ledger) -> Vec<ReadyRule> {
        let rules = self.entries(ledger).into_iter().filter_map(|(_, entry)| match entry {
            Entry::Ready(rule) => Some(rule),
            Entry::Drain(_) => None,
        });
        rules.collect()
    }

    /// The drained regions, with their authors from the history in `store`.
    pub(crate) fn drained_regions(&self, ledger: &Ledger, store: &Store) -> Vec<DrainedRegion> {
        let drains = self.entries(ledger).into_iter().filter_map(|(id, entry)| {
            let Entry::Drain(drain) = entry else { return None };
            let record = ledger.record(&id)?;

            // Leave the author empty if the store fails, which is reported as a separate problem.
            let history = store.history(&id).unwrap_or_default();
            let written = history.iter().find(|it| it.filed.record.version == record.version);
            let author = written.map(|it| it.filed.note.author().to_owned()).unwrap_or_default();
            Some(DrainedRegion { drain, since: record.created, author })
        });
        drains.collect()
    }

    /// Checks that a write makes no `ready` rule depend on a rule without health checks.
    pub(crate) fn check(&self, ledger: &Ledger, intents: &[Intent]) -> Result<(), NoHealthCheck> {
        let written = intents.iter().map(|intent| (&intent.id, intent.body.data())).collect();
        let held = |id: &RuleId| ledger.record(id)?.body.data().cloned();
        check_health_checks(&written, &self.ready_rules(ledger), held)
    }

    fn entries(&self, ledger: &Ledger) -> Vec<(RuleId, Entry)> {
        let mut index = self.0.locked();
        index.follow(ledger, Entry::of);
        // Skip rules that the ledger no longer has. It may have forgotten a deletion before the
        // index saw it.
        let live = index.rules.iter().filter(|(id, _)| ledger.record(id).is_some());
        live.map(|(id, entry)| (id.clone(), entry.clone())).collect()
    }
}

impl Entry {
    fn of(record: &Record) -> Option<Entry> {
        if !record.is_live_rule() {
            return None;
        }

        let data = record.body.data()?;
        let drain = drain(&record.id, data).map(Entry::Drain);
        drain.or_else(|| ready_rule(&record.id, data).map(Entry::Ready))
    }
}
