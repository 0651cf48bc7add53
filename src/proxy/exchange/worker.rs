//! The state of one traffic thread, shared by its connections and requests.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::Version;
use http::header::HeaderValue;
use rand::rngs::SmallRng;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tradewind_model::network::Network;
use tradewind_telemetry::access_log::LogSender;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::{RequestMetrics, ThreadMetrics};
use tradewind_telemetry::tracer::Tracer;

use crate::exchange::bounds::Bounds;
use crate::exchange::lag::Lag;
use crate::exchange::shedding::Shedding;
use crate::routes::active::ActiveRoute;
use crate::routes::readiness_state::Readiness;
use crate::routes::sites::Routes;
use crate::transport::buffers::Buffers;
use crate::transport::cuts::{self, Cut};
use crate::transport::displaceable::Limit;
use crate::transport::handshake_queue::HandshakeQueue;
use crate::transport::rule_shares::RuleShares;
use crate::transport::splice::pipe::Pipes;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::relays::Relaying;

pub(crate) struct Worker {
    pub(crate) node: String,
    /// `tradewind-NODE`: the name of this node in CDN-Loop and Via.
    pub(crate) own: HeaderValue,
    /// The entries for Via of requests received in HTTP/1.1, HTTP/1.0, HTTP/2 and HTTP/3.
    pub(crate) via: [HeaderValue; 4],
    pub(crate) routes: Arc<ArcSwap<Routes>>,
    /// The readiness state of `routes`. It is kept here so that each response can read it without
    /// loading a snapshot.
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) pool: Rc<ConnectionPool>,
    pub(crate) pipes: Rc<Pipes>,
    pub(crate) handshakes: Rc<HandshakeQueue>,
    pub(crate) lag: Lag,
    pub(crate) rng: RefCell<SmallRng>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<RequestMetrics>,
    /// This thread's part of `metrics`.
    pub(crate) tally: Arc<ThreadMetrics>,
    pub(crate) access_log: Option<Rc<LogSender>>,
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Receives the record of every request that has ended.
    #[cfg(test)]
    pub(crate) records: std::sync::mpsc::Sender<tradewind_telemetry::request_record::RequestRecord>,
    pub(crate) bounds: Bounds,
    pub(crate) shedding: Arc<Shedding>,
    /// The permits for client connections on this thread.
    pub(crate) connections: Arc<Semaphore>,
    /// Load balancers that begin each connection with a PROXY header.
    pub(crate) proxy_protocol_peers: Vec<Network>,
    /// Trusted proxies, whose forwarding headers are read.
    pub(crate) trusted_proxies: Vec<Network>,
    pub(crate) relaying: Relaying,
    /// A random number, so that threads begin with different relays.
    pub(crate) turn: usize,
    /// Whether the thread is draining, so that connections close after the current response.
    pub(crate) draining: Cell<bool>,
    /// Whether the thread has stopped accepting connections after a hot restart.
    pub(crate) is_replaced: Cell<bool>,
}

impl Worker {
    /// The limits of the node and of this thread, against which each of its requests is counted.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        vec![Limit::Node, Limit::of_thread(&self.connections)]
    }

    /// The shares of a rule. `None` if no other rule forwards, so that it may use the whole node.
    pub(crate) fn shares_of<'r>(&self, route: &'r ActiveRoute) -> Option<&'r RuleShares> {
        if self.routes.load().only_forwarding_rule() == Some(&route.id) {
            return None;
        }
        Some(route.payload.stats.shares.get_or_init(Box::default))
    }

    /// The memory for buffered bodies, within the share of this rule.
    pub(crate) fn buffers_of<'a>(&'a self, route: &'a ActiveRoute) -> &'a Arc<Buffers> {
        let of_node = &self.shedding.buffers;
        self.shares_of(route).map_or(of_node, |shares| shares.buffers(of_node))
    }

    /// Completes if the node is full after `kept_until`, and a request that only waits for its target
    /// has to give way.
    pub(crate) async fn until_displaced(&self, kept_until: Instant) {
        let entry = self.shedding.displaceable.list(kept_until, self.limits());
        poll_fn(|cx| entry.poll_ended(cx)).await;
        cuts::note(Cut::Displaced);
    }

    /// The entry for Via of a request that was received in this version (RFC 9110, section 7.6.3).
    pub(crate) fn via(&self, received: Version) -> &HeaderValue {
        &self.via[match received {
            Version::HTTP_11 => 0,
            Version::HTTP_2 => 2,
            Version::HTTP_3 => 3,
            _ => 1,
        }]
    }
}
