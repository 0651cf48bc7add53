//! The destination of a connection: a target's address and TLS server name.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Scheme, TargetAddress};

use crate::upstream::idle_limit::IdleLimit;
use crate::upstream::known_addresses::KnownAddresses;
use crate::upstream::relay_outcome::RelayOutcome;
use crate::upstream::round_trips::RoundTrips;
use crate::upstream::seen_certificates::SeenCertificates;

/// The destination of a connection. Connections to equal endpoints are interchangeable.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The hash of the arguments of `new`, computed once instead of twice per request. Endpoints
    /// come from rules, so that clients cannot cause collisions.
    hash: u64,
    pub address: Arc<TargetAddress>,
    /// The TLS server name, if it differs from the address's host.
    pub(crate) server_name: Option<Arc<str>>,
    /// Whether TLS offers only HTTP/1.1.
    pub(crate) http1_only: bool,
    /// None if the CAs of the node apply.
    pub(crate) trust: Option<TargetTrust>,
    /// Whether it is a node that passes requests on to targets of its region.
    pub(crate) is_relay: bool,
    /// No part of the identity.
    pub learned: Arc<Learned>,
}

/// What was learned of a target from its connections; shared by all traffic threads.
#[derive(Debug, Default)]
pub struct Learned {
    pub(crate) addresses: KnownAddresses,
    pub(crate) idle_limit: IdleLimit,
    /// The hash of the id of the rule to which the target's idle connections are attributed: the
    /// last one that was activated with it.
    pub(crate) rule: AtomicU64,
    pub relay_outcome: RelayOutcome,
    pub(crate) behind_relay: BehindRelay,
    /// Present if the endpoint is a parent of the cache.
    pub(super) certificates: Option<Arc<SeenCertificates>>,
    /// Few targets need them.
    round_trips: OnceLock<Box<RoundTrips>>,
}

impl Learned {
    /// The round trips that decide where the parents of this target are.
    pub(crate) fn round_trips(&self) -> &RoundTrips {
        self.round_trips.get_or_init(Box::default)
    }
}

/// For how long relays waited for the target lately, as they say.
#[derive(Debug, Default)]
pub(crate) struct BehindRelay(AtomicU64);

impl BehindRelay {
    /// A relay waited for so many milliseconds.
    pub(crate) fn set(&self, waited: f64) {
        let before = self.milliseconds();
        let now = before.map_or(waited, |before| before + (waited - before) / 8.0);
        self.0.store(now.max(f64::MIN_POSITIVE).to_bits(), Relaxed);
    }

    /// None where no request went over a relay.
    pub(crate) fn milliseconds(&self) -> Option<f64> {
        Some(f64::from_bits(self.0.load(Relaxed))).filter(|waited| *waited > 0.0)
    }
}

/// Uses a hash that was computed before.
#[derive(Default)]
pub(super) struct Precomputed(u64);

/// A map by endpoint.
pub(super) type ByEndpoint<T> = HashMap<Endpoint, T, BuildHasherDefault<Precomputed>>;

impl Endpoint {
    pub(crate) fn new(
        address: Arc<TargetAddress>,
        server_name: Option<Arc<str>>,
        http1_only: bool,
    ) -> Endpoint {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = hasher.hash_one((&address, &server_name, http1_only));
        let (is_relay, learned) = (false, Arc::default());
        Endpoint { hash, address, server_name, http1_only, trust: None, is_relay, learned }
    }

    /// A relay of this region.
    pub(super) fn of_relay(at: SocketAddr, region: Arc<str>) -> Endpoint {
        let (host, port) = (at.ip().to_string(), at.port());
        let address = TargetAddress { scheme: Scheme::Https, host, port, via: Some(region) };
        Endpoint { is_relay: true, ..Endpoint::new(Arc::new(address), None, false) }
    }

    /// A parent of this region. It shares no connection with another endpoint of the same address, so
    /// that `certificates` has every node that answers its requests.
    pub(super) fn of_parent(
        at: SocketAddr,
        region: &str,
        certificates: Arc<SeenCertificates>,
    ) -> Endpoint {
        let address = Endpoint::of_relay(at, region.into()).address;
        // Connections to relays do not use the server name.
        let unique = format!("{:032x}", rand::random::<u128>());
        let learned = Arc::new(Learned { certificates: Some(certificates), ..Learned::default() });
        Endpoint { is_relay: true, learned, ..Endpoint::new(address, Some(unique.into()), false) }
    }

    /// Whether a connection may carry concurrent exchanges; never true for a tunnel.
    pub(super) fn may_be_shared(&self, for_tunnel: bool) -> bool {
        self.address.scheme != Scheme::Http && !for_tunnel && !self.http1_only
    }

    /// The Host for requests without one. It contains the TLS server name: the target may refuse
    /// another host (RFC 9110, section 7.4).
    pub(crate) fn authority(&self) -> String {
        match &self.server_name {
            Some(name) => format!("{name}:{}", self.address.port),
            None => self.address.authority(),
        }
    }

    /// The name that the target's certificate must cover.
    pub(crate) fn name(&self) -> &str {
        self.server_name.as_deref().unwrap_or(&self.address.host)
    }
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        (self.hash, self.http1_only, self.is_relay)
            == (other.hash, other.http1_only, other.is_relay)
            && self.address == other.address
            && self.server_name == other.server_name
            && self.trust == other.trust
    }
}

impl Eq for Endpoint {}

impl Hash for Endpoint {
    fn hash<H: Hasher>(&self, into: &mut H) {
        into.write_u64(self.hash);
    }
}

impl Hasher for Precomputed {
    fn write(&mut self, bytes: &[u8]) {
        // Only for keys that are not endpoints.
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
