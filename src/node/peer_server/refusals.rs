//! Turns refused writes into problem documents (RFC 9457).

use axum::response::Response;
use http::StatusCode;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_control::port::problem;
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::limits;
use tradewind_model::readiness::{DRAIN_PREFIX, is_drain_rule_id};
use tradewind_replication::effects::WriteRefused;
use tradewind_rules::documents::by_id::JsonRulesError;

use super::super::subscriber::writes::{ForwardedRefusal, RefusalKind};

/// Describes why a request body could not be parsed as rules.
pub(super) fn unreadable(error: &JsonRulesError) -> Box<ProblemDocument> {
    let bad = StatusCode::BAD_REQUEST;
    Box::new(match error {
        JsonRulesError::Syntax(error) => not_json(&error.to_string()),
        JsonRulesError::NotAnObject => problem::of(
            bad,
            "not_an_object",
            "the body must be a JSON object that maps rule ids to rules",
        ),
        JsonRulesError::Rules(problems) => {
            let status = StatusCode::UNPROCESSABLE_ENTITY;
            problem::of(status, "invalid_rule", "nothing was changed").findings(problems)
        }
    })
}

pub(super) fn not_json(why: &str) -> ProblemDocument {
    problem::of(StatusCode::BAD_REQUEST, "not_json", &format!("the body is not valid JSON: {why}"))
}

/// Builds the response to a write that this node refused.
pub(super) fn refuse(refused: &WriteRefused) -> Response {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let (status, code, detail) = match refused {
        WriteRefused::Precondition(id, _) => {
            let detail = format!("rule {id} does not have the expected version");
            (StatusCode::PRECONDITION_FAILED, "precondition_failed", detail)
        }
        WriteRefused::VersionTooLow(id, _) => {
            let detail = format!("rule {id} already has a newer version");
            (StatusCode::CONFLICT, "version_too_low", detail)
        }
        WriteRefused::VersionTooHigh(id, _) => {
            let most = limits::VERSION_JUMP;
            let detail = format!("the version of rule {id} must not increase by more than {most}");
            (StatusCode::CONFLICT, "version_too_high", detail)
        }
        WriteRefused::NotFound(id) => (
            StatusCode::NOT_FOUND,
            "no_such_rule",
            format!("cannot retire rule {id} because it does not exist"),
        ),
        WriteRefused::NotCertified => (unavailable, "not_certified", NOT_CERTIFIED.to_owned()),
        WriteRefused::TooMany => (unavailable, "too_many", TOO_MANY.to_owned()),
        WriteRefused::TooManyPrerequisites => {
            let detail = "nothing was changed because too many rules in this write depend on \
                          access restrictions for the same hosts; split the write into smaller \
                          batches, starting with the rules that restrict access";
            (StatusCode::UNPROCESSABLE_ENTITY, "too_many", detail.to_owned())
        }
        WriteRefused::TooManyOverlays => {
            let most = limits::OVERLAYS;
            let detail = format!(
                "this node has reached its limit of {most} node-local rule overlays; remove some \
                 first"
            );
            (unavailable, "too_many", detail)
        }
        WriteRefused::NotStored => {
            (StatusCode::INSUFFICIENT_STORAGE, "not_stored", NOT_STORED.to_owned())
        }
    };

    // Add the rule's current version to a version conflict.
    let mut document = problem::of(status, code, &detail);
    if let WriteRefused::Precondition(_, current)
    | WriteRefused::VersionTooLow(_, current)
    | WriteRefused::VersionTooHigh(_, current) = refused
    {
        document = document.with("currentVersion", current.map(Version::get));
    }
    problem::answer(&document)
}

/// Builds the response for a rule that this node's certificate does not allow it to write,
/// regardless of the caller's permissions.
pub(super) fn not_allowed_here(node: &NodeId, id: &RuleId) -> Response {
    let prefix = if is_drain_rule_id(id.as_str()) { DRAIN_PREFIX } else { id.as_str() };
    let detail = format!(
        "nothing was changed because the join token of node {node} has no --write prefix that \
         matches rule {id}; send the write to an orchestrator, or to a node whose token was \
         created with `tradewind join-token --write {prefix}`"
    );
    problem::response(StatusCode::FORBIDDEN, "node_not_allowed", &detail)
}

/// Builds the response to a write that an orchestrator refused.
pub(super) fn refused_by_orchestrator(refusal: &ForwardedRefusal) -> Response {
    let (status, code) = match refusal.kind {
        RefusalKind::Invalid => (StatusCode::UNPROCESSABLE_ENTITY, "invalid_rule"),
        RefusalKind::Precondition => (StatusCode::PRECONDITION_FAILED, "precondition_failed"),
        RefusalKind::NotFound => (StatusCode::NOT_FOUND, "no_such_rule"),
        RefusalKind::Fenced => (StatusCode::SERVICE_UNAVAILABLE, "fenced"),
        RefusalKind::Forbidden => (StatusCode::BAD_GATEWAY, "orchestrator_refused"),
        RefusalKind::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
    };

    let mut document = problem::of(status, code, &refusal.message);
    for (field, what) in &refusal.fields {
        document = document.error(field.clone(), "invalid", what.clone());
    }
    if let Some(current) = refusal.current {
        document = document.with("currentVersion", current);
    }
    problem::answer(&document)
}

const NOT_CERTIFIED: &str = "no orchestrator is reachable, and this node is not yet authorised to \
                             accept writes without one; send the write to another node, or start \
                             an orchestrator";
const TOO_MANY: &str =
    "too many concurrent writes or stored overrides while no orchestrator is available";
const NOT_STORED: &str = "failed to save the write to the node's disk; nothing was changed";
