//! One client's connection: the PROXY protocol, TLS, and the choice between TCP, HTTP/1.1 and HTTP/2.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tradewind_model::reports::connections::ConnectionFault;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::net::tcp;

use crate::downstream::client_stream::ClientStream;
use crate::downstream::drain::{DrainSignal, TrafficPhase};
use crate::downstream::gauge::GaugeGuard;
use crate::downstream::lingering::linger;
use crate::downstream::service::ConnectionService;
use crate::downstream::splicing_stream::SplicingStream;
use crate::downstream::stall_guard::StallGuard;
use crate::downstream::{http1, http2};
use crate::exchange::client::{Client, Gateway};
use crate::exchange::expiry::SenderClock;
use crate::listener::handshake::{
    HandshakeOutcome, Secured, TrafficPort, fault, handshake, note_refusal,
};
use crate::listener::hello::HANDSHAKE_RECORD;
use crate::listener::{detours, passthrough, postgres, proxy_protocol, relay_probes};
use crate::phases::auth::CertificateWatch;
use crate::pipeline::Pipeline;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::{
    OwnCertificate, RELAY_ALPN, RELAY_PADDED_PROBE_ALPN, RELAY_TUNNEL_ALPN,
};
use crate::transport::outbox::Socket;

/// The future that serves a connection whose protocol is known. It is boxed, so it takes only the
/// memory that this kind of connection needs.
type Serving = Pin<Box<dyn Future<Output = ()>>>;

/// Serves one connection until either side closes it. The permit is dropped last.
pub(crate) fn serve(
    permit: OwnedSemaphorePermit,
    stream: TcpStream,
    peer: SocketAddr,
    port: Rc<TrafficPort>,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<TrafficPhase>,
) -> impl Future<Output = ()> {
    let gauge = GaugeGuard::new(&pipeline.worker.metrics, |metrics| &metrics.connections);
    // Boxed, so that an idle connection does not keep the memory that opening it needs.
    let opening = Box::pin(open(stream, peer, port, pipeline, phase));

    async move {
        let Some(serving) = opening.await else { return };
        serving.await;
        drop((gauge, permit));
    }
}

/// Finds out who the client is and which protocol it speaks. Returns `None` if the connection has
/// ended before that.
async fn open(
    mut stream: TcpStream,
    peer: SocketAddr,
    port: Rc<TrafficPort>,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<TrafficPhase>,
) -> Option<Serving> {
    // Find out whether the peer is a known load balancer or proxy.
    let mut address = peer.ip();
    let is_trusted =
        |address| pipeline.worker.trusted_proxies.iter().any(|network| network.contains(address));
    let mut gateway = Gateway {
        announces: pipeline
            .worker
            .proxy_protocol_peers
            .iter()
            .any(|network| network.contains(address)),
        is_trusted: is_trusted(address),
        ..Gateway::default()
    };

    // If TLS begins where a PROXY header is due, admit only other nodes. They send no such header,
    // and their certificates identify them.
    let is_only_for_nodes = gateway.announces
        && port.serves_nodes
        && Box::pin(first_byte(&stream, &pipeline)).await == Some(HANDSHAKE_RECORD);
    gateway.announces &= !is_only_for_nodes;

    // Read the client's address from the PROXY header.
    if gateway.announces {
        let header = Box::pin(proxy_protocol::read(&mut stream));
        match timeout(pipeline.worker.bounds.handshake, header).await {
            Ok(Ok(announced)) => {
                address = announced.client.unwrap_or(address);
                gateway.ended_tls = announced.uses_tls;
                gateway.port = announced.port;
                gateway.destination = announced.destination.map(Rc::new);
                // Check the announced address too, because the load balancer may pass on the
                // connections of a trusted proxy.
                gateway.is_trusted |= is_trusted(address);
            }
            failed => {
                let has_hung_up = matches!(failed, Ok(Err(error)) if is_hang_up(&error));
                note_missing_header(&pipeline, address, has_hung_up);
                return None;
            }
        }
    }

    let mut client = Client::new(address, None, gateway);
    client.port = port.name;
    let client = Rc::new(client);
    let stream = Socket::new(stream);

    // Forward plain TCP if a rule without a server name takes all connections of this named port.
    let of_whole_port = port.name.and_then(|_| {
        pipeline.worker.routes.load().passthrough(port.name, None).map(|it| it.carried)
    });
    if of_whole_port == Some(Carried::Tcp) {
        pipeline.worker.metrics.connection_outcomes.usable();
        let stream = StallGuard::new(stream, client.activity.clone());
        return Some(Box::pin(async move {
            passthrough::serve_tcp(stream, &client, &pipeline).await;
        }));
    }

    // Serve clear-text HTTP, or begin TLS.
    let uses_tls = of_whole_port.is_some()
        || !port.serves_http
        || port.serves_tls && Box::pin(asks_for_tls(&stream, &port, &pipeline)).await;
    if !uses_tls {
        pipeline.worker.metrics.connection_outcomes.usable();
        let stream =
            StallGuard::new(SplicingStream::new(stream, client.clone()), client.activity.clone());
        Some(Box::pin(http1::serve(stream, ConnectionService { pipeline, client }, phase)))
    } else {
        let stream = StallGuard::new(stream, client.activity.clone());
        Box::pin(begin_tls(stream, client, &port, is_only_for_nodes, pipeline, phase)).await
    }
}

