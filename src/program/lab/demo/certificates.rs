//! The certificates with which the demo's nodes authenticate to each other's relays.
//!
//! They come from a separate CA. The demo's fleet has no cluster CA, so that its APIs stay open to
//! curl.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use tradewind_identity::authority::{ClusterCa, Voucher};
use tradewind_identity::name::{Identity, Role};
use tradewind_identity::tls::ControlTls;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::WallTime;
use tradewind_proxy::transport::node_identity::{NodeIdentity, NodePeer};

const LIFETIME: Duration = Duration::from_hours(365 * 24);

/// The CA of one demo.
pub(super) struct RelayAuthority {
    key: PrivateKey,
    authority: ClusterCa,
}

struct RelayCertificate(Arc<ControlTls>);

impl RelayAuthority {
    pub(super) fn new(directory: &Path) -> Option<RelayAuthority> {
        let key = PrivateKey::from_seed(rand::random());
        let voucher =
            Voucher { cluster: key.public().cluster(), key: &key, links: &[], vouched: None };
        let authority = ClusterCa::open(directory, voucher).ok()?;
        Some(RelayAuthority { key, authority })
    }

    pub(super) fn certify(&self, name: &str, region: &str) -> Option<Arc<dyn NodeIdentity>> {
        let identity = Identity {
            cluster: self.key.public().cluster(),
            role: Role::Node,
            name: name.to_owned(),
            region: region.to_owned(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: WallTime(0),
            issuers: Vec::new(),
        };

        let own = self.authority.credentials(&identity, &[], LIFETIME).ok()?;
        Some(Arc::new(RelayCertificate(ControlTls::new(vec![self.key.public()], Some(own)).ok()?)))
    }
}

impl NodeIdentity for RelayCertificate {
    fn client(&self) -> Arc<ClientConfig> {
        self.0.client()
    }

    fn server(&self) -> Option<Arc<ServerConfig>> {
        self.0.server()
    }

    fn has_certificate(&self) -> bool {
        true
    }

    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer> {
        let Identity { name, region, .. } = self.0.peer(chain)?.identity;
        Some(NodePeer { name, region, counts: Box::new(|| true) })
    }
}
