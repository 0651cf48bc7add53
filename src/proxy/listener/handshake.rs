//! The TLS handshake at a traffic port, with another node or with a client.
//!
//! A client's server name (SNI) selects the certificate. It also decides whether a client
//! certificate is requested, and whether the connection is passed through.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rustls::ServerConfig;
use rustls::server::ClientHello;
use tokio::net::TcpStream;
use tokio_rustls::StartHandshake;
use tokio_rustls::server::TlsStream;
use tradewind_model::reports::connections::ConnectionFault;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::tls::server::OfferedGroups;
use tradewind_platform::tls::store::{Certificates, SelectedCertificate, refusal};

use crate::downstream::stall_guard::StallGuard;
use crate::exchange::client_chain::ClientChain;
use crate::exchange::worker::Worker;
use crate::listener::hello::{ReceivedHello, server_name};
use crate::listener::postgres;
use crate::routes::sites::Routes;
use crate::transport::cuts::{self, Cut};
use crate::transport::node_identity::{NodePeer, OwnCertificate, RELAY_PROTOCOLS, server_config};
use crate::transport::outbox::Socket;

type Stream = StallGuard<Socket>;

/// The protocols and peers that a listening socket serves.
#[derive(Clone)]
pub(crate) struct TrafficPort {
    /// The name of a named port, or `None` for an ordinary port.
    pub(crate) name: Option<&'static str>,
    /// Whether clients may use clear text.
    pub(crate) serves_http: bool,
    /// Whether clients may use TLS.
    pub(crate) serves_tls: bool,
    /// The certificates that are presented to TLS clients.
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// Whether other nodes send requests here for targets of this region.
    pub(crate) serves_nodes: bool,
}

/// The outcome of the handshake at a TLS port.
pub(super) enum HandshakeOutcome {
    Secured(Secured),
    /// Another node has completed the handshake.
    Node(Box<TlsStream<Stream>>, NodePeer, OwnCertificate),
    /// The client has requested a server name whose TLS is passed through.
    Passed(Stream, PassedHello),
    /// The client has sent an HTTP request instead of a handshake.
    PlainHttp(Stream),
    /// A client has omitted the PROXY header, which only nodes may omit.
    MissingProxyHeader,
    /// The connection was refused because too many handshakes were waiting.
    Shed,
}

/// The ClientHello of a connection that is passed through.
pub(super) struct PassedHello {
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
    /// Whether an SSLRequest of PostgreSQL has preceded the hello.
    pub(super) is_postgres: bool,
}

/// A client with which this node has completed the handshake.
pub(super) struct Secured {
    /// The TLS stream, boxed because it takes a kilobyte and is moved several times.
    pub(super) stream: Box<TlsStream<Stream>>,
    pub(super) identity: SelectedCertificate,
    pub(super) chain: Option<ClientChain>,
    /// Whether a TCP rule takes the connection.
    pub(super) is_tcp: bool,
}

