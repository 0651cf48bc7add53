//! GET /v1/explain: which rule takes a request, from the ledger.
//!
//! Nodes choose the targets: `GET /v1/explain` at a node shows them. Here, it is where the last
//! requests of the rule went from each region.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use http::{Request, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::control_port::described_request::{described_request, rejected_json};
use crate::control_port::problem;
use crate::engine::followers::Follower;
use crate::engine::problems::Problem;
use crate::engine::relay_problems::relay_problems_of_rule;
use crate::model::ids::RuleId;
use crate::model::ledger::Ledger;
use crate::model::plural::plural;
use crate::model::rule::TargetAddress;
use crate::model::traffic::share;
use crate::orchestrator::fleet::state::{FleetState, relay_regions};
use crate::orchestrator::records::Records;
use crate::proxy::phases::explain::{Found, find, host_of};
use crate::routing::table::{Route, Table};
use crate::wire::rules::combined_settings::{Level, combined, settings_json};
use crate::wire::rules::document::{decode_rule_data, may_be_for_host};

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
    let mut explained = from_ledger(&ledger, request);
    let rule = explained["rule"].as_str().and_then(RuleId::parse);
    let rejecting = rule.as_ref().map_or(0, |rule| rejecting(records, fleet, rule));
    if let (Some(why), 1..) = (explained["why"].as_str(), rejecting) {
        let nodes = plural(rejecting, "node");
        let why = format!("{why}; but this version is rejected by {nodes}: see `tradewind status`");
        explained["why"] = why.into();
    }
    let relays = rule.as_ref().map_or_else(Vec::new, |rule| relay_problems(&ledger, fleet, rule));
    let shown = |it: &Problem| json!({ "region": it.region, "text": it.text, "next": it.next });
    explained["relayProblems"] = relays.iter().map(shown).collect();
    explained["regions"] = rule.map_or_else(|| json!([]), |rule| regions(records, fleet, &rule));
    explained
}

/// What nodes report about the relays that lead to the targets of a rule.
fn relay_problems(ledger: &Ledger, fleet: &FleetState, id: &RuleId) -> Vec<Problem> {
    let rule = ledger.record(id).and_then(|record| decode_rule_data(record.body.data()?).ok());
    let Some(rule) = rule else { return Vec::new() };
    let (traffic, followers) = (fleet.traffic(), fleet.followers());
    relay_problems_of_rule(&traffic, &relay_regions(&followers), id, &rule, fleet.clock.now())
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
fn regions(records: &Records, fleet: &FleetState, rule: &RuleId) -> Value {
    let view = records.view();
    let record = view.ledger.record(rule);
    let decoded = record.and_then(|record| decode_rule_data(record.body.data()?).ok());
    let (Some(record), Some(decoded)) = (record, decoded) else { return json!([]) };
    let (sums, _) = fleet.traffic().recent(records.clock.now());
    // The sums are in the order of the regions.
    let mut regions: Vec<(String, Vec<Flow<'_>>)> = Vec::new();
    let flows = sums
        .flows
        .into_iter()
        .filter(|((_, place), _)| place.rule == *rule && place.version == Some(record.version));
    for ((region, place), (attempts, latencies)) in flows {
        let place = usize::try_from(place.place).unwrap_or(usize::MAX);
        if let Some(target) = decoded.targets().get(place) {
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

fn from_ledger(ledger: &Ledger, request: &Request<()>) -> Value {
    let found = host_of(request).and_then(|host| {
        let rules = rules_for(ledger, &host);
        let sites = rules.sites(&host).into_iter().map(|site| site.id.clone()).collect();
        Ok((find(&rules, request)?, sites))
    });
    let (Found { rule, rejected }, sites): (_, Vec<RuleId>) = match found {
        Ok(found) => found,
        Err(why) => {
            let why = format!("rejected before a rule is looked up, {why}: 400");
            return json!({ "rule": null, "why": why, "rejected": [] });
        }
    };
    let version = rule.as_ref().and_then(|id| ledger.record(id)).map(|record| record.version.get());
    let why = match &rule {
        Some(_) => "the first match by host, path, method, scheme, headers, query and age",
        None => "no rule matches this request: 404",
    };
    json!({
        "rule": rule.as_ref().map(|id| id.to_string()),
        "version": version,
        "why": why,
        "rejected": rejected_json(&rejected),
        "sites": sites.iter().map(RuleId::as_str).collect::<Vec<_>>(),
        "settings": settings(ledger, rule.as_ref(), &sites),
    })
}

/// What applies to the request, and which rule or site says it; empty without a site.
fn settings(ledger: &Ledger, rule: Option<&RuleId>, sites: &[RuleId]) -> Value {
    let level = |id: &RuleId| Level::of(id, ledger.record(id)?.body.data()?);
    let levels = rule.into_iter().chain(sites).filter(|_| !sites.is_empty()).filter_map(level);
    settings_json(&combined(&levels.collect::<Vec<_>>()))
}

/// The rules that may be for a host, in the order of nodes.
fn rules_for(ledger: &Ledger, host: &str) -> Table<()> {
    let mut table = Table::new(rand::random());
    for record in ledger.records_from("", "") {
        let data = record.body.data().filter(|data| may_be_for_host(data, host));
        let Some(Ok(rule)) = data.map(|data| decode_rule_data(data)) else { continue };
        // Nodes reject a rule whose expressions cannot be compiled, too.
        if let Ok(route) = Route::compile(record.id.clone(), Arc::new(rule), record.created, |_| ())
        {
            table.insert(Arc::new(route));
        }
    }
    table
}
