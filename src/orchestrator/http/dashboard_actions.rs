//! The dashboard's endpoints for rule versions, commits, rollbacks and draining nodes. The router
//! also includes the endpoints of `incident`, `problems` and `tap`.
//!
//! These endpoints take all their arguments from the URL, and have no request body.
//! `control/port/access.rs` accepts the dashboard's cookie for them.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::document::rollout_json;
use tradewind_rules::documents::rollout_proto::{rollout_of, without_rollout};
use tradewind_rules::documents::secrets::hide_json;
use tradewind_rules::documents::unknown_fields::complete_rule_json;

use super::{incident, problems, tap};
use crate::fleet_document;
use crate::records::LedgerRecords;
use crate::service::fleet;
use crate::service::permissions::CallerPermissions;
use crate::service::status::is_not_stored;
use crate::shared::OrchestratorContext;
use crate::store::history::HistoryEntry;
use crate::store::recent_changes::Period;

pub(crate) fn router<S: Clone + Send + Sync + 'static>(
    shared: ErasedArc<OrchestratorContext>,
) -> Router<S> {
    Router::new()
        .route("/v1/history", get(history))
        .route("/v1/changes", get(changes))
        .route("/v1/ended-problems", get(problems::ended))
        .route("/v1/silences", post(problems::silence))
        .route("/v1/nodes/{node}/requests", get(tap::requests))
        .route("/v1/nodes/{node}/drain", post(|shared, node| set_draining(shared, node, true)))
        .route("/v1/nodes/{node}/undrain", post(|shared, node| set_draining(shared, node, false)))
        .route("/v1/regions/{region}/drain", post(incident::drain))
        .route("/v1/regions/{region}/undrain", post(incident::undrain))
        .route("/v1/maintenance/{host}/on", post(incident::begin_maintenance))
        .route("/v1/maintenance/{host}/off", post(incident::end_maintenance))
        .route("/v1/revisions/{revision}/rollback", post(incident::undo))
        .route("/v1/rules/{id}/rollback", post(rollback))
        .method_not_allowed_fallback(problem::method_not_allowed)
        .layer(middleware::from_fn(refuse_conditions))
        .with_state(shared)
}