pub(super) async fn handshake(
    mut stream: Stream,
    port: &TrafficPort,
    is_only_for_nodes: bool,
    worker: &Worker,
) -> io::Result<HandshakeOutcome> {
    let mut first = [0];
    // Detect clear-text HTTP: a method begins with a letter, and a TLS record does not.
    if stream.inner.peek(&mut first).await? == 1 && first[0].is_ascii_uppercase() {
        return Ok(HandshakeOutcome::PlainHttp(stream));
    }

    // Read the hello, which a PostgreSQL client sends only after an SSLRequest.
    let is_postgres = first == [postgres::FIRST_BYTE]
        && port.serves_tls
        && worker.routes.load().answers_postgres(port.name);
    let hello = if is_postgres {
        Box::pin(postgres_hello(&mut stream, port, worker)).await?
    } else {
        ReceivedHello::read(&mut stream).await?
    };

    // Complete the handshake with another node, if ALPN offers a relay protocol.
    let is_for_nodes = |alpn: &[u8]| RELAY_PROTOCOLS.contains(&alpn);
    if port.serves_nodes
        && let Some(nodes) = &worker.relaying.identity
        && let Ok(accepted) = &hello.accepted
        && accepted.client_hello().alpn().is_some_and(|mut offered| offered.any(is_for_nodes))
    {
        let own = OwnCertificate::current(nodes);
        let config = server_config(&**nodes).ok_or(io::ErrorKind::NotFound)?;
        let accepted = hello.accept(&mut stream).await?;
        let stream = StartHandshake::from_parts(accepted, stream).into_stream(config).await?;

        let node = nodes.peer(stream.get_ref().1.peer_certificates().unwrap_or_default());
        let node = node.ok_or(io::ErrorKind::PermissionDenied)?;
        return Ok(HandshakeOutcome::Node(Box::new(stream), node, own));
    }

    if is_only_for_nodes {
        return Ok(HandshakeOutcome::MissingProxyHeader);
    }

    // Pass the connection through if the rule for its server name says so.
    if port.serves_tls
        && worker.routes.load().takes_connections(port.name)
        && let Some(name) = server_name(&hello.bytes)
        && worker.routes.load().passes(port.name, &name)
    {
        return Ok(HandshakeOutcome::Passed(
            stream,
            PassedHello { name, bytes: hello.bytes, is_postgres },
        ));
    }

    let hello = StartHandshake::from_parts(hello.accept(&mut stream).await?, stream);
    handshake_with_client(hello, port, worker).await
}

/// Reads the hello of a PostgreSQL client. Fails unless the rule of its server name expects such clients.
async fn postgres_hello(
    stream: &mut Stream,
    port: &TrafficPort,
    worker: &Worker,
) -> io::Result<ReceivedHello> {
    postgres::accept_tls(stream).await?;
    let hello = ReceivedHello::read(stream).await?;

    let name = server_name(&hello.bytes);
    if worker
        .routes
        .load()
        .passthrough(port.name, name.as_deref())
        .is_some_and(|it| it.answers_postgres)
    {
        return Ok(hello);
    }

    let name = name.as_deref().unwrap_or("a client without a server name");
    Err(io::Error::other(format!("no rule with `startTls: postgres` matches {name}")))
}

async fn handshake_with_client(
    hello: StartHandshake<Stream>,
    port: &TrafficPort,
    worker: &Worker,
) -> io::Result<HandshakeOutcome> {
    let certificates = port.certificates.as_deref();
    let outcomes = &worker.metrics.connection_outcomes;
    let name = hello.client_hello().server_name().map(str::to_owned);

    // Choose the certificate, and refuse a name that no rule takes.
    if let Some(certificates) = certificates {
        certificates.wait_for(name.as_deref()).await;
    }
    let identity = certificates.and_then(|all| all.choose(name.as_deref()));
    if let Some(name) = &name
        && is_unknown(name, identity.as_ref(), port, &worker.routes.load())
    {
        outcomes.handshake(name, false);
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("no rule matches {name}")));
    }

    // Report a missing certificate, and refuse the client unless there is a fallback.
    let has_certificate = identity.as_ref().is_some_and(|identity| !identity.is_fallback());
    if !has_certificate {
        static LOGGED: std::sync::Once = std::sync::Once::new();
        LOGGED.call_once(|| {
            tracing::warn!(
                name,
                "no certificate available for an HTTPS connection; run `tradewind check` for setup \
                 instructions"
            )
        });
        if let Some(name) = &name {
            outcomes.handshake(name, false);
        }
    }
    let Some(identity) = identity else {
        hello.into_stream(refusal().map_err(io::Error::other)?).await?;
        return Err(io::ErrorKind::NotFound.into());
    };

    let HandshakeSettings { config, asks, is_tcp } =
        handshake_settings(&worker.routes.load(), port.name, &identity, &hello.client_hello())
            .map_err(io::Error::other)?;

    // Wait for a turn in the handshake queue, and run the handshake.
    let turn = tokio::select! {
        biased;
        turn = worker.handshakes.turn() => turn,
        () = wait_for_hang_up(&hello.io.inner) => return Err(io::ErrorKind::UnexpectedEof.into()),
    };
    let Some(turn) = turn else { return Ok(HandshakeOutcome::Shed) };
    let stream = turn.run(|| hello.into_stream(config)).await;

    // Record for the server name whether the client has accepted its certificate.
    if has_certificate && let Some(name) = &name {
        match (&stream, identity.suits(Some(name))) {
            (Ok(_), true) => outcomes.handshake(name, true),
            (Err(error), suits) if !suits || fault(error) == ConnectionFault::Certificate => {
                outcomes.handshake(name, false);
            }
            _ => {}
        }
    }

    let stream = Box::new(stream?);
    let chain =
        asks.then(|| ClientChain::new(stream.get_ref().1.peer_certificates().unwrap_or_default()));
    Ok(HandshakeOutcome::Secured(Secured { stream, identity, chain, is_tcp }))
}

