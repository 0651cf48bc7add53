//! Resolves the host names of targets to addresses that the address policy allows.
//!
//! The policy is applied after resolution, so that it holds for names as for IP literals.
//! `addresses` keeps the responses of each name, and which of its addresses are in use.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tradewind_model::network::Network;
use tradewind_model::rule::TargetAddress;
use tradewind_platform::dns;
use tradewind_platform::http_client::dialer::AddressFilter;
use tradewind_rules::wire::schema::target_url::never_a_target;

use crate::transport::failure::Failure;
use crate::upstream::addresses::{Addresses, Remote};

/// The addresses to which a node may connect.
#[derive(Clone, Debug, Default)]
pub struct AddressPolicy {
    /// Loopback networks with targets.
    pub loopback: Vec<Network>,
    /// Single targets on the loopback, outside those networks.
    pub local_targets: LocalTargets,
    /// The node's control ports, which are never targets.
    pub own: Vec<SocketAddr>,
    /// Control ports of the fleet that this node knows: orchestrators, seeds and neighbours. They
    /// are never targets. IPv4-mapped addresses are stored as IPv4.
    pub fleet: Arc<ArcSwap<BTreeSet<SocketAddr>>>,
}

/// Addresses on the loopback that the operator has named as targets.
pub type LocalTargets = Arc<ArcSwap<BTreeSet<SocketAddr>>>;

/// The host names of a traffic thread, cached for a short time. There is at most one query per name
/// at a time.
pub(crate) struct Resolver {
    policy: Arc<AddressPolicy>,
    names: Rc<RefCell<HashMap<String, Name>>>,
    query: Query,
}

/// The state of a host name.
struct Name {
    addresses: Addresses,
    /// The query in progress.
    query: Option<PendingQuery>,
}

/// An attempt to connect. If it is dropped after a while without a result, the address is tried
/// last by the next connections.
pub(crate) struct Attempt<'r> {
    resolver: &'r Resolver,
    target: &'r TargetAddress,
    ip: IpAddr,
    begun: Instant,
    /// Whether a drop counts as a failure of the address.
    counts: bool,
}

/// A DNS query in progress.
#[derive(Clone)]
struct PendingQuery {
    since: Instant,
    done: Rc<Notify>,
}

/// A function that resolves a name.
pub(crate) type Query = fn(String) -> Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>>>>;

impl Name {
    fn new() -> Name {
        Name { addresses: Addresses::new(rand::random_range(0..1 << 16)), query: None }
    }

    fn is_busy(&self) -> bool {
        self.query.is_some() || self.addresses.is_in_use()
    }
}

impl AddressPolicy {
    /// Whether this address may be connected to.
    pub fn allows(&self, address: SocketAddr) -> bool {
        // An IPv4-mapped IPv6 address leads to the same socket as the IPv4 address.
        let ip = address.ip().to_canonical();
        never_a_target(ip).is_none()
            && (!ip.is_loopback() || self.allows_loopback(SocketAddr::new(ip, address.port())))
            && !self.own.iter().any(|own| {
                let at = own.ip().to_canonical();
                let here = at == ip || at.is_unspecified() && ip.is_loopback();
                here && own.port() == address.port()
            })
            && !self.fleet.load().contains(&SocketAddr::new(ip, address.port()))
    }

    /// Whether the operator has allowed targets at this address on the loopback.
    pub fn allows_loopback(&self, address: SocketAddr) -> bool {
        self.loopback.iter().any(|network| network.contains(address.ip()))
            || self.local_targets.load().contains(&address)
    }

    /// Whether this connection leads to a control port that listens on all addresses. That shows
    /// only once it is open: both ends have the same address.
    pub(crate) fn is_own(&self, stream: &TcpStream, port: u16) -> bool {
        let everywhere = |own: &SocketAddr| own.ip().is_unspecified() && own.port() == port;
        self.own.iter().any(everywhere)
            && stream
                .local_addr()
                .is_ok_and(|here| stream.peer_addr().is_ok_and(|there| there.ip() == here.ip()))
    }
}

