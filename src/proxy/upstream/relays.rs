//! Relays: nodes of other regions, which pass requests on to targets that only their region reaches.
//!
//! `balancer::plan` decides which requests use a relay, and `balancer::relays::health` decides each
//! relay's state. Traffic threads only read that state and record their requests and failures.
//!
//! Invariant: a relay must present a node certificate of its region, so that no other program
//! receives requests.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_model::protocol::relay::RelayState;
use tradewind_model::rule::TargetAddress;
use tradewind_platform::net::distance::Delayed;
use tradewind_platform::net::tcp;

use crate::applied_purges::PurgeProgress;
use crate::client_purges::PurgeQueue;
use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::{
    NodeIdentity, NodePeer, RELAY_ALPN, RELAY_HTTP1_ALPN, client_config,
};
use crate::transport::outbox::Socket;
use crate::upstream::dial::Distance;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::parents::Parents;
use crate::upstream::relay_stream::RelayStream;
use crate::upstream::stream::TargetStream;
use crate::upstream::tls::ClosingTls;

/// What traffic threads need to relay requests.
#[derive(Clone, Default)]
pub struct Relaying {
    /// This node's region.
    pub region: Arc<str>,
    pub relays: Arc<ArcSwap<RelayTable>>,
    /// The parents that serve this node's cache misses.
    pub parents: Arc<ArcSwap<Parents>>,
    /// The purges that this node has applied, which it compares with those of parents and children.
    pub purges: PurgeProgress,
    /// The queue that forwards clients' purges to the fleet.
    pub purge_queue: Option<Arc<PurgeQueue>>,
    /// This node's certificate. Without one, the node neither uses relays nor acts as one.
    pub identity: Option<Arc<dyn NodeIdentity>>,
    /// The addresses at which this node accepts relayed requests.
    pub listen: Vec<SocketAddr>,
    /// Whether this node is being taken out of service. Its responses to probes report this.
    pub is_draining: Arc<AtomicBool>,
    /// The number of tunnels that this node carries for each other node. `None` if this node
    /// neither carries nor uses detours.
    pub tunnels: Option<Arc<Mutex<BTreeMap<String, usize>>>>,
    /// The simulated distance for probes and tunnels in demonstrations.
    pub distance: Option<Distance>,
}

/// A connection that a probe or a tunnel opens to a relay.
pub(crate) trait RelayLink: TargetStream + Send {}

impl<T: TargetStream + Send> RelayLink for T {}

/// The relays that this node knows, by region. Each list has the relays first, then the detours.
#[derive(Default)]
pub struct RelayTable(BTreeMap<Arc<str>, Vec<Arc<Relay>>>);

/// One relay, or a detour that leads to one.
pub struct Relay {
    /// The relay's node name, or its address if the name is unknown.
    pub node: Box<str>,
    pub endpoint: Endpoint,
    /// The address to connect to. For a detour, this is the transit relay's address.
    pub address: SocketAddr,
    /// The transit relay, if this is a detour.
    pub through: Option<TransitRelay>,
    /// The relay's identity in plans and in the `PathHealth` of targets.
    pub path: ForwardingPath,
    /// Whether this is a detour that requests try first.
    is_taken: AtomicBool,
    /// A random number, from which each thread derives its own order of relays.
    seed: u64,
    /// The discriminant of a `RelayState`.
    state: AtomicU8,
    /// Whether the relay has been sent a request since the last `take_requested`.
    requested: AtomicBool,
    /// Whether another node has asked for a tunnel to this relay since the last `take_tunnelled`.
    tunnelled: AtomicBool,
    /// Whether a request to this relay has failed since the last `take_failed`. The relay is
    /// treated as unreachable while this is set.
    failed: AtomicBool,
}

/// The transit relay of a detour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransitRelay {
    pub node: String,
    pub region: String,
    pub address: SocketAddr,
    /// The detour's generation. Detours of different generations share no connections.
    pub generation: u32,
}