/// Resolves only if the client closes its connection without sending another byte.
async fn wait_for_hang_up(socket: &TcpStream) {
    if matches!(socket.peek(&mut [0]).await, Ok(1..)) {
        std::future::pending().await
    }
}

/// Counts a connection that is closed for lack of capacity.
pub(super) fn note_refusal(worker: &Worker, reason: Cut) {
    if reason == Cut::MaxConnections {
        worker.metrics.refused_connections.fetch_add(1, Relaxed);
    }
    worker.metrics.connection_outcomes.refused();
    cuts::note(reason);
}

/// Whether the port routes connections by server name and cannot serve `name`. The connection is
/// then closed without an alert, as if the node did not speak TLS itself.
fn is_unknown(
    name: &str,
    identity: Option<&SelectedCertificate>,
    port: &TrafficPort,
    routes: &Routes,
) -> bool {
    let is_useful = |identity: &SelectedCertificate| {
        routes.takes_requests(port.name)
            || routes.passthrough(port.name, identity.requested_name()).is_some()
            || port.name.is_none() && identity.suits(Some(name))
    };
    port.serves_tls && routes.takes_connections(port.name) && !identity.is_some_and(is_useful)
}

/// The handshake settings that the rules of a port require.
struct HandshakeSettings {
    config: Arc<ServerConfig>,
    /// Whether the client is asked for a certificate.
    asks: bool,
    is_tcp: bool,
}

fn handshake_settings(
    routes: &Routes,
    port: Option<&str>,
    identity: &SelectedCertificate,
    hello: &ClientHello<'_>,
) -> Result<HandshakeSettings, rustls::Error> {
    let name = identity.requested_name();
    let asks = routes.asks_for_certificate(port, name);
    let groups = OfferedGroups::for_client(hello);
    let mut config = if asks {
        identity.asking_config(groups, &routes.client_authority_names(port, name))?
    } else {
        identity.config(groups)
    };

    let tcp = routes.passthrough(port, name).filter(|it| it.carried == Carried::TerminatedTls);
    if let Some(settings) = tcp {
        let mut protocols: Vec<_> =
            settings.alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        // A client with `sslnegotiation=direct` requires PostgreSQL's ALPN protocol.
        if settings.answers_postgres
            && hello.alpn().is_some_and(|mut all| all.any(|it| it == postgres::ALPN))
        {
            protocols.push(postgres::ALPN.to_vec());
        }
        Arc::make_mut(&mut config).alpn_protocols = protocols;
    }

    Ok(HandshakeSettings { config, asks, is_tcp: tcp.is_some() })
}

/// Classifies the error of a failed handshake.
pub(super) fn fault(error: &io::Error) -> ConnectionFault {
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
