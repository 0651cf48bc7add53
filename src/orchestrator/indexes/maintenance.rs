//! An index of the hosts in maintenance, so that operators can be reminded of them.

use std::sync::Mutex;

use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_rules::wire::document::maintenance_hosts;

use crate::indexes::ledger_index::LedgerIndex;

/// The hosts of each maintenance rule, and when the rule last changed.
#[derive(Debug, Default)]
pub(crate) struct Maintenance(Mutex<LedgerIndex<(Vec<String>, WallTime)>>);

impl Maintenance {
    /// Returns each host in maintenance, with the time at which its rule last changed. `*` means
    /// all hosts.
    pub(crate) fn hosts(&self, ledger: &Ledger) -> Vec<(String, WallTime)> {
        let mut index = self.0.locked();
        index.follow(ledger, |record| {
            let hosts = maintenance_hosts(record.body.data()?)?;
            Some((hosts, record.changed))
        });

        // Drop rules that the ledger no longer has. It may have forgotten a deletion before the
        // index saw it.
        index.rules.retain(|id, _| ledger.record(id).is_some());
        let rules = index.rules.values();
        rules.flat_map(|(hosts, at)| hosts.iter().map(|host| (host.clone(), *at))).collect()
    }
}
