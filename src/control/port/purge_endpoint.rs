//! What `POST /v1/purge` has in common at orchestrators and nodes: reading and checking the request.

use axum::response::Response;
use http::StatusCode;

use super::caller::Caller;
use super::problem;
use super::purge_rights::limit_purges;
use crate::wire::purges::request::{MAX_REQUEST_BYTES, PurgeRequest};

/// The purges of a body, with the caller's limits; or the response that refuses them.
pub fn read_request(caller: &Caller, body: &[u8]) -> Result<PurgeRequest, Box<Response>> {
    if body.len() > MAX_REQUEST_BYTES {
        return Err(Box::new(too_large()));
    }
    let mut request = PurgeRequest::from_json(body).map_err(|invalid| {
        Box::new(problem::response(StatusCode::BAD_REQUEST, "bad_purge", &invalid.to_string()))
    })?;
    limit_purges(caller, &mut request.purges)
        .map_err(|why| Box::new(problem::response(StatusCode::FORBIDDEN, "forbidden", &why)))?;
    Ok(request)
}

/// The response to a body beyond the limit.
pub fn too_large() -> Response {
    let detail = format!("a purge request has at most {MAX_REQUEST_BYTES} bytes: split it");
    problem::response(StatusCode::PAYLOAD_TOO_LARGE, "too_large", &detail)
}
