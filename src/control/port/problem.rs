//! Builds the error responses of control ports, whose bodies are problem documents
//! (`application/problem+json`).

use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, StatusCode};

use super::caller::ControlPort;
use crate::messages::problem_document::{PROBLEM_JSON, ProblemDocument};

/// Builds a problem document from a status, a stable error code and a description.
pub fn of(status: StatusCode, code: &str, detail: &str) -> ProblemDocument {
    let title = status.canonical_reason().unwrap_or("Error");
    ProblemDocument::new(status.as_u16(), code, title).detail(detail)
}

/// Builds a problem document and returns it as an error.
pub(crate) fn refusal(
    status: StatusCode,
    code: &str,
    detail: &str,
) -> Result<(), Box<ProblemDocument>> {
    Err(Box::new(of(status, code, detail)))
}

/// Builds a problem document and returns it as a response.
pub fn response(status: StatusCode, code: &str, detail: &str) -> Response {
    answer(&of(status, code, detail))
}

/// The response to a query that cannot be read.
pub fn bad_query(detail: &str) -> Response {
    response(StatusCode::BAD_REQUEST, "bad_query", detail)
}

/// The 507 response for a change that has taken effect without being stored.
pub fn not_stored(detail: &str) -> Response {
    response(StatusCode::INSUFFICIENT_STORAGE, "applied_not_stored", detail)
}

pub fn answer(problem: &ProblemDocument) -> Response {
    let status =
        StatusCode::from_u16(problem.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = (status, problem.to_json()).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    response
}

pub fn json(status: StatusCode, value: &serde_json::Value) -> Response {
    let mut response = (status, value.to_string()).into_response();
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// The response to an unknown path, with the endpoints that the port has.
pub fn no_endpoint(port: ControlPort, code: &str, detail: &str) -> Response {
    let problem = of(StatusCode::NOT_FOUND, code, detail);
    answer(&problem.with("endpoints", port.endpoints()))
}

pub async fn method_not_allowed(method: Method) -> Response {
    let detail = format!("this endpoint does not support {method}");
    response(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", &detail)
}
