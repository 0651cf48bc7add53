//! Resolves the host names of targets to addresses that the address policy allows.
//!
//! The policy is applied after resolution, so that it holds for names as for IP literals.
//! `names` keeps the responses.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tradewind_model::network::Network;
use tradewind_platform::dns;
use tradewind_platform::http_client::dialer::AddressFilter;
use tradewind_rules::documents::sections::target_url::never_a_target;

use crate::transport::failure::RequestFailure;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::names::TargetName;

/// The addresses to which a node may connect.
#[derive(Clone, Debug, Default)]
pub struct AddressPolicy {
    /// Loopback networks in which targets are allowed.
    pub loopback: Vec<Network>,
    /// Individual loopback addresses that are allowed in addition to `loopback`.
    pub local_targets: LocalTargets,
    /// The node's control ports, which are never targets.
    pub own: Vec<SocketAddr>,
    /// Control ports of the fleet that this node knows: orchestrators, seeds and neighbours. They
    /// are never targets. IPv4-mapped addresses are stored as IPv4.
    pub fleet: Arc<ArcSwap<BTreeSet<SocketAddr>>>,
}

/// Addresses on the loopback that the operator has named as targets.
pub type LocalTargets = Arc<ArcSwap<BTreeSet<SocketAddr>>>;

/// Sends the DNS queries of one thread. Across all threads, each name has at most one query in
/// progress.
#[derive(Clone)]
pub(crate) struct Resolver {
    policy: Arc<AddressPolicy>,
    query: Query,
    /// Where this node listens for clients and for other nodes.
    traffic_ports: Vec<SocketAddr>,
}

/// A function that resolves a name.
pub(crate) type Query = fn(String) -> Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>>>>;

impl AddressPolicy {
    pub fn allows(&self, address: SocketAddr) -> bool {
        // An IPv4-mapped IPv6 address leads to the same socket as the IPv4 address.
        let ip = address.ip().to_canonical();
        let address = SocketAddr::new(ip, address.port());
        let is_own_port = |own: &SocketAddr| {
            let own_ip = own.ip().to_canonical();
            let is_same_host = own_ip == ip || own_ip.is_unspecified() && ip.is_loopback();
            is_same_host && own.port() == address.port()
        };

        never_a_target(ip).is_none()
            && (!ip.is_loopback() || self.allows_loopback(address))
            && !self.own.iter().any(is_own_port)
            && !self.fleet.load().contains(&address)
    }

    /// Whether the operator has allowed targets at this address on the loopback.
    pub fn allows_loopback(&self, address: SocketAddr) -> bool {
        self.loopback.iter().any(|network| network.contains(address.ip()))
            || self.local_targets.load().contains(&address)
    }
}

/// Whether a connection to `port` has reached one of this machine's `listeners`.
///
/// For a wildcard listener, the address alone does not tell. An open connection does: if it stays
/// on this machine, both its ends have the same address.
fn leads_to(listeners: &[SocketAddr], stream: &TcpStream, port: u16) -> bool {
    listeners.iter().filter(|own| own.port() == port).any(|own| {
        let Ok(here) = stream.local_addr() else { return false };
        let Ok(there) = stream.peer_addr() else { return false };

        let there = there.ip().to_canonical();
        let is_this_machine = there == here.ip().to_canonical() || there.is_loopback();
        own.ip() == there || own.ip().is_unspecified() && is_this_machine
    })
}

/// Whether `address` belongs to this machine.
///
/// Connecting a UDP socket consults the routing table without sending anything. A local address is
/// its own source address.
fn is_this_machine(address: SocketAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(address)?;
        socket.local_addr()
    };

    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

/// Restricts key fetches, including their redirects, to addresses that are allowed for targets.
impl AddressFilter for AddressPolicy {
    fn allows(&self, address: SocketAddr) -> bool {
        AddressPolicy::allows(self, address)
    }
}

impl Resolver {
    pub(crate) fn new(policy: Arc<AddressPolicy>) -> Resolver {
        Resolver { policy, query: |name| Box::pin(system_query(name)), traffic_ports: Vec::new() }
    }

