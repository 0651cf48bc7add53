//! The HTTP endpoints that issue and list purges. `POST /v1/purge` is the only endpoint of this
//! port with a request body.

use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use tradewind_control::messages::purges::request::MAX_REQUEST_BYTES;
use tradewind_control::messages::purges::response::{LISTED_PURGES, list_json};
use tradewind_control::port::access::{PortAccess, refused};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_control::port::purge_endpoint::{read_request, respond, too_large};

use crate::shared::OrchestratorContext;

/// How long a client may take to send the body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `POST /v1/purge`.
pub(super) async fn purge(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    if let Err(problem) = PortAccess::check_post(&request) {
        return refused(&problem);
    }

    let reading = axum::body::to_bytes(request.into_body(), MAX_REQUEST_BYTES);
    let body = match tokio::time::timeout(BODY_TIMEOUT, reading).await {
        Ok(Ok(body)) => body,
        Ok(Err(_)) => return too_large(),
        Err(_) => {
            let detail = "timed out reading the request body";
            return problem::response(StatusCode::REQUEST_TIMEOUT, "too_slow", detail);
        }
    };

    let request = match read_request(&caller, &body) {
        Ok(request) => request,
        Err(response) => return *response,
    };

    respond(shared.purges.issue(request, &shared.records, &shared.fleet).await)
}

/// Serves `GET /v1/purges`.
pub(super) async fn list(State(shared): State<ErasedArc<OrchestratorContext>>) -> Response {
    let purges = list_json(&shared.purges.logs(), LISTED_PURGES);
    problem::json(StatusCode::OK, &json!({ "purges": purges }))
}
