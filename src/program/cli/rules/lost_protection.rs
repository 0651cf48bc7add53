//! The warnings of `diff` about protection that a change would remove.
//!
//! The server returns the same warnings for a write. `diff` computes them locally, because a
//! read-only token is not allowed to request a dry run.

use std::collections::BTreeMap;

use bytes::Bytes;
use tradewind_control::messages::rules::scope::served_hosts;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::outline::RuleChange;
use tradewind_monitor::protection_warnings::removed_protection;
use tradewind_orchestrator::{passthrough_warnings, side_effect_warnings};
use tradewind_rules::documents::version::RuleVersion;

/// Warns on standard error about protection that `writes` would remove. An entry of `None` in
/// `writes` deletes its rule.
pub(super) fn warn(held: &BTreeMap<&RuleId, &Bytes>, writes: &BTreeMap<&RuleId, Option<&Bytes>>) {
    let changes = Vec::from_iter(writes.iter().map(|(id, data)| RuleChange {
        id: RuleId::clone(id),
        before: held.get(id).and_then(|data| RuleVersion::oldest(data).outline()),
        after: data.and_then(|data| RuleVersion::oldest(data).outline()),
    }));

    let sites = held.iter().filter(|(_, data)| RuleVersion::oldest(data).is_site);
    let sites = Vec::from_iter(
        sites.filter_map(|(id, data)| Some((*id, RuleVersion::oldest(data).outline()?))),
    );
    let sites = sites.iter().map(|(id, site)| (*id, site));
    let rules = held.iter().map(|(id, data)| (RuleId::clone(id), Bytes::clone(data)));
    let removed = removed_protection(&changes, sites, || served_hosts(rules, writes));

    let warnings =
        [removed, passthrough_warnings(held, writes), side_effect_warnings(held, writes)];
    for (id, warning) in warnings.into_iter().flatten() {
        eprintln!("warning: {id}: {warning}");
    }
}