/// Keys are fetched only from addresses that a target may have, also after a redirect.
impl AddressFilter for AddressPolicy {
    fn allows(&self, address: SocketAddr) -> bool {
        AddressPolicy::allows(self, address)
    }
}

impl Resolver {
    pub(crate) fn new(policy: Arc<AddressPolicy>) -> Resolver {
        Resolver { policy, names: Rc::default(), query: |name| Box::pin(system_query(name)) }
    }

    /// A resolver in which `name` was resolved just now.
    #[cfg(test)]
    pub(crate) fn knowing(self, name: &str, found: &[IpAddr]) -> Resolver {
        let mut addresses = Addresses::new(0);
        let now = Instant::now();
        addresses.found(found.to_vec(), now, now);
        self.names.borrow_mut().insert(name.to_string(), Name { addresses, query: None });
        self
    }

    /// A resolver that uses `query` instead of the system's one.
    #[cfg(test)]
    pub(crate) fn asking(self, query: Query) -> Resolver {
        Resolver { query, ..self }
    }

    /// Whether the address policy forbids a connection that was opened to `port`.
    pub(crate) fn refuses(&self, stream: &TcpStream, port: u16) -> bool {
        self.policy.is_own(stream, port)
    }

    /// The allowed addresses of a target, in the order in which to try them.
    pub(crate) async fn resolve(&self, target: &TargetAddress) -> Result<Vec<SocketAddr>, Failure> {
        let addresses = match target.literal() {
            Some(ip) => vec![ip],
            None => self.look_up(&target.host).await?,
        };
        let allowed = self.allowed(addresses, target.port);
        if allowed.is_empty() { Err(Failure::AddressRefused) } else { Ok(allowed) }
    }

    fn allowed(&self, addresses: Vec<IpAddr>, port: u16) -> Vec<SocketAddr> {
        let addresses = addresses.into_iter().map(|ip| SocketAddr::new(ip, port));
        addresses.filter(|address| self.policy.allows(*address)).take(ATTEMPTS_MAX).collect()
    }

