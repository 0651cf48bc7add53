//! GET /v1/explain: what the rules of the ledger do with a request.
//!
//! It activates the rules of the request's host in a routing table of its own, which serves no
//! traffic, and explains with the same code as a node. Nodes choose the targets, so the orchestrator
//! adds where the last requests of the rule went from each region.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use http::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::control_port::described_request::described_request;
use crate::control_port::explanation::explanation_json;
use crate::control_port::problem;
use crate::engine::followers::Follower;
use crate::engine::problems::Problem;
use crate::engine::protection::outline::OutlineReader;
use crate::engine::relay_problems::relay_problems_of_rule;
use crate::model::ids::RuleId;
use crate::model::ledger::Ledger;
use crate::model::plural::plural;
use crate::model::record::Record;
use crate::model::rule::{NodeSelector, TargetAddress};
use crate::model::traffic::share;
use crate::orchestrator::fleet::state::{FleetState, relay_regions};
use crate::orchestrator::records::Records;
use crate::proxy::phases::explain::explanation::Explanation;
use crate::proxy::phases::explain::{self, request::host_of};
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::routes::sites::Routes;
use crate::proxy::routes::table::{RouteChange, RoutesState};
use crate::routing::pools::Pools;
use crate::wire::rules::combined_settings::Level;
use crate::wire::rules::document::{decode_rule_data, may_be_for_host};
use crate::wire::rules::pools::{is_pool, pool_targets_json};
use crate::wire::rules::protection::StoredRules;
use crate::wire::rules::rollout_proto::rollout_of;

/// What the endpoint needs.
#[derive(Clone)]
pub(crate) struct Explainer {
    records: Arc<Records>,
    fleet: Arc<FleetState>,
    /// Each request reads all rules: one at a time.
    turn: Arc<Semaphore>,
}

impl Explainer {
    pub(crate) fn new(records: Arc<Records>, fleet: Arc<FleetState>) -> Explainer {
        Explainer { records, fleet, turn: Arc::new(Semaphore::new(1)) }
    }
}

pub(crate) async fn explain(
    State(explainer): State<Explainer>,
    RawQuery(query): RawQuery,
) -> Response {
    let request = match described_request(query.as_deref().unwrap_or_default()) {
        Ok(request) => request,
        Err(detail) => return problem::bad_query(&detail),
    };
    // The semaphore is never closed.
    let _turn = explainer.turn.acquire().await;
    let (records, fleet) = (explainer.records.clone(), explainer.fleet.clone());
    match tokio::task::spawn_blocking(move || from_fleet(&records, &fleet, &request)).await {
        Ok(explained) => problem::json(StatusCode::OK, &explained),
        Err(_) => {
            let detail = "the rules could not be read";
            problem::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
        }
    }
}

/// The rule of a request, with what the nodes do with it.
fn from_fleet(records: &Records, fleet: &FleetState, request: &Request<()>) -> Value {
    let ledger = records.view().ledger.clone();
    let pools = records.pools.of(&ledger);
    let routes = routes_for(&ledger, &pools, &host_of(request).unwrap_or_default());
    let mut found = explain::explain(&routes, request, None);
    let mut notes = Vec::new();
    for id in involved(&found) {
        notes.extend(differences_between_nodes(&ledger, &routes, id));
        if let rejecting @ 1.. = rejecting(records, fleet, id) {
            let nodes = plural(rejecting, "node");
            notes.push(format!(
                "this version of `{id}` is rejected by {nodes}: see `tradewind status`"
            ));
        }
    }
    found.trace.notes.extend(notes);
    let mut explained =
        explanation_json(&found, |id| Level::of(id, ledger.record(id)?.body.data()?));
    let route = found.rule.as_ref().and_then(|id| routes.route(id));
    let rule = found.rule;
    let rejecting = rule.as_ref().map_or(0, |rule| rejecting(records, fleet, rule));
    if let (Some(why), 1..) = (explained["why"].as_str(), rejecting) {
        let nodes = plural(rejecting, "node");
        let why = format!("{why}; but this version is rejected by {nodes}: see `tradewind status`");
        explained["why"] = why.into();
    }
    let relays = route.map_or_else(Vec::new, |route| relay_problems(fleet, route));
    let shown = |it: &Problem| json!({ "region": it.region, "text": it.text, "next": it.next });
    explained["relayProblems"] = relays.iter().map(shown).collect();
    explained["regions"] = route.map_or_else(|| json!([]), |route| regions(fleet, route));
    explained["poolTargets"] =
        route.map_or_else(|| json!([]), |route| pool_targets_json(&route.rule));
    explained
}

/// The rules and sites that an explanation rests on.
fn involved(found: &Explanation) -> BTreeSet<&RuleId> {
    found.rule.iter().chain(&found.sites).chain(&found.protecting).collect()
}

