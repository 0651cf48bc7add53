//! The TLS configuration for an API server of Kubernetes.

use std::sync::Arc;

use rustls::ClientConfig;
use tradewind_platform::tls::client::Trust;
use tradewind_platform::tls::pem::Pem;
use tradewind_platform::tls::{certified_key, client};

use crate::console::failure::Failure;

/// Trusts only this CA, or the public CAs without one. `certificate` is a chain and its key, as
/// PEM.
pub(super) fn config(
    server_ca: Option<&[u8]>,
    certificate: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<Arc<ClientConfig>, Failure> {
    let wrong = |error: &dyn std::fmt::Display| {
        Failure::configuration(format!(
            "the certificates for the API server cannot be used: {error}"
        ))
    };
    let trust = server_ca.map_or(Ok(Trust::Public), |pem| {
        Trust::from_pem(&[("certificate-authority".into(), pem.to_vec())])
    });
    let trust = trust.map_err(|error| wrong(&error))?;
    let mut identity = None;
    if let Some((chain, key)) = certificate {
        let chain = Pem::read(&chain).map_err(|error| wrong(&error))?.certificates;
        let keys = Pem::read(&key).map_err(|error| wrong(&error))?.keys;
        let key = keys.into_iter().next().ok_or_else(|| wrong(&"client-key has no private key"))?;
        identity = Some(certified_key::from_der(chain, key).map_err(|error| wrong(&error))?);
    }
    client::config(trust, identity).map(Arc::new).map_err(|error| wrong(&error))
}
