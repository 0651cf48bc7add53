//! One endpoint of QUIC: its settings, and the connections that it accepts.

use std::cell::Cell;
use std::io;
use std::net::UdpSocket;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use aws_lc_rs::{hkdf, hmac};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    Endpoint, EndpointConfig, Incoming, Runtime, ServerConfig, TokioRuntime, TransportConfig,
};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;
use tradewind_platform::tls::server;
use tradewind_platform::tls::server::{OfferedGroups, TlsPortKind};
use tradewind_platform::tls::store::Certificates;

use super::congestion::TolerantCubicFactory;
use super::steering::{DatagramSteering, Ids, SteeredSocket};
use crate::downstream::drain::{AcceptGrace, TrafficPhase};
use crate::downstream::http3::connection;
use crate::downstream::http3::response_stream::INITIAL_SEND_WINDOW;
use crate::exchange::bounds::Bounds;
use crate::listener::handshake::note_refusal;
use crate::listener::room;
use crate::pipeline::Pipeline;
use crate::transport::cuts::Cut;
use crate::transport::http3::codes;

/// The settings that the endpoints of all threads share.
pub(crate) struct EndpointSettings {
    steering: Arc<DatagramSteering>,
    server: ServerConfig,
    certificates: Arc<Certificates>,
}

/// The sockets of one thread, with the numbers of their endpoints.
pub(crate) struct ThreadSockets {
    settings: Arc<EndpointSettings>,
    sockets: Vec<(u16, UdpSocket)>,
}

impl ThreadSockets {
    pub(crate) fn new(
        (settings, sockets): (Arc<EndpointSettings>, Vec<(u16, UdpSocket)>),
    ) -> ThreadSockets {
        ThreadSockets { settings, sockets }
    }

    /// Opens the endpoints in the runtime of the current thread.
    pub(crate) fn open(
        self,
    ) -> impl Iterator<Item = (Arc<EndpointSettings>, io::Result<Endpoint>)> {
        let ThreadSockets { settings, sockets } = self;
        sockets
            .into_iter()
            .map(move |(number, socket)| (settings.clone(), settings.open(number, socket)))
    }
}

impl EndpointSettings {
    pub(crate) fn new(
        steering: Arc<DatagramSteering>,
        certificates: Arc<Certificates>,
        bounds: &Bounds,
    ) -> io::Result<EndpointSettings> {
        let crypto = tls(certificates.clone()).map_err(io::Error::other)?;
        let key = steering.secret.key("tradewind 2026 address tokens");
        let key = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&key);

        let mut server = ServerConfig::new(Arc::new(crypto), Arc::new(key));
        server
            .transport_config(Arc::new(transport(bounds)))
            .max_incoming(INCOMING_MAX)
            .incoming_buffer_size(INCOMING_BYTES)
            .incoming_buffer_size_total(INCOMING_BYTES_TOTAL);
        Ok(EndpointSettings { steering, server, certificates })
    }

    fn open(&self, number: u16, socket: UdpSocket) -> io::Result<Endpoint> {
        let runtime = Arc::new(TokioRuntime);
        let inner = runtime.wrap_udp_socket(socket)?;

        // All endpoints share this key, so any of them can answer a datagram of an unknown
        // connection with a stateless reset. The client then knows at once that the connection has
        // ended.
        let key = self.steering.secret.key("tradewind 2026 stateless resets");
        let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &key)));
        let steering = self.steering.clone();
        config
            .cid_generator(move || Box::new(Ids { steering: steering.clone(), endpoint: number }));

        let steering = self.steering.clone();
        let socket = Arc::new(SteeredSocket { inner, steering, endpoint: number });
        Endpoint::new_with_abstract_socket(config, Some(self.server.clone()), socket, runtime)
    }

    /// Accepts connections until the thread drains. Later connections are refused, so that their
    /// clients fall back immediately.
    pub(crate) async fn accept(
        self: Arc<Self>,
        (endpoint, pipeline): (Endpoint, Rc<Pipeline>),
        phase: watch::Receiver<TrafficPhase>,
    ) {
        let mut grace = AcceptGrace::new(phase.clone(), || pipeline.worker.draining.set(true));
        let handshakes = Rc::new(Cell::new(0));

        while let Some(Some(incoming)) = grace.next(endpoint.accept()).await {
            if handshakes.get() >= RETRY_THRESHOLD && !incoming.remote_address_validated() {
                // Under load, make the client prove its address with a QUIC Retry, which costs a
                // round trip.
                let _ = incoming.retry();
                continue;
            }

            let Some(permit) = room::admit(&pipeline.worker, false).await else {
                note_refusal(&pipeline.worker, Cut::MaxConnections);
                incoming.refuse();
                continue;
            };

            let handshake = HandshakeGuard::new(&handshakes);
            let pipeline = pipeline.clone();
            let phase = phase.clone();
            tokio::task::spawn_local(
                self.clone().serve(permit, incoming, handshake, pipeline, phase),
            );
        }

        // Refuse connections for the rest of the drain.
        tokio::task::spawn_local(async move {
            while let Some(incoming) = endpoint.accept().await {
                incoming.refuse();
            }
        });
    }

    async fn serve(
        self: Arc<Self>,
        _permit: OwnedSemaphorePermit,
        incoming: Incoming,
        handshake: HandshakeGuard,
        pipeline: Rc<Pipeline>,
        phase: watch::Receiver<TrafficPhase>,
    ) {
        // Wait for a turn in the handshake queue. Without one, `incoming` is dropped, which refuses
        // the connection.
        let Some(turn) = pipeline.worker.handshakes.turn().await else {
            return note_refusal(&pipeline.worker, Cut::HandshakeQueue);
        };

        let connecting = async { turn.run(|| incoming.accept())?.await };
        let Ok(Ok(connection)) = timeout(pipeline.worker.bounds.handshake, connecting).await else {
            pipeline.worker.metrics.failed_handshakes.fetch_add(1, Relaxed);
            return;
        };

        drop(handshake);
        pipeline.worker.metrics.connection_outcomes.usable();

        // The future is boxed, because it is most of an idle connection's memory.
        let certificates = self.certificates.clone();
        Box::pin(connection::serve(connection, certificates, pipeline, phase)).await;
    }
}

