//! Explains to the operator why a node cannot follow an orchestrator.
//!
//! Connection errors and gRPC statuses become a text with the cause, the evidence and the next
//! step. Each failure is also classified as transient or lasting, which determines how soon it is
//! logged.

use std::error::Error;
use std::io;

use tonic::{Code, Status};
use tonic_types::StatusExt;
use tradewind_control::messages::grpc_status::{
    METADATA_DRAIN, NOT_GRPC, REASON_REVOKED, causes, is_not_grpc,
};

use crate::view::Revocation;

/// Why a follow stream could not be opened, or ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FollowFailure {
    /// The cause and the next step.
    pub(crate) text: String,
    /// Whether the failure may resolve itself, as when the orchestrator is starting or restarting.
    pub(crate) is_transient: bool,
    /// Set if the orchestrator no longer accepts this node's certificate.
    pub(crate) revocation: Option<Revocation>,
}

impl FollowFailure {
    /// Creates a failure that lasts until an operator changes something.
    pub(crate) fn permanent(text: impl Into<String>) -> FollowFailure {
        FollowFailure { text: text.into(), is_transient: false, revocation: None }
    }

    /// Creates a failure that may resolve itself.
    pub(crate) fn transient(text: impl Into<String>) -> FollowFailure {
        FollowFailure { text: text.into(), is_transient: true, revocation: None }
    }

    /// Explains a failure to connect.
    pub(crate) fn of_connection(error: &(dyn Error + 'static)) -> FollowFailure {
        let found = causes(error).find_map(|error| error.downcast_ref::<io::Error>());
        let Some(error) = found else { return FollowFailure::permanent(NOT_GRPC) };

        FollowFailure::transient(match error.kind() {
            io::ErrorKind::ConnectionRefused => format!(
                "{error}; check that the orchestrator is running and that --orchestrator has the \
                 correct port"
            ),
            io::ErrorKind::TimedOut => {
                "no response from any address; check --orchestrator, firewalls and routes"
                    .to_string()
            }
            _ => format!("{error}; check the host name and port in --orchestrator"),
        })
    }

    /// Explains a `Follow` call that failed before the stream was established.
    pub(super) fn of_call(status: &Status, has_token: bool) -> FollowFailure {
        let message = status.message();
        match status.code() {
            _ if is_not_grpc(status) => FollowFailure::permanent(NOT_GRPC),
            Code::Unauthenticated if is_revoked(status) => FollowFailure::of_revocation(status),
            Code::Unauthenticated if has_token => FollowFailure::permanent(
                "the orchestrator rejected this node's token; --token-file must contain the \
                 orchestrator's token",
            ),
            Code::Unauthenticated => FollowFailure::permanent(
                "the orchestrator requires a token, but this node has none; set --token-file",
            ),
            Code::Unknown | Code::Internal | Code::Cancelled | Code::Unavailable => {
                FollowFailure::transient(format!(
                    "the server closed the connection without responding ({message}); check that \
                     --orchestrator points to the gRPC port of an orchestrator that does not use \
                     TLS"
                ))
            }
            _ => FollowFailure::of_stream(status),
        }
    }

    /// Explains that the orchestrator no longer accepts this node's certificate.
    pub(crate) fn revoked() -> FollowFailure {
        let failure = FollowFailure::permanent(
            "an operator revoked this node's certificate or retired its cluster key. To rejoin, \
             create a token with `tradewind join-token --replace` or `--group`, and restart the \
             node with --join TOKEN; `tradewind serve` only needs a restart",
        );
        FollowFailure { revocation: Some(Revocation::Serving), ..failure }
    }

    fn of_revocation(status: &Status) -> FollowFailure {
        let mut failure = FollowFailure::revoked();
        let metadata =
            status.get_details_error_info().map(|info| info.metadata).unwrap_or_default();
        if metadata.get(METADATA_DRAIN).is_some_and(|drain| drain == "true") {
            failure.revocation = Some(Revocation::Drained);
        }
        failure
    }

    /// Explains the status with which an established stream ended.
    pub(super) fn of_stream(status: &Status) -> FollowFailure {
        let message = status.message();
        match status.code() {
            Code::Unauthenticated if is_revoked(status) => FollowFailure::of_revocation(status),
            Code::FailedPrecondition => FollowFailure::permanent(format!(
                "the orchestrator refused this node: {message}. Correct --orchestrator, or start \
                 the node with an empty --data directory"
            )),
            Code::Aborted => FollowFailure::permanent(format!(
                "the orchestrator closed the stream: {message}. If two nodes use the same --id, \
                 rename one of them"
            )),
            _ if is_not_grpc(status) => FollowFailure::permanent(NOT_GRPC),
            _ => FollowFailure::transient(format!("the stream ended: {message}")),
        }
    }
}

/// Whether the orchestrator refuses this node's certificate as revoked.
fn is_revoked(status: &Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == REASON_REVOKED)
}