impl Relaying {
    /// Returns the target's region if this node can reach the target only through relays.
    pub(crate) fn remote_region<'a>(&self, target: &'a TargetAddress) -> Option<&'a str> {
        let region = target.via.as_deref()?;
        if target.is_reached_from(&self.region) { None } else { Some(region) }
    }

    /// Whether this node has joined at a seed, and still waits for its certificate.
    pub(crate) fn is_provisional(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| !identity.has_certificate())
    }

    /// Connects to the relay of a region.
    pub(crate) async fn link_to(
        &self,
        region: &str,
        at: SocketAddr,
    ) -> Result<Box<dyn RelayLink>, RequestFailure> {
        let delay = self.distance.clone().map(|distance| {
            let address = Endpoint::of_relay(at, region.into()).address;
            move || distance(&address)
        });
        if let Some(delay) = &delay {
            tokio::time::sleep(delay() * 2).await;
        }

        let stream = TcpStream::connect(at).await.map_err(|_| RequestFailure::ConnectRefused)?;
        // An error is ignored, because it only makes the connection slower.
        let _ = stream.set_nodelay(true);
        tcp::enable_quick_keep_alive(&stream);

        let stream = Socket::new(stream);
        Ok(match delay {
            Some(delay) => Box::new(Delayed::varying(stream, delay)),
            None => Box::new(stream),
        })
    }

    /// Sets up TLS with a relay. The connection fails once the relay is revoked.
    pub(super) async fn connect(
        &self,
        stream: Box<dyn TargetStream>,
        endpoint: &Endpoint,
        for_tunnel: bool,
    ) -> Result<Box<dyn TargetStream>, RequestFailure> {
        let alpn = if for_tunnel { RELAY_HTTP1_ALPN } else { RELAY_ALPN };
        let region = endpoint.address.via.as_deref();
        let (stream, relay) = self.handshake(stream, region, alpn).await?;

        let relay = Arc::new(relay);
        if let Some(certificates) = &endpoint.learned.certificates {
            certificates.add(&relay);
        }
        Ok(Box::new(RelayStream::new(ClosingTls::new(stream), relay)))
    }

    /// Performs a TLS handshake with a node. Fails unless the node's certificate names `region` and
    /// `protocol` is negotiated.
    pub(super) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        region: Option<&str>,
        protocol: &[u8],
    ) -> Result<(TlsStream<S>, NodePeer), RequestFailure> {
        // A provisional node has no certificate yet.
        let identity = self.identity.as_deref().filter(|identity| identity.has_certificate());
        let identity = identity.ok_or(RequestFailure::TlsCertificate)?;

        let connector = TlsConnector::from(Arc::new(client_config(identity, protocol)));
        // The certificate itself identifies the node, so the server name is not verified.
        let name = ServerName::try_from("tradewind").map_err(|_| RequestFailure::Internal)?;
        let stream = connector.connect(name, stream).await.map_err(|why| {
            tracing::debug!(%why, "TLS handshake with a relay failed");
            RequestFailure::TlsFailed
        })?;

        let session = stream.get_ref().1;
        let peer = identity.peer(session.peer_certificates().unwrap_or_default());
        let relay = peer.filter(|peer| Some(&*peer.region) == region);
        let relay = relay.ok_or(RequestFailure::TlsCertificate)?;

        if session.alpn_protocol() != Some(protocol) {
            return Err(RequestFailure::TlsFailed);
        }
        Ok((stream, relay))
    }
}

impl RelayTable {
    /// Builds the table from tuples of region, node name and address. Relays that are also in
    /// `before` keep their state.
    pub fn new(
        nodes: impl IntoIterator<Item = (String, String, SocketAddr)>,
        before: &RelayTable,
    ) -> RelayTable {
        let mut relays = RelayTable::default();
        for (region, node, address) in nodes {
            let region: Arc<str> = region.into();
            let endpoint = Endpoint::of_relay(address, region.clone());
            let same = |held: &&Arc<Relay>| held.endpoint == endpoint && *held.node == *node;
            let known = before.0.get(&region).into_iter().flatten().find(same).cloned();
            let relay =
                known.unwrap_or_else(|| Arc::new(Relay::new(node.into(), endpoint, address)));

            let of_region = relays.0.entry(region).or_default();
            if !of_region.iter().any(|other| other.endpoint == relay.endpoint) {
                of_region.push(relay);
            }
        }
        relays
    }

