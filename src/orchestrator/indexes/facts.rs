//! The indexes that need only the facts of `RuleVersion`. They are updated together, so that each
//! version of a rule is read once.
//!
//! An index that needs the validated rule, such as those of pools or of the search, follows the
//! ledger by itself. Validation is slow, and a write should not wait for it.

use std::sync::Mutex;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_rules::documents::version::RuleVersions;

use super::cached_hosts::CachingRules;
use super::delegations::Delegations;
use super::maintenance::Maintenance;
use super::passthrough::PassthroughIndex;
use super::ports::PortIndex;
use super::protection::ProtectionIndex;
use super::readiness::ReadinessIndex;

/// Keeps the `RuleFacts` up to date. Pass it only published ledgers, because it never goes back.
#[derive(Default)]
pub(crate) struct FactIndex(Mutex<RuleFacts>);

/// The facts about the rules of one ledger. Cloning copies only pointers.
#[derive(Clone, Default)]
pub(crate) struct RuleFacts {
    pub(crate) position: Option<Position>,
    pub(crate) caching: CachingRules,
    pub(crate) delegations: Delegations,
    pub(crate) maintenance: Maintenance,
    pub(crate) passthrough: PassthroughIndex,
    pub(crate) ports: PortIndex,
    pub(crate) protection: ProtectionIndex,
    pub(crate) readiness: ReadinessIndex,
}

impl FactIndex {
    /// Returns the facts of `ledger`, or of a newer ledger if one is already indexed.
    pub(crate) fn of(&self, ledger: &Ledger) -> RuleFacts {
        let mut facts = self.0.locked();
        let position = ledger.position();
        if facts.position >= Some(position) {
            return facts.clone();
        }

        // Protection is compared with the previous version of a rule, but not across epochs.
        let is_same_epoch = facts.position.is_some_and(|seen| seen.epoch == position.epoch);
        let previous = if is_same_epoch { facts.protection.clone() } else { Default::default() };

        let changed = ledger.changes_for_index(facts.position).unwrap_or_else(|| {
            *facts = RuleFacts::default();
            ledger.records().cloned().collect()
        });
        for record in &changed {
            facts.update(record, &previous);
        }
        facts.position = Some(position);
        facts.clone()
    }
}

impl RuleFacts {
    fn update(&mut self, record: &Record, previous: &ProtectionIndex) {
        let versions = record.body.data().filter(|_| record.is_live_rule()).map(RuleVersions::of);
        let versions = versions.as_ref();

        let id = &record.id;
        set(&mut self.caching.0, id, versions.and_then(CachingRules::entry));
        set(&mut self.delegations.0, id, versions.and_then(Delegations::entry));
        set(&mut self.maintenance.0, id, versions.and_then(|it| Maintenance::entry(record, it)));
        set(&mut self.passthrough.0, id, versions.and_then(|it| PassthroughIndex::entry(id, it)));
        set(&mut self.ports.0, id, versions.and_then(|it| PortIndex::entry(id, it)));
        set(&mut self.protection.0, id, versions.and_then(|it| previous.next_entry(record, it)));
        set(&mut self.readiness.0, id, versions.and_then(|it| ReadinessIndex::entry(id, it)));
    }
}

fn set<T: Clone>(index: &mut OrdMap<RuleId, T>, id: &RuleId, entry: Option<T>) {
    match entry {
        Some(entry) => index.insert(id.clone(), entry),
        None => index.remove(id),
    };
}