/// Refuses a POST with a header such as `If-Match`, which these endpoints would ignore.
async fn refuse_conditions(request: Request, next: Next) -> Response {
    let ignored = request.headers().keys().find(|name| {
        UNSUPPORTED_HEADERS.iter().any(|ignored| name.as_str() == *ignored)
            && request.method() == Method::POST
    });

    match ignored {
        None => next.run(request).await,
        Some(name) => {
            let detail = format!(
                "this endpoint does not support {name}; for a conditional rollback, use \
                 ?from=VERSION"
            );
            problem::response(StatusCode::BAD_REQUEST, "unsupported_condition", &detail)
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryQuery {
    rule: String,
}

async fn history(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> Response {
    let Some(id) = query.ok().and_then(|Query(query)| RuleId::parse(&query.rule)) else {
        return problem::bad_query("a valid rule id is required: ?rule=ID");
    };

    let entries = match versions(&shared.records, &id).await {
        Ok(entries) => entries,
        Err(response) => return *response,
    };

    let versions: Value =
        entries.iter().take(MAX_VERSIONS).map(|entry| version_json(&id, entry, &caller)).collect();

    let newest = entries.iter().find_map(|entry| entry.filed.record.body.data());
    let is_own = newest.is_some_and(|data| caller.sees(id.as_str(), data));
    let body = json!({ "rule": id.to_string(), "versions": versions, "writable": is_own });
    problem::json(StatusCode::OK, &body)
}

/// Describes one version of a rule, hiding what the caller may not see.
fn version_json(id: &RuleId, entry: &HistoryEntry, caller: &Caller) -> Value {
    let HistoryEntry { filed, .. } = entry;
    let record = &filed.record;
    let mut version = json!({
        "version": record.version.get(),
        "revision": record.revision.0,
        "at": record.changed.0,
        "author": filed.note.author(),
        "message": filed.note.message(),
        "kind": filed.kind.as_str(),
        "data": record.body.data().and_then(|data| complete_rule_json(data)),
    });

    if let Some(rollout) = record.body.data().and_then(rollout_of) {
        version["rollout"] = rollout_json(&rollout);
    }
    if record.body.data().is_some_and(|data| !caller.sees(id.as_str(), data)) {
        hide_json(&mut version);
    }
    version
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ChangesQuery {
    since: u64,
    before: Option<u64>,
}

async fn changes(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    query: Result<Query<ChangesQuery>, QueryRejection>,
) -> Response {
    let Ok(Query(ChangesQuery { since, before })) = query else {
        return problem::bad_query(
            "invalid query: supported parameters are since (milliseconds since 1970) and before \
             (a revision)",
        );
    };

    let period = Period { since: WallTime(since), before: before.map(Revision) };
    let Ok(Ok((changes, next))) = shared.records.stored_changes(period).await else {
        let detail = "failed to read commits from the store";
        return problem::response(StatusCode::INTERNAL_SERVER_ERROR, "store_failed", detail);
    };

    let changes: Vec<_> = changes.iter().map(fleet_document::commit).collect();
    problem::json(StatusCode::OK, &json!({ "changes": changes, "next": next.map(|it| it.0) }))
}

async fn versions(
    records: &LedgerRecords,
    id: &RuleId,
) -> Result<Vec<HistoryEntry>, Box<Response>> {
    let store = records.store.clone();
    let wanted = id.clone();
    let read = tokio::task::spawn_blocking(move || store.history(&wanted)).await;

    read.ok().and_then(Result::ok).ok_or_else(|| {
        let detail = "failed to read the rule's history from the store";
        Box::new(problem::response(StatusCode::INTERNAL_SERVER_ERROR, "store_failed", detail))
    })
}

async fn set_draining(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(node): Path<String>,
    draining: bool,
) -> Response {
    let Some(node) = NodeId::parse(&node) else {
        let detail = format!("invalid node name {node:?}");
        return problem::response(StatusCode::BAD_REQUEST, "bad_node", &detail);
    };

    match fleet::drain(&shared, &node, draining, false).await {
        Ok(()) => problem::json(
            StatusCode::OK,
            &json!({ "node": node.to_string(), "draining": draining }),
        ),
        Err(status) if is_not_stored(&status) => problem::not_stored(status.message()),
        Err(status) if status.code() == tonic::Code::NotFound => {
            problem::response(StatusCode::NOT_FOUND, "no_such_node", status.message())
        }
        Err(status) => problem::response(StatusCode::CONFLICT, "not_done", status.message()),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RollbackQuery {
    /// The version to restore. 0 undoes the rule's creation by deleting the rule, and requires
    /// `from`.
    to: u64,
    /// If set, the rollback is refused unless this is the rule's current version.
    from: Option<u64>,
    /// Whether to roll back even if some nodes are too old for the rule's protection.
    #[serde(default)]
    force: bool,
}

/// Writes an earlier version of a rule again.
async fn rollback(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(id): Path<String>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<RollbackQuery>, QueryRejection>,
) -> Response {
    let (Some(id), Ok(Query(RollbackQuery { to, from, force }))) = (RuleId::parse(&id), query)
    else {
        return problem::bad_query("the URL is /v1/rules/ID/rollback?to=VERSION&from=VERSION");
    };
    if !caller.may_write(id.as_str()) {
        let detail = format!("{caller} may not write rule {id}");
        return problem::response(StatusCode::FORBIDDEN, "forbidden", &detail);
    }

    // Version 0 means that the rule did not exist, so delete it.
    if to == 0 && from.is_some() {
        let intents = vec![Intent { id, body: Body::Retired, expected: from, version: None }];
        return incident::write(&shared, &caller, intents, "roll back the rule's creation").await;
    }

    // Look up the wanted version.
    let entries = match versions(&shared.records, &id).await {
        Ok(entries) => entries,
        Err(response) => return *response,
    };
    let wanted = entries.into_iter().find(|entry| entry.filed.record.version.get() == to);
    let Some(body) = wanted.map(|entry| entry.filed.record.body.clone()) else {
        let detail = format!(
            "version {to} of rule {id} not found in the history; see `tradewind rule history`"
        );
        return problem::response(StatusCode::NOT_FOUND, "no_such_version", &detail);
    };
    if body.is_retired() {
        let detail =
            format!("the rule was deleted in version {to}; use `tradewind rule delete {id}`");
        return problem::response(StatusCode::CONFLICT, "not_done", &detail);
    }

    // Check that the caller may write this version.
    let body = without_rollout(body);
    let permissions = CallerPermissions::new(Some(caller.clone()));
    let claim = match permissions.check_rollback(&shared.records, &id, &body).await {
        Ok(claim) => claim,
        Err(refusal) => {
            return problem::response(StatusCode::FORBIDDEN, "forbidden", refusal.message());
        }
    };

    let intents = vec![Intent { id, body, expected: from, version: None }];
    let note = incident::note(&caller, &format!("roll back to version {to}")).forced(force);
    incident::commit(&shared, intents, claim, note).await
}

/// Headers for conditional and idempotent writes, which only other endpoints support.
const UNSUPPORTED_HEADERS: [&str; 5] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "idempotency-key"];
/// The maximum number of rule versions in one response.
const MAX_VERSIONS: usize = 20;
