//! Interprets the status of a failed gRPC call.

use std::error::Error;

use tonic::{Code, ConnectError, Status};

/// The reason in the `ErrorInfo` of a status that refuses a revoked certificate.
pub const REASON_REVOKED: &str = "CERTIFICATE_REVOKED";
/// A metadata key of `REASON_REVOKED`. Its value is `true` if the node must report that it is not
/// ready.
pub const METADATA_DRAIN: &str = "drain";

/// The advice for an operator when the server does not speak gRPC.
pub const NOT_GRPC: &str = "the server does not speak gRPC; --orchestrator must point to the \
    orchestrator's gRPC port (7400 by default) without TLS, not to its HTTP port";
/// The start of tonic's error message for a response without a gRPC status. Only the text
/// identifies this error, because it has no type or code.
const NO_GRPC_STATUS: &str = "grpc-status header missing";
/// The start of tonic's error message for a body that is not gRPC. Only the text identifies this
/// error, because it has no type or code.
const NO_GRPC_MESSAGE: &str = "protocol error";

/// Whether the request was not sent, because there was no connection.
pub fn was_not_sent(status: &Status) -> bool {
    causes(status).any(|error| error.is::<ConnectError>())
}

/// Whether the server speaks another protocol: HTTP without gRPC, or no HTTP/2.
pub fn is_not_grpc(status: &Status) -> bool {
    let message = status.message();
    let is_broken = |error: &h2::Error| error.is_library() && error.is_go_away();
    status.code() == Code::Unimplemented
        || message.starts_with(NO_GRPC_STATUS)
        || message.starts_with(NO_GRPC_MESSAGE)
        || causes(status).filter_map(|error| error.downcast_ref::<h2::Error>()).any(is_broken)
}

/// Iterates over an error and its chain of sources.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}
