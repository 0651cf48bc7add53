//! Interprets the status of a failed gRPC call.

use std::error::Error;

use tonic::{ConnectError, Status};

/// The reason in the `ErrorInfo` of a status that refuses a revoked certificate.
pub const REASON_REVOKED: &str = "CERTIFICATE_REVOKED";
/// A metadata key of `REASON_REVOKED`. Its value is `true` if the node must report that it is not
/// ready.
pub const METADATA_DRAIN: &str = "drain";

/// Whether the request was not sent, because there was no connection.
pub fn was_not_sent(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}
