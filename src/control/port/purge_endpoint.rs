//! Parses and checks `POST /v1/purge`, for both orchestrators and nodes.

use axum::response::Response;
use http::StatusCode;

use super::caller::Caller;
use super::problem;
use super::purge_permissions::limit_purges;
use crate::messages::purges::request::{MAX_REQUEST_BYTES, PurgeRequest};

/// Parses a purge request and applies the caller's limits. The error is the response that refuses
/// the request.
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

pub fn too_large() -> Response {
    let detail = format!(
        "the purge request exceeds the limit of {MAX_REQUEST_BYTES} bytes; split it into smaller \
         requests"
    );
    problem::response(StatusCode::PAYLOAD_TOO_LARGE, "too_large", &detail)
}
