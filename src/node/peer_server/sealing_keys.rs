//! Shares the sealing keys, which decrypt the private keys of the fleet's certificates.
//!
//! A node that starts with an empty disk while no orchestrator runs can only get them from a peer.

use axum::extract::{Request, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;

use super::state::PeerState;

/// `GET /v1/sealing-keys`: returns the sealing keys to a node that presents its certificate.
pub(super) async fn all(State(server): State<ErasedArc<PeerState>>, request: Request) -> Response {
    if !server.access.is_certified_node(&request) {
        let detail = "a node certificate is required to fetch certificate encryption keys";
        return problem::response(StatusCode::FORBIDDEN, "forbidden", detail);
    }
    response(&server)
}

/// Builds the response with the sealing keys. The request must already be authorised.
pub(super) fn response(server: &PeerState) -> Response {
    let keys = server.sealing_keys.all().into_iter().map(|key| Value::from(key.to_hex()));
    problem::json(StatusCode::OK, &Value::Array(keys.collect()))
}
