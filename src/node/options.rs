//! Options of a node, validated together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tradewind_control::connect::connector::ControlDistance;
use tradewind_control::messages::stream::orchestrator_url;
use tradewind_control::port::access::PortAccess;
use tradewind_control::port::own_address::OwnAddress;
pub use tradewind_control::port::signature::PeerAuth;
use tradewind_control::port::token::{ClusterState, PortAuthenticator};
use tradewind_model::ids::{ClusterId, NodeId, PeerAddr, RuleId};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::limits::{LABELS, NEIGHBOURS, WORD_BYTES};
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::ports::NamedPort;
use tradewind_platform::tls::store::Certificates;
use tradewind_proxy::transport::node_identity::NodeIdentity;
use tradewind_proxy::upstream::dial::Distance;
use tradewind_proxy::upstream::resolve::LocalTargets;
use tradewind_replication::config::Pace;
use tradewind_telemetry::access_log::AccessLog;
use tradewind_telemetry::clock::Clock;

use super::disk;
use super::error::NodeError;
use super::joined::Joined;
use super::peers::names;
use super::traffic::options::{NEEDS_CERTIFICATE, TrafficOptions};
use super::traffic::relays::NamedRelay;
use super::view::NodeView;

/// Options of a node.
#[derive(Clone)]
pub struct NodeOptions {
    pub id: NodeId,
    /// The program's version, with its commit if that is known.
    pub release: &'static str,
    pub region: String,
    /// The availability zone, or empty.
    pub zone: String,
    /// Certificates of the peer port, for browsers and other clients.
    pub control_certificates: Option<Arc<Certificates>>,
    pub labels: BTreeMap<String, String>,
    /// Addresses for clients over plain HTTP.
    pub listen: Vec<SocketAddr>,
    /// TLS, trusted proxies and limits of the traffic ports.
    pub traffic: TrafficOptions,
    pub traffic_threads: usize,
    /// The address of the peer port.
    pub peer_listen: SocketAddr,
    /// The address at which peers reach the peer port, if it differs from `peer_listen`.
    pub peer_advertise: Option<PeerAddr>,
    /// gRPC URLs of orchestrators.
    pub orchestrators: Vec<String>,
    /// URLs of the first peers to contact.
    pub seeds: Vec<String>,
    /// URLs of fixed neighbours; if empty, the node selects its neighbours.
    pub neighbours: Vec<String>,
    pub near: usize,
    pub far: usize,
    pub data: PathBuf,
    /// A rules file to watch.
    pub rules: Option<PathBuf>,
    /// Trusted cluster keys; if empty, the node trusts the first key it sees.
    pub trusted: Vec<PublicKey>,
    pub token: Option<String>,
    /// How this node and its peers prove that they have the shared token. `None` selects the
    /// default.
    pub peer_auth: Option<PeerAuth>,
    pub access_log: Option<Arc<AccessLog>>,
    /// The membership in a cluster with a CA.
    pub joined: Option<Joined>,
    /// Loopback networks in which targets are allowed.
    pub allow_targets: Vec<Network>,
    /// Individual loopback targets that are allowed in addition to `allow_targets`.
    pub local_targets: LocalTargets,
    /// Relays of other regions, in addition to those that the orchestrator lists.
    pub relays: Vec<NamedRelay>,
    /// Simulates a delay on connections, depending on their `HOST:PORT`. For demonstrations.
    pub simulated_delay: Option<ControlDistance>,
    /// The identity that the node presents to relays in a demonstration, where it has not joined a
    /// cluster.
    pub simulated_identity: Option<Arc<dyn NodeIdentity>>,
    pub pace: Pace,
}

impl NodeOptions {
    /// Returns all invalid options and conflicts at once. Every start begins with this.
    pub fn check(&self) -> Result<(), NodeError> {
        self.check_for(self.joined.is_some())
    }

    /// Checks the options of a node that gets its certificate before it starts.
    pub fn check_as_member(&self) -> Result<(), NodeError> {
        self.check_for(true)
    }

    /// Checks that an existing data directory is a node's, without opening its database.
    pub fn check_data(&self) -> Result<(), NodeError> {
        if !self.data.exists() {
            return Ok(());
        }
        disk::check_directory(&self.data).map_err(NodeError::Disk)
    }

    /// Returns the addresses of all ports but the peer port.
    pub fn traffic_addresses(&self) -> Vec<SocketAddr> {
        let named = self.traffic.ports.iter().flat_map(NamedPort::singles).map(|it| it.address);
        self.listen.iter().copied().chain(self.traffic.listeners()).chain(named).collect()
    }

    fn check_for(&self, has_joined: bool) -> Result<(), NodeError> {
        let mut wrong = Vec::new();

        // Require authentication on a peer port that other machines can reach.
        if !self.peer_listen.ip().is_loopback() && self.token.is_none() && !has_joined {
            wrong.push(format!(
                "--peer-listen {} is not a loopback address, so authentication is required; pass \
                 --join TOKEN with a token from `tradewind join-token`, or use --token-file on a \
                 trusted network",
                self.peer_listen
            ));
        }

        // Check the traffic ports and relays.
        if self.listen.is_empty() {
            wrong.push("--listen requires at least one address".to_string());
        }
        self.traffic.check(has_joined || self.simulated_identity.is_some(), &mut wrong);
        wrong.extend(self.traffic.check_ports(&self.listen).err());
        wrong.extend(self.traffic.target_tls().err().map(|error| error.to_string()));

        if !self.relays.is_empty() && !has_joined {
            wrong.push(format!("--relay {NEEDS_CERTIFICATE}"));
        }
        if !self.traffic.listen_relay.is_empty() && self.region.is_empty() {
            wrong.push(
                "--relay-listen requires --region, because a relay serves the targets in its own \
                 region"
                    .into(),
            );
        }

        // Check the URLs of orchestrators and peers.
        for url in &self.orchestrators {
            let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.authority().is_some());
            match uri.as_ref().and_then(|uri| uri.scheme_str()) {
                Some("http") => {}
                Some("https") if has_joined => {}
                Some("https") => wrong.push(format!(
                    "--orchestrator {url}: TLS requires a node that has joined the fleet; pass \
                     --join TOKEN with a token from `tradewind join-token` (the token includes the \
                     orchestrator's address)"
                )),
                _ => wrong.push(format!(
                    "invalid --orchestrator {url:?}: expected a URL such as http://HOST:7400"
                )),
            }
        }

