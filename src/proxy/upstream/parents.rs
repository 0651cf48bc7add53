//! The traffic threads' view of cache parents, which are relays that serve other nodes' cache
//! misses.
//!
//! The control side (`node/traffic/parents.rs`) publishes the table and sets the state of each parent.
//! Traffic threads only note their requests and failures.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio::sync::Notify;
use tradewind_balancer::parents;
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_model::hash;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;

use crate::upstream::endpoint::Endpoint;
use crate::upstream::relays::Relay;
use crate::upstream::seen_certificates::SeenCertificates;

/// The parents that this node knows, by region.
#[derive(Default)]
pub struct Parents(BTreeMap<String, Vec<Arc<Parent>>>);

/// One parent. Behind a load balancer, several nodes answer at its address.
pub struct Parent {
    pub node: NodeId,
    pub region: String,
    pub relay: Arc<Relay>,
    /// The certificates of the nodes that have answered at the parent's address.
    pub certificates: Arc<SeenCertificates>,
    /// The hash of the parent's node id.
    identity: u64,
    /// When the parent last answered a probe or request, as a `Moment` in nanoseconds.
    answered: AtomicU64,
    /// Whether a request has asked for a probe since `take_suspected`.
    is_suspected: AtomicBool,
    /// Wakes the prober.
    wake: Arc<Notify>,
    /// Whether the control side has replaced this parent, so that it gets no more requests.
    is_retired: AtomicBool,
}

impl Parents {
    pub fn new(all: impl IntoIterator<Item = Arc<Parent>>) -> Parents {
        let mut parents = Parents::default();
        for parent in all {
            parents.0.entry(parent.region.clone()).or_default().push(parent);
        }
        parents
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The regions that have parents, in the order of their names.
    pub(crate) fn regions(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the parent with this path, if it is in service.
    pub(crate) fn in_service(&self, path: ForwardingPath) -> Option<&Arc<Parent>> {
        self.0.values().flatten().find(|parent| parent.relay.path == path && parent.is_in_service())
    }

    /// Returns the region's parents for the cache misses of `key`, in the order in which they are
    /// tried.
    pub(crate) fn for_key(
        &self,
        region: &str,
        key: u64,
        is_avoided: impl Fn(&Parent) -> bool,
    ) -> Vec<Arc<Parent>> {
        let all = self.0.get(region).into_iter().flatten();
        let usable = all.filter(|parent| parent.is_in_service() && !is_avoided(parent));
        parents::rank(usable, |parent| parent.identity, key).into_iter().cloned().collect()
    }
}

impl Parent {
    /// Creates a parent. `wake` is notified when a request asks for a probe.
    pub fn new(node: NodeId, region: String, address: SocketAddr, wake: Arc<Notify>) -> Parent {
        let certificates = Arc::<SeenCertificates>::default();
        let endpoint = Endpoint::of_parent(address, &region, certificates.clone());
        let identity = hash::identity(node.as_str().as_bytes());
        let mut relay = Relay::new(node.as_str().into(), endpoint, address);
        relay.path = ForwardingPath::Parent(identity);

        Parent {
            relay: Arc::new(relay),
            identity,
            node,
            region,
            certificates,
            answered: AtomicU64::new(0),
            is_suspected: AtomicBool::new(false),
            wake,
            is_retired: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_in_service(&self) -> bool {
        self.relay.is_reachable() && !self.relay.is_draining() && !self.is_retired.load(SeqCst)
    }

    /// Takes the parent out of service, even for new requests that use an older table.
    pub fn retire(&self) {
        self.is_retired.store(true, SeqCst);
    }

    /// Records that the parent has answered a probe or a request.
    pub fn note_answer(&self, now: Moment) {
        self.answered.fetch_max(now.as_nanos(), Relaxed);
    }

    /// Whether the parent has answered a probe or a request after `moment`.
    pub fn has_answered_since(&self, moment: Moment) -> bool {
        self.answered.load(Relaxed) > moment.as_nanos()
    }

    /// Asks for a probe at once, because a request has been waiting for the parent.
    pub(crate) fn suspect(&self) {
        if !self.is_suspected.swap(true, Relaxed) {
            self.wake.notify_one();
        }
    }

    /// Whether a request has asked for a probe since the last call.
    pub fn take_suspected(&self) -> bool {
        self.is_suspected.swap(false, Relaxed)
    }
}