async fn asks_for_tls(stream: &TcpStream, port: &TrafficPort, pipeline: &Pipeline) -> bool {
    match first_byte(stream, pipeline).await {
        Some(HANDSHAKE_RECORD) => true,
        Some(postgres::FIRST_BYTE) => pipeline.worker.routes.load().answers_postgres(port.name),
        _ => false,
    }
}

async fn first_byte(stream: &TcpStream, pipeline: &Pipeline) -> Option<u8> {
    let mut first = [0];
    let peeked = timeout(pipeline.worker.bounds.handshake, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))).then_some(first[0])
}

fn note_missing_header(pipeline: &Pipeline, address: IpAddr, has_hung_up: bool) {
    let metrics = &pipeline.worker.metrics;
    metrics.missing_proxy_headers.fetch_add(1, Relaxed);
    if !has_hung_up {
        metrics.connection_outcomes.failed(ConnectionFault::NoProxyHeader);
    }
    cuts::note_client(Cut::Handshake, address, "no PROXY header");
}

/// Performs the TLS handshake. Closes the connection and returns `None` if it fails or times out.
async fn begin_tls(
    stream: StallGuard<Socket>,
    plain: Rc<Client>,
    port: &TrafficPort,
    is_only_for_nodes: bool,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<TrafficPhase>,
) -> Option<Serving> {
    let address = plain.address();
    let metrics = &pipeline.worker.metrics;
    let outcomes = &metrics.connection_outcomes;

    let clock = SenderClock::new(tokio::time::Instant::now());
    let handshake = handshake(stream, port, is_only_for_nodes, &pipeline.worker);
    let handshake = timeout(pipeline.worker.bounds.handshake, handshake).await;

    match handshake.unwrap_or_else(|late| Err(late.into())) {
        Ok(HandshakeOutcome::Secured(secured)) => {
            outcomes.usable();
            return Some(Box::pin(serve_secured(secured, plain, pipeline, phase)));
        }
        Ok(HandshakeOutcome::Node(mut stream, node, own)) => {
            stream.get_mut().0.is_shared = true;
            // Probe the connection, because the other node's reset may be lost when the link fails.
            tcp::enable_quick_keep_alive(&stream.get_ref().0.inner);

            let client = Client::of_node(address, node, clock).succeeding(&plain);
            let service = ConnectionService { pipeline, client };
            return Some(Box::pin(serve_node(stream, service, own, phase)));
        }
        Ok(HandshakeOutcome::Passed(stream, hello)) => {
            outcomes.usable();
            return Some(Box::pin(passthrough::serve_tls(stream, plain, hello, pipeline)));
        }
        Ok(HandshakeOutcome::MissingProxyHeader) => note_missing_header(&pipeline, address, false),
        Ok(HandshakeOutcome::Shed) => note_refusal(&pipeline.worker, Cut::HandshakeQueue),
        Ok(HandshakeOutcome::PlainHttp(mut stream)) => {
            metrics.failed_handshakes.fetch_add(1, Relaxed);
            outcomes.failed(ConnectionFault::PlainHttp);

            let lingering = pipeline.worker.bounds.lingering;
            let service = ConnectionService { pipeline, client: plain };
            service.refuse(&mut stream, PLAIN_HTTP).await;
            linger(stream, lingering).await;
        }
        Err(error) => {
            metrics.failed_handshakes.fetch_add(1, Relaxed);
            if !is_hang_up(&error) {
                // Count the failure only on ports that serve TLS to clients. Other nodes report
                // their own problems with relays.
                if port.serves_tls {
                    outcomes.failed(fault(&error));
                }
                cuts::note_client(Cut::Handshake, address, error);
            }
        }
    }

    None
}