    /// Resolves the target's name again and returns addresses that are not among `known`; `None`
    /// for an IP literal. A failed connection may be the first sign of a changed DNS record.
    pub(crate) fn newer<'r>(
        &'r self,
        target: &'r TargetAddress,
        known: &[SocketAddr],
    ) -> Option<Pin<Box<impl Future<Output = Vec<SocketAddr>> + use<'r>>>> {
        if target.literal().is_some() {
            return None;
        }
        let known = known.to_vec();
        Some(Box::pin(async move {
            if !self.is_younger(&target.host, RECENT) {
                let query = self.start_query(&target.host);
                let done = query.done.notified();
                // Without a response in time there are no new addresses.
                let _ = timeout_at(query.since + STALE_WAIT, done).await;
            }
            let found = self.younger(&target.host, STALE).unwrap_or_default();
            let mut found = self.allowed(found, target.port);
            found.retain(|address| !known.contains(address));
            found
        }))
    }

    /// Begins an attempt to connect to an address of the target.
    pub(crate) fn attempt<'r>(&'r self, target: &'r TargetAddress, ip: IpAddr) -> Attempt<'r> {
        Attempt { resolver: self, target, ip, begun: Instant::now(), counts: true }
    }

    /// Makes the next connections try the target's other addresses first.
    pub(crate) fn avoid(&self, target: &TargetAddress, ip: IpAddr) {
        if let Some(known) = self.names.borrow_mut().get_mut(&target.host) {
            known.addresses.failed(ip, Instant::now());
        }
    }

    /// Resolves names with connections again where this is due.
    pub(crate) fn refresh(&self) {
        let now = Instant::now();
        let is_due = |known: &Name| known.query.is_none() && known.addresses.is_due(now);
        let names = self.names.borrow();
        let due: Vec<String> =
            names.iter().filter(|(_, known)| is_due(known)).map(|(name, _)| name.clone()).collect();
        drop(names);
        for name in due {
            self.start_query(&name);
        }
    }

    /// The addresses of a name, if its last response is younger than this.
    fn younger(&self, name: &str, than: Duration) -> Option<Vec<IpAddr>> {
        let mut names = self.names.borrow_mut();
        let known = &mut names.get_mut(name)?.addresses;
        let now = Instant::now();
        known.is_younger(than, now).then(|| known.in_turn(now))
    }

    async fn look_up(&self, name: &str) -> Result<Vec<IpAddr>, Failure> {
        if let Some(addresses) = self.younger(name, FRESH) {
            return Ok(addresses);
        }
        let query = self.start_query(name);
        let done = query.done.notified();
        if self.is_younger(name, STALE) {
            // Without a response in time the previous addresses are used.
            let _ = timeout_at(query.since + STALE_WAIT, done).await;
        } else {
            done.await;
        }
        self.younger(name, STALE).ok_or(Failure::NameUnknown)
    }

    /// Whether the last response is younger than this.
    fn is_younger(&self, name: &str, than: Duration) -> bool {
        let names = self.names.borrow();
        names.get(name).is_some_and(|known| known.addresses.is_younger(than, Instant::now()))
    }

    /// Returns the query in progress for this name, or starts one.
    fn start_query(&self, name: &str) -> PendingQuery {
        let mut names = self.names.borrow_mut();
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            names.retain(|_, known| known.is_busy());
        }
        let known = names.entry(name.to_string()).or_insert_with(Name::new);
        if let Some(query) = &known.query {
            return query.clone();
        }
        let begun = Instant::now();
        let query = PendingQuery { since: begun, done: Rc::default() };
        known.query = Some(query.clone());
        let (name, names, done) = (name.to_string(), self.names.clone(), query.done.clone());
        let response = (self.query)(name.clone());
        // A task of its own: the next request gets the response if this one has timed out.
        tokio::task::spawn_local(async move {
            let response = response.await;
            let mut names = names.borrow_mut();
            let known = names.entry(name.clone()).or_insert_with(Name::new);
            known.query = None;
            match response {
                Ok(found) if !found.is_empty() => {
                    known.addresses.found(found, begun, Instant::now());
                }
                // Previous addresses stay in use while the resolver fails.
                _ if known.addresses.is_known() || known.is_busy() => {
                    known.addresses.not_found(begun, Instant::now());
                }
                _ => drop(names.remove(&name)),
            }
            done.notify_waiters();
        });
        query
    }
}

impl Attempt<'_> {
    /// The attempt was successful: the address is in use from now on.
    pub(crate) fn succeeds(mut self) -> Remote {
        self.counts = false;
        if self.target.literal().is_some() {
            return Remote::default();
        }
        let mut names = self.resolver.names.borrow_mut();
        let known = names.entry(self.target.host.clone()).or_insert_with(Name::new);
        known.addresses.connected(self.ip, Instant::now())
    }

    /// The attempt failed for a reason that is unrelated to the address.
    pub(crate) fn cancel(mut self) {
        self.counts = false;
    }

    /// The attempt failed.
    pub(crate) fn fails(mut self) {
        self.counts = false;
        self.resolver.avoid(self.target, self.ip);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        // Another address was faster, or the request timed out.
        if self.counts && self.begun.elapsed() >= SLOW {
            self.resolver.avoid(self.target, self.ip);
        }
    }
}

async fn system_query(name: String) -> io::Result<Vec<IpAddr>> {
    let found = dns::system::look_up(&name, 0).await?;
    Ok(found.iter().map(|address| address.ip()).take(ADDRESSES_MAX).collect())
}

