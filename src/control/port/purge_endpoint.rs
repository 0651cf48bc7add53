//! Parses, checks and answers `POST /v1/purge`, for both orchestrators and nodes.

use axum::response::Response;
use http::StatusCode;
use tradewind_replication::purges::effects::PurgeRefused;

use super::caller::Caller;
use super::problem;
use super::purge_permissions::limit_purges;
use crate::messages::purges::request::{MAX_REQUEST_BYTES, PurgeRequest};
use crate::messages::purges::response::{PurgeError, Purged};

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

/// Returns the response for the result of a purge request.
pub fn respond(result: Result<Purged, PurgeError>) -> Response {
    let refuse = |code, why: PurgeRefused| {
        problem::response(StatusCode::SERVICE_UNAVAILABLE, code, &why.to_string())
    };
    match result {
        Ok(purged) => problem::json(StatusCode::OK, &purged.json()),
        Err(PurgeError::Refused(why @ PurgeRefused::TooMany)) => refuse("busy", why),
        Err(PurgeError::Refused(why @ PurgeRefused::NotCertified)) => refuse("not_certified", why),
        Err(PurgeError::NotStored(error)) => problem::not_stored(&error.to_string()),
    }
}

pub fn too_large() -> Response {
    let detail = format!(
        "the purge request exceeds the limit of {MAX_REQUEST_BYTES} bytes; split it into smaller \
         requests"
    );
    problem::response(StatusCode::PAYLOAD_TOO_LARGE, "too_large", &detail)
}
