//! Sites in commands: what applies to a rule together with its sites, and nodes that are too old for them.

use std::sync::Arc;

use serde_json::{Value, json};

use super::inspect::settings_table;
use crate::console::client::{Client, Stored};
use crate::console::failure::Failure;
use crate::console::output::{self, Format};
use crate::model::ids::RuleId;
use crate::model::moment::WallTime;
use crate::model::rule::{Action, Filter, HostPattern, RULE_FORMAT, Rule};
use crate::routing::table::{Route, Table};
use crate::wire::rules::combined_settings::{Level, combined, settings_json};
use crate::wire::rules::document::{ParsedRule, decode_rule_data, rule_data_to_json};

/// `tradewind rule get RULE --effective`.
pub(super) async fn show_effective(
    client: &Client,
    id: &str,
    format: Format,
) -> Result<(), Failure> {
    let rule = client.get(id).await?;
    let sites = site_table(&client.list("").await?);
    let decoded = rule.data.as_ref().and_then(|data| decode_rule_data(data).ok());
    let decoded = decoded.ok_or_else(|| Failure::failed(format!("{id} cannot be read")))?;
    let own = level(&rule).into_iter();
    let own: Vec<Level> = own.filter(|_| decoded.action != Action::Site).collect();
    let mut groups: Vec<(Vec<String>, Value)> = Vec::new();
    for (name, host) in hosts(&decoded) {
        let levels = sites.sites(&host).into_iter().map(|site| site.payload.clone());
        let levels: Vec<Level> = own.iter().cloned().chain(levels).collect();
        let settings = settings_json(&combined(&levels));
        match groups.iter_mut().find(|(_, known)| *known == settings) {
            Some((names, _)) => names.push(name),
            None => groups.push((vec![name], settings)),
        }
    }
    let shown: Vec<Value> = groups
        .iter()
        .map(|(hosts, settings)| json!({ "hosts": hosts, "settings": settings }))
        .collect();
    output::print(format, &json!(shown), || {
        let text = |(hosts, settings): &(Vec<String>, Value)| {
            let settings = settings.as_array().map(Vec::as_slice).unwrap_or_default();
            format!("{}\n{}", hosts.join(", "), settings_table(settings))
        };
        groups.iter().map(text).collect::<Vec<_>>().join("\n\n")
    })
}

/// The patterns of a rule, each with a host that the same sites have.
fn hosts(rule: &Rule) -> Vec<(String, String)> {
    if rule.hosts.is_empty() {
        return vec![("any host".to_owned(), String::new())];
    }
    let host = |pattern: &HostPattern| match pattern {
        HostPattern::Exact(name) => (name.clone(), name.clone()),
        // No site names a host of this name, so that only those for all of them are found.
        HostPattern::Suffix(suffix) => (format!("*.{suffix}"), format!("*.{suffix}")),
    };
    rule.hosts.iter().map(host).collect()
}

fn site_table(rules: &[Stored]) -> Table<Level> {
    let mut table = Table::new(rand::random());
    for stored in rules {
        let decoded = stored.data.as_ref().and_then(|data| decode_rule_data(data).ok());
        let site = decoded.filter(|rule| rule.action == Action::Site);
        let (Some(site), Some(id)) = (site, RuleId::parse(&stored.id)) else { continue };
        let Some(level) = level(stored) else { continue };
        let created = WallTime(stored.created_ms);
        if let Ok(route) = Route::compile(id, Arc::new(site), created, |_| level) {
            table.insert(Arc::new(route));
        }
    }
    table
}

fn level(stored: &Stored) -> Option<Level> {
    let data = rule_data_to_json(stored.data.as_ref()?).ok()?;
    Some(Level { id: stored.id.clone(), data })
}

/// Refuses sites that protect their rules while a node would serve these without them.
pub(super) async fn refuse_unprotected(
    client: &Client,
    rules: &[ParsedRule],
) -> Result<(), Failure> {
    let Some(site) = rules.iter().find(|rule| protects(&rule.rule)) else { return Ok(()) };
    let fleet = client.nodes().await?;
    let old = fleet.nodes.iter().filter(|node| node.rule_format < RULE_FORMAT);
    let old: Vec<&str> = old.map(|node| node.node.as_str()).collect();
    if old.is_empty() {
        return Ok(());
    }
    let cause = format!(
        "the site {} protects its rules, and these nodes are too old for sites: they would serve the \
         rules without it: {}",
        site.id,
        old.join(", ")
    );
    Err(Failure::usage(cause).next(
        "update these nodes, or `tradewind forget` those that are gone; --force writes it all the same",
    ))
}

/// Whether a rule is a site with a limit or an access filter.
fn protects(rule: &Rule) -> bool {
    let refuses = |filter: &Filter| filter.parts().0.protects();
    let has_limit = rule.limits.max_in_flight.is_some() || rule.limits.max_request_body.is_some();
    rule.action == Action::Site && (has_limit || rule.filters.iter().any(refuses))
}
