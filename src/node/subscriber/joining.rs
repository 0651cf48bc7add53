//! Gets and renews the certificate of a node.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use tonic::transport::{Channel, Endpoint};

use super::failure::causes;
use crate::identity::tls::ControlTls;
use crate::node::net::connect::Connector;
use crate::wire::proto::identity_service_client::IdentityServiceClient;
use crate::wire::proto::{JoinRequest, RenewRequest};

/// Exchanges a join token for the certificate of this public key.
pub(crate) async fn join(
    address: &str,
    tls: Arc<ControlTls>,
    token: &str,
    public_key: &[u8],
) -> Result<Vec<CertificateDer<'static>>, String> {
    let request = JoinRequest {
        token: token.to_owned(),
        public_key: bytes::Bytes::copy_from_slice(public_key),
    };
    let connector = Connector::new(None).with_tls(Some(tls), false);
    let answer = connect(address, connector).await?.join(request).await;
    let answer = answer.map_err(|status| status.message().to_owned())?;
    Ok(certificates(answer.into_inner().certificates))
}

/// The next certificate of this node, for a new public key.
pub(crate) async fn renew(
    address: &str,
    connector: Connector,
    public_key: &[u8],
) -> Result<Vec<CertificateDer<'static>>, String> {
    let request = RenewRequest {
        public_key: bytes::Bytes::copy_from_slice(public_key),
        token: String::new(),
    };
    let answer = connect(address, connector).await?.renew(request).await;
    let answer = answer.map_err(|status| status.message().to_owned())?;
    Ok(certificates(answer.into_inner().certificates))
}

async fn connect(
    address: &str,
    connector: Connector,
) -> Result<IdentityServiceClient<Channel>, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.map_err(|_| format!("{address} is not HOST:PORT"))?;
    let channel = endpoint.connect_with_connector(connector).await.map_err(|error| {
        let deepest = causes(&error).last().map(ToString::to_string).unwrap_or_default();
        format!("{address}: {deepest}")
    })?;
    Ok(IdentityServiceClient::new(channel))
}

fn certificates(sent: Vec<bytes::Bytes>) -> Vec<CertificateDer<'static>> {
    sent.iter().map(|one| CertificateDer::from(one.to_vec())).collect()
}