/// How long a response is used without a new query.
const FRESH: Duration = Duration::from_secs(10);
/// How long a response is used while new queries fail.
const STALE: Duration = Duration::from_secs(600);
/// How long a request waits for a new response if there is an old one.
const STALE_WAIT: Duration = Duration::from_millis(250);
/// Cached names per thread.
const NAMES_MAX: usize = 10_000;
/// Cached addresses per name.
const ADDRESSES_MAX: usize = 256;
/// Addresses to try for one connection.
const ATTEMPTS_MAX: usize = 16;
/// A name that was resolved within this time is not resolved again after a failed connection.
const RECENT: Duration = Duration::from_secs(1);
/// An attempt that is dropped after this time counts as failed: a round trip is usually shorter.
const SLOW: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use tradewind_model::rule::Scheme;

    use super::*;

    fn target(host: &str, port: u16) -> TargetAddress {
        TargetAddress { scheme: Scheme::Http, host: host.to_string(), port, via: None }
    }

    async fn on_one_thread<T>(future: impl Future<Output = T>) -> T {
        tokio::task::LocalSet::new().run_until(future).await
    }

    #[tokio::test]
    async fn the_policy_holds_for_names_as_for_literals() {
        let strict = Resolver::new(Arc::default());
        for host in ["127.0.0.1", "::1", "localhost", "169.254.169.254", "::ffff:127.0.0.1"] {
            let found = on_one_thread(strict.resolve(&target(host, 80))).await;
            assert_eq!(found, Err(Failure::AddressRefused), "{host}");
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
    async fn old_addresses_are_used_while_the_resolver_does_not_respond() {
        let old = [IpAddr::from([192, 0, 2, 1])];
        let resolver = slow().knowing("3600", &old);
        let took = async || {
            let begun = Instant::now();
            let found = resolver.look_up("3600").await;
            assert_eq!(found, Ok(old.to_vec()));
            begun.elapsed()
        };
        on_one_thread(async {
            assert_eq!(took().await, Duration::ZERO, "it is fresh");
            tokio::time::advance(FRESH).await;
            assert_eq!(took().await, STALE_WAIT);
            assert_eq!(took().await, Duration::ZERO, "the query had its time");
            assert_eq!(ASKED.take(), ["3600"], "one query for all requests");
            tokio::time::advance(STALE).await;
            let waiting = tokio::time::timeout(Duration::from_secs(60), resolver.look_up("3600"));
            assert!(waiting.await.is_err(), "too old");
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_is_late_for_one_request_serves_the_next() {
        let resolver = slow();
        on_one_thread(async {
            let begun = Instant::now();
            for _ in 0..3 {
                let impatient = tokio::time::timeout(Duration::from_secs(1), resolver.look_up("4"));
                assert!(impatient.await.is_err());
            }
            assert_eq!(resolver.look_up("4").await, Ok(vec![IpAddr::from([192, 0, 2, 2])]));
            assert_eq!(begun.elapsed(), Duration::from_secs(4));
            assert_eq!(ASKED.take(), ["4"]);
        })
        .await;
    }

    #[tokio::test]
    async fn a_control_port_on_all_addresses_is_detected_by_the_ends_of_a_connection() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let stream = TcpStream::connect(at).await.unwrap();
        let policy = |ip: [u8; 4], port| AddressPolicy {
            loopback: Network::everywhere(),
            own: vec![SocketAddr::from((ip, port))],
            ..AddressPolicy::default()
        };
        assert!(policy([0; 4], at.port()).is_own(&stream, at.port()));
        assert!(!policy([0; 4], 1).is_own(&stream, at.port()));
        assert!(!policy([192, 0, 2, 1], at.port()).is_own(&stream, at.port()));
    }

    #[test]
    fn an_allowed_network_allows_no_other_address_of_this_machine() {
        let loopback = vec![Network::parse("127.0.0.9/32").unwrap()];
        let policy = AddressPolicy { loopback, ..AddressPolicy::default() };
        let allows = |address: [u8; 4]| policy.allows(SocketAddr::from((address, 80)));
        assert!(allows([127, 0, 0, 9]) && allows([192, 0, 2, 1]));
        assert!(!allows([127, 0, 0, 1]));
    }

    #[tokio::test]
    async fn control_ports_are_no_targets_even_if_the_loopback_is_allowed() {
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
    async fn control_ports_of_the_fleet_are_no_targets() {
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
