//! Opens connections to targets: DNS, TCP, TLS, and the choice of HTTP version.
//!
//! Open connections are kept by `pool`. `happy_eyeballs` chooses among several addresses.

use std::borrow::Cow;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tradewind_model::rule::{Scheme, TargetAddress};
use tradewind_platform::net::distance::Delayed;
use tradewind_platform::net::{happy_eyeballs, tcp};
use tradewind_platform::tls::client_files::Alpn;

use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::OwnCertificate;
use crate::transport::outbox::Socket;
use crate::transport::proxy_header;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::http2::connection::Multiplexed;
use crate::upstream::names::Replica;
use crate::upstream::path::NetworkPath;
use crate::upstream::relays::Relaying;
use crate::upstream::remote::Remote;
use crate::upstream::resolve::Resolver;
use crate::upstream::silence::ConnectionWatch;
use crate::upstream::stream::TargetStream;
use crate::upstream::tls::{ClosingTls, TargetTls};

/// The simulated one-way distance to a target, for demonstrations.
pub type Distance = Arc<dyn Fn(&TargetAddress) -> Duration + Send + Sync>;

pub(crate) struct TargetDialer {
    pub(crate) resolver: Resolver,
    pub(crate) distance: Option<Distance>,
    pub(crate) tls: Arc<TargetTls>,
    /// The file descriptor limit. A new descriptor gets the lowest free number (POSIX.1-2024,
    /// section 2.6), so a connection with this number or higher shows that the limit is reached.
    pub(crate) descriptors: RawFd,
    /// Notified when file descriptors run out, so that all threads close idle connections.
    pub(crate) room: Arc<Notify>,
    pub(crate) relaying: Relaying,
}

/// A new connection with its negotiated HTTP version.
pub(crate) enum OpenedConnection {
    /// One exchange at a time.
    Http1(Box<Http1Connection>),
    /// As many concurrent exchanges as the target allows.
    Http2(Box<Multiplexed>),
}

/// Whether the target's application sees a connection, or only its kernel does.
#[derive(Clone, Copy)]
enum Visibility {
    Seen,
    Unseen,
}

/// A new TCP connection.
struct Connected {
    stream: Socket,
    address: SocketAddr,
    /// The duration of the TCP handshake, which is one round trip.
    rtt: Duration,
}

/// A guard for a pending TCP connection. If a slow attempt is dropped, because another address won
/// or the request timed out, later connections try its address last.
struct ConnectAttempt<'r> {
    replica: Option<&'r Replica>,
    ip: IpAddr,
    begun: Instant,
}

impl Drop for ConnectAttempt<'_> {
    fn drop(&mut self) {
        if let Some(replica) = self.replica
            && self.begun.elapsed() >= SLOW_CONNECT_TIME
        {
            replica.connected(self.ip, false);
        }
    }
}

impl OpenedConnection {
    pub(super) fn remote(&self) -> &Remote {
        match self {
            OpenedConnection::Http1(connection) => &connection.remote,
            OpenedConnection::Http2(connection) => &connection.remote,
        }
    }
}

