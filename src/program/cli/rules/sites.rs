//! `rule get --effective`: the settings of a rule, combined with those of its sites.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_client::api::{FetchedRule, OrchestratorClient};
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_control::messages::fleet::protection::SiteSummary;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, HostPattern};
use tradewind_replication::protection::scope::Scope;
use tradewind_rules::documents::combined_settings::{Setting, SettingsLevel, combined};
use tradewind_rules::documents::version::RuleVersion;

use super::pools;

pub(super) async fn show_effective(
    client: &OrchestratorClient,
    id: &str,
    format: Format,
) -> Result<(), CommandFailure> {
    // Fetch the rule, and index all sites.
    let rule = client.get(id).await?;
    let all = client.list("").await?;
    let sites = sites(&all);
    let listed = sites.iter().map(|(id, (created, site))| (*created, id, &*site.rule));
    let summary = SiteSummary::new(listed, std::iter::empty::<(Scope, RulePorts)>());

    // A pool rule has no settings, so show only its targets.
    let own = level(&rule)
        .ok_or_else(|| CommandFailure::failed(format!("failed to decode rule {id}")))?;
    let decoded = own.rule.clone();
    let targets = pools::effective_targets(&decoded, &all);
    if let Action::Pool(_) = decoded.action {
        return pools::show_pool(&targets, format);
    }

    // An internal rule serves the hosts of the rules that use it.
    let is_user = |id: &str| RuleId::parse(id).is_some_and(|id| decoded.is_internal_to(&id));
    let users = all.iter().filter(|other| is_user(&other.id)).filter_map(level);
    let mut entries = Vec::from_iter(users.map(|user| user.rule));
    if entries.is_empty() {
        entries.push(decoded.clone());
    }
    let patterns = entries.iter().flat_map(|entry| {
        let hosts = entry.named_hosts();
        hosts.iter().map(Some).chain(hosts.is_empty().then_some(None)).map(move |it| (entry, it))
    });

    // Combine the settings for each host separately, because hosts may have different sites. Group
    // the hosts that end up with equal settings.
    let own = (decoded.action != Action::Site).then_some(own);
    let mut groups: Vec<(Vec<String>, Vec<Setting>)> = Vec::new();
    for (entry, pattern) in patterns {
        let name = pattern.map_or_else(|| "any host".to_owned(), HostPattern::text);
        let scope = Scope { hosts: Vec::from_iter(pattern.cloned()), nodes: decoded.nodes.clone() };
        let mut of_host = summary.sites_of(&scope, &RulePorts::of(entry));
        of_host.retain(|(id, _)| summary.has_all_hosts(id, &scope));

        let of_host =
            of_host.into_iter().map(|(id, extent)| SettingsLevel { extent, ..sites[id].1.clone() });
        let levels: Vec<SettingsLevel> = own.iter().cloned().chain(of_host).collect();
        let settings = combined(&levels);
        match groups.iter_mut().find(|(_, known)| *known == settings) {
            Some((names, _)) => names.push(name),
            None => groups.push((vec![name], settings)),
        }
    }

    // Print each group, with the targets from pools.
    let mut shown: Vec<Value> = groups
        .iter()
        .map(|(hosts, settings)| json!({ "hosts": hosts, "settings": settings }))
        .collect();
    if decoded.pools.is_some() {
        for group in &mut shown {
            group["poolTargets"] = json!(targets);
        }
    }

    output::print(format, &json!(shown), || {
        let text = |(hosts, settings): &(Vec<String>, Vec<Setting>)| {
            format!("{}\n{}", hosts.join(", "), settings_table(settings))
        };
        let pooled = decoded.pools.is_some().then(|| pools::targets_table(&targets));
        groups.iter().map(text).chain(pooled).collect::<Vec<_>>().join("\n\n")
    })
}

/// Formats settings as a table, each with the rule or site that it comes from.
fn settings_table(settings: &[Setting]) -> String {
    if settings.is_empty() {
        return "all settings have their default values".to_owned();
    }

    let rows = settings.iter().map(|one| {
        let value = one.value.as_str().map_or_else(|| one.value.to_string(), str::to_owned);
        vec![one.name.clone(), one_line(&value).into_owned(), one.from.clone()]
    });
    output::table(&["SETTING", "VALUE", "FROM"], rows.collect())
}

/// The sites among these rules, each with the time of its creation.
fn sites(rules: &[FetchedRule]) -> BTreeMap<RuleId, (WallTime, SettingsLevel)> {
    let sites = rules
        .iter()
        .filter(|stored| stored.data.as_ref().is_some_and(|it| RuleVersion::oldest(it).is_site));
    sites
        .filter_map(|it| Some((RuleId::parse(&it.id)?, (WallTime(it.created_ms), level(it)?))))
        .collect()
}

fn level(stored: &FetchedRule) -> Option<SettingsLevel> {
    SettingsLevel::with_secrets(&stored.id, stored.data.as_ref()?)
}
