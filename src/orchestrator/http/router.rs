//! The router of the orchestrator's HTTP port: health, metrics, the fleet as JSON, and the
//! dashboard.
//!
//! Only a purge has a request body. Invariant: if a token is configured, every endpoint requires
//! it, except for the dashboard, health, the version and the OpenAPI description.

use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use http_body::Body as _;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tradewind_control::messages::fleet::messages::NodePage;
use tradewind_control::port::access::{PortAccess, head_of, refused};
use tradewind_control::port::caller::{Caller, ControlPort};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::{exposition, openapi, page, problem};
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::record::Record;
use tradewind_model::release;
use tradewind_model::release::VERSION;
use tradewind_rules::documents::document::rollout_json;
use tradewind_rules::documents::rollout_proto::rollout_of;
use tradewind_rules::documents::secrets::hide_json;
use tradewind_rules::documents::unknown_fields::complete_rule_json;

use super::explain::{Explainer, explain};
use super::{dashboard_actions, discovery, metrics, purges};
use crate::fleet::document_cache::DocumentReader;
use crate::fleet_document;
use crate::service::fleet;
use crate::shared::OrchestratorContext;

#[derive(Clone)]
struct RouterState {
    shared: ErasedArc<OrchestratorContext>,
    access: PortAccess,
}

pub(crate) fn router(shared: ErasedArc<OrchestratorContext>, access: PortAccess) -> Router {
    let documented = shared.clone();
    let page = page::router(
        access.clone(),
        Arc::new(move |selection| {
            fleet_document::text(&documented, DocumentReader::Dashboard, selection)
        }),
    );
    let explainer = Explainer::new(shared.records.clone(), shared.fleet.clone(), shared.explain);
    let actions = dashboard_actions::router(shared.clone());
    let site = RouterState { shared, access };

    // Register the endpoints that require a token.
    let guarded = Router::new()
        .route("/metrics", get(scrape))
        .route("/v1/rules", get(rules))
        .route("/v1/nodes", get(nodes))
        .route("/v1/scrape-targets", get(discovery::scrape_targets).with_state(site.shared.clone()))
        .route("/v1/propagation", get(propagation))
        .route("/v1/explain", get(explain).with_state(explainer))
        .route("/v1/purge", post(purges::purge).with_state(site.shared.clone()))
        .route("/v1/purges", get(purges::list).with_state(site.shared.clone()))
        .merge(actions)
        .route_layer(middleware::from_fn_with_state(site.clone(), require_token));

    // Add the public endpoints and the dashboard.
    Router::new()
        // Health checks also accept OPTIONS, which is HAProxy's default method.
        .route("/livez", get(live).options(live))
        .route("/readyz", get(ready).options(ready))
        .route("/healthz", get(ready).options(ready))
        .route("/version", get(version))
        .route("/openapi.json", get(async || openapi::response(ControlPort::Orchestrator)))
        .merge(guarded)
        .fallback(not_found)
        .method_not_allowed_fallback(problem::method_not_allowed)
        .layer(middleware::from_fn_with_state(site.clone(), check_host_and_body))
        .with_state(site)
        .merge(page)
}

async fn not_found(uri: Uri) -> Response {
    let detail = format!(
        "endpoint {} not found; to write rules, use the gRPC API or POST /v1/configuration/ID on \
         a node",
        uri.path()
    );
    problem::no_endpoint(ControlPort::Orchestrator, "not_found", &detail)
}

async fn require_token(
    State(site): State<RouterState>,
    mut request: Request,
    next: Next,
) -> Response {
    match site.access.require_token(&request) {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            site.access.end_with_credential(head_of(&request), next.run(request).await)
        }
        Err(problem) => refused(&problem),
    }
}

/// Checks the `Host` of a request, and refuses an unexpected body without reading it.
async fn check_host_and_body(
    State(site): State<RouterState>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(problem) = site.access.check_host(&request) {
        return refused(&problem);
    }

    let is_purge = request.method() == http::Method::POST && request.uri().path() == "/v1/purge";
    if is_purge || request.body().is_end_stream() {
        return next.run(request).await;
    }

    let mut refused = if ControlPort::Orchestrator.serves(request.method(), request.uri().path()) {
        let detail = "only POST /v1/purge accepts a request body on this port";
        problem::response(StatusCode::PAYLOAD_TOO_LARGE, "too_large", detail)
    } else {
        // Let the router refuse the request, because its error says whether the path or the method
        // is wrong.
        next.run(request).await
    };

    // Closing the connection keeps the unread body from being parsed as the next request.
    refused.headers_mut().insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    refused
}

async fn live() -> &'static str {
    "ok\n"
}

async fn ready(State(site): State<RouterState>) -> Response {
    match &site.shared.records.view().fence {
        _ if site.shared.stopping.is_cancelled() => {
            (StatusCode::SERVICE_UNAVAILABLE, "shutting down\n").into_response()
        }
        Some(fence) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not accepting writes: {fence}\n"))
                .into_response()
        }
        None => "ok\n".into_response(),
    }
}

async fn version(State(site): State<RouterState>) -> Response {
    let cluster = site.shared.cluster.id.to_string();
    let body = json!({
        "version": VERSION,
        "commit": release::commit_of(site.shared.release),
        "role": "orchestrator",
        "cluster": cluster,
        "name": site.shared.cluster.name,
        "key": site.shared.cluster.keys.key.public().to_string(),
    });
    axum::Json(body).into_response()
}

async fn scrape(State(site): State<RouterState>, headers: header::HeaderMap) -> Response {
    let Ok(text) = tokio::task::spawn_blocking(move || metrics::text(&site.shared)).await else {
        return problem::response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "failed to collect metrics",
        );
    };
    exposition::response(&headers, exposition::DefaultFormat::OpenMetrics, text)
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RulesQuery {
    prefix: String,
    after: String,
    limit: Option<usize>,
}