impl TargetDialer {
    /// Opens a connection, and returns it with the round-trip time, which excludes DNS and TLS. A
    /// connection for a tunnel does not negotiate HTTP/2.
    pub(crate) async fn open(
        &self,
        endpoint: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(OpenedConnection, Duration), RequestFailure> {
        let mut asked = Cow::Borrowed(endpoint);
        loop {
            match self.open_any(&asked, for_tunnel).await {
                Err(failure) => asked = Cow::Owned(asked.after_refusal(failure).ok_or(failure)?),
                opened => return opened,
            }
        }
    }

    /// The addresses of a target, in the order in which to try them.
    pub(crate) async fn addresses(
        &self,
        endpoint: &Endpoint,
    ) -> Result<Vec<SocketAddr>, RequestFailure> {
        if endpoint.is_relay {
            // The address policy applies only to targets, not to relays.
            let ip = endpoint.address.literal().ok_or(RequestFailure::NameUnknown)?;
            return Ok(vec![SocketAddr::new(ip, endpoint.address.port)]);
        }
        self.resolver.resolve(endpoint).await
    }

    /// Opens a connection to one of the endpoint's addresses.
    async fn open_any(
        &self,
        endpoint: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(OpenedConnection, Duration), RequestFailure> {
        let mut addresses = self.addresses(endpoint).await?;
        let mut newer = self.resolver.newer(endpoint, &addresses);
        let distance = self.distance_of(endpoint);

        loop {
            // Race the remaining addresses. An error means that all of them have failed.
            let connect = |address| self.connect(endpoint, address, distance, Visibility::Seen);
            let connected = happy_eyeballs::first(&mut addresses, &mut newer, connect).await;
            let connected =
                connected.map_err(|failure| failure.unwrap_or(RequestFailure::NameUnknown))?;

            // Drop a connection that exceeds the descriptor limit or has a forbidden address.
            let ip = connected.address.ip();
            if connected.stream.as_raw_fd() >= self.descriptors {
                return Err(RequestFailure::Overloaded);
            }
            if self.resolver.refuses(&connected.stream, endpoint) {
                return Err(RequestFailure::AddressRefused);
            }

            // Negotiate TLS and HTTP. If that fails, try the other addresses.
            match self.negotiate(endpoint, connected, for_tunnel).await {
                Ok(opened) => return Ok(opened),
                Err(failure) => {
                    if let Some(replica) = &endpoint.replica {
                        replica.connected(ip, false);
                    }

                    if addresses.is_empty()
                        && let Some(newer) = newer.take()
                    {
                        // Resolve the name again, because the failed address may belong to another
                        // machine by now.
                        addresses = newer.await;
                    }
                    if addresses.is_empty() {
                        return Err(failure);
                    }
                }
            }
        }
    }

    /// Measures the round trip to the target with a connection that its application does not see.
    pub(crate) async fn reach(&self, endpoint: &Endpoint) -> Result<Duration, RequestFailure> {
        let distance = self.distance_of(endpoint);
        // Sending a PROXY header or opening a detour needs a fully established connection.
        let visibility = if endpoint.announces || endpoint.is_relay {
            Visibility::Seen
        } else {
            Visibility::Unseen
        };
        let connect = |address| self.connect(endpoint, address, distance, visibility);

        let mut addresses = self.addresses(endpoint).await?;
        let mut newer = self.resolver.newer(endpoint, &addresses);
        let connected = happy_eyeballs::first(&mut addresses, &mut newer, connect).await;
        let connected =
            connected.map_err(|failure| failure.unwrap_or(RequestFailure::NameUnknown))?;
        Ok(self.prepare_stream(endpoint, connected).await?.1)
    }

    /// Prepares a new TCP connection, and extends it through the tunnel if the endpoint is a
    /// detour. Returns the stream and its end-to-end round trip.
    async fn prepare_stream(
        &self,
        endpoint: &Endpoint,
        Connected { mut stream, rtt, .. }: Connected,
    ) -> Result<(Box<dyn TargetStream>, Duration), RequestFailure> {
        // An error is ignored, because it only makes requests slower.
        let _ = stream.set_nodelay(true);
        tcp::enable_quick_keep_alive(&stream);
        if endpoint.announces {
            stream
                .write_all(&proxy_header::of_node())
                .await
                .map_err(|_| RequestFailure::ConnectRefused)?;
        }

        let stream: Box<dyn TargetStream> = match &self.distance {
            Some(delay) if !delay(&endpoint.address).is_zero() => {
                let delay = delay.clone();
                let address = endpoint.address.clone();
                Box::new(Delayed::varying(stream, move || delay(&address)))
            }
            _ => Box::new(stream),
        };
        self.relaying.enter_detour((stream, rtt), endpoint).await
    }

    async fn connect(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
        distance: Option<Duration>,
        visibility: Visibility,
    ) -> Result<Connected, RequestFailure> {
        if !endpoint.is_relay && self.relaying.remote_region(&endpoint.address).is_some() {
            // Refuse a target in another region's network, because here its address may belong to a
            // different machine.
            return Err(RequestFailure::AddressRefused);
        }
        if endpoint.is_passed && self.resolver.is_traffic_port(address) {
            return Err(RequestFailure::AddressRefused);
        }

        let ip = address.ip();
        let begun = Instant::now();
        let mut attempt = ConnectAttempt { replica: endpoint.replica.as_deref(), ip, begun };
        if let Some(delay) = distance {
            // Simulate the round trip of the TCP handshake.
            tokio::time::sleep(delay * 2).await;
        }

        let result = match visibility {
            Visibility::Seen => TcpStream::connect(address).await,
            Visibility::Unseen => tcp::connect_unseen(address).await,
        };
        let result = result.map_err(|error| connect_failure(&error));

        if let Some(replica) = attempt.replica.take() {
            replica.connected(ip, result.is_ok());
        }
        Ok(Connected { stream: Socket::new(result?), address, rtt: begun.elapsed() })
    }

    /// Whether the peer is far enough away that its connections move between threads, and that
    /// large transfers deserve their own.
    ///
    /// A slow connect is not proof, because a busy node also connects slowly. The kernel's
    /// round-trip time must therefore confirm it, but only in part: on a detour, the kernel
    /// measures just the first leg.
    fn is_distant(
        &self,
        endpoint: &Endpoint,
        stream: &dyn TargetStream,
        connecting: Duration,
    ) -> bool {
        if connecting < MIN_DISTANT_RTT {
            return false;
        }

        let by_kernel = stream.carrier().and_then(tcp::round_trip);
        self.distance_of(endpoint).is_some() || by_kernel.is_none_or(|it| it >= MIN_DISTANT_RTT / 4)
    }

    fn distance_of(&self, endpoint: &Endpoint) -> Option<Duration> {
        let distance = self.distance.as_ref().map(|distance| distance(&endpoint.address));
        distance.filter(|delay| !delay.is_zero())
    }

    /// Performs the TLS handshake if the target uses TLS, and selects the HTTP version.
    async fn negotiate(
        &self,
        endpoint: &Endpoint,
        connected: Connected,
        for_tunnel: bool,
    ) -> Result<(OpenedConnection, Duration), RequestFailure> {
        // Describe the peer.
        let address = connected.address;
        let is_other = endpoint.ip().is_some_and(|own| own != address.ip());
        let stands_in = endpoint.replica.clone().zip(is_other.then_some(address.ip()));
        let path = NetworkPath::new(endpoint.learned.clone());
        let watch = Rc::new(ConnectionWatch::of(&connected.stream));
        let mut remote = Remote {
            stands_in,
            unverified_name: endpoint.unverified_name().cloned(),
            is_relay: endpoint.is_relay,
            is_distant: false,
            is_end_to_end: endpoint.learned.transit_region.is_none()
                && self.distance_of(endpoint).is_none(),
            own_certificate: None,
            path,
            watch,
        };

        // Add TLS if the scheme needs it, and learn the HTTP version.
        let (stream, rtt) = self.prepare_stream(endpoint, connected).await?;
        let (stream, http2) = match endpoint.address.scheme {
            Scheme::Http | Scheme::Tcp => (stream, false),
            Scheme::H2c => (stream, true),
            Scheme::Https if endpoint.is_relay => {
                remote.own_certificate =
                    self.relaying.identity.as_ref().map(OwnCertificate::current);
                let stream = Box::pin(self.relaying.connect(stream, endpoint, for_tunnel)).await?;
                (stream, !for_tunnel)
            }
            Scheme::Https => {
                let alpn = match (for_tunnel || endpoint.http1_only, endpoint.http2_only) {
                    (true, _) => Alpn::Http1,
                    (false, true) => Alpn::Http2,
                    (false, false) => Alpn::Any,
                };

                // The future is boxed because a TLS handshake is large and plain targets do not
                // need it.
                let handshake = self.tls.connect(stream, endpoint, alpn);
                let (stream, http2) =
                    Box::pin(handshake).await.map_err(|failure| match failure {
                        // Report a TLS failure, because it is the rule that demands HTTP/1.1 here,
                        // and not an upgrade.
                        RequestFailure::NoUpgrade if endpoint.http1_only => {
                            RequestFailure::TlsFailed
                        }
                        failure => failure,
                    })?;
                (Box::new(ClosingTls::new(stream)) as Box<dyn TargetStream>, http2)
            }
        };

        remote.is_distant = self.is_distant(endpoint, &*stream, rtt);
        endpoint.learned.set_distance(remote.is_distant.then_some(rtt));
        if http2 {
            return Ok((
                OpenedConnection::Http2(Box::new(Multiplexed::open(stream, remote).await?)),
                rtt,
            ));
        }
        Ok((OpenedConnection::Http1(Box::new(Http1Connection::to(stream, remote, rtt))), rtt))
    }
}

/// Classifies a `connect` error. A lack of local resources is not the target's fault.
fn connect_failure(error: &io::Error) -> RequestFailure {
    const LOCAL: [Errno; 5] =
        [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL];
    let local = Errno::from_io_error(error).is_some_and(|errno| LOCAL.contains(&errno));
    if local { RequestFailure::Overloaded } else { RequestFailure::ConnectRefused }
}

/// The minimum round trip of a distant peer.
const MIN_DISTANT_RTT: Duration = Duration::from_millis(10);
/// A connection attempt that is dropped after this time is treated as failed, because a round trip
/// is usually shorter.
const SLOW_CONNECT_TIME: Duration = Duration::from_millis(100);
