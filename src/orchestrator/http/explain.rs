//! GET /v1/explain: what the rules of the ledger do with a request.
//!
//! The explanation comes from the same code that nodes use. Only nodes choose targets, so the
//! orchestrator adds where each region has sent the rule's recent requests.

use std::cmp::Reverse;
use std::mem::discriminant;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use tokio::sync::Semaphore;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::explain::{ActiveRules, Explain, ExplainedRequest};
use tradewind_control::port::problem;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::reports::traffic::share;
use tradewind_model::rule::{NodeSelector, Rule, TargetAddress};
use tradewind_model::text::plural::plural;
use tradewind_monitor::fleet::followers::Follower;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::problems::relay_problems::relay_problems_of_rule;
use tradewind_rules::documents::explanation::{
    ExplanationDocument, RegionFlows, RelayProblemEntry, TargetShare,
};
use tradewind_rules::documents::pools::pool_targets;
use tradewind_rules::documents::rollout_proto::rollout_of;

use crate::fleet::state::{FleetState, relay_regions};
use crate::records::LedgerRecords;

#[derive(Clone)]
pub(crate) struct Explainer {
    records: ErasedArc<LedgerRecords>,
    fleet: ErasedArc<FleetState>,
    explain: Option<Explain>,
    /// Admits one request at a time, because each explanation reads all rules.
    turn: Arc<Semaphore>,
}

impl Explainer {
    pub(crate) fn new(
        records: ErasedArc<LedgerRecords>,
        fleet: ErasedArc<FleetState>,
        explain: Option<Explain>,
    ) -> Explainer {
        Explainer { records, fleet, explain, turn: Arc::new(Semaphore::new(1)) }
    }
}

pub(crate) async fn explain(
    State(explainer): State<Explainer>,
    RawQuery(query): RawQuery,
) -> Response {
    let Some(explain) = explainer.explain else {
        let detail = "this orchestrator cannot explain requests; query a node instead";
        return problem::response(StatusCode::NOT_FOUND, "not_found", detail);
    };

    // Wait until no other explanation is running. This cannot fail, because the semaphore is never
    // closed.
    let _turn = explainer.turn.acquire().await;

    let records = explainer.records.clone();
    let fleet = explainer.fleet.clone();
    let respond = move || {
        let ledger = records.view().ledger.clone();
        match explain(&query.unwrap_or_default(), &ledger, &records.pools.of(&ledger)) {
            Ok(found) => problem::json(StatusCode::OK, &json!(with_fleet(found, &ledger, &fleet))),
            Err(detail) => problem::bad_query(&detail),
        }
    };

    match tokio::task::spawn_blocking(respond).await {
        Ok(response) => response,
        Err(_) => {
            let detail = "failed to read the rules";
            problem::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail)
        }
    }
}

/// Completes an explanation with the state of the fleet: rejected versions, relay problems and
/// recent traffic.
fn with_fleet(found: ExplainedRequest, ledger: &Ledger, fleet: &FleetState) -> ExplanationDocument {
    let ExplainedRequest { document: mut explained, rule, involved, active } = found;

    for id in &involved {
        explained.notes.extend(differences_between_nodes(ledger, &active, id));
        if let rejecting @ 1.. = rejecting(ledger, fleet, id) {
            let nodes = plural(rejecting, "node");
            explained.notes.push(format!(
                "this version of `{id}` is rejected by {nodes}; see `tradewind status`"
            ));
        }
    }

    let route = rule.as_ref().and_then(|id| active.get_key_value(id));
    let rejecting = rule.as_ref().map_or(0, |rule| rejecting(ledger, fleet, rule));
    if rejecting > 0 {
        let nodes = plural(rejecting, "node");
        explained.why +=
            &format!(", but this version is rejected by {nodes}; see `tradewind status`");
    }

    let relays = route.map_or_else(Vec::new, |(id, rule)| relay_problems(fleet, id, rule));
    let shown =
        |it: Finding| RelayProblemEntry { text: it.text(), region: it.region, next: it.next };
    explained.relay_problems = Some(relays.into_iter().map(shown).collect());

    explained.regions =
        Some(route.map_or_else(Vec::new, |(id, rule)| regions(ledger, fleet, id, rule)));
    explained.pool_targets = Some(route.map_or_else(Vec::new, |(_, rule)| pool_targets(rule)));
    explained
}

