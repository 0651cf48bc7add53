//! What this node needs to relay requests: its certificate, and where the relays of other regions are.
//!
//! Relays are named by the operator and by orchestrators. Those of orchestrators are kept on disk, so that a
//! node reaches other regions when it starts while no orchestrator runs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

use crate::control_port::token::Token;
use crate::identity::tls::ControlTls;
use crate::model::follow::RelayNode;
use crate::proxy::transport::node_identity::{NodeIdentity, NodePeer};
use crate::proxy::upstream::relays::{Relaying, Relays};
use crate::storage::private_file;

/// A relay that the operator names: the region, and the address of its `--relay-listen`.
pub(crate) type NamedRelay = (String, SocketAddr);

/// A relay with its region and the name of its node.
type KnownRelay = (String, String, SocketAddr);

/// The relays that this node knows.
#[derive(Clone)]
pub(crate) struct FleetRelays {
    table: Arc<ArcSwap<Relays>>,
    /// By the operator. They have no other name than their address.
    named: Arc<[NamedRelay]>,
    /// What orchestrators said last.
    told: Arc<Mutex<Vec<KnownRelay>>>,
    path: PathBuf,
}

/// The certificates of the cluster, as they count at the peer port.
struct Certificates {
    tls: Arc<ControlTls>,
    token: Token,
}

impl FleetRelays {
    /// Those that the operator names, and those that this node knew before.
    pub(crate) fn open(data: &Path, named: &[NamedRelay]) -> FleetRelays {
        let path = data.join(FILE);
        let stored = std::fs::read(&path).ok();
        let told = stored.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        let relays = FleetRelays {
            table: Arc::default(),
            named: named.into(),
            told: Arc::new(Mutex::new(told)),
            path,
        };
        relays.publish();
        relays
    }

    /// Takes what an orchestrator says, in place of what one said before.
    pub(crate) fn learn(&self, relays: Vec<RelayNode>) {
        let known = |it: RelayNode| (it.region, it.node.as_str().to_owned(), it.address);
        let relays: Vec<KnownRelay> = relays.into_iter().map(known).collect();
        {
            let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
            if *told == relays {
                return;
            }
            told.clone_from(&relays);
        }
        self.publish();
        let path = self.path.clone();
        tokio::task::spawn_blocking(move || {
            let text = serde_json::to_vec(&relays).unwrap_or_default();
            if let Err(why) = private_file::replace(&path, &text) {
                tracing::warn!(path = %path.display(), %why, "cannot store the relays");
            }
        });
    }

    /// How many there are in a region.
    pub(crate) fn count(&self, region: &str) -> usize {
        self.table.load().count(region)
    }

    fn publish(&self) {
        let told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        let named = self.named.iter().map(|(region, at)| (region.clone(), at.to_string(), *at));
        // The first name of an address counts.
        let relays = Relays::new(told.iter().cloned().chain(named), &self.table.load());
        self.table.store(Arc::new(relays));
    }

    /// What traffic threads need of a node in this region, which has this certificate.
    pub(crate) fn for_traffic(
        &self,
        region: &str,
        certificate: Option<(Arc<ControlTls>, Token)>,
        listen: Vec<SocketAddr>,
    ) -> Relaying {
        let identity = certificate
            .map(|(tls, token)| Arc::new(Certificates { tls, token }) as Arc<dyn NodeIdentity>);
        Relaying { region: region.into(), relays: self.table.clone(), identity, listen }
    }
}

impl NodeIdentity for Certificates {
    fn client(&self) -> Arc<ClientConfig> {
        self.tls.client()
    }

    fn server(&self) -> Option<Arc<ServerConfig>> {
        self.tls.server()
    }

    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer> {
        let peer = self.tls.peer(chain)?;
        let caller = self.token.caller(None, Some(&peer), false).ok()?;
        let identity = caller.certificate()?.clone();
        let (name, region) = (identity.name.clone(), identity.region.clone());
        let token = self.token.clone();
        let counts = Box::new(move || !token.is_certificate_revoked(&identity, &peer.key));
        Some(NodePeer { name, region, counts })
    }
}

/// In the data directory.
const FILE: &str = "relays.json";
