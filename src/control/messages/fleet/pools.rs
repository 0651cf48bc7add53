//! The keys `home`, `pool` and `pools` of a rule in the fleet document.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::{Action, Rule, TargetAddress};

use super::document::rules::{PoolEntry, PoolSource, RuleEntry};

/// The maximum number of contributing rules that are listed for a pool.
const MAX_SOURCES: usize = 16;
/// The maximum number of targets that are listed for each contributing rule.
const MAX_URLS: usize = 8;

/// Sets a row's `home`, its `pool` if the rule adds targets to a pool, and its `pools` if the rule
/// takes targets from pools.
pub(super) fn add_to_row(row: &mut RuleEntry, rule: &Rule) {
    row.home = rule.home.as_ref().map(|home| home.region.to_string());
    if let Action::Pool(pool) = &rule.action {
        let name = pool.name.as_str().to_owned();
        row.pool = Some(PoolEntry { name, targets_total: pool.targets.len(), sources: None });
    }
    if rule.pools.is_some() {
        row.pools = Some(rule.pool_names().map(|name| used_pool(rule, name)).collect());
    }
}

/// Lists the targets that a rule takes from one pool, grouped by the rule that added them.
fn used_pool(rule: &Rule, name: &PoolName) -> PoolEntry {
    let mut sources: BTreeMap<&RuleId, Vec<&TargetAddress>> = BTreeMap::new();
    for (index, target) in rule.targets().iter().enumerate() {
        if let Some((_, added_by)) = rule.added_by(index).filter(|(pool, _)| pool == name) {
            sources.entry(added_by).or_default().push(&target.address);
        }
    }

    let total: usize = sources.values().map(Vec::len).sum();
    let source = |(id, addresses): (&RuleId, Vec<&TargetAddress>)| {
        let urls: Vec<String> = addresses.iter().take(MAX_URLS).map(ToString::to_string).collect();
        PoolSource { rule: id.to_string(), urls, targets_total: addresses.len() }
    };
    let sources = Some(sources.into_iter().take(MAX_SOURCES).map(source).collect());
    PoolEntry { name: name.as_str().to_owned(), targets_total: total, sources }
}
