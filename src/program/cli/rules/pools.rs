//! Shows the targets of pools, each with the rule that added it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_client::api::FetchedRule;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_matching::pools::Pools;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::pool::{PoolEntry, UsedPools};
use tradewind_model::rule::{Action, Rule};
use tradewind_rules::documents::explanation::TargetEntry;
use tradewind_rules::documents::pools::{PoolTarget, pool_targets};
use tradewind_rules::documents::version::RuleVersion;

use crate::cli::json::{or_dash, word};

/// Returns the targets that a rule gets from the pools that it uses. For a rule that fills a pool,
/// returns all targets of that pool.
pub(super) fn effective_targets(rule: &Rule, all: &[FetchedRule]) -> Vec<PoolTarget> {
    let mut user = rule.clone();
    if let Action::Pool(own) = &rule.action {
        let entry = PoolEntry {
            name: own.name.clone(),
            weight: 1,
            priority: 0,
            position: 0,
            capacity: None,
        };
        user.pools = Some(Box::new(UsedPools { entries: vec![entry], ..UsedPools::default() }));
    }
    if user.pools.is_none() {
        return Vec::new();
    }

    let mut pools = Pools::default();
    for stored in all {
        if let Some(id) = RuleId::parse(&stored.id)
            && let Some(data) = &stored.data
        {
            pools.set(&id, RuleVersion::oldest(data).pool().as_ref());
        }
    }
    pools.join(&user, "").map(|joined| pool_targets(&joined)).unwrap_or_default()
}

/// Prints `rule get --effective` for a rule that fills a pool. It shows only targets, because no
/// site applies to such a rule.
pub(super) fn show_pool(targets: &[PoolTarget], format: Format) -> Result<(), CommandFailure> {
    let shown = json!([{ "hosts": [], "settings": [], "poolTargets": targets }]);
    output::print(format, &shown, || targets_table(targets))
}

pub(super) fn targets_table(targets: &[PoolTarget]) -> String {
    if targets.is_empty() {
        return "the pool has no targets".to_owned();
    }

    let rows = targets.iter().map(|it| {
        vec![it.url.clone(), or_dash(Some(&it.region)), it.pool.clone(), it.added_by.clone()]
    });
    output::table(&["TARGET", "REGION", "POOL", "ADDED BY"], rows.collect())
}

/// Lists which rules added the targets to their pools. Each line begins with a line break.
pub(super) fn origins_text(targets: &[TargetEntry]) -> String {
    let mut urls: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for target in targets {
        if let Some(source) = target.pool.clone().zip(target.added_by.clone()) {
            urls.entry(source).or_default().push(target.url.clone());
        }
    }

    let line = |((pool, rule), urls): (&(String, String), &Vec<String>)| {
        let text = format!("rule {rule} adds targets to pool {pool}: {}", urls.join(", "));
        format!("\n{}", one_line(&text))
    };
    urls.iter().map(line).collect()
}

/// Returns the URL or the pool name of a target, for `rule list`.
pub(super) fn target_name(target: &Value) -> String {
    match target["pool"].as_str() {
        Some(pool) => format!("pool {pool}"),
        None => word(target, "url"),
    }
}
