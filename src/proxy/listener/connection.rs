//! One client's connection: the PROXY protocol, TLS, and the choice between HTTP/1.1 and HTTP/2.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tradewind_model::reports::connections::ConnectionFault;
use tradewind_platform::telemetry::connection_counters::ConnectionCounters;
use tradewind_platform::tls::store::{Certificates, Identity, refusal};

use crate::downstream::client_stream::ClientStream;
use crate::downstream::drain::{DrainSignal, Phase};
use crate::downstream::gauge::GaugeGuard;
use crate::downstream::lingering::linger;
use crate::downstream::service::ConnectionService;
use crate::downstream::splicing_stream::SplicingStream;
use crate::downstream::stall_guard::StallGuard;
use crate::downstream::{http1, http2};
use crate::exchange::client::{Client, Gateway};
use crate::listener::{proxy_protocol, relay_probes};
use crate::pipeline::Pipeline;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::Failure;
use crate::transport::node_identity::{
    NodeIdentity, NodePeer, OwnCertificate, RELAY_ALPN, RELAY_PROBE_ALPN, RELAY_PROTOCOLS,
    server_config,
};

/// What a listening socket serves: clear text, unless it has one of these.
#[derive(Clone, Default)]
pub(crate) struct Port {
    /// For clients over TLS.
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// Whether other nodes send requests here for targets of this region.
    pub(crate) serves_nodes: bool,
}

/// Serves one connection until either side closes it; the permit is dropped last. Parts that are
/// seldom needed are boxed: for an idle connection this future is most of the memory.
pub(crate) async fn serve(
    _permit: OwnedSemaphorePermit,
    mut stream: TcpStream,
    peer: SocketAddr,
    port: Port,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<Phase>,
) {
    let _gauge = GaugeGuard::new(&pipeline.worker.metrics, |metrics| &metrics.connections);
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
        ended_tls: false,
    };
    if gateway.announces {
        let header = Box::pin(proxy_protocol::read(&mut stream));
        match timeout(pipeline.worker.bounds.handshake, header).await {
            Ok(Ok(announced)) => {
                address = announced.client.unwrap_or(address);
                gateway.ended_tls = announced.uses_tls;
                // The load balancer may pass on the connections of a trusted proxy.
                gateway.is_trusted |= is_trusted(address);
            }
            failed => {
                pipeline.worker.metrics.unannounced.fetch_add(1, Relaxed);
                if !matches!(failed, Ok(Err(error)) if is_hang_up(&error)) {
                    let outcomes = &pipeline.worker.metrics.connection_outcomes;
                    outcomes.failed(ConnectionFault::NoProxyHeader);
                }
                cuts::note_client(Cut::Handshake, address, "no PROXY header");
                return;
            }
        }
    }
    let client = Rc::new(Client::new(address, None, gateway));
    if port.certificates.is_none() && !port.serves_nodes {
        pipeline.worker.metrics.connection_outcomes.usable();
        let stream =
            StallGuard::new(SplicingStream::new(stream, client.clone()), client.activity.clone());
        http1::serve(stream, ConnectionService { pipeline, client }, phase).await;
    } else {
        let stream = StallGuard::new(stream, client.activity.clone());
        Box::pin(serve_tls(stream, client, &port, pipeline, phase)).await;
    }
}

/// Serves a connection over TLS; closes it where the handshake fails or takes too long.
async fn serve_tls(
    stream: StallGuard<TcpStream>,
    plain: Rc<Client>,
    port: &Port,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<Phase>,
) {
    let (address, gateway) = (plain.address(), plain.gateway());
    // The guard of the socket knows the activity already.
    let secured = |plain: Rc<Client>, mut client: Client| {
        client.activity = plain.activity.clone();
        Rc::new(client)
    };
    let nodes = pipeline.worker.relaying.identity.clone().filter(|_| port.serves_nodes);
    let metrics = pipeline.worker.metrics.clone();
    let outcomes = &metrics.connection_outcomes;
    let handshake = handshake(stream, port.certificates.as_deref(), nodes.as_ref(), outcomes);
    let (stream, identity) = match timeout(pipeline.worker.bounds.handshake, handshake)
        .await
        .unwrap_or_else(|late| Err(late.into()))
    {
        Ok(Handshake::Secured(stream, identity)) => (stream, identity),
        Ok(Handshake::Node(mut stream, node, own)) => {
            stream.get_mut().0.is_shared = true;
            let client = secured(plain, Client::of_node(address, node));
            let service = ConnectionService { pipeline, client };
            return Box::pin(serve_node(stream, service, own, phase)).await;
        }
        Ok(Handshake::PlainHttp(mut stream)) => {
            metrics.unsecured.fetch_add(1, Relaxed);
            outcomes.failed(ConnectionFault::PlainHttp);
            let lingering = pipeline.worker.bounds.lingering;
            let service = ConnectionService { pipeline, client: plain };
            service.refuse(&mut stream, PLAIN_HTTP).await;
            return linger(stream, lingering).await;
        }
        Err(error) => {
            metrics.unsecured.fetch_add(1, Relaxed);
            if !is_hang_up(&error) {
                // Other nodes report their own problems with relays.
                if port.certificates.is_some() {
                    outcomes.failed(fault(&error));
                }
                cuts::note_client(Cut::Handshake, address, error);
            }
            return;
        }
    };
    outcomes.usable();
    // Some clients compare the names in a certificate only after the handshake, and then leave.
    let name = stream.get_ref().1.server_name();
    let doubtful = name.filter(|_| !identity.suits(name)).map(str::to_owned);
    let activity = plain.activity.clone();
    let service = ConnectionService {
        pipeline,
        client: secured(plain, Client::new(address, Some(identity), gateway)),
    };
    serve_http(stream, service, phase).await;
    if let Some(name) = doubtful {
        outcomes.handshake(&name, activity.was_used());
    }
}

