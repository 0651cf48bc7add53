//! Pools and `home` in the rows of rules in the fleet's document.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::{Action, Rule, TargetAddress};

use super::document::rules::{PoolEntry, PoolSource, RuleEntry};

/// Rules that are listed for one pool.
const MAX_SOURCES: usize = 16;
/// Targets that are named for one of these rules.
const MAX_URLS: usize = 8;

/// Adds `home`, `pool` for a rule that adds to one, and `pools` for a joined rule that uses some.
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

/// The targets that a rule has from one pool, by the rule that added them.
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
