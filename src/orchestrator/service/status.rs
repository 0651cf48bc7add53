//! Converts errors into gRPC statuses with `google.rpc` details, so that clients need not parse the
//! messages.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, FieldViolation, StatusExt};
use tradewind_control::messages::grpc_status::{METADATA_DRAIN, REASON_REVOKED};
use tradewind_control::messages::not_stored::{NotStored, REASON_NOT_STORED};
use tradewind_identity::grant::REVOKED_CERTIFICATE;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::head::Position;
use tradewind_proto::error::WireError;
use tradewind_replication::commits::recovery::RecoverError;
use tradewind_replication::commits::write_error::{Fault, FaultKind, Faults, WriteError};
use tradewind_rules::syntax::problems::Problems;

use crate::command::DriverError;
use crate::indexes::ports::PortError;

/// The gRPC method of a write, which determines where the rules are in its request message.
#[derive(Clone, Copy)]
pub(super) enum WriteMethod {
    Put,
    Apply,
    Delete,
}

impl WriteMethod {
    /// Returns the JSON pointer to the field of the request that caused `fault`.
    fn pointer(self, fault: &Fault) -> String {
        let prefix = match self {
            WriteMethod::Apply => format!("/writes/{}", fault.at),
            WriteMethod::Put | WriteMethod::Delete => String::new(),
        };
        let suffix = match (&fault.kind, self) {
            (FaultKind::Mismatch { .. }, _) => "/expected_version",
            (FaultKind::VersionRange { .. }, _) => "/version",
            (_, WriteMethod::Put) => "/rule",
            (_, WriteMethod::Apply) => "",
            (_, WriteMethod::Delete) => "/id",
        };
        prefix + suffix
    }
}

/// Returns `INVALID_ARGUMENT`, listing the problems of a request by JSON pointer.
pub(super) fn invalid(problems: &Problems) -> Status {
    let violations = problems.list().iter().map(|problem| {
        let hint = problem.hint.as_ref().map_or_else(String::new, |hint| format!(" ({hint})"));
        let description = format!("{}: {}{hint}", problem.code.as_str(), problem.detail);
        FieldViolation::new(problem.pointer.clone(), description)
    });
    let details = ErrorDetails::with_bad_request(truncate_violations(violations));

    let all = problems.list().len() + problems.more();
    let first = problems.list().first().map_or_else(String::new, ToString::to_string);
    let message = match all {
        1 => first,
        _ => format!("{all} problems; the first: {first}"),
    };
    Status::with_error_details(Code::InvalidArgument, truncate_message(&message), details)
}

/// Truncates a message so that it takes at most `MESSAGE_BYTES` when percent-encoded in a header.
fn truncate_message(message: &str) -> &str {
    let mut bytes = 0;
    for (index, character) in message.char_indices() {
        bytes += if character.is_ascii_alphanumeric() { 1 } else { 3 * character.len_utf8() };
        if bytes > MESSAGE_BYTES {
            return &message[..index];
        }
    }
    message
}

/// Returns as many violations as fit into `DETAIL_BYTES`.
fn truncate_violations(violations: impl Iterator<Item = FieldViolation>) -> Vec<FieldViolation> {
    let shown = violations.scan(0, |bytes, violation| {
        *bytes += violation.field.len() + violation.description.len() + 16;
        (*bytes < DETAIL_BYTES).then_some(violation)
    });
    shown.collect()
}

/// The status for a caller whose certificate was revoked.
pub(super) fn revoked(is_drained: bool) -> Status {
    let metadata = [(METADATA_DRAIN, is_drained.to_string())];
    with_reason(Code::Unauthenticated, REASON_REVOKED, &REVOKED_CERTIFICATE, metadata)
}

/// The status for a message with a malformed field.
pub(super) fn malformed(error: WireError) -> Status {
    let violation = vec![FieldViolation::new(error.field(), error.to_string())];
    let details = ErrorDetails::with_bad_request(violation);
    Status::with_error_details(Code::InvalidArgument, error.to_string(), details)
}