    /// Adds a detour to the relay `node` in `region`. A detour that is also in `before` keeps its
    /// state.
    pub fn add_detour(
        &mut self,
        region: &str,
        node: &str,
        through: TransitRelay,
        before: &RelayTable,
    ) -> &Relay {
        let same =
            |held: &&Arc<Relay>| held.through.as_ref() == Some(&through) && *held.node == *node;
        let detour = before.of_region(region).iter().find(same).cloned().unwrap_or_else(|| {
            let endpoint = Endpoint::of_detour(through.address, &through.region, region);
            let relay = Relay::new(node.into(), endpoint, through.address);
            let path = ForwardingPath::Detour(through.address, through.generation);
            Arc::new(Relay { path, through: Some(through), ..relay })
        });

        let of_region = self.0.entry(region.into()).or_default();
        of_region.push(detour);
        &of_region[of_region.len() - 1]
    }

    /// The relays of a region, and the detours to it.
    pub fn of_region(&self, region: &str) -> &[Arc<Relay>] {
        self.0.get(region).map_or(&[], Vec::as_slice)
    }

    /// Counts the relays of a region, excluding detours.
    pub fn count(&self, region: &str) -> usize {
        self.of_region(region).iter().filter(|relay| !relay.is_detour()).count()
    }

    /// All relays, each with its region.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<Relay>)> {
        self.0.iter().flat_map(|(region, all)| all.iter().map(move |relay| (&**region, relay)))
    }

    /// Returns a region's relays and detours in the order in which a thread tries them.
    ///
    /// Relays are sorted by state, and then by rendezvous hashing on `turn`. Threads therefore
    /// spread over the relays, and each keeps its relay and connections while other relays come and
    /// go. The detour in use comes first, and other detours follow the reachable relays.
    pub(crate) fn in_order(&self, region: &str, turn: usize) -> Vec<&Arc<Relay>> {
        let (direct, detours) = self.of_region(region).split_at(self.count(region));
        let mut ordered: Vec<_> = direct.iter().collect();
        let weight = |relay: &Relay| (relay.seed ^ turn as u64).wrapping_mul(HASH_MULTIPLIER);
        // The keys are cached because another thread may change a state during the sort.
        ordered.sort_by_cached_key(|relay| (relay.state(), weight(relay)));

        if !detours.is_empty() {
            ordered.extend(detours);
            ordered.sort_by_cached_key(|relay| (!relay.is_reachable(), !relay.is_taken()));
        }
        ordered
    }
}

impl Relay {
    /// Returns the path through `via`, or the direct path for `None`.
    pub(crate) fn path_of(via: Option<&Relay>) -> ForwardingPath {
        via.map_or(ForwardingPath::Direct, |relay| relay.path)
    }

    pub(crate) fn new(node: Box<str>, endpoint: Endpoint, address: SocketAddr) -> Relay {
        Relay {
            node,
            endpoint,
            address,
            through: None,
            path: ForwardingPath::Relay(address),
            is_taken: AtomicBool::new(false),
            seed: rand::random(),
            state: AtomicU8::new(RelayState::Unprobed as u8),
            requested: AtomicBool::new(false),
            tunnelled: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        }
    }

    pub fn is_detour(&self) -> bool {
        self.through.is_some()
    }

    /// Whether this is a detour that requests try first.
    pub fn is_taken(&self) -> bool {
        self.is_taken.load(Relaxed)
    }

    pub fn set_taken(&self, is_taken: bool) {
        self.is_taken.store(is_taken, Relaxed);
    }

    /// Whether the relay is reachable. After a failed request or probe, this is false until a probe
    /// succeeds.
    pub fn is_reachable(&self) -> bool {
        self.state() != RelayState::Unreachable
    }

    /// Whether the prober has found the relay unreachable. A failed request alone does not set
    /// this.
    pub(crate) fn has_failed_probe(&self) -> bool {
        state_of(self.state.load(Relaxed)) == RelayState::Unreachable
    }

