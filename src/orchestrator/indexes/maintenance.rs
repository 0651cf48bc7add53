//! An index of the hosts in maintenance, so that operators can be reminded of them.

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::record::Record;
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::version::RuleVersions;

/// The hosts of each maintenance rule, and when the rule last changed.
#[derive(Clone, Default)]
pub(crate) struct Maintenance(pub(super) OrdMap<RuleId, (Vec<String>, WallTime)>);

impl Maintenance {
    pub(super) fn entry(record: &Record, rule: &RuleVersions) -> Option<(Vec<String>, WallTime)> {
        Some((rule.oldest().maintenance_hosts()?, record.changed))
    }

    /// Returns each host in maintenance, with the time at which its rule last changed. `*` means
    /// all hosts.
    pub(crate) fn hosts(&self) -> Vec<(String, WallTime)> {
        let rules = self.0.values();
        rules.flat_map(|(hosts, at)| hosts.iter().map(|host| (host.clone(), *at))).collect()
    }
}
