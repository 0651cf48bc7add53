//! How nodes know each other on the connections over which they relay requests. What their certificates
//! say, and which count, is known above this layer.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

/// The certificate of this node, and a judge of those of others.
pub trait NodeIdentity: Send + Sync {
    /// For connections to relays. Shows the certificate of this node. It is the same `Arc` until that
    /// certificate is renewed.
    fn client(&self) -> Arc<ClientConfig>;

    /// For those that this node accepts; none while it has no certificate.
    fn server(&self) -> Option<Arc<ServerConfig>>;

    /// False while this node is provisional. It writes no shared memory, so each request may ask.
    fn has_certificate(&self) -> bool;

    /// The node that presented these certificates; none where they do not count.
    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer>;
}

/// A node at the other end of a connection.
pub struct NodePeer {
    pub name: String,
    pub region: String,
    /// Whether its certificate still counts: it may be revoked while the connection is open.
    pub counts: Box<dyn Fn() -> bool + Send + Sync>,
}

impl NodePeer {
    /// Returns once its certificate was revoked. Its connection has to end then, with all requests
    /// and tunnels that it carries.
    pub(crate) async fn revoked(&self) {
        while (self.counts)() {
            tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        }
    }
}

/// The certificate that this node had when it began a handshake.
///
/// After a renewal the connection gets no new requests. Otherwise a busy one would stay open until
/// `keys retire` invalidates its certificates, and its requests would fail then.
#[derive(Clone)]
pub(crate) struct OwnCertificate {
    identity: Arc<dyn NodeIdentity>,
    shown: Arc<ClientConfig>,
}

impl OwnCertificate {
    pub(crate) fn current(identity: &Arc<dyn NodeIdentity>) -> OwnCertificate {
        OwnCertificate { identity: identity.clone(), shown: identity.client() }
    }

    /// Whether this node has another certificate by now.
    pub(crate) fn is_renewed(&self) -> bool {
        !Arc::ptr_eq(&self.shown, &self.identity.client())
    }

    /// Returns once this node has another certificate.
    pub(crate) async fn renewed(&self) {
        while !self.is_renewed() {
            tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        }
    }
}

/// How often an open connection between nodes looks for a revocation or a renewal.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The protocol of requests between nodes, as ALPN names it: HTTP/2, many requests at once.
pub(crate) const RELAY_ALPN: &[u8] = b"tradewind-relay";
/// The same in HTTP/1.1, for a connection that becomes a tunnel or belongs to one client.
pub(crate) const RELAY_HTTP1_ALPN: &[u8] = b"tradewind-relay-http1";
/// The protocol of probes: the relay answers each byte with `PROBE_SERVING` or `PROBE_DRAINING`.
pub(crate) const RELAY_PROBE_ALPN: &[u8] = b"tradewind-relay-probe";
/// The same with padding: a probe is a length in two bytes and so many bytes, which follow the answer.
pub(crate) const RELAY_PADDED_PROBE_ALPN: &[u8] = b"tradewind-relay-padded-probe";
/// The answer to a probe from a relay that is in service.
pub(crate) const PROBE_SERVING: u8 = b's';
/// The answer to a probe from a relay that is taken out of service.
pub(crate) const PROBE_DRAINING: u8 = b'd';
/// The protocol of a detour. The node sends `TUNNEL_FOR_PROBES` or `TUNNEL_FOR_REQUESTS`, and the name
/// of a region after its length in one byte. The relay connects to a relay of that region, answers
/// `TUNNEL_OPEN`, and carries bytes from then on. It answers `TUNNEL_FULL` at its limit, and refuses
/// for other reasons by closing the connection.
pub(crate) const RELAY_TUNNEL_ALPN: &[u8] = b"tradewind-relay-tunnel";
pub(crate) const TUNNEL_FOR_PROBES: u8 = b'p';
pub(crate) const TUNNEL_FOR_REQUESTS: u8 = b'r';
pub(crate) const TUNNEL_OPEN: u8 = b'o';
pub(crate) const TUNNEL_FULL: u8 = b'f';
/// The protocols that a relay speaks, in the order of its preference.
pub(crate) const RELAY_PROTOCOLS: [&[u8]; 5] =
    [RELAY_TUNNEL_ALPN, RELAY_PADDED_PROBE_ALPN, RELAY_PROBE_ALPN, RELAY_ALPN, RELAY_HTTP1_ALPN];

/// The settings for a connection to a relay.
pub(crate) fn client_config(identity: &dyn NodeIdentity, protocols: &[&[u8]]) -> ClientConfig {
    let mut config = ClientConfig::clone(&identity.client());
    config.alpn_protocols = protocols.iter().map(|alpn| alpn.to_vec()).collect();
    config
}

/// The settings for a connection of another node.
pub(crate) fn server_config(identity: &dyn NodeIdentity) -> Option<Arc<ServerConfig>> {
    let mut config = ServerConfig::clone(&*identity.server()?);
    config.alpn_protocols = RELAY_PROTOCOLS.map(<[u8]>::to_vec).into();
    Some(Arc::new(config))
}
