//! The `ready` rules and the drains of the ledger.

use imbl::OrdMap;
use tradewind_control::messages::rules::readiness::{
    NoHealthCheck, check_health_checks, drain, ready_rule,
};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::readiness::Drain;
use tradewind_monitor::problems::readiness::{DrainedRegion, ReadyRule};
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::version::RuleVersions;

use crate::store::Store;

#[derive(Clone, Default)]
pub(crate) struct ReadinessIndex(pub(super) OrdMap<RuleId, Entry>);

#[derive(Clone, Debug)]
pub(super) enum Entry {
    Ready(ReadyRule),
    Drain(Drain),
}

impl ReadinessIndex {
    pub(super) fn entry(id: &RuleId, rule: &RuleVersions) -> Option<Entry> {
        let drain = drain(id, rule.newest()).map(Entry::Drain);
        drain.or_else(|| ready_rule(id, rule.newest()).map(Entry::Ready))
    }

    pub(crate) fn ready_rules(&self) -> Vec<ReadyRule> {
        let rules = self.0.values().filter_map(|entry| match entry {
            Entry::Ready(rule) => Some(rule.clone()),
            Entry::Drain(_) => None,
        });
        rules.collect()
    }

    /// The drained regions, with their authors from the history in `store`.
    pub(crate) fn drained_regions(&self, ledger: &Ledger, store: &Store) -> Vec<DrainedRegion> {
        let drains = self.0.iter().filter_map(|(id, entry)| {
            let Entry::Drain(drain) = entry else { return None };
            let record = ledger.record(id)?;

            // Leave the author empty if the store fails, which is reported as a separate problem.
            let history = store.history(id).unwrap_or_default();
            let written = history.iter().find(|it| it.filed.record.version == record.version);
            let author = written.map(|it| it.filed.note.author().to_owned()).unwrap_or_default();
            Some(DrainedRegion { drain: drain.clone(), since: record.created, author })
        });
        drains.collect()
    }

    /// Checks that a write makes no `ready` rule depend on a rule without health checks.
    pub(crate) fn check(&self, ledger: &Ledger, intents: &[Intent]) -> Result<(), NoHealthCheck> {
        let written = intents.iter().map(|intent| (&intent.id, intent.body.data())).collect();
        let held = |id: &RuleId| ledger.record(id)?.body.data().cloned();
        check_health_checks(&written, &self.ready_rules(), held)
    }
}
