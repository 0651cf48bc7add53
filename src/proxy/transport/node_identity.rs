//! Authentication between nodes on the connections over which they relay requests. A higher layer
//! interprets the certificates and decides which are valid.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

/// Provides this node's certificate, and verifies the certificates of other nodes.
pub trait NodeIdentity: Send + Sync {
    /// Returns the TLS configuration for connections to relays, which presents this node's
    /// certificate. The `Arc` stays the same until the certificate is renewed.
    fn client(&self) -> Arc<ClientConfig>;

    /// Returns the TLS configuration for connections from other nodes, or `None` while this node
    /// has no certificate.
    fn server(&self) -> Option<Arc<ServerConfig>>;

    /// Whether this node has a certificate, which a provisional node lacks. This is cheap enough
    /// for every request, because it writes no shared memory.
    fn has_certificate(&self) -> bool;

    /// Identifies the node that presented `chain`. Returns `None` if the certificates are not
    /// valid.
    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer>;
}

/// A node at the other end of a connection.
pub struct NodePeer {
    pub name: String,
    pub region: String,
    /// Returns whether the peer's certificate is still valid. It may be revoked while the
    /// connection is open.
    pub counts: Box<dyn Fn() -> bool + Send + Sync>,
}

impl NodePeer {
    /// Waits until the peer's certificate is revoked. The caller must then close the connection,
    /// with all its requests and tunnels.
    pub(crate) async fn revoked(&self) {
        while (self.counts)() {
            tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        }
    }
}

/// The certificate that this node had when it began a handshake.
///
/// After a renewal the connection gets no new requests. Otherwise a busy connection would stay open
/// until `keys retire` invalidates its certificates, which would fail its requests.
#[derive(Clone)]
pub(crate) struct OwnCertificate {
    identity: Arc<dyn NodeIdentity>,
    shown: Arc<ClientConfig>,
}

impl OwnCertificate {
    pub(crate) fn current(identity: &Arc<dyn NodeIdentity>) -> OwnCertificate {
        OwnCertificate { identity: identity.clone(), shown: identity.client() }
    }

    pub(crate) fn is_renewed(&self) -> bool {
        !Arc::ptr_eq(&self.shown, &self.identity.client())
    }

    /// Waits until this node's certificate is renewed.
    pub(crate) async fn renewed(&self) {
        while !self.is_renewed() {
            tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        }
    }
}

/// How often an open connection between nodes looks for a revocation or a renewal.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The ALPN name for requests between nodes over HTTP/2.
pub(crate) const RELAY_ALPN: &[u8] = b"tradewind-relay";
/// The ALPN name for requests between nodes over HTTP/1.1. It is used for connections that become a
/// tunnel or belong to one client.
pub(crate) const RELAY_HTTP1_ALPN: &[u8] = b"tradewind-relay-http1";
/// The ALPN name for probes. A probe is a two-byte length followed by that much padding. The relay
/// responds with `PROBE_SERVING` or `PROBE_DRAINING`, followed by the same padding.
pub(crate) const RELAY_PADDED_PROBE_ALPN: &[u8] = b"tradewind-relay-padded-probe";
/// The response to a probe from a relay that is in service.
pub(crate) const PROBE_SERVING: u8 = b's';
/// The response to a probe from a relay that is taken out of service.
pub(crate) const PROBE_DRAINING: u8 = b'd';
/// The ALPN name for a detour, which is a tunnel through one relay to a relay of a third region.
///
/// The node sends `TUNNEL_FOR_PROBES` or `TUNNEL_FOR_REQUESTS`, a length byte and the name of a
/// region. The relay connects to a relay of that region, answers `TUNNEL_OPEN`, and carries bytes
/// from then on. At its limit the relay answers `TUNNEL_FULL`. For any other refusal it closes the
/// connection.
pub(crate) const RELAY_TUNNEL_ALPN: &[u8] = b"tradewind-relay-tunnel";
pub(crate) const TUNNEL_FOR_PROBES: u8 = b'p';
pub(crate) const TUNNEL_FOR_REQUESTS: u8 = b'r';
pub(crate) const TUNNEL_OPEN: u8 = b'o';
pub(crate) const TUNNEL_FULL: u8 = b'f';
/// The protocols that a relay speaks, in the order of its preference. Probes must precede
/// `RELAY_ALPN`, because a node that wants to probe may offer both.
pub(crate) const RELAY_PROTOCOLS: [&[u8]; 4] =
    [RELAY_TUNNEL_ALPN, RELAY_PADDED_PROBE_ALPN, RELAY_ALPN, RELAY_HTTP1_ALPN];

/// Returns the TLS configuration for a connection to a relay, offering `protocol` by ALPN.
pub(crate) fn client_config(identity: &dyn NodeIdentity, protocol: &[u8]) -> ClientConfig {
    let mut config = ClientConfig::clone(&identity.client());
    config.alpn_protocols = vec![protocol.to_vec()];
    config
}

/// Returns the TLS configuration for a connection from another node, with all relay protocols.
pub(crate) fn server_config(identity: &dyn NodeIdentity) -> Option<Arc<ServerConfig>> {
    let mut config = ServerConfig::clone(&*identity.server()?);
    config.alpn_protocols = RELAY_PROTOCOLS.map(<[u8]>::to_vec).into();
    Some(Arc::new(config))
}
