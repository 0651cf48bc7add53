//! The gRPC calls that obtain and renew a node's certificate.
//!
//! `Join` exchanges a join token for the first certificate, and `Renew` replaces it later. Failures
//! are classified as a `CallError`, from which the caller decides whether to retry, try another
//! orchestrator or give up.

use std::time::Duration;

use bytes::Bytes;
use rustls::pki_types::CertificateDer;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tradewind_control::connect::connector::Connector;
use tradewind_control::connect::observed::ConnectionFacts;
use tradewind_control::messages::grpc_status::{NOT_GRPC, is_not_grpc};
use tradewind_control::port::own_address::OwnAddress;
use tradewind_identity::stream::is_other_cluster;
use tradewind_platform::http_client::client::root_cause;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;
use tradewind_proto::v1::{JoinRequest, RenewRequest};

/// The timeout of a call that can be retried at another orchestrator.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a call that consumes a single-use token. It is longer than an orchestrator waits
/// for its store, because giving up early could leave the token used up and a retry refused.
const SINGLE_USE_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to the identity service of one orchestrator.
pub(crate) struct IdentityClient {
    client: IdentityServiceClient<Channel>,
    /// The IP address that the node advertises to this orchestrator; may be empty.
    peer_ip: String,
}

/// The reason why a call returned no certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The token is refused, and every other orchestrator would refuse it, too.
    #[error("{0}")]
    Refused(String),
    /// The certificate that should be renewed is revoked.
    #[error("{0}")]
    Revoked(String),
    /// This server will never accept the token, but another orchestrator may.
    #[error("{0}")]
    Incompatible(String),
    /// A retry may succeed. The failed call may nevertheless have been processed.
    #[error("{0}")]
    Unavailable(String),
}

impl IdentityClient {
    /// Connects to the orchestrator at a URL. Sends no token yet.
    pub(crate) async fn connect(
        url: &str,
        connector: Connector,
        peer_port: Option<OwnAddress>,
    ) -> Result<Self, CallError> {
        let endpoint = Endpoint::from_shared(url.to_owned());
        let endpoint = endpoint.map_err(|_| CallError::Incompatible("invalid URL".to_owned()))?;

        let seen = ConnectionFacts::default();
        match endpoint.connect_with_connector(connector.showing(seen.clone())).await {
            Ok(channel) => {
                let own = peer_port.and_then(|port| port.at(*seen.local.get()?));
                let peer_ip = own.map(|own| own.ip().to_string()).unwrap_or_default();
                Ok(IdentityClient { client: IdentityServiceClient::new(channel), peer_ip })
            }
            Err(error) if is_other_cluster(&error) => {
                Err(CallError::Incompatible(root_cause(&error)))
            }
            Err(error) => Err(CallError::Unavailable(root_cause(&error))),
        }
    }

    /// Exchanges a join token for the certificate of this public key.
    pub(crate) async fn join(
        mut self,
        token: &str,
        is_of_group: bool,
        public_key: &[u8],
    ) -> Result<Vec<CertificateDer<'static>>, CallError> {
        let public_key = Bytes::copy_from_slice(public_key);
        let request = JoinRequest { token: token.to_owned(), public_key, peer_ip: self.peer_ip };

        let timeout = if is_of_group { CALL_TIMEOUT } else { SINGLE_USE_TIMEOUT };
        let answer = tokio::time::timeout(timeout, self.client.join(request))
            .await
            .map_err(timeout_error)?;
        let answer = answer.map_err(|status| join_error(&status))?;
        Ok(certificates(&answer.get_ref().certificates))
    }

    /// Requests this node's next certificate, for a new public key. Only members of a node group
    /// send a token.
    pub(crate) async fn renew(
        mut self,
        token: &str,
        public_key: &[u8],
    ) -> Result<Vec<CertificateDer<'static>>, CallError> {
        let public_key = Bytes::copy_from_slice(public_key);
        let request = RenewRequest { public_key, token: token.to_owned(), peer_ip: self.peer_ip };

        let answer = tokio::time::timeout(CALL_TIMEOUT, self.client.renew(request)).await;
        let answer = answer.map_err(timeout_error)?.map_err(|status| renewal_error(&status))?;
        Ok(certificates(&answer.get_ref().certificates))
    }
}

fn join_error(status: &Status) -> CallError {
    let message = status.message().to_owned();
    match status.code() {
        _ if is_not_grpc(status) => CallError::Unavailable(NOT_GRPC.to_owned()),
        Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument => {
            CallError::Refused(message)
        }
        _ => CallError::Unavailable(message),
    }
}

fn renewal_error(status: &Status) -> CallError {
    let message = status.message().to_owned();
    match status.code() {
        _ if is_not_grpc(status) => CallError::Unavailable(NOT_GRPC.to_owned()),
        Code::Unauthenticated => CallError::Revoked(message),
        Code::PermissionDenied => CallError::Refused(message),
        _ => CallError::Unavailable(message),
    }
}

fn timeout_error(_: tokio::time::error::Elapsed) -> CallError {
    CallError::Unavailable("the request to the orchestrator timed out".to_owned())
}

fn certificates(sent: &[Bytes]) -> Vec<CertificateDer<'static>> {
    sent.iter().map(|der| CertificateDer::from(der.to_vec())).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn join_is_refused_only_on_token_errors() {
        let refused = CallError::Refused("why".to_owned());
        assert_eq!(join_error(&Status::unauthenticated("why")), refused);
        assert_eq!(join_error(&Status::permission_denied("why")), refused);
        // A store without a majority, a fence, and the 401 of a server that is not an orchestrator.
        let not_grpc = Status::unauthenticated("grpc-status header missing, mapped from 401");
        for status in [Status::unavailable(""), Status::failed_precondition(""), not_grpc] {
            assert_matches!(join_error(&status), CallError::Unavailable(_), "{status}");
            assert_matches!(renewal_error(&status), CallError::Unavailable(_), "{status}");
        }
    }
}