    pub(crate) fn with_traffic_ports(self, traffic_ports: Vec<SocketAddr>) -> Resolver {
        Resolver { traffic_ports, ..self }
    }

    /// A resolver that uses `query` instead of the system's one.
    #[cfg(test)]
    pub(crate) fn asking(self, query: Query) -> Resolver {
        Resolver { query, ..self }
    }

    /// Whether a new connection leads back to a control port of this node.
    pub(crate) fn refuses(&self, stream: &TcpStream, to: &Endpoint) -> bool {
        leads_to(&self.policy.own, stream, to.address.port)
    }

    /// Whether `address` is a traffic port of this node.
    ///
    /// Passthrough checks this before connecting, to prevent a loop. It has no `Via` header to
    /// detect one, and a TCP port would forward the connection again as soon as it accepts.
    pub(crate) fn is_traffic_port(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        self.traffic_ports.iter().filter(|own| own.port() == address.port()).any(|own| {
            own.ip().to_canonical() == ip
                || own.ip().is_unspecified() && is_this_machine(SocketAddr::new(ip, own.port()))
        })
    }

    /// The allowed addresses of an endpoint, in the order in which to try them.
    pub(crate) async fn resolve(&self, to: &Endpoint) -> Result<Vec<SocketAddr>, RequestFailure> {
        let addresses = match &to.replica {
            None => vec![to.address.literal().ok_or(RequestFailure::NameUnknown)?],
            Some(replica) => {
                self.look_up(&replica.name, MAX_FRESH_AGE).await?;
                self.refresh([&replica.name]);
                if let Some(name) = to.unverified_name() {
                    self.require_existing(name).await?;
                }
                replica.addresses()
            }
        };

        let allowed = self.allowed(addresses, to.address.port);
        if allowed.is_empty() { Err(RequestFailure::AddressRefused) } else { Ok(allowed) }
    }

    fn allowed(&self, addresses: Vec<IpAddr>, port: u16) -> Vec<SocketAddr> {
        let addresses = addresses.into_iter().map(|ip| SocketAddr::new(ip, port));
        addresses.filter(|address| self.policy.allows(*address)).take(ATTEMPTS_MAX).collect()
    }

    /// Resolves the endpoint's name again and returns addresses that are not among `known`; `None`
    /// for an IP literal. A failed connection may be the first sign of a changed DNS record.
    pub(crate) fn newer<'r>(
        &'r self,
        to: &'r Endpoint,
        known: &[SocketAddr],
    ) -> Option<Pin<Box<impl Future<Output = Vec<SocketAddr>> + use<'r>>>> {
        let replica = to.replica.as_ref()?;
        let known = known.to_vec();

        Some(Box::pin(async move {
            let found =
                self.look_up(&replica.name, MIN_REQUERY_AGE).await.map(|()| replica.addresses());
            let mut found = self.allowed(found.unwrap_or_default(), to.address.port);
            found.retain(|address| !known.contains(address));
            found
        }))
    }

    /// Schedules the next query for each name. The first queries of new names are a millisecond
    /// apart.
    pub(crate) fn refresh<'n>(&self, names: impl IntoIterator<Item = &'n Arc<TargetName>>) {
        let now = Instant::now();
        let mut scheduled = 0;
        for name in names {
            let first = now + Duration::from_millis(scheduled % FIRST_QUERIES_MS);
            if let Some(due) = name.schedule(first) {
                scheduled += 1;
                let resolver = self.clone();
                tokio::task::spawn_local(async move {
                    due.await.map(|name| resolver.start_query(&name))
                });
            }
        }
    }

    /// Resolves a name unless its last response is younger than `max_age`.
    async fn look_up(
        &self,
        name: &Arc<TargetName>,
        max_age: Duration,
    ) -> Result<(), RequestFailure> {
        if name.is_younger(max_age) {
            return Ok(());
        }

        let begun = self.start_query(name);
        if name.is_younger(MAX_STALE_AGE) {
            // Without a response in time the previous addresses are used.
            let _ = timeout_at(begun + STALE_WAIT, name.settled()).await;
        } else {
            name.settled().await;
        }

        if name.is_younger(MAX_STALE_AGE) { Ok(()) } else { Err(RequestFailure::NameUnknown) }
    }

    /// Fails if a name has been removed from DNS.
    ///
    /// The second answer is not left to the next refresh if the addresses are old. Otherwise the
    /// first request after a quiet period would reach whichever service has them now.
    async fn require_existing(&self, name: &Arc<TargetName>) -> Result<(), RequestFailure> {
        if name.is_gone() && !name.is_removed() && !name.is_younger(MAX_FRESH_AGE) {
            let begun = self.start_query(name);
            let _ = timeout_at(begun + STALE_WAIT, name.settled()).await;
        }

        if name.is_removed() { Err(RequestFailure::NameUnknown) } else { Ok(()) }
    }

    /// Starts a query unless one is in progress, and returns the query's start time.
    fn start_query(&self, name: &Arc<TargetName>) -> Instant {
        let now = Instant::now();
        if let Some(begun) = name.claim_query(now) {
            return begun;
        }

        let name = name.clone();
        let resolver = self.clone();
        let response = (self.query)(name.key.0.to_string());
        let port = name.key.1;
        // A separate task completes the query for later requests, even if this one times out.
        tokio::task::spawn_local(async move {
            let is_allowed = |ip| resolver.policy.allows(SocketAddr::new(ip, port));
            name.finish_query(response.await, is_allowed);

            // A name that is gone may get no request or connection that would notice its return.
            if name.is_gone() {
                resolver.refresh([&name]);
            }
        });
        now
    }
}