/// Health checks and scanners close the connection themselves.
fn is_hang_up(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Why a handshake has failed.
fn fault(error: &io::Error) -> ConnectionFault {
    use rustls::AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown, UnknownCA,
    };
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::AlertReceived(
            BadCertificate | CertificateExpired | CertificateRevoked | CertificateUnknown
            | UnknownCA,
        )) => ConnectionFault::Certificate,
        _ if error.kind() == io::ErrorKind::NotFound => ConnectionFault::Certificate,
        _ => ConnectionFault::Handshake,
    }
}

/// Serves the requests that another node relays, until its certificate is revoked.
async fn serve_node(
    stream: Box<TlsStream<StallGuard<TcpStream>>>,
    service: ConnectionService,
    own: OwnCertificate,
    phase: watch::Receiver<Phase>,
) {
    let client = service.client.clone();
    let Some(node) = client.node() else { return };
    if stream.get_ref().1.alpn_protocol() == Some(RELAY_PROBE_ALPN) {
        let is_draining = &service.pipeline.worker.relaying.is_draining;
        return relay_probes::answer(stream, node, is_draining, phase).await;
    }
    let serving = async {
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
        // A tunnel that has not begun yet would keep `client` alive.
        () = node.revoked() => {
            drop(client.take_tunnel());
            cuts::note_client(Cut::Revoked, client.address(), &node.name);
        }
    }
}

/// Serves a client's requests in the protocol that was agreed on.
async fn serve_http(
    stream: Box<TlsStream<StallGuard<TcpStream>>>,
    service: ConnectionService,
    phase: watch::Receiver<Phase>,
) {
    if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
        let drain = pin!(DrainSignal::new(phase));
        let stream = ClientStream::new(stream, service.client.activity.clone());
        http2::serve(stream, service, drain).await;
    } else {
        http1::serve(stream, service, phase).await;
    }
}

/// How a connection to a port for HTTPS has begun.
enum Handshake {
    /// The stream is boxed: it has a kilobyte, and the callers move it more than once.
    Secured(Box<TlsStream<StallGuard<TcpStream>>>, Identity),
    /// By another node.
    Node(Box<TlsStream<StallGuard<TcpStream>>>, NodePeer, OwnCertificate),
    /// With a request instead of a handshake.
    PlainHttp(StallGuard<TcpStream>),
}

async fn handshake(
    stream: StallGuard<TcpStream>,
    certificates: Option<&Certificates>,
    nodes: Option<&Arc<dyn NodeIdentity>>,
    outcomes: &ConnectionCounters,
) -> io::Result<Handshake> {
    let mut first = [0];
    // A method begins with a letter, a handshake with the byte 22 (RFC 8446, section 5.1).
    if stream.inner.peek(&mut first).await? == 1 && first[0].is_ascii_uppercase() {
        return Ok(Handshake::PlainHttp(stream));
    }
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let is_for_nodes = |alpn: &[u8]| RELAY_PROTOCOLS.contains(&alpn);
    if let Some(nodes) = nodes
        && hello.client_hello().alpn().is_some_and(|mut offered| offered.any(is_for_nodes))
    {
        let own = OwnCertificate::current(nodes);
        let config = server_config(&**nodes).ok_or(io::ErrorKind::NotFound)?;
        let stream = hello.into_stream(config).await?;
        let node = nodes.peer(stream.get_ref().1.peer_certificates().unwrap_or_default());
        let node = node.ok_or(io::ErrorKind::PermissionDenied)?;
        return Ok(Handshake::Node(Box::new(stream), node, own));
    }
    let name = hello.client_hello().server_name().map(str::to_owned);
    if let Some(certificates) = certificates {
        certificates.wait_for(name.as_deref()).await;
    }
    let Some(identity) = certificates.and_then(|all| all.choose(name.as_deref())) else {
        static LOGGED: std::sync::Once = std::sync::Once::new();
        LOGGED.call_once(|| {
            tracing::warn!(
                name,
                "refused a client of HTTPS, because there is no certificate for it; `tradewind \
                 check` says how this fleet gets one"
            )
        });
        name.iter().for_each(|name| outcomes.handshake(name, false));
        hello.into_stream(refusal().map_err(io::Error::other)?).await?;
        return Err(io::ErrorKind::NotFound.into());
    };
    let stream = hello.into_stream(identity.config()).await;
    if let Some(name) = &name {
        match (&stream, identity.suits(Some(name))) {
            (Ok(_), true) => outcomes.handshake(name, true),
            (Err(error), suits) if !suits || fault(error) == ConnectionFault::Certificate => {
                outcomes.handshake(name, false);
            }
            _ => {}
        }
    }
    Ok(Handshake::Secured(Box::new(stream?), identity))
}

const PLAIN_HTTP: Failure =
    Failure::BadRequest("this port expects HTTPS; begin the URL with https://");
