//! The keys that open the private keys of the fleet's certificates, for another node: it may have an empty
//! disk while no orchestrator runs.

use axum::extract::{Request, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;

use super::state::PeerState;

/// GET sealing-keys.
pub(super) async fn all(State(server): State<ErasedArc<PeerState>>, request: Request) -> Response {
    if !server.access.is_certified_node(&request) {
        let detail = "only nodes that show their certificate get these keys";
        return problem::response(StatusCode::FORBIDDEN, "forbidden", detail);
    }
    response(&server)
}

/// The keys, for a caller that may have them.
pub(super) fn response(server: &PeerState) -> Response {
    let keys = server.sealing_keys.all().into_iter().map(|key| Value::from(key.to_hex()));
    problem::json(StatusCode::OK, &Value::Array(keys.collect()))
}