/// Why some nodes do not use a rule or site as it is explained here.
fn differences_between_nodes(ledger: &Ledger, routes: &Routes, id: &RuleId) -> Option<String> {
    let why = if ledger.record(id)?.body.data().and_then(rollout_of).is_some() {
        "is in a rollout, so nodes use different versions of it"
    } else if routes.route(id)?.rule.nodes != NodeSelector::default() {
        "applies only at the nodes that its `nodes` selects"
    } else if has_rivals_at_home(routes, id) {
        "is not used in a region that is the `home` of another matching rule for this host"
    } else {
        return None;
    };
    Some(format!("`{id}` {why}. Ask one node with `tradewind explain URL --node NAME`"))
}

/// Whether another rule has one of its hosts, and may take precedence in its own region.
fn has_rivals_at_home(routes: &Routes, id: &RuleId) -> bool {
    let Some(own) = routes.route(id).map(|route| &route.rule) else { return false };
    routes.routes().map(|route| &route.rule).any(|other| {
        own.home.is_some()
            && other.home.is_some()
            && other.home != own.home
            && (other.hosts == own.hosts || other.hosts.iter().any(|it| own.hosts.contains(it)))
            && discriminant(&other.action) == discriminant(&own.action)
    })
}

/// What nodes report about the relays that lead to the targets of a rule.
fn relay_problems(fleet: &FleetState, route: &ActiveRoute) -> Vec<Problem> {
    let ActiveRoute { id, rule, .. } = route;
    let (traffic, followers) = (fleet.traffic(), fleet.followers());
    relay_problems_of_rule(&traffic, &relay_regions(&followers), id, rule, fleet.clock.now())
}

/// How many nodes do not have the newest version of a rule in force.
fn rejecting(records: &Records, fleet: &FleetState, rule: &RuleId) -> usize {
    let ledger = records.view().ledger.clone();
    let Some(revision) = ledger.record(rule).map(|record| record.revision) else { return 0 };
    let followers = fleet.followers();
    let rejects = |follower: &&Follower| {
        follower.rejects(&ledger, revision).any(|rejected| rejected.id == *rule)
    };
    followers.iter().filter(rejects).count()
}

/// Attempts at a target, and their median latency.
type Flow<'a> = (&'a TargetAddress, u64, Option<f64>);

/// Where requests of a rule go, by the region of the nodes.
fn regions(fleet: &FleetState, route: &ActiveRoute) -> Value {
    let (sums, _) = fleet.traffic().recent(fleet.clock.now());
    // The sums are in the order of the regions.
    let mut regions: Vec<(String, Vec<Flow<'_>>)> = Vec::new();
    let flows = sums
        .flows
        .into_iter()
        .filter(|((_, place), _)| place.rule == route.id && place.version == route.payload.version);
    for ((region, place), (attempts, latencies)) in flows {
        if let Some(target) = route.rule.target_at(place.place) {
            let flow = (&target.address, attempts.total(), latencies.quantile(0.5));
            match regions.last_mut().filter(|(last, _)| *last == region) {
                Some((_, flows)) => flows.push(flow),
                None => regions.push((region, vec![flow])),
            }
        }
    }
    let listed = regions.into_iter().map(|(region, mut targets)| {
        targets.sort_by_key(|(_, attempts, _)| Reverse(*attempts));
        let total = targets.iter().map(|(_, attempts, _)| attempts).sum();
        let targets = targets.into_iter().map(|(address, attempts, latency)| {
            json!({
                "url": address.to_string(),
                "share": share(attempts, total),
                "latencyMs": latency,
            })
        });
        json!({ "region": region, "targets": targets.collect::<Vec<_>>() })
    });
    listed.collect()
}

/// The rules that may be for a host, those of their auth services and their pools, as a node activates
/// them. Nothing probes their targets or loads their password files.
fn routes_for(ledger: &Ledger, pools: &Pools, host: &str) -> Arc<Routes> {
    let mut ids = BTreeSet::new();
    for record in ledger.records().filter(|record| record.is_live_rule()) {
        let Some(data) =
            record.body.data().filter(|data| !is_pool(data) && may_be_for_host(data, host))
        else {
            continue;
        };
        ids.insert(record.id.clone());
        if StoredRules.protects(data) {
            ids.extend(StoredRules.outline(data).into_iter().flat_map(|rule| rule.auth_rules));
        }
    }
    let change = |record: &Record| {
        let rule = Some(Arc::new(decode_rule_data(record.body.data()?).ok()?));
        let (id, created) = (record.id.clone(), record.created);
        Some(RouteChange { id, version: Some(record.version), rule, created })
    };
    let mut changes: Vec<RouteChange> =
        ids.iter().filter_map(|id| change(ledger.record(id)?)).collect();
    let used = changes.iter().flat_map(|change| &change.rule).flat_map(|rule| rule.pool_names());
    let adding: BTreeSet<&RuleId> =
        used.flat_map(|name| pools.sources(name)).map(|(id, _)| id).collect();
    let adding: Vec<RouteChange> =
        adding.into_iter().filter_map(|id| change(ledger.record(id)?)).collect();
    changes.extend(adding);
    let mut state = RoutesState::new(Arc::default());
    state.set_cluster(Some(ledger.head().cluster));
    // Nodes reject a rule whose expressions cannot be compiled, too.
    state.apply(changes);
    state.publish();
    state.published().load_full()
}
