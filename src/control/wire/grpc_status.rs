//! What the end of a gRPC call says about its request.

use std::error::Error;

use tonic::{ConnectError, Status};

/// The reason in the `ErrorInfo` of a status that refuses a revoked certificate.
pub const REASON_REVOKED: &str = "CERTIFICATE_REVOKED";
/// A key in the metadata of that reason: `true` if the node is to report that it is not ready.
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