/// Closes the remaining connections of an endpoint, and waits briefly so that their clients are
/// notified.
pub(crate) async fn close(endpoint: &Endpoint) {
    endpoint.close(codes::NO_ERROR, b"");
    let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
}

/// Counts a handshake as in progress until the guard is dropped.
struct HandshakeGuard(Rc<Cell<usize>>);

impl HandshakeGuard {
    fn new(all: &Rc<Cell<usize>>) -> HandshakeGuard {
        all.set(all.get() + 1);
        HandshakeGuard(all.clone())
    }
}

impl Drop for HandshakeGuard {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Builds the TLS configuration, which looks up the current certificate for each handshake.
fn tls(certificates: Arc<Certificates>) -> Result<QuicServerConfig, rustls::Error> {
    // quinn needs the configuration before the ClientHello is read. With P-384, every client without
    // a post-quantum key would need another round trip. A client that has only P-384 can use TCP.
    let config = server::config(
        &TlsPortKind::Quic,
        OfferedGroups::Usual,
        CertificateResolver(certificates),
    )?;
    QuicServerConfig::try_from(config).map_err(|error| rustls::Error::General(error.to_string()))
}

#[derive(Debug)]
struct CertificateResolver(Arc<Certificates>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.choose(hello.server_name())?.key())
    }
}

fn transport(bounds: &Bounds) -> TransportConfig {
    let mut transport = TransportConfig::default();
    // Make QUIC's idle timeout long enough that the node closes idle connections gracefully first.
    // Most clients negotiate a shorter one.
    let silence = bounds.head.max(bounds.asked.0) + bounds.asked.1;
    transport
        .max_concurrent_bidi_streams(bounds.streams.into())
        .max_concurrent_uni_streams(MAX_UNI_STREAMS.into())
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window(INITIAL_SEND_WINDOW)
        .max_idle_timeout(silence.try_into().ok())
        .datagram_receive_buffer_size(None);

    if !bounds.uses_plain_cubic {
        transport.congestion_controller_factory(Arc::new(TolerantCubicFactory));
    }
    transport
}

/// The limit of a client's unidirectional streams. Three are needed, and some clients open more to
/// test that unknown types are ignored.
const MAX_UNI_STREAMS: u32 = 8;
/// The receive window of one stream, which allows 40 MiB/s at a round trip of 100 ms. It takes
/// eight stalled uploads to use up the window of their connection.
const STREAM_WINDOW: u32 = 4 << 20;
/// The receive window for all request bodies of a connection, as in HTTP/2.
const CONNECTION_WINDOW: u32 = 32 << 20;
/// Once an endpoint has this many handshakes in progress, new clients have to validate their
/// address.
const RETRY_THRESHOLD: usize = 256;
/// The most connections that may wait for their handshake to begin.
const INCOMING_MAX: usize = 1_024;
/// The buffer limit of one connection whose handshake has not begun.
const INCOMING_BYTES: u64 = 64 << 10;
/// The buffer limit of all connections whose handshake has not begun.
const INCOMING_BYTES_TOTAL: u64 = 4 << 20;
/// How long an ending thread waits for the packets that close its connections.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
