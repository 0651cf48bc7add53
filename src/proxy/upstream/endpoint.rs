//! The destination of a connection: a target's address, one of its replicas, and its TLS settings.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use rustls::pki_types::DnsName;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{NAME_OF_HOST, Scheme, TargetAddress};

use crate::transport::failure::RequestFailure;
use crate::upstream::idle_limit::IdleLimit;
use crate::upstream::names::{Replica, TargetName};
use crate::upstream::path::PathState;
use crate::upstream::round_trips::RoundTrips;
use crate::upstream::seen_certificates::SeenCertificates;
use crate::upstream::shared_tests::SharedTests;
use crate::upstream::sharing::{Reservation, Sharing};
use crate::upstream::target_paths::TargetPaths;
use crate::upstream::warmth::Warmth;

/// The destination of a connection. Connections to equal endpoints are interchangeable.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The endpoint's hash, cached because each request needs it twice. Input from clients is
    /// hashed with a random key, so they cannot cause collisions.
    pub(super) hash: u64,
    pub address: Arc<TargetAddress>,
    /// The replica to connect to, if the address has a host name.
    pub(crate) replica: Option<Arc<Replica>>,
    /// The TLS server name, if it differs from the address's host.
    pub(crate) server_name: Option<Arc<str>>,
    /// Whether TLS offers only HTTP/1.1.
    pub(crate) http1_only: bool,
    /// Whether TLS offers only HTTP/2.
    pub(super) http2_only: bool,
    /// Whether the server name comes from the `Host` of a request.
    pub(super) is_named_by_host: bool,
    /// How the target's certificate is verified. `None` uses the node's CAs.
    pub(crate) trust: Option<TargetTrust>,
    /// The fallback path of a target with `via: fallback`. It does not affect connections.
    pub(crate) fallback: Option<Arc<RelayFallback>>,
    /// Whether the endpoint is a relay, which forwards requests to the targets in its region.
    pub(crate) is_relay: bool,
    /// Whether connections begin with a PROXY header. Only health checks set this, and their
    /// connections are never shared.
    pub(crate) announces: bool,
    /// Whether connections carry a client's raw bytes, as with passthrough and TCP rules.
    pub(crate) is_passed: bool,
    /// State learned from connections. Equality and hashing ignore it.
    pub learned: Arc<Learned>,
}

/// The second path to a target that is usually reached directly.
///
/// This is a struct so that `Endpoint` holds a thin pointer instead of an `Arc<str>`. Size matters
/// because each request moves its endpoint several times.
#[derive(Debug)]
pub(crate) struct RelayFallback {
    /// The region of the relays.
    pub(crate) region: Arc<str>,
}

/// State learned from the connections to a target, shared by all traffic threads.
#[derive(Debug, Default)]
pub struct Learned {
    pub(crate) idle_limit: IdleLimit,
    pub(super) path: PathState,
    /// The hashed id of the most recently activated rule with this target. The target's idle
    /// connections are attributed to that rule.
    pub(crate) rule: AtomicU64,
    pub paths: TargetPaths,
    pub(crate) tests: SharedTests,
    pub(crate) behind_relay: BehindRelay,
    /// The certificates that the peer has presented, if the endpoint is a cache parent.
    pub(super) certificates: Option<Arc<SeenCertificates>>,
    /// The region of the transit relay, if the endpoint is a detour.
    pub(super) transit_region: Option<Arc<str>>,
    /// Round-trip measurements, allocated lazily because few targets need them.
    round_trips: OnceLock<Box<RoundTrips>>,
    /// The limits to sharing HTTP/2 connections, also allocated lazily.
    sharing: OnceLock<Box<Sharing>>,
    /// The round trip of the last new connection in milliseconds, or 0 if the peer is near.
    distance_ms: AtomicU32,
    warmth: OnceLock<Box<Warmth>>,
}

impl Learned {
    /// Returns the round trips from which the region of this target's parents is chosen.
    pub(crate) fn round_trips(&self) -> &RoundTrips {
        self.round_trips.get_or_init(Box::default)
    }

    /// The round trip to a distant peer. `None` if it is near.
    #[inline]
    pub(crate) fn distance(&self) -> Option<Duration> {
        let distance_ms = self.distance_ms.load(Relaxed);
        (distance_ms > 0).then(|| Duration::from_millis(distance_ms.into()))
    }

    pub(super) fn set_distance(&self, distance: Option<Duration>) {
        let distance_ms = distance.map_or(0, |it| it.as_millis() as u32);
        if self.distance_ms.load(Relaxed) != distance_ms {
            self.distance_ms.store(distance_ms, Relaxed);
        }
    }

    pub(crate) fn warmth(&self) -> &Warmth {
        self.warmth.get_or_init(Box::default)
    }

    pub(crate) fn sharing(&self) -> &Sharing {
        self.sharing.get_or_init(Box::default)
    }

    /// Returns the right to an exclusive connection, if the target's connections are not shared at
    /// the moment.
    #[inline]
    pub(crate) fn reserve_if_suspended(&self) -> Option<Reservation> {
        self.sharing.get()?.reserve_if_suspended()
    }
}

