//! Which hosts are in maintenance: nobody should forget one.

use std::sync::Mutex;

use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_rules::wire::document::maintenance_hosts;

use crate::indexes::ledger_index::LedgerIndex;

/// The rules for maintenance, as of the last question: their hosts, and since when.
#[derive(Debug, Default)]
pub(crate) struct Maintenance(Mutex<LedgerIndex<(Vec<String>, WallTime)>>);

impl Maintenance {
    /// Each host in maintenance, `*` for all, and since when.
    pub(crate) fn hosts(&self, ledger: &Ledger) -> Vec<(String, WallTime)> {
        let mut index = self.0.locked();
        index.follow(ledger, |record| {
            let hosts = maintenance_hosts(record.body.data()?)?;
            Some((hosts, record.changed))
        });
        // A retired rule may have been forgotten since.
        index.rules.retain(|id, _| ledger.record(id).is_some());
        let rules = index.rules.values();
        rules.flat_map(|(hosts, at)| hosts.iter().map(|host| (host.clone(), *at))).collect()
    }
}