/// The status for a write that the commit driver has refused or failed to commit.
pub(super) fn refused(error: &DriverError, method: WriteMethod) -> Status {
    match error {
        DriverError::Write(write) => refused_write(write, method),
        error => failed(error),
    }
}

/// The status for an error of the commit driver. For writes of rules, use `refused`.
pub(super) fn failed(error: &DriverError) -> Status {
    let (code, reason) = match error {
        DriverError::Write(_) | DriverError::Unknown(_) => (Code::Unknown, "OUTCOME_UNKNOWN"),
        DriverError::Forbidden(why) => return Status::permission_denied(why),
        DriverError::Expressions(_) => (Code::InvalidArgument, "EXPRESSIONS_TOO_LARGE"),
        // Avoid `FAILED_PRECONDITION`. A node that forwards the write would conclude that the
        // orchestrator accepts no writes at all.
        DriverError::NodesTooOld(_) => (Code::InvalidArgument, "NODES_TOO_OLD"),
        DriverError::Port(PortError::Unknown(..)) => (Code::InvalidArgument, "PORT_UNKNOWN"),
        DriverError::Port(PortError::Conflict(_)) => (Code::InvalidArgument, "PORT_CONFLICT"),
        DriverError::NoHealthCheck(_) => (Code::InvalidArgument, "NO_HEALTH_CHECK"),
        DriverError::Unsafe(_) => (Code::InvalidArgument, "RULE_UNSAFE"),
        DriverError::Unavailable(_) => (Code::Unavailable, "STORE_UNAVAILABLE"),
        DriverError::Busy => (Code::ResourceExhausted, "BUSY"),
        DriverError::Stopped => (Code::Unavailable, "STOPPED"),
    };
    with_reason(code, reason, error, [])
}

/// The status for a change that has taken effect without being stored.
pub(super) fn not_stored(error: &NotStored) -> Status {
    let next = [("next", NotStored::NEXT.to_owned())];
    with_reason(Code::ResourceExhausted, REASON_NOT_STORED, error, next)
}

pub(crate) fn is_not_stored(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == REASON_NOT_STORED)
}

pub(super) fn no_rule(id: &RuleId) -> Status {
    let text = format!("rule {id} not found");
    with_reason(Code::NotFound, "RULE_NOT_FOUND", &text, [("rule", id.to_string())])
}

/// The status for a caller whose position is ahead of this orchestrator's position, `own`.
pub(super) fn position_ahead(own: Position) -> Status {
    let text = format!(
        "the requested position is ahead of this orchestrator, which is at revision {} of epoch {} \
         and may have lost data; list the rules again",
        own.revision.0, own.epoch.0
    );
    with_reason(Code::OutOfRange, "POSITION_AHEAD", &text, [])
}

pub(super) fn position_of_other_fleet() -> Status {
    let text = "the requested position belongs to another fleet or predates this fleet's \
                re-creation; list the rules again";
    with_reason(Code::OutOfRange, "OTHER_FLEET", &text, [])
}

pub(super) fn no_node(node: &NodeId) -> Status {
    let text = format!("node {node} not found");
    let metadata = [("node", node.to_string()), ("next", "tradewind status".to_owned())];
    with_reason(Code::NotFound, "NODE_NOT_FOUND", &text, metadata)
}

/// The status for an action that the node's state does not allow. `next` tells the user what to do
/// instead.
pub(super) fn not_at_node(node: &NodeId, why: &str, next: &str) -> Status {
    let metadata = [("node", node.to_string()), ("next", next.to_owned())];
    with_reason(Code::FailedPrecondition, "NODE_STATE", &why, metadata)
}

/// The status for an action that the orchestrator's configuration does not allow. `next` tells the
/// user what to do instead.
pub(super) fn with_next(why: &str, next: &str) -> Status {
    with_reason(Code::FailedPrecondition, "NOT_SET_UP", &why, [("next", next.to_owned())])
}

