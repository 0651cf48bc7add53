//! The dashboard's endpoints for the problem journal and silences. The command line uses
//! `ProblemService` instead.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use tonic::Code;
use tradewind_control::messages::fleet::selection::MAX_LISTED;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;

use crate::service::problems::{SilenceChange, set_silence};
use crate::service::status::is_not_stored;
use crate::shared::OrchestratorContext;

/// Serves `GET /v1/ended-problems`, which lists the errors and warnings that ended most recently.
pub(super) async fn ended(State(shared): State<ErasedArc<OrchestratorContext>>) -> Response {
    let problems = shared.on_call.past(MAX_LISTED);
    problem::json(StatusCode::OK, &json!({ "problems": problems }))
}

/// Serves `POST /v1/silences`.
pub(super) async fn silence(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<SilenceChange>, QueryRejection>,
) -> Response {
    let Ok(Query(change)) = query else {
        return problem::bad_query(
            "invalid query: supported parameters are scope, name, durationMs and reason",
        );
    };

    let refusal = match set_silence(&shared, change, "page", &caller).await {
        Ok(silence) => return problem::json(StatusCode::OK, &json!(silence)),
        Err(status) if is_not_stored(&status) => return problem::not_stored(status.message()),
        Err(refusal) => refusal,
    };

    let (status, code) = match refusal.code() {
        Code::InvalidArgument => (StatusCode::BAD_REQUEST, "bad_query"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "forbidden"),
        Code::NotFound => (StatusCode::NOT_FOUND, "not_found"),
        _ => (StatusCode::CONFLICT, "not_done"),
    };
    problem::response(status, code, refusal.message())
}