async fn serve_secured(
    secured: Secured,
    plain: Rc<Client>,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<TrafficPhase>,
) {
    let address = plain.address();
    let gateway = plain.gateway().clone();
    let metrics = pipeline.worker.metrics.clone();
    let Secured { stream, identity, chain, is_tcp } = secured;

    // Remember a server name that the certificate does not cover. Some clients notice that only
    // after the handshake, and then leave.
    let name = stream.get_ref().1.server_name();
    let doubtful = match name {
        Some(name) if !identity.suits(Some(name)) && !identity.is_fallback() => {
            Some(name.to_owned())
        }
        _ => None,
    };

    let activity = plain.activity.clone();
    let client = Client::new(address, Some(identity), gateway).with_chain(chain).succeeding(&plain);
    drop(plain);

    if is_tcp {
        Box::pin(passthrough::serve_terminated(stream, client, &pipeline)).await;
    } else {
        serve_http(stream, ConnectionService { pipeline, client }, phase).await;
    }

    // Record whether the client used the connection despite the mismatched name.
    if let Some(name) = doubtful {
        metrics.connection_outcomes.handshake(&name, activity.was_used());
    }
}

/// Whether the peer has closed the connection itself, as health checks and scanners do.
fn is_hang_up(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Serves the requests or the detour of another node, until its certificate is revoked.
async fn serve_node(
    stream: Box<TlsStream<StallGuard<Socket>>>,
    service: ConnectionService,
    own: OwnCertificate,
    phase: watch::Receiver<TrafficPhase>,
) {
    let client = service.client.clone();
    let Some(node) = client.node() else { return };

    // Answer probes.
    if stream.get_ref().1.alpn_protocol() == Some(RELAY_PADDED_PROBE_ALPN) {
        let is_draining = &service.pipeline.worker.relaying.is_draining;
        return relay_probes::answer(stream, node, is_draining, phase).await;
    }

    // Serve a detour, HTTP/1.1 or HTTP/2, as ALPN has negotiated.
    let serving = async {
        if stream.get_ref().1.alpn_protocol() == Some(RELAY_TUNNEL_ALPN) {
            return Box::pin(detours::carry(stream, node, &service.pipeline.worker, phase)).await;
        }
        if stream.get_ref().1.alpn_protocol() != Some(RELAY_ALPN) {
            return http1::serve(stream, service, phase).await;
        }

        let drain = pin!(async {
            tokio::select! {
                is_graceful = DrainSignal::new(phase) => is_graceful,
                () = own.renewed() => true,
            }
        });
        http2::serve(ClientStream::new(stream, client.activity.clone()), service, drain).await;
    };

    tokio::select! {
        () = serving => {}
        // Drop a tunnel that has not begun yet, because it would keep `client` alive.
        () = node.revoked() => {
            drop(client.take_tunnel());
            cuts::note_client(Cut::Revoked, client.address(), &node.name);
        }
    }
}

/// Serves a client's requests in the HTTP version that ALPN has negotiated.
async fn serve_http(
    stream: Box<TlsStream<StallGuard<Socket>>>,
    service: ConnectionService,
    phase: watch::Receiver<TrafficPhase>,
) {
    if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
        let drain = pin!(DrainSignal::new(phase));
        let stream = ClientStream::new(stream, service.client.activity.clone());
        http2::serve(stream, service, drain).await;
    } else if service.client.chain().is_some() {
        let watch = CertificateWatch::new(&service.pipeline.worker, &service.client);
        watch.guard(http1::serve(stream, service, phase)).await;
    } else {
        http1::serve(stream, service, phase).await;
    }
}

const PLAIN_HTTP: RequestFailure =
    RequestFailure::BadRequest("this port expects HTTPS; use an https:// URL");
