//! GET /v1/explain: which rule and which targets a request would get, and why.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};

use super::state::PeerState;
use crate::control_port::described_request::{described_request, rejected_json};
use crate::control_port::problem;
use crate::model::ids::RuleId;
use crate::model::latency::AddressLatency;
use crate::model::relay_problem::{RelayFault, RelayProblem, RelayStatus};
use crate::proxy::phases::explain::{self as routes, ExplainedTarget};
use crate::routing::explain::Explained;
use crate::wire::rules::combined_settings::{Level, combined, settings_json};

/// `?method=GET&url=http://shop.example/api&header=x-beta:%201`.
pub(super) async fn explain(
    State(server): State<Arc<PeerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let request = match described_request(query.as_deref().unwrap_or_default()) {
        Ok(request) => request,
        Err(detail) => return bad(&detail),
    };
    let table = server.published.load_full();
    let explained = routes::explain(&table, &request, server.clock.now());
    let found = server.make(|| routes::find(&table, &request)).await;
    let rejected = found.map_or_else(|_| json!([]), |found| rejected_json(&found.rejected));
    let found = match explained {
        Ok(Some(found)) => found,
        Ok(None) => return no_rule("no rule matches this request: 404", rejected),
        Err(why) => {
            return no_rule(&format!("rejected before a rule is looked up, {why}: 400"), rejected);
        }
    };
    let mut targets: Vec<&ExplainedTarget> = found.targets.iter().collect();
    targets.sort_by(|a, b| a.now.cost.total.total_cmp(&b.now.cost.total));
    let out = sets_out(&targets);
    let relay_problems = relay_problems(&server, &found);
    let mut body = json!({
        "node": server.node.as_str(),
        "rule": found.rule.as_str(),
        "version": found.version.map(|version| version.get()),
        "alternative": found.alternative,
        "action": "targets",
        "why": "the first match by host, path, method, scheme, headers, query and age",
        "rejected": rejected,
        "sites": found.sites.iter().map(RuleId::as_str).collect::<Vec<_>>(),
        "protectedBy": found.protecting.iter().map(RuleId::as_str).collect::<Vec<_>>(),
        "settings": settings(&server, &found),
        "setsOut": out,
        "targets": targets.into_iter().map(|it| target_json(&server, &found.rule, it)).collect::<Vec<_>>(),
        "relayProblems": relay_problems,
    });
    if let Some(response) = found.response {
        body["action"] = json!(response.action);
        body["status"] = json!(response.status);
        body["location"] = json!(response.location);
        if response.action == "maintenance" {
            body["why"] = json!("maintenance takes precedence over all other rules of the host");
        }
        if response.action == "ready" {
            body["why"] = json!("a ready rule takes precedence over all other rules");
            let answer = table.route(&found.rule).and_then(|it| table.readiness.answer(&table, it));
            body["notReady"] = json!(answer.map(|answer| answer.cause.as_str()));
        }
        if response.action == "rejected" {
            body["why"] = json!("it would protect the request, and this node rejects it");
        }
    }
    problem::json(StatusCode::OK, &body)
}

/// What applies to the request, and which rule or site says it; empty without a site.
fn settings(server: &PeerState, found: &routes::Explanation) -> Value {
    if found.sites.is_empty() {
        return json!([]);
    }
    let view = server.view.load();
    let level = |id: &RuleId| Level::of(id, view.status.rule_set.effective(id)?.body.data()?);
    let rule = Some(&found.rule).filter(|rule| !found.sites.contains(rule));
    let levels: Vec<Level> = rule.into_iter().chain(&found.sites).filter_map(level).collect();
    settings_json(&combined(&levels))
}

/// The sets without a usable target, whose share the other sets take over.
fn sets_out(targets: &[&ExplainedTarget]) -> BTreeSet<String> {
    let sets = |has_share: bool| {
        let such = targets.iter().filter(move |one| (one.now.share > 0.0) == has_share);
        such.filter_map(|one| one.set.clone())
    };
    let served: BTreeSet<String> = sets(true).collect();
    sets(false).filter(|set| !served.is_empty() && !served.contains(set)).collect()
}

/// The worst problem with the relays of each region in which the rule has targets.
fn relay_problems(server: &PeerState, found: &routes::Explanation) -> Vec<Value> {
    let used = found.targets.iter().filter(|target| target.weight > 0);
    let mut problems: Vec<RelayProblem> =
        used.filter_map(|target| relay_problem(server, &found.rule, target)).collect();
    problems.sort_by(|a, b| (&a.region, a.fault).cmp(&(&b.region, b.fault)));
    problems.dedup_by(|later, first| later.region == first.region);
    let shown = |problem: &RelayProblem| {
        let text = problem.text(server.node.as_str(), &problem.cause());
        json!({ "region": problem.region, "text": text, "next": problem.next_step() })
    };
    problems.iter().map(shown).collect()
}

fn relay_problem(
    server: &PeerState,
    rule: &RuleId,
    target: &ExplainedTarget,
) -> Option<RelayProblem> {
    if target.address.is_reached_from(&server.region) {
        return None;
    }
    server.relay_access().problem(&target.region, rule, target.is_refused_by_relays)
}

fn relay_json(relay: &RelayStatus) -> Value {
    json!({ "node": relay.name.node, "address": relay.name.address, "state": relay.as_str() })
}

fn target_json(server: &PeerState, rule: &RuleId, target: &ExplainedTarget) -> Value {
    let Explained { standing, share, cost, net_ms, in_flight } = target.now;
    let address = |one: &AddressLatency| {
        json!({
            "address": one.address.to_string(),
            "state": one.state,
            "latencyMs": one.latency_ms.map(round),
        })
    };
    let mut json = json!({
        "url": target.address.to_string(),
        "region": target.region,
        "weight": target.weight,
        "set": target.set,
        "share": round(share),
        "state": standing.as_str(),
        "costMs": round(cost.total),
        "estimateMs": round(cost.est),
        "netMs": round(net_ms),
        "svcMs": round(cost.svc),
        "price": round(cost.price),
        "stall": round(cost.stall),
        "errorMs": round(cost.err),
        "inFlight": in_flight,
    });
    if !target.address.is_reached_from(&server.region) {
        json["relays"] = json!(server.relays.count(&target.region));
        json["behindRelayMs"] = json!(target.behind_relay_ms.map(round));
        let relays = server.relay_access().states(&target.region);
        json["relayNodes"] = relays.iter().map(relay_json).collect();
        let fault = relay_problem(server, rule, target).map(|problem| problem.fault);
        json["blockedByRelays"] = json!(fault.is_some_and(RelayFault::blocks_requests));
    }
    if let Some(handicap) = target.handicap {
        json["handicap"] = json!(handicap.to_string());
    }
    if !target.addresses.is_empty() {
        json["addresses"] = target.addresses.iter().map(address).collect();
    }
    json
}

fn round(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

fn no_rule(why: &str, rejected: Value) -> Response {
    problem::json(StatusCode::OK, &json!({ "rule": null, "why": why, "rejected": rejected }))
}

fn bad(detail: &str) -> Response {
    problem::bad_query(detail)
}