/// Returns a note if the explanation of a rule or site does not hold at every node.
fn differences_between_nodes(ledger: &Ledger, active: &ActiveRules, id: &RuleId) -> Option<String> {
    let why = if ledger.record(id)?.body.data().and_then(rollout_of).is_some() {
        "is in a rollout, so its version differs between nodes"
    } else if active.get(id)?.nodes != NodeSelector::default() {
        "applies only to the nodes selected by its `nodes` field"
    } else if has_rivals_at_home(active, id) {
        "is overridden in regions where another matching rule for this host has its `home`"
    } else {
        return None;
    };
    Some(format!("`{id}` {why}. Query a specific node with `tradewind explain URL --node NAME`"))
}

/// Whether a rule with a different `home` shares a host with rule `id`, and so may take precedence
/// in its own region.
fn has_rivals_at_home(active: &ActiveRules, id: &RuleId) -> bool {
    let Some(own) = active.get(id) else { return false };
    active.values().any(|other| {
        own.home.is_some()
            && other.home.is_some()
            && other.home != own.home
            && (other.hosts == own.hosts || other.hosts.iter().any(|it| own.hosts.contains(it)))
            && discriminant(&other.action) == discriminant(&own.action)
    })
}

/// Returns the problems that nodes report about the relays to a rule's targets.
fn relay_problems(fleet: &FleetState, id: &RuleId, rule: &Rule) -> Vec<Finding> {
    let traffic = fleet.traffic();
    let followers = fleet.followers();
    relay_problems_of_rule(&traffic, &relay_regions(&followers), id, rule, fleet.clock.now())
}

/// Counts the nodes that have rejected the newest version of a rule.
fn rejecting(ledger: &Ledger, fleet: &FleetState, rule: &RuleId) -> usize {
    let Some(revision) = ledger.record(rule).map(|record| record.revision) else { return 0 };
    let followers = fleet.followers();
    let rejects = |follower: &&Follower| {
        follower.rejects(ledger, revision).any(|rejected| rejected.id == *rule)
    };
    followers.iter().filter(rejects).count()
}

/// A target, the number of attempts sent to it, and their median latency.
type Flow<'a> = (&'a TargetAddress, u64, Option<f64>);

/// Returns, for each region, how its nodes have recently spread a rule's requests over the targets.
fn regions(ledger: &Ledger, fleet: &FleetState, id: &RuleId, rule: &Rule) -> Vec<RegionFlows> {
    let version = ledger.record(id).map(|record| record.version);
    let flows = fleet.traffic().recent_flows(id, fleet.clock.now());

    // The flows are sorted by region, so the flows of one region are adjacent.
    let mut regions: Vec<(String, Vec<Flow<'_>>)> = Vec::new();
    let flows = flows.into_iter().filter(|((_, target_key), _)| target_key.version == version);
    for ((region, target_key), (attempts, latencies)) in flows {
        if let Some(target) = rule.target_at(target_key.number) {
            let flow = (&target.address, attempts.total(), latencies.quantile(0.5));
            match regions.last_mut().filter(|(last, _)| *last == region) {
                Some((_, flows)) => flows.push(flow),
                None => regions.push((region, vec![flow])),
            }
        }
    }

    regions.into_iter().map(|(region, flows)| region_flows(region, flows)).collect()
}

/// Computes each target's share of a region's attempts, and lists the busiest target first.
fn region_flows(region: String, mut flows: Vec<Flow<'_>>) -> RegionFlows {
    flows.sort_by_key(|(_, attempts, _)| Reverse(*attempts));
    let total = flows.iter().map(|(_, attempts, _)| attempts).sum();

    let targets = flows.into_iter().map(|(address, attempts, latency)| TargetShare {
        url: address.to_string(),
        share: share(attempts, total),
        latency_ms: latency,
    });
    RegionFlows { region, targets: targets.collect() }
}