pub(super) fn not_recovered(error: &RecoverError) -> Status {
    let reason = match error {
        RecoverError::NothingFound => "NOTHING_FOUND",
        RecoverError::Less { .. } => "LESS_THAN_THE_FLEET",
        RecoverError::Refused(_) => "REFUSED",
    };
    with_reason(Code::FailedPrecondition, reason, error, [])
}

fn refused_write(error: &WriteError, method: WriteMethod) -> Status {
    match error {
        WriteError::Fenced(_) => with_reason(Code::FailedPrecondition, "FENCED", error, []),
        WriteError::OtherWrite(id) => {
            let named = [("write_id", id.to_string())];
            with_reason(Code::InvalidArgument, "WRITE_ID_REUSED", error, named)
        }
        WriteError::Faults(faults) => faulty(error, faults, method),
        WriteError::Marked => with_reason(Code::Aborted, "WRITTEN_ALREADY", error, []),
        WriteError::Empty => with_reason(Code::InvalidArgument, "EMPTY_WRITE", error, []),
        WriteError::TooMany => with_reason(Code::ResourceExhausted, "TOO_MANY_RULES", error, []),
    }
}

/// The status for a write with faults. The first fault determines the code and the metadata, and
/// the details list all faults that fit.
fn faulty(error: &WriteError, faults: &Faults, method: WriteMethod) -> Status {
    let number = |name: &str, number: u64| (name.to_owned(), number.to_string());
    let first = faults.first();
    let (code, numbers) = match first.kind {
        FaultKind::Mismatch { expected, current } => (
            Code::Aborted,
            vec![number("expected_version", expected), number("current_version", current)],
        ),
        FaultKind::NotFound => (Code::NotFound, Vec::new()),
        FaultKind::VersionRange { named, lowest, highest } => (
            Code::OutOfRange,
            vec![
                number("version", named),
                number("lowest_version", lowest),
                number("highest_version", highest),
            ],
        ),
        FaultKind::Exhausted => (Code::ResourceExhausted, Vec::new()),
        FaultKind::Duplicate => (Code::InvalidArgument, Vec::new()),
    };

    let reason = match first.kind {
        FaultKind::Duplicate => "DUPLICATE_RULE".to_owned(),
        ref kind => kind.as_str().to_uppercase(),
    };
    let rule = ("rule".to_owned(), first.id.to_string());
    let metadata: HashMap<String, String> = numbers.into_iter().chain([rule]).collect();

    let violations = faults.iter().map(|fault| {
        let description = format!("{}: {fault}", fault.kind.as_str());
        FieldViolation::new(method.pointer(fault), description)
    });
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    details.set_bad_request(truncate_violations(violations));
    Status::with_error_details(code, truncate_message(&error.to_string()), details)
}

fn with_reason<const N: usize>(
    code: Code,
    reason: &str,
    error: &dyn std::fmt::Display,
    metadata: [(&str, String); N],
) -> Status {
    let metadata: HashMap<String, String> =
        metadata.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    Status::with_error_details(code, truncate_message(&error.to_string()), details)
}

const DOMAIN: &str = "tradewind.v1";
/// The size limit for the violations of one status. Many clients accept only 8 KiB of metadata.
/// That must hold the message, and the base64-encoded details with a second copy of the message.
const DETAIL_BYTES: usize = 3 << 10;
const MESSAGE_BYTES: usize = 1 << 10;

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    #[test]
    fn grpc_error_details_fit_in_8_kib() {
        let rule = |index| format!("{{\"id\": \"ä{}{index}\", \"data\": 1}}", "ö \\n".repeat(99));
        let rules: Vec<String> = (0..200).map(rule).collect();
        let problems = rules_from_yaml_or_json(&format!("[{}]", rules.join(","))).unwrap_err();
        let response = invalid(&problems).into_http::<()>();
        let headers = response.headers().iter();
        let bytes: usize =
            headers.map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
        assert!((4 << 10..8 << 10).contains(&bytes), "{bytes} bytes");
    }
}