        for (flag, urls) in [("--seed", &self.seeds), ("--neighbours", &self.neighbours)] {
            for url in urls.iter().filter(|url| names::authority(url).is_none()) {
                wrong.push(format!(
                    "invalid {flag} {url:?}: expected a URL such as http://HOST:7500"
                ));
            }
        }

        if !self.orchestrators.is_empty() {
            self.check_region_and_labels(&mut wrong);
        }

        // Check the numbers of neighbours.
        if self.near == 0 && self.neighbours.is_empty() {
            wrong.push("--near must be at least 1".to_string());
        }
        if self.near + self.far > NEIGHBOURS / 2 {
            wrong.push("the sum of --near and --far must not exceed 16".to_string());
        }

        if wrong.is_empty() { Ok(()) } else { Err(NodeError::Settings(wrong)) }
    }

    /// Checks the limits beyond which an orchestrator cannot read this node's `Hello`.
    fn check_region_and_labels(&self, wrong: &mut Vec<String>) {
        if self.region.len() > WORD_BYTES {
            wrong.push(format!("--region must not exceed {WORD_BYTES} bytes"));
        }
        if self.labels.len() > LABELS {
            wrong.push(format!("--label: a node can have at most {LABELS} labels"));
        }
        if self.labels.iter().any(|(name, value)| name.len().max(value.len()) > WORD_BYTES) {
            wrong.push(format!("--label: a name or value must not exceed {WORD_BYTES} bytes"));
        }
    }

    /// Returns the URLs of the configured orchestrators in canonical form, so that they match the
    /// URLs that orchestrators announce. The scheme becomes `http`, because a node with a
    /// certificate uses TLS in any case.
    pub(crate) fn orchestrator_urls(&self) -> Vec<String> {
        let canonical = |url: &String| {
            let url = url.replacen("https://", "http://", 1);
            orchestrator_url::canonical(&url).unwrap_or(url)
        };
        self.orchestrators.iter().map(canonical).collect()
    }

    /// Returns the loopback networks in which targets are allowed. If every port of this node is on
    /// loopback, there is no restriction. Otherwise `allow_targets` applies.
    pub(crate) fn loopback_targets(&self) -> Vec<Network> {
        let own = self.listen.iter().chain(&self.traffic.listen_tls).chain([&self.peer_listen]);
        let mut own = own
            .chain(&self.traffic.listen_relay)
            .chain(self.traffic.ports.iter().map(|it| &it.address));

        if own.all(|at| at.ip().is_loopback()) {
            Network::everywhere()
        } else {
            self.allow_targets.clone()
        }
    }

    /// Returns the addresses of the peer port, given the address `bound` of its socket.
    pub(crate) fn own_address(&self, bound: SocketAddr, only_v6: bool) -> OwnAddress {
        OwnAddress::new(self.peer_advertise.map(|configured| configured.0), bound, only_v6)
    }

    /// The access rules of the peer port.
    pub(crate) fn access(&self, view: &Arc<ArcSwap<NodeView>>, clock: Clock) -> PortAccess {
        let token = self.port_token(view, clock);
        PortAccess::new(token, self.peer_listen.ip(), vec![self.id.to_string()])
            .for_peers(self.peer_auth.unwrap_or_default(), self.peer_advertise)
    }

    /// Returns the verifier for the credentials of other nodes and of API clients.
    pub(crate) fn port_token(
        &self,
        view: &Arc<ArcSwap<NodeView>>,
        clock: Clock,
    ) -> PortAuthenticator {
        let token = PortAuthenticator::new(self.token.as_deref());
        let Some(joined) = self.joined.clone() else { return token };
        token.with_cluster(NodeClusterState { joined, view: view.clone(), clock })
    }

    /// The simulated delay of connections to targets.
    pub(crate) fn target_distance(&self) -> Option<Distance> {
        let delay = self.simulated_delay.clone()?;
        Some(Arc::new(move |to: &TargetAddress| delay(&to.authority())))
    }
}

/// The cluster's keys and revocations, against which the peer port checks credentials.
struct NodeClusterState {
    joined: Joined,
    view: Arc<ArcSwap<NodeView>>,
    clock: Clock,
}

impl ClusterState for NodeClusterState {
    fn cluster(&self) -> ClusterId {
        self.joined.identity.cluster
    }

    fn keys(&self) -> Vec<PublicKey> {
        self.joined.valid_cluster_keys(&self.view.load())
    }

    fn written(&self, id: &RuleId) -> Option<WallTime> {
        let view = self.view.load();
        let record = view.status.rule_set.ledger.as_ref()?.record(id)?;
        Some(record.created)
    }

    fn heard(&self) -> WallTime {
        let view = self.view.load();
        view.outage_began
            .unwrap_or_else(|| view.orchestrator_last_alive(self.clock.now(), self.clock.wall()))
    }
}