/// A moving average of the target's latency as reported by relays.
#[derive(Debug, Default)]
pub(crate) struct BehindRelay(AtomicU64);

impl BehindRelay {
    /// Adds a relay's reported wait, in milliseconds, to the average.
    pub(crate) fn set(&self, waited: f64) {
        let before = self.milliseconds();
        let now = before.map_or(waited, |before| before + (waited - before) / 8.0);
        self.0.store(now.max(f64::MIN_POSITIVE).to_bits(), Relaxed);
    }

    /// Returns the average, or `None` if no request has gone through a relay.
    pub(crate) fn milliseconds(&self) -> Option<f64> {
        Some(f64::from_bits(self.0.load(Relaxed))).filter(|waited| *waited > 0.0)
    }
}

/// The identity of a target: its address, TLS server name, whether it is limited to HTTP/1.1,
/// trusted CAs, fallback region and replica.
pub(crate) type TargetKey = (
    Arc<TargetAddress>,
    Option<Arc<str>>,
    bool,
    Option<TargetTrust>,
    Option<Arc<str>>,
    Option<IpAddr>,
);

/// A hasher that passes an endpoint's cached hash through.
#[derive(Default)]
pub(super) struct Precomputed(u64);

pub(super) type ByEndpoint<T> = HashMap<Endpoint, T, BuildHasherDefault<Precomputed>>;

impl Endpoint {
    pub(crate) fn new(
        address: Arc<TargetAddress>,
        server_name: Option<Arc<str>>,
        http1_only: bool,
    ) -> Endpoint {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Endpoint {
            hash: hasher.hash_one((&address, &server_name, http1_only)),
            address,
            replica: None,
            server_name,
            http1_only,
            http2_only: false,
            is_named_by_host: false,
            trust: None,
            fallback: None,
            is_relay: false,
            announces: false,
            is_passed: false,
            learned: Arc::default(),
        }
    }

    /// Creates a test endpoint, with its own unshared `TargetName` unless the host is an IP address.
    #[cfg(test)]
    pub(crate) fn for_test(scheme: Scheme, host: &str, port: u16) -> Endpoint {
        let address = Arc::new(TargetAddress { scheme, host: host.to_owned(), port, via: None });
        let name = TargetName::new((host.into(), port), Arc::default());
        let replica = address.literal().is_none().then(|| Replica::new(name, None));
        Endpoint::new(address, None, false).at(replica)
    }

    /// Points the endpoint at `replica`.
    pub(crate) fn at(mut self, replica: Option<Arc<Replica>>) -> Endpoint {
        self.replica = replica;
        self.hash ^= self.ip().map_or(0, keyed_hash);
        self
    }

    /// Returns a variant of this endpoint if a request needs different TLS settings.
    ///
    /// gRPC needs HTTP/2, which a server may not prefer. A server with several sites needs `host`
    /// as the server name, because an IP address does not identify the site.
    pub(crate) fn for_request(&self, host: Option<&str>, is_grpc: bool) -> Option<Box<Endpoint>> {
        if self.address.scheme != Scheme::Https || self.is_relay {
            return None;
        }

        let needs_name = match self.server_name.as_deref() {
            Some(name) => name == NAME_OF_HOST,
            None => self.trust == Some(TargetTrust::Any) && self.replica.is_none(),
        };
        let is_name = |host: &&str| needs_name && DnsName::try_from(*host).is_ok();
        let name = host.filter(is_name).map(|it| it.trim_end_matches('.').to_ascii_lowercase());
        let http2_only = is_grpc && !self.http1_only;
        if !http2_only && name.is_none() {
            return None;
        }

        Some(Box::new(Endpoint {
            hash: self.hash ^ name.as_ref().map_or(0, keyed_hash) ^ u64::from(http2_only),
            http2_only,
            is_named_by_host: name.is_some(),
            server_name: name.map(Arc::from).or_else(|| self.server_name.clone()),
            ..self.clone()
        }))
    }

    /// Returns the endpoint for a client's raw bytes, to which the node adds neither TLS nor HTTP.
    pub(crate) fn for_bytes(&self) -> Box<Endpoint> {
        let address = Arc::new(TargetAddress { scheme: Scheme::Tcp, ..(*self.address).clone() });
        // The different hash keeps pooled HTTP connections from matching this endpoint.
        Box::new(Endpoint { hash: !self.hash, address, is_passed: true, ..self.clone() })
    }

    /// Returns the endpoint to try after a failed handshake, if any. It drops a setting that
    /// `for_request` added and the target may have refused: the server name, or the demand for
    /// HTTP/2.
    pub(super) fn after_refusal(&self, failure: RequestFailure) -> Option<Endpoint> {
        match failure {
            RequestFailure::TlsFailed | RequestFailure::TlsCertificate if self.is_named_by_host => {
                Some(Endpoint { server_name: None, is_named_by_host: false, ..self.clone() })
            }
            RequestFailure::TlsFailed | RequestFailure::NoUpgrade if self.http2_only => {
                Some(Endpoint { http2_only: false, ..self.clone() })
            }
            _ => None,
        }
    }