async fn rules(
    State(site): State<RouterState>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<RulesQuery>, axum::extract::rejection::QueryRejection>,
) -> Response {
    let Ok(Query(query)) = query else {
        return problem::bad_query(
            "invalid query: supported parameters are prefix, after and limit",
        );
    };

    let limit = query.limit.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let view = site.shared.records.view();
    let live = view.ledger.records_from(&query.after, &query.prefix);
    let mut live = live.filter(|record| record.is_live_rule());

    let mut shown = Map::new();
    let mut last = None;
    for record in live.by_ref().take(limit) {
        shown.insert(record.id.to_string(), rule_json(record, &caller));
        last = Some(record.id.to_string());
    }

    // If more rules follow, the last id is the cursor for the next page.
    let next = live.next().and(last);
    let position = view.ledger.position();
    axum::Json(json!({
        "epoch": position.epoch.0,
        "revision": position.revision.0,
        "count": view.ledger.live_count(),
        "rules": Value::Object(shown),
        "next": next,
    }))
    .into_response()
}

/// Describes a rule, hiding what the caller may not see.
fn rule_json(record: &Record, caller: &Caller) -> Value {
    let data = record.body.data().and_then(|data| complete_rule_json(data));
    let mut rule = json!({
        "version": record.version.get(),
        "revision": record.revision.0,
        "createdMs": record.created.0,
        "changedMs": record.changed.0,
        "data": data,
    });

    if let Some(rollout) = record.body.data().and_then(rollout_of) {
        rule["rollout"] = rollout_json(&rollout);
    }
    if record.body.data().is_some_and(|data| !caller.sees(record.id.as_str(), data)) {
        hide_json(&mut rule);
    }
    rule
}

async fn nodes(State(site): State<RouterState>) -> Response {
    let shared = site.shared.clone();
    let list = move || fleet::nodes(&shared, &NodePage::ALL, None, None);
    let Ok(table) = tokio::task::spawn_blocking(list).await else {
        return problem::response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "failed to list nodes",
        );
    };

    let position = site.shared.records.view().ledger.position();
    let has_tls = site.shared.cluster.authority.is_some();

    let mut rows = Vec::new();
    for node in &table.nodes {
        let report = node.report.as_ref();
        let active = report.and_then(|report| report.active.as_ref());
        rows.push(json!({
            "node": node.node,
            "region": node.region,
            "labels": node.labels,
            "trafficAddresses": node.traffic_addresses,
            "peerAddress": node.peer_address,
            "url": PeerAddr::parse(&node.peer_address).map(|peer| peer.url(has_tls)),
            "programVersion": node.program_version,
            "connected": node.connected,
            "lastSeenMsAgo": node.last_seen_ms_ago,
            "behindMs": node.behind_ms,
            "activeRevision": active.map(|active| active.revision),
            "activeEpoch": active.map(|active| active.epoch),
            "feed": report.map(|report| report.feed.clone()),
            "path": report.map(|report| report.path.clone()),
            "overrides": report.map(|report| report.overrides),
            "rejected": report.map(|report| report.rejected.len()),
            "alarm": report.map(|report| report.alarm.clone()),
            "draining": report.map(|report| report.draining),
            "state": node.state,
            "detail": node.detail,
            "next": node.next,
        }));
    }

    axum::Json(json!({
        "epoch": position.epoch.0,
        "revision": position.revision.0,
        "fenced": table.fenced,
        "nodes": rows,
    }))
    .into_response()
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PropagationQuery {
    rule: String,
    revision: u64,
}

async fn propagation(
    State(site): State<RouterState>,
    query: Result<Query<PropagationQuery>, axum::extract::rejection::QueryRejection>,
) -> Response {
    let Ok(Query(query)) = query else {
        return problem::bad_query("invalid query: supported parameters are rule and revision");
    };

    let spread = match fleet::propagation(
        &site.shared.records,
        &site.shared.fleet,
        query.revision,
        &query.rule,
    ) {
        Ok(spread) => spread,
        Err(status) if status.code() == tonic::Code::NotFound => {
            return problem::response(StatusCode::NOT_FOUND, "not_found", status.message());
        }
        Err(status) => return problem::bad_query(status.message()),
    };

    let unreachable = spread.unreachable.iter().map(|node| node.node.clone());
    let rejections = spread.rejections.iter().map(|one| {
        let rejected = one.rejected.as_ref();
        json!({
            "node": one.node,
            "rule": rejected.map(|rejected| rejected.id.clone()),
            "version": rejected.map(|rejected| rejected.version),
            "why": rejected.map(|rejected| rejected.why.clone()),
        })
    });

    axum::Json(json!({
        "epoch": spread.position.as_ref().map(|position| position.epoch),
        "revision": spread.position.as_ref().map(|position| position.revision),
        "connected": spread.connected,
        "reached": spread.reached,
        "rejected": spread.rejected,
        "unreached": spread.unreached,
        "timed": spread.timed,
        "p50Ms": spread.p50_ms,
        "p99Ms": spread.p99_ms,
        "lastMs": spread.last_ms,
        "lastNode": spread.last_node,
        "byStream": spread.by_stream,
        "byPeer": spread.by_peer,
        "waiting": spread.waiting,
        "unreachable": unreachable.collect::<Vec<String>>(),
        "rejections": rejections.collect::<Vec<Value>>(),
    }))
    .into_response()
}

/// The maximum number of rules in one response.
const MAX_PAGE_SIZE: usize = 1_000;