    /// Whether the relay is reachable but is being taken out of service.
    pub fn is_draining(&self) -> bool {
        self.state() == RelayState::Draining
    }

    pub(crate) fn note_request(&self) {
        // Write only if the flag changes, because a write takes the cache line away from other
        // threads.
        if !self.requested.load(Relaxed) {
            self.requested.store(true, Relaxed);
        }
    }

    /// Records that another node has asked for a tunnel to this relay.
    pub(crate) fn note_tunnel(&self) {
        self.tunnelled.store(true, Relaxed);
    }

    /// Records a failure between this node and the relay, so that all threads avoid the relay.
    pub(crate) fn note_failure(&self) {
        if self.is_reachable() {
            self.failed.store(true, Relaxed);
        }
    }

    /// Whether the relay has been sent a request since the last call.
    pub fn take_requested(&self) -> bool {
        self.requested.swap(false, Relaxed)
    }

    /// Whether another node has asked for a tunnel to this relay since the last call.
    pub fn take_tunnelled(&self) -> bool {
        self.tunnelled.swap(false, Relaxed)
    }

    /// Whether a request has failed since the last call. If so, the caller must update the relay's
    /// state.
    pub fn take_failed(&self) -> bool {
        self.failed.swap(false, Relaxed)
    }

    pub fn replace_state(&self, state: RelayState) -> RelayState {
        self.endpoint.learned.path.set_down(state == RelayState::Unreachable);
        state_of(self.state.swap(state as u8, Relaxed))
    }

    fn state(&self) -> RelayState {
        if self.failed.load(Relaxed) {
            return RelayState::Unreachable;
        }
        state_of(self.state.load(Relaxed))
    }
}

impl fmt::Display for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.path, &self.through) {
            (ForwardingPath::Parent(_), _) => write!(f, "parent {}", self.node),
            (_, Some(transit)) => write!(f, "relay {} through {}", self.node, transit.node),
            (_, None) => write!(f, "relay {}", self.node),
        }
    }
}

fn state_of(discriminant: u8) -> RelayState {
    let working = [RelayState::Serving, RelayState::Unprobed, RelayState::Draining];
    let found = working.into_iter().find(|state| *state as u8 == discriminant);
    found.unwrap_or(RelayState::Unreachable)
}

/// 2^64 divided by the golden ratio, as in Fibonacci hashing.
const HASH_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn relays(numbers: &[u8], before: &RelayTable) -> RelayTable {
        let relay = |last: &u8| {
            let address = SocketAddr::from(([127, 0, 0, *last], 7600));
            ("sin".to_owned(), format!("sin{last}"), address)
        };
        RelayTable::new(numbers.iter().map(relay), before)
    }

    fn names(relays: &RelayTable, turn: usize) -> Vec<String> {
        relays.in_order("sin", turn).iter().map(|relay| relay.node.to_string()).collect()
    }

    #[test]
    fn draining_and_failed_relays_are_tried_last() {
        let relays = relays(&[1, 2, 3, 4, 4], &RelayTable::default());
        let [failed, draining, _unprobed, serving] = relays.of_region("sin") else { panic!() };
        failed.replace_state(RelayState::Serving);
        failed.note_failure();
        draining.replace_state(RelayState::Draining);
        serving.replace_state(RelayState::Serving);
        for turn in 0..100 {
            assert_eq!(names(&relays, turn), ["sin4", "sin3", "sin2", "sin1"]);
        }
        assert!(!failed.is_reachable());
        assert!(draining.is_reachable() && draining.is_draining());
        assert!(relays.in_order("fra", 0).is_empty());
    }

    #[test]
    fn threads_keep_their_relay_when_another_is_removed() {
        let all = relays(&[1, 2, 3], &RelayTable::default());
        let fewer = relays(&[2, 1], &all);
        let mut used = BTreeSet::new();
        for turn in 0..1 << 16 {
            let first = names(&all, turn).remove(0);
            assert!(first == "sin3" || names(&fewer, turn)[0] == first, "{turn}");
            used.insert(first);
        }
        assert_eq!(used.len(), 3);
    }
}