async fn system_query(name: String) -> io::Result<Vec<IpAddr>> {
    if cfg!(test) && name.ends_with(".test") {
        // The test itself answers for this name.
        return Err(io::ErrorKind::TimedOut.into());
    }

    let found = dns::system::look_up(&name, 0).await?;
    Ok(found.iter().map(|address| address.ip()).take(ADDRESSES_MAX).collect())
}

/// How long a DNS response is used without a new query.
const MAX_FRESH_AGE: Duration = Duration::from_secs(10);
/// How long a DNS response is used while new queries fail.
const MAX_STALE_AGE: Duration = Duration::from_mins(10);
/// How long a request waits for a new DNS response if there is an old one.
const STALE_WAIT: Duration = Duration::from_millis(250);
/// The period over which the first queries of new names are spread. A starting node waits twice as
/// long for the results.
const FIRST_QUERIES_MS: u64 = 500;
/// The maximum number of addresses that are kept for one name.
const ADDRESSES_MAX: usize = 256;
/// The maximum number of addresses that one connection tries.
const ATTEMPTS_MAX: usize = 16;
/// A name that was resolved within this time is not resolved again after a failed connection.
const MIN_REQUERY_AGE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tradewind_model::rule::Scheme;
    use tradewind_model::rule::target_trust::TargetTrust;

    use super::*;

    fn target(host: &str, port: u16) -> Endpoint {
        Endpoint::for_test(Scheme::Http, host, port)
    }

    fn name(host: &str) -> Arc<TargetName> {
        TargetName::new((host.into(), 80), Arc::default())
    }

    async fn on_one_thread<T>(future: impl Future<Output = T>) -> T {
        tokio::task::LocalSet::new().run_until(future).await
    }

    #[tokio::test]
    async fn address_policy_applies_to_hostnames_and_ip_literals() {
        let strict = Resolver::new(Arc::default());
        for host in ["127.0.0.1", "::1", "localhost", "169.254.169.254", "::ffff:127.0.0.1"] {
            let found = on_one_thread(strict.resolve(&target(host, 80))).await;
            assert_eq!(found, Err(RequestFailure::AddressRefused), "{host}");
        }
        assert!(strict.resolve(&target("192.0.2.1", 80)).await.is_ok());
    }

    thread_local! {
        static ASKED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }

    /// A resolver whose queries take as many seconds as the name says.
    fn slow() -> Resolver {
        let query: Query = |name| {
            ASKED.with_borrow_mut(|asked| asked.push(name.clone()));
            Box::pin(async move {
                tokio::time::sleep(Duration::from_secs(name.parse().unwrap())).await;
                Ok(vec![IpAddr::from([192, 0, 2, 2])])
            })
        };
        Resolver { query, ..Resolver::new(Arc::default()) }
    }

    #[tokio::test(start_paused = true)]
    async fn stale_addresses_are_used_while_dns_is_unresponsive() {
        let old = [IpAddr::from([192, 0, 2, 1])];
        let (resolver, name) = (slow(), name("3600"));
        name.finish_query(Ok(old.to_vec()), |_| true);
        let took = async || {
            let begun = Instant::now();
            assert_eq!(resolver.look_up(&name, MAX_FRESH_AGE).await, Ok(()));
            assert_eq!(*name.replicas(), old);
            begun.elapsed()
        };

        on_one_thread(async {
            assert_eq!(took().await, Duration::ZERO, "it is fresh");

            tokio::time::advance(MAX_FRESH_AGE).await;
            assert_eq!(took().await, STALE_WAIT);
            assert_eq!(took().await, Duration::ZERO, "the query had its time");
            assert_eq!(ASKED.take(), ["3600"], "one query for all requests");

            tokio::time::advance(MAX_STALE_AGE).await;
            let waiting = tokio::time::timeout(
                Duration::from_mins(1),
                resolver.look_up(&name, MAX_FRESH_AGE),
            );
            assert!(waiting.await.is_err(), "too old");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn late_dns_response_serves_next_request() {
        let (resolver, name) = (slow(), name("4"));
        on_one_thread(async {
            let begun = Instant::now();
            for _ in 0..3 {
                let impatient = tokio::time::timeout(
                    Duration::from_secs(1),
                    resolver.look_up(&name, MAX_FRESH_AGE),
                );
                assert!(impatient.await.is_err());
            }
            assert_eq!(resolver.look_up(&name, MAX_FRESH_AGE).await, Ok(()));
            assert_eq!(*name.replicas(), [IpAddr::from([192, 0, 2, 2])]);
            assert_eq!(begun.elapsed(), Duration::from_secs(4));
            assert_eq!(ASKED.take(), ["4"]);
        })
        .await;
    }

    #[derive(Clone, Copy)]
    enum DnsReply {
        Found,
        Unknown,
        Failure,
    }

    thread_local! {
        static ANSWERS: RefCell<Vec<DnsReply>> = const { RefCell::new(Vec::new()) };
    }

    /// A resolver that gives these answers, and then repeats the last one.
    fn answering(answers: &[DnsReply]) -> Resolver {
        ANSWERS.set(answers.to_vec());
        Resolver::new(Arc::default()).asking(|_| {
            let next =
                ANSWERS.with_borrow_mut(|all| if all.len() > 1 { all.remove(0) } else { all[0] });
            Box::pin(std::future::ready(match next {
                DnsReply::Found => Ok(vec![IpAddr::from([192, 0, 2, 1])]),
                DnsReply::Unknown => Err(io::Error::other("Name or service not known")),
                DnsReply::Failure => Err(io::Error::other("Temporary failure in name resolution")),
            }))
        })
    }

    /// Whether a target still gets an address a minute after its name was first resolved.
    async fn is_used_after(answers: &[DnsReply], to: Endpoint) -> bool {
        let resolver = answering(answers);
        on_one_thread(async {
            resolver.look_up(&to.replica.as_ref().unwrap().name, MAX_FRESH_AGE).await.unwrap();
            tokio::time::sleep(Duration::from_mins(1)).await;
            resolver.resolve(&to).await.is_ok()
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn address_of_removed_name_needs_verified_certificate() {
        let removed = [DnsReply::Found, DnsReply::Unknown];
        let verified = || Endpoint::for_test(Scheme::Https, "shop.test", 443);
        let mut unverified = verified();
        unverified.trust = Some(TargetTrust::Any);

        assert!(!is_used_after(&removed, target("shop.test", 80)).await);
        assert!(!is_used_after(&removed, unverified).await);
        assert!(!is_used_after(&removed, *verified().for_bytes()).await);
        assert!(is_used_after(&removed, verified()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn address_survives_outage_and_one_wrong_answer() {
        use DnsReply::{Failure, Found, Unknown};
        for answers in
            [[Found, Failure, Failure], [Found, Unknown, Found], [Found, Unknown, Failure]]
        {
            assert!(is_used_after(&answers, target("shop.test", 80)).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn removed_name_returns_without_requests() {
        use DnsReply::{Failure, Found, Unknown};
        let resolver = answering(&[Found, Unknown, Unknown, Failure, Found]);
        let name = name("shop.test");

        on_one_thread(async {
            for _ in 0..4 {
                resolver.start_query(&name);
                name.settled().await;
            }
            assert!(name.is_removed(), "a failure does not bring the name back");

            tokio::time::sleep(Duration::from_secs(6)).await;
            assert!(!name.is_gone());
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn dns_refreshes_are_spread_over_five_seconds() {
        let names: Vec<_> = (0..300).map(|_| name("0")).chain([name("3600")]).collect();
        let mut counts = Vec::new();
        on_one_thread(async {
            for half_second in 0..50 {
                if half_second % 10 == 0 {
                    slow().refresh(&names);
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
                counts.push(ASKED.take().len());
            }
        })
        .await;
        assert_eq!(counts[0], 301);
        assert!(counts[1..].iter().all(|count| *count < 80), "{counts:?}");
        assert!((890..=900).contains(&counts[20..].iter().sum::<usize>()), "{counts:?}");
    }

    #[tokio::test]
    async fn detects_connection_to_own_wildcard_control_port() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let stream = TcpStream::connect(at).await.unwrap();
        let is_own = |ip: [u8; 4], port| leads_to(&[(ip, port).into()], &stream, at.port());
        assert!(is_own([0; 4], at.port()) && is_own([127, 0, 0, 1], at.port()));
        assert!(!is_own([0; 4], 1));
        assert!(!is_own([192, 0, 2, 1], at.port()));
    }

    #[test]
    fn allowing_one_loopback_address_does_not_allow_others() {
        let loopback = vec![Network::parse("127.0.0.9/32").unwrap()];
        let policy = AddressPolicy { loopback, ..AddressPolicy::default() };
        let allows = |address: [u8; 4]| policy.allows(SocketAddr::from((address, 80)));
        assert!(allows([127, 0, 0, 9]) && allows([192, 0, 2, 1]));
        assert!(!allows([127, 0, 0, 1]));
    }

    #[tokio::test]
    async fn own_control_port_is_rejected_even_if_loopback_is_allowed() {
        let own = vec![SocketAddr::from(([127, 0, 0, 1], 7500))];
        let loopback = Network::everywhere;
        let here = AddressPolicy { loopback: loopback(), own, ..AddressPolicy::default() };
        let here = Resolver::new(Arc::new(here));
        assert!(here.resolve(&target("127.0.0.1", 7500)).await.is_err());
        assert!(here.resolve(&target("::ffff:127.0.0.1", 7500)).await.is_err());
        assert!(here.resolve(&target("127.0.0.1", 9001)).await.is_ok());
        let own = vec![SocketAddr::from(([0, 0, 0, 0], 7500))];
        let wide = AddressPolicy { loopback: loopback(), own, ..AddressPolicy::default() };
        let wide = Resolver::new(Arc::new(wide));
        assert!(wide.resolve(&target("127.0.0.1", 7500)).await.is_err());
    }
    #[tokio::test]
    async fn fleet_control_ports_are_rejected_as_targets() {
        let fleet = BTreeSet::from([SocketAddr::from(([192, 0, 2, 7], 7600))]);
        let policy = AddressPolicy {
            fleet: Arc::new(ArcSwap::from_pointee(fleet)),
            ..AddressPolicy::default()
        };
        let resolver = Resolver::new(Arc::new(policy));
        assert!(resolver.resolve(&target("192.0.2.7", 7600)).await.is_err());
        assert!(resolver.resolve(&target("::ffff:192.0.2.7", 7600)).await.is_err());
        assert!(resolver.resolve(&target("192.0.2.7", 80)).await.is_ok());
    }
}
