//! Opens connections to targets: DNS, TCP, TLS, and the choice of HTTP version.
//!
//! Keeps no connections: `pool` does. `happy_eyeballs` selects one of several addresses.

use std::future::{Future, Ready};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tradewind_model::rule::{Scheme, TargetAddress};
use tradewind_platform::net::tcp;
use tradewind_platform::telemetry::clock::Clock;

use crate::transport::failure::Failure;
use crate::transport::node_identity::OwnCertificate;
use crate::upstream::addresses::Remote;
use crate::upstream::distance::Delayed;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::happy_eyeballs;
use crate::upstream::http1::connection::Connection;
use crate::upstream::http2::connection::Multiplexed;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::Resolver;
use crate::upstream::stream::Stream;
use crate::upstream::tls::{ClosingTls, TargetTls};

/// The simulated one-way distance to a target, for demonstrations.
pub type Distance = Arc<dyn Fn(&TargetAddress) -> Duration + Send + Sync>;

/// Opens connections.
pub(crate) struct Dialer {
    pub(crate) resolver: Resolver,
    pub(crate) distance: Option<Distance>,
    pub(crate) tls: Arc<TargetTls>,
    /// The limit of file descriptors. New descriptors have the lowest free number (POSIX.1-2024,
    /// section 2.6): where a connection gets this number or a higher one, all below it are in use.
    pub(crate) descriptors: RawFd,
    /// Notified when there are none left, so that all threads close idle connections.
    pub(crate) room: Arc<Notify>,
    pub(crate) clock: Clock,
    pub(crate) relaying: Relaying,
}

/// A new connection, by its protocol.
pub(crate) enum Opened {
    /// One exchange at a time.
    Http1(Box<Connection>),
    /// As many concurrent exchanges as the target allows.
    Http2(Multiplexed),
}

/// A new TCP connection.
struct Connected {
    stream: TcpStream,
    address: SocketAddr,
    remote: Remote,
    /// The duration of connecting: one round trip.
    rtt: Duration,
}

