//! Pools and `home` in the rows of rules in the fleet's document.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::pool::PoolName;
use tradewind_model::rule::{Action, Rule, TargetAddress};

/// Rules that are listed for one pool.
const MAX_SOURCES: usize = 16;
/// Targets that are named for one of these rules.
const MAX_URLS: usize = 8;

/// Adds `home`, `pool` for a rule that adds to one, and `pools` for a joined rule that uses some.
pub(super) fn add_to_row(row: &mut Map<String, Value>, rule: &Rule) {
    if let Some(home) = &rule.home {
        row.insert("home".to_owned(), json!(&*home.region));
    }
    if let Action::Pool(pool) = &rule.action {
        let shown = json!({ "name": pool.name.as_str(), "targetsTotal": pool.targets.len() });
        row.insert("pool".to_owned(), shown);
    }
    if rule.pools.is_some() {
        row.insert(
            "pools".to_owned(),
            rule.pool_names().map(|name| used_pool(rule, name)).collect(),
        );
    }
}

/// The targets that a rule has from one pool, by the rule that added them.
fn used_pool(rule: &Rule, name: &PoolName) -> Value {
    let mut sources: BTreeMap<&RuleId, Vec<&TargetAddress>> = BTreeMap::new();
    for (index, target) in rule.targets().iter().enumerate() {
        if let Some((_, added_by)) = rule.added_by(index).filter(|(pool, _)| pool == name) {
            sources.entry(added_by).or_default().push(&target.address);
        }
    }
    let total: usize = sources.values().map(Vec::len).sum();
    let source = |(id, addresses): (&RuleId, Vec<&TargetAddress>)| {
        let urls: Vec<String> = addresses.iter().take(MAX_URLS).map(ToString::to_string).collect();
        json!({ "rule": id.as_str(), "urls": urls, "targetsTotal": addresses.len() })
    };
    let sources: Vec<Value> = sources.into_iter().take(MAX_SOURCES).map(source).collect();
    json!({ "name": name.as_str(), "targetsTotal": total, "sources": sources })
}
