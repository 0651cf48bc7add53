//! The connections to an API server: their TLS configuration and their limits.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use tradewind_client::failure::CommandFailure;
use tradewind_platform::http_client::client::HttpClientOptions;
use tradewind_platform::tls::certified_key::CertificateFiles;
use tradewind_platform::tls::client::{self, ServerTrust};

/// How long a response may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The options of the HTTP client. Many idle connections are kept, because each kind of object has
/// a watch that reuses its connection when it restarts.
pub(super) const OPTIONS: HttpClientOptions =
    HttpClientOptions { timeout: TIMEOUT, idle_connections: 32, follows_redirects: false };

/// Builds the TLS configuration for an API server. It trusts only `server_ca` if given, and
/// otherwise the public CAs. `certificate` is the client's chain and key, as PEM.
pub(super) fn tls(
    server_ca: Option<&[u8]>,
    certificate: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<Arc<ClientConfig>, CommandFailure> {
    let wrong = |error: &dyn std::fmt::Display| {
        CommandFailure::configuration(format!(
            "invalid TLS certificates for the API server: {error}"
        ))
    };

    let trust = server_ca.map_or(Ok(ServerTrust::Public), |pem| {
        ServerTrust::from_pem(&[("certificate-authority".into(), pem.to_vec())])
    });
    let trust = trust.map_err(|error| wrong(&error))?;

    let identity = certificate.map(|(chain, key)| {
        CertificateFiles::of_entries([("client-certificate", chain), ("client-key", key)])
            .client_key()
    });
    let identity =
        identity.transpose().map_err(|why| wrong(&format!("client-certificate {why}")))?;

    client::config(trust, identity).map(Arc::new).map_err(|error| wrong(&error))
}
