//! Relays: nodes of other regions, which pass requests on to targets that only their region reaches.
//!
//! Which requests use one is decided in `forward/by_relay.rs`. Invariant: a relay shows the certificate of
//! a node of its region, so that no other program gets requests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::model::moment::Moment;
use crate::model::rule::TargetAddress;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::node_identity::{
    NodeIdentity, RELAY_ALPN, RELAY_HTTP1_ALPN, client_config,
};
use crate::proxy::upstream::endpoint::Endpoint;
use crate::proxy::upstream::relay_stream::RelayStream;
use crate::proxy::upstream::stream::Stream;
use crate::proxy::upstream::tls::ClosingTls;

/// What traffic threads need to relay requests.
#[derive(Clone, Default)]
pub(crate) struct Relaying {
    /// Of this node.
    pub(crate) region: Arc<str>,
    pub(crate) relays: Arc<ArcSwap<Relays>>,
    /// None: the node has no certificate, and neither sends requests to relays nor is one.
    pub(crate) identity: Option<Arc<dyn NodeIdentity>>,
    /// Where other nodes send requests.
    pub(crate) listen: Vec<SocketAddr>,
}

/// The relays that this node knows, by region.
#[derive(Default)]
pub(crate) struct Relays(BTreeMap<Arc<str>, Vec<Arc<Relay>>>);

/// One relay.
pub(crate) struct Relay {
    /// The name of the node; its address where that is not known.
    pub(crate) node: Box<str>,
    pub(crate) endpoint: Endpoint,
    /// Until when others of the region are tried first, in nanoseconds of the clock.
    avoided_until: AtomicU64,
    /// How often in a row it was avoided.
    failures: AtomicU32,
}

impl Relaying {
    /// The region of a target that this node reaches over relays only.
    pub(crate) fn elsewhere<'a>(&self, target: &'a TargetAddress) -> Option<&'a str> {
        target.via.as_deref().filter(|_| !target.is_reached_from(&self.region))
    }

    /// Sets up TLS with a relay of this region. The connection fails once the relay is revoked.
    pub(super) async fn connect(
        &self,
        stream: Box<dyn Stream>,
        region: Option<&str>,
        for_tunnel: bool,
    ) -> Result<Box<dyn Stream>, Failure> {
        let identity = self.identity.as_deref().ok_or(Failure::TlsCertificate)?;
        let alpn = if for_tunnel { RELAY_HTTP1_ALPN } else { RELAY_ALPN };
        let connector = TlsConnector::from(Arc::new(client_config(identity, alpn)));
        // Certificates tell who their holders are; the name is not compared.
        let name = ServerName::try_from("tradewind").map_err(|_| Failure::Internal)?;
        let stream = connector.connect(name, stream).await.map_err(|why| {
            tracing::debug!(%why, "no TLS with a relay");
            Failure::TlsFailed
        })?;
        let session = stream.get_ref().1;
        let peer = identity.peer(session.peer_certificates().unwrap_or_default());
        let relay = peer.filter(|peer| Some(&*peer.region) == region);
        let relay = relay.ok_or(Failure::TlsCertificate)?;
        if session.alpn_protocol() != Some(alpn) {
            return Err(Failure::TlsFailed);
        }
        Ok(Box::new(RelayStream::new(ClosingTls::new(stream), relay)))
    }
}

impl Relays {
    /// These relays, each with its region and name. What is known of them is kept from `before`.
    pub(crate) fn new(
        nodes: impl IntoIterator<Item = (String, String, SocketAddr)>,
        before: &Relays,
    ) -> Relays {
        let mut relays = Relays::default();
        for (region, node, address) in nodes {
            let region: Arc<str> = region.into();
            let endpoint = Endpoint::of_relay(address, region.clone());
            let same = |held: &&Arc<Relay>| held.endpoint == endpoint && *held.node == *node;
            let known = before.0.get(&region).into_iter().flatten().find(same).cloned();
            let relay = known.unwrap_or_else(|| {
                let (avoided_until, failures) = Default::default();
                Arc::new(Relay { node: node.into(), endpoint, avoided_until, failures })
            });
            let of_region = relays.0.entry(region).or_default();
            if !of_region.iter().any(|other| other.endpoint == relay.endpoint) {
                of_region.push(relay);
            }
        }
        relays
    }

    /// How many there are in a region.
    pub(crate) fn count(&self, region: &str) -> usize {
        self.0.get(region).map_or(0, Vec::len)
    }

    /// The relays of a region in the order in which a thread tries them. Each thread begins with
    /// another one and stays with it, so that its connections are in use.
    pub(crate) fn in_order(&self, region: &str, turn: usize, now: Moment) -> Vec<Arc<Relay>> {
        let Some(all) = self.0.get(region) else { return Vec::new() };
        let first = turn % all.len().max(1);
        let mut ordered: Vec<_> = all[first..].iter().chain(&all[..first]).cloned().collect();
        ordered.sort_by_key(|relay| relay.is_avoided(now));
        ordered.truncate(TRIED_MAX);
        ordered
    }
}

impl Relay {
    /// Others are tried first for a while, which doubles each time.
    pub(crate) fn avoid(&self, now: Moment) {
        // Requests that fail together count once.
        if !self.is_avoided(now) {
            let doublings = self.failures.fetch_add(1, Relaxed).min(DOUBLINGS);
            self.avoided_until.store((now + AVOIDED * (1 << doublings)).as_nanos(), Relaxed);
        }
    }

    /// It has passed on a request.
    pub(crate) fn works(&self) {
        if self.avoided_until.load(Relaxed) != 0 {
            self.avoided_until.store(0, Relaxed);
            self.failures.store(0, Relaxed);
        }
    }

    fn is_avoided(&self, now: Moment) -> bool {
        self.avoided_until.load(Relaxed) > now.as_nanos()
    }
}

/// Relays of a region that one attempt of a rule tries.
const TRIED_MAX: usize = 4;
/// How long a relay that failed is tried last: a node restarts within that time.
const AVOIDED: Duration = Duration::from_secs(5);
/// So a relay that is gone costs one request in 80 s the time to find out.
const DOUBLINGS: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_that_failed_is_tried_last_and_threads_begin_with_different_ones() {
        let relay = |last: u8| {
            let address = SocketAddr::from(([127, 0, 0, last], 7600));
            ("sin".to_owned(), format!("sin{last}"), address)
        };
        let relays = Relays::new([relay(1), relay(2), relay(3), relay(3)], &Relays::default());
        let now = Moment::from_nanos(1);
        let names = |relays: &Relays, turn, now| {
            let ordered = relays.in_order("sin", turn, now);
            ordered.iter().map(|relay| relay.node.to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(&relays, 0, now), "sin1 sin2 sin3");
        assert_eq!(names(&relays, 4, now), "sin2 sin3 sin1");
        relays.in_order("sin", 0, now)[0].avoid(now);
        assert_eq!(names(&relays, 0, now), "sin2 sin3 sin1");
        let changed = Relays::new([relay(2), relay(1)], &relays);
        assert_eq!(names(&changed, 1, now), "sin2 sin1", "what is known of it stays");
        assert_eq!(names(&changed, 1, now + AVOIDED), "sin1 sin2");
        assert!(relays.in_order("fra", 0, now).is_empty());
    }
}