impl Dialer {
    /// Opens a connection; also returns the round trip, without DNS and TLS. A connection for a
    /// tunnel does not negotiate HTTP/2.
    pub(crate) async fn open(
        &self,
        endpoint: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(Opened, Duration), Failure> {
        let addresses = self.addresses(endpoint).await?;
        let newer = self.resolver.newer(&endpoint.address, &addresses);
        self.open_any(endpoint, addresses, newer, for_tunnel).await
    }

    /// Opens a connection to one address of a target.
    pub(crate) async fn open_one(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
    ) -> Result<(Opened, Duration), Failure> {
        let newer = None::<Pin<Box<Ready<Vec<SocketAddr>>>>>;
        self.open_any(endpoint, vec![address], newer, false).await
    }

    /// The addresses of a target, in the order in which to try them.
    pub(crate) async fn addresses(&self, endpoint: &Endpoint) -> Result<Vec<SocketAddr>, Failure> {
        if endpoint.is_relay {
            // The address policy is for targets.
            let ip = endpoint.address.literal().ok_or(Failure::NameUnknown)?;
            return Ok(vec![SocketAddr::new(ip, endpoint.address.port)]);
        }
        let mut found = self.resolver.resolve(&endpoint.address).await?;
        if endpoint.address.literal().is_none() {
            let now = self.clock.now();
            endpoint.learned.addresses.resolved(&found, now);
            endpoint.learned.addresses.order(&mut found, now);
        }
        Ok(found)
    }

    /// Opens a connection to one of these addresses, or of those that `newer` finds.
    async fn open_any<M: Future<Output = Vec<SocketAddr>>>(
        &self,
        endpoint: &Endpoint,
        mut addresses: Vec<SocketAddr>,
        mut newer: Option<Pin<Box<M>>>,
        for_tunnel: bool,
    ) -> Result<(Opened, Duration), Failure> {
        let target = &endpoint.address;
        let distance = self.distance_of(endpoint);
        loop {
            // An error means that all remaining addresses have failed.
            let connect = |address| self.connect(endpoint, address, distance);
            let connected = happy_eyeballs::first(&mut addresses, &mut newer, connect).await;
            let connected = connected.map_err(|failure| failure.unwrap_or(Failure::NameUnknown))?;
            let (rtt, ip) = (connected.rtt, connected.address.ip());
            if connected.stream.as_raw_fd() >= self.descriptors {
                return Err(Failure::Overloaded);
            }
            if self.resolver.refuses(&connected.stream, target.port) {
                return Err(Failure::AddressRefused);
            }
            match self.negotiate(endpoint, connected, distance, for_tunnel).await {
                Ok(opened) => return Ok((opened, rtt)),
                Err(failure) => {
                    self.resolver.avoid(target, ip);
                    if addresses.is_empty()
                        && let Some(newer) = newer.take()
                    {
                        // The address may belong to another machine by now.
                        addresses = newer.await;
                    }
                    if addresses.is_empty() {
                        return Err(failure);
                    }
                }
            }
        }
    }

    /// Measures the round trip to the target, or to one of its addresses, with a connection that is
    /// closed at once.
    pub(crate) async fn reach(
        &self,
        endpoint: &Endpoint,
        address: Option<SocketAddr>,
    ) -> Result<Duration, Failure> {
        let distance = self.distance_of(endpoint);
        let connect = |address| self.connect(endpoint, address, distance);
        if let Some(address) = address {
            return connect(address).await.map(|connected| connected.rtt);
        }
        let mut addresses = self.addresses(endpoint).await?;
        let mut newer = self.resolver.newer(&endpoint.address, &addresses);
        let connected = happy_eyeballs::first(&mut addresses, &mut newer, connect).await;
        let connected = connected.map_err(|failure| failure.unwrap_or(Failure::NameUnknown))?;
        Ok(connected.rtt)
    }

    async fn connect(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
        distance: Option<Duration>,
    ) -> Result<Connected, Failure> {
        if !endpoint.is_relay && self.relaying.elsewhere(&endpoint.address).is_some() {
            // Another machine may have the address in this region.
            return Err(Failure::AddressRefused);
        }
        let attempt = self.resolver.attempt(&endpoint.address, address.ip());
        let begun = Instant::now();
        if let Some(delay) = distance {
            // The TCP handshake takes a round trip.
            tokio::time::sleep(delay * 2).await;
        }
        match TcpStream::connect(address).await {
            Ok(stream) => {
                let (mut remote, rtt) = (attempt.succeeds(), begun.elapsed());
                remote.known = endpoint.learned.addresses.find(address.ip());
                remote.is_relay = endpoint.is_relay;
                Ok(Connected { stream, address, remote, rtt })
            }
            Err(error) => {
                let failure = connect_failure(&error);
                if failure == Failure::Overloaded {
                    attempt.cancel();
                } else {
                    attempt.fails();
                }
                Err(failure)
            }
        }
    }

    fn distance_of(&self, endpoint: &Endpoint) -> Option<Duration> {
        let distance = self.distance.as_ref().map(|distance| distance(&endpoint.address));
        distance.filter(|delay| !delay.is_zero())
    }

    /// Sets up TLS where the target has it, and selects the protocol.
    async fn negotiate(
        &self,
        endpoint: &Endpoint,
        connected: Connected,
        distance: Option<Duration>,
        for_tunnel: bool,
    ) -> Result<Opened, Failure> {
        let Connected { stream, mut remote, rtt, .. } = connected;
        // Without the option requests are slower, not wrong.
        let _ = stream.set_nodelay(true);
        tcp::enable_keep_alive(&stream);
        let stream: Box<dyn Stream> = match distance {
            None => Box::new(stream),
            Some(delay) => Box::new(Delayed::new(stream, delay)),
        };
        let (stream, http2) = match endpoint.address.scheme {
            Scheme::Http => (stream, false),
            Scheme::H2c => (stream, true),
            Scheme::Https if endpoint.is_relay => {
                remote.own_certificate =
                    self.relaying.identity.as_ref().map(OwnCertificate::current);
                let stream = Box::pin(self.relaying.connect(stream, endpoint, for_tunnel)).await?;
                (stream, !for_tunnel)
            }
            Scheme::Https => {
                // Boxed: the state of a TLS handshake is large, and plain targets do not need it.
                let http1_only = for_tunnel || endpoint.http1_only;
                let handshake = self.tls.connect(stream, endpoint, http1_only);
                let (stream, http2) =
                    Box::pin(handshake).await.map_err(|failure| match failure {
                        // The rule demands HTTP/1.1 of this target.
                        Failure::NoUpgrade if endpoint.http1_only => Failure::TlsFailed,
                        failure => failure,
                    })?;
                (Box::new(ClosingTls::new(stream)) as Box<dyn Stream>, http2)
            }
        };
        if http2 {
            return Ok(Opened::Http2(Multiplexed::open(stream, remote).await?));
        }
        Ok(Opened::Http1(Box::new(Connection::to(stream, remote, rtt))))
    }
}

/// The failure for an error of `connect`. A lack of resources of this machine is not the target's
/// fault.
fn connect_failure(error: &io::Error) -> Failure {
    const LOCAL: [Errno; 5] =
        [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL];
    let local = Errno::from_io_error(error).is_some_and(|errno| LOCAL.contains(&errno));
    if local { Failure::Overloaded } else { Failure::ConnectRefused }
}
