//! Explains how the rules of a ledger would route a request. An orchestrator uses this code,
//! because it has no route table of its own.
//!
//! The rules for the request's host are activated in a temporary route table that serves no
//! traffic.

use std::collections::BTreeSet;
use std::sync::Arc;

use tradewind_control::port::explain::ExplainedRequest;
use tradewind_matching::pools::Pools;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_proxy::phases::explain;
use tradewind_proxy::phases::explain::described_request::described_request;
use tradewind_proxy::phases::explain::json::explanation_document;
use tradewind_proxy::phases::explain::request::host_of;
use tradewind_proxy::routes::route_targets::RouteTargets;
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::routes::table::{RouteChange, RoutesState};
use tradewind_rules::documents::combined_settings::SettingsLevel;
use tradewind_rules::documents::document::{decode_rule_data, may_be_for_host};
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::version::RuleVersion;

/// Implements [`Explain`](tradewind_control::port::explain::Explain).
pub fn explain_ledger(
    query: &str,
    ledger: &Ledger,
    pools: &Pools,
) -> Result<ExplainedRequest, String> {
    let request = described_request(query)?;
    let routes = routes_for(ledger, pools, &host_of(&request).unwrap_or_default());
    let found = explain::explain(&routes, &request, None);

    let involved: BTreeSet<RuleId> = found
        .rule
        .iter()
        .chain(&found.internal_rule)
        .chain(&found.sites)
        .chain(&found.protecting)
        .cloned()
        .collect();
    let active =
        routes.routes().map(|route| (route.id.clone(), route.rule_with_targets())).collect();
    let document =
        explanation_document(&found, |id| SettingsLevel::of(id, ledger.record(id)?.body.data()?));
    Ok(ExplainedRequest { document, rule: found.internal_rule.or(found.rule), involved, active })
}

/// Builds a route table from the rules that may match `host`, and from the other rules and pools
/// that they use. No targets are probed, and no password files are loaded.
fn routes_for(ledger: &Ledger, pools: &Pools, host: &str) -> Arc<Routes> {
    // Select the rules that may match the host, and the rules that their filters name.
    let mut ids = BTreeSet::new();
    for record in ledger.records().filter(|record| record.is_live_rule()) {
        let Some(data) = record
            .body
            .data()
            .filter(|data| !RuleVersion::oldest(data).is_pool && may_be_for_host(data, host))
        else {
            continue;
        };

        ids.insert(record.id.clone());
        let used = NamedHosts::of(&RuleVersion::oldest(data)).used;
        ids.extend(used.iter().filter_map(|(_, id)| RuleId::parse(id)));
    }

    // Decode the selected rules.
    let change = |record: &Record| {
        let rule = Some(Arc::new(decode_rule_data(record.body.data()?).ok()?));
        Some(RouteChange {
            id: record.id.clone(),
            version: Some(record.version),
            rule,
            created: record.created,
        })
    };
    let mut changes: Vec<RouteChange> =
        ids.iter().filter_map(|id| change(ledger.record(id)?)).collect();

    // Add the pool rules that supply their targets.
    let used = changes.iter().flat_map(|change| &change.rule).flat_map(|rule| rule.pool_names());
    let adding: BTreeSet<&RuleId> =
        used.flat_map(|name| pools.sources(name)).map(|(id, _)| id).collect();
    let adding: Vec<RouteChange> =
        adding.into_iter().filter_map(|id| change(ledger.record(id)?)).collect();
    changes.extend(adding);

    let mut state = RoutesState::new(Arc::default());
    state.set_cluster(Some(ledger.head().cluster));
    // Rules whose expressions cannot be compiled are left out, as they would be at a node.
    state.apply(changes);
    state.publish();
    state.published().load_full()
}
