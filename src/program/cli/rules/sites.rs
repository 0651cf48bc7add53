//! Sites in commands: what applies to a rule together with its sites.

use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::{Action, HostPattern, Rule};
use tradewind_platform::identity::hosts::covers;
use tradewind_routing::matching::table::{Route, Table};
use tradewind_rules::filters::applied::Extent;
use tradewind_rules::wire::combined_settings::{Level, Setting, combined};
use tradewind_rules::wire::protection::is_site;

use super::pools;
use crate::console::client::{Client, Stored};
use crate::console::escape::one_line;
use crate::console::failure::Failure;
use crate::console::output::{self, Format};

/// `tradewind rule get RULE --effective`.
pub(super) async fn show_effective(
    client: &Client,
    id: &str,
    format: Format,
) -> Result<(), Failure> {
    let rule = client.get(id).await?;
    let all = client.list("").await?;
    let sites = site_table(&all);
    let own = level(&rule).ok_or_else(|| Failure::failed(format!("{id} cannot be read")))?;
    let decoded = own.rule.clone();
    let targets = pools::effective_targets(&decoded, &all);
    if let Action::Pool(_) = decoded.action {
        return pools::show_pool(&targets, format);
    }
    let own = (decoded.action != Action::Site).then_some(own);
    let mut groups: Vec<(Vec<String>, Vec<Setting>)> = Vec::new();
    for (name, host) in hosts(&decoded) {
        let levels: Vec<Level> = own.iter().cloned().chain(site_levels(&sites, &host)).collect();
        let settings = combined(&levels);
        match groups.iter_mut().find(|(_, known)| *known == settings) {
            Some((names, _)) => names.push(name),
            None => groups.push((vec![name], settings)),
        }
    }
    let mut shown: Vec<Value> = groups
        .iter()
        .map(|(hosts, settings)| json!({ "hosts": hosts, "settings": settings }))
        .collect();
    if decoded.pools.is_some() {
        shown.iter_mut().for_each(|group| group["poolTargets"] = json!(targets));
    }
    output::print(format, &json!(shown), || {
        let text = |(hosts, settings): &(Vec<String>, Vec<Setting>)| {
            format!("{}\n{}", hosts.join(", "), settings_table(settings))
        };
        let pooled = decoded.pools.is_some().then(|| pools::targets_table(&targets));
        groups.iter().map(text).chain(pooled).collect::<Vec<_>>().join("\n\n")
    })
}

/// Settings, each with the rule or the site that says it.
fn settings_table(settings: &[Setting]) -> String {
    if settings.is_empty() {
        return "all settings have their defaults".to_owned();
    }
    let rows = settings.iter().map(|one| {
        let value = one.value.as_str().map_or_else(|| one.value.to_string(), str::to_owned);
        vec![one.name.clone(), one_line(&value).into_owned(), one.from.clone()]
    });
    output::table(&["SETTING", "VALUE", "FROM"], rows.collect())
}

/// The patterns of a rule, each with a host that the same sites have.
fn hosts(rule: &Rule) -> Vec<(String, String)> {
    if rule.hosts.is_empty() {
        return vec![("any host".to_owned(), String::new())];
    }
    // No site names a host `*.SUFFIX`, so that name finds only the sites for all of its hosts.
    rule.hosts.iter().map(|pattern| (pattern.text(), pattern.text())).collect()
}

/// The sites of a host. Of several with the same pattern, the oldest applies as a whole, and the
/// protection of the others.
fn site_levels(sites: &Table<Level>, host: &str) -> Vec<Level> {
    let oldest = sites.sites(host);
    let host = HostPattern::Exact(host.to_owned());
    let is_further = |site: &&Arc<Route<Level>>| {
        let hosts = &site.rule.hosts;
        site.rule.protects()
            && oldest.iter().all(|known| known.id != site.id)
            && (hosts.is_empty() || hosts.iter().any(|pattern| covers(pattern, &host)))
    };
    let protection =
        |site: &Arc<Route<Level>>| Level { extent: Extent::Protection, ..site.payload.clone() };
    let further = sites.routes().filter(is_further).map(protection);
    oldest.iter().map(|site| site.payload.clone()).chain(further).collect()
}

fn site_table(rules: &[Stored]) -> Table<Level> {
    let mut table = Table::new(rand::random());
    for stored in rules.iter().filter(|stored| stored.data.as_deref().is_some_and(is_site)) {
        let (Some(level), Some(id)) = (level(stored), RuleId::parse(&stored.id)) else { continue };
        let created = WallTime(stored.created_ms);
        if let Ok(route) = Route::compile(id, level.rule.clone(), created, |_| level) {
            table.insert(Arc::new(route));
        }
    }
    table
}

fn level(stored: &Stored) -> Option<Level> {
    Level::with_secrets(&stored.id, stored.data.as_ref()?)
}