    pub(crate) fn key(&self) -> TargetKey {
        let Endpoint { address, server_name, http1_only, trust, .. } = self;
        let fallback = self.fallback.as_ref().map(|fallback| fallback.region.clone());
        (address.clone(), server_name.clone(), *http1_only, trust.clone(), fallback, self.ip())
    }

    /// The region whose relays forward the requests of other nodes to this target.
    pub(crate) fn relay_region(&self) -> Option<&Arc<str>> {
        self.address.via.as_ref().or(self.fallback.as_ref().map(|fallback| &fallback.region))
    }

    /// The IP address of the endpoint's replica.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.replica.as_ref()?.ip
    }

    /// Whether this stands for a host name that has no addresses at present.
    pub(crate) fn is_unresolved(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.ip.is_none())
    }

    /// Returns false if the host name no longer resolves to this replica.
    pub(crate) fn is_current(&self) -> bool {
        self.replica.as_deref().is_none_or(Replica::is_current)
    }

    /// The target's host name, if nothing but DNS shows that an address belongs to the target.
    pub(super) fn unverified_name(&self) -> Option<&Arc<TargetName>> {
        let is_verified =
            self.address.scheme == Scheme::Https && self.trust != Some(TargetTrust::Any);
        if is_verified { None } else { self.replica.as_ref().map(|replica| &replica.name) }
    }

    /// The current number of replicas of the target, which is at least one.
    pub(crate) fn replica_count(&self) -> usize {
        self.replica.as_ref().map_or(1, |replica| replica.name.replicas().len().max(1))
    }

    pub(super) fn of_relay(at: SocketAddr, region: Arc<str>) -> Endpoint {
        let host = at.ip().to_string();
        let port = at.port();
        let address = TargetAddress { scheme: Scheme::Https, host, port, via: Some(region) };
        Endpoint { is_relay: true, ..Endpoint::new(Arc::new(address), None, false) }
    }

    /// Creates the endpoint of a parent. It shares no connections with other endpoints at the same
    /// address, so that `certificates` records every node that answers its requests.
    pub(super) fn of_parent(
        at: SocketAddr,
        region: &str,
        certificates: Arc<SeenCertificates>,
    ) -> Endpoint {
        let learned = Learned { certificates: Some(certificates), ..Learned::default() };
        Endpoint::of_own_connections(at, region, learned)
    }

    /// Creates a detour to `region` through the transit relay at `at`. It shares no connections
    /// with earlier detours, whose relay may be about to stop.
    pub(super) fn of_detour(at: SocketAddr, transit_region: &str, region: &str) -> Endpoint {
        let learned = Learned { transit_region: Some(transit_region.into()), ..Learned::default() };
        Endpoint::of_own_connections(at, region, learned)
    }

    fn of_own_connections(at: SocketAddr, region: &str, learned: Learned) -> Endpoint {
        let address = Endpoint::of_relay(at, region.into()).address;
        let learned = Arc::new(learned);

        // Connections to relays ignore the server name, so a random name makes the endpoint unique.
        let unique = format!("{:032x}", rand::random::<u128>());
        Endpoint { is_relay: true, learned, ..Endpoint::new(address, Some(unique.into()), false) }
    }

    /// Whether a connection may carry concurrent exchanges; never true for a tunnel.
    pub(super) fn may_be_shared(&self, for_tunnel: bool) -> bool {
        matches!(self.address.scheme, Scheme::Https | Scheme::H2c)
            && !for_tunnel
            && !self.http1_only
    }

    /// Returns the Host for requests that have none. It uses the TLS server name, because the
    /// target may refuse any other host (RFC 9110, section 7.4).
    pub(crate) fn authority(&self) -> String {
        match self.fixed_name() {
            Some(name) => format!("{name}:{}", self.address.port),
            None => self.address.authority(),
        }
    }

    /// Returns the Host to send if the rule has `hostHeader: target`.
    pub(crate) fn own_host(&self) -> String {
        self.without_default_port(self.authority())
    }

    /// Removes a default port, as clients do, because some servers match virtual hosts literally.
    pub(crate) fn without_default_port(&self, host: String) -> String {
        let port = if self.address.scheme == Scheme::Https { ":443" } else { ":80" };
        host.strip_suffix(port).map(str::to_owned).unwrap_or(host)
    }

    /// The name that the target's certificate must cover.
    pub(crate) fn name(&self) -> &str {
        self.fixed_name().unwrap_or(self.address.host.as_str())
    }

    fn fixed_name(&self) -> Option<&str> {
        self.server_name.as_deref().filter(|name| *name != NAME_OF_HOST)
    }
}

/// Hashes untrusted input from clients or DNS with a random key.
fn keyed_hash(value: impl Hash) -> u64 {
    static KEYS: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEYS.hash_one(value)
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        (self.hash, self.http1_only, self.http2_only, self.is_relay)
            == (other.hash, other.http1_only, other.http2_only, other.is_relay)
            && self.ip() == other.ip()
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
        // Endpoints call `write_u64`, so only other keys get here.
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
