//! Serves connections whose rule has `passthrough` or `tcp`. The target receives the client's bytes
//! unchanged.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tradewind_model::rule::passthrough::{Carried, Passthrough};

use crate::downstream::stall_guard::StallGuard;
use crate::exchange::client::{Client, Gateway};
use crate::listener::handshake::PassedHello;
use crate::listener::hello::{HELLO_MAX, handshake_length};
use crate::listener::postgres::SSL_REQUEST;
use crate::phases::auth::CertificateWatch;
use crate::pipeline::Pipeline;
use crate::transport::outbox::Socket;
use crate::transport::proxy_header;
use crate::transport::splice::tunnel::TunnelEnd;

const LEAVE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type Stream = StallGuard<Socket>;

/// Passes a TLS connection through to a target until either side ends it. Closes the connection if
/// no tunnel can be opened.
pub(super) async fn serve_tls(
    mut stream: Stream,
    plain: Rc<Client>,
    PassedHello { name, bytes: mut hello, is_postgres }: PassedHello,
    pipeline: Rc<Pipeline>,
) {
    let Some(header) = proxy_header(&stream.inner, &plain) else { return };

    // Split off any early data (RFC 8446, section 2.3). Retries may send the hello to several
    // targets, but early data must reach only one.
    let mut early = hello.split_off(handshake_length(&hello));
    if is_postgres {
        // Send the SSLRequest in place of the hello, because its response shows that a target
        // works. The hello follows through the tunnel.
        early.splice(..0, std::mem::replace(&mut hello, SSL_REQUEST.to_vec()));
    }

    let announced = move |settings: &Passthrough| [header(settings), hello].concat().into();
    let tunnel = tokio::select! {
        biased;
        tunnel = Box::pin(pipeline.pass(passthrough_client(&plain), Some(&name), Carried::Tls, announced)) => tunnel,
        () = read_until_gone(&mut stream, &mut early) => None,
    };

    let Some(mut tunnel) = tunnel else { return };
    if is_postgres && !tunnel.take_consent_to_tls() || !tunnel.carry(&mut stream, early).await {
        reset_on_drop(&stream.inner);
    }
}

/// Forwards a plain TCP connection to a target until either side ends it.
pub(super) async fn serve_tcp(stream: Stream, plain: &Client, pipeline: &Pipeline) {
    forward(stream, |it| &it.inner, passthrough_client(plain), Carried::Tcp, pipeline).await;
}

/// Forwards the decrypted bytes of a connection whose TLS this node has terminated.
pub(super) async fn serve_terminated(
    stream: Box<TlsStream<Stream>>,
    client: Rc<Client>,
    pipeline: &Pipeline,
) {
    let watch = client.chain().map(|_| CertificateWatch::new(&pipeline.worker, &client));
    let forwarding =
        forward(stream, |it| &it.get_ref().0.inner, client, Carried::TerminatedTls, pipeline);
    match watch {
        Some(watch) => watch.guard(forwarding).await,
        None => forwarding.await,
    }
}

/// Connects to a target and carries the client's bytes.
///
/// Connects immediately, because many servers speak first. Nothing is read from the client until a
/// target has accepted the connection, so no byte is ever sent twice.
async fn forward<S: TunnelEnd>(
    mut stream: S,
    socket: fn(&S) -> &TcpStream,
    client: Rc<Client>,
    carried: Carried,
    pipeline: &Pipeline,
) {
    let Some(header) = proxy_header(socket(&stream), &client) else { return };

    let mut first = Vec::new();
    let without_hello = |settings: &Passthrough| {
        first = header(settings);
        Bytes::new()
    };

    // Boxed, so that an open connection does not keep the memory of its exchange.
    let tunnel = tokio::select! {
        biased;
        tunnel = Box::pin(pipeline.pass(client.clone(), client.server_name(), carried, without_hello)) => tunnel,
        () = Box::pin(left_during_wait(socket(&stream), &client)) => None,
    };

    if let Some(tunnel) = tunnel
        && !tunnel.carry(&mut stream, first).await
    {
        reset_on_drop(socket(&stream));
    }
}

/// Resolves if the client closes its sending direction while it waits for a target. The client has
/// probably given up, and its commands must not reach a target later.
async fn left_during_wait(socket: &TcpStream, client: &Client) {
    loop {
        // Check periodically. Unread bytes keep the socket readable, so its close would wake no
        // task.
        tokio::time::sleep(LEAVE_CHECK_INTERVAL).await;
        if client.activity.has_awaited_target.get()
            && socket.ready(Interest::READABLE).await.map_or(true, |it| it.is_read_closed())
        {
            return;
        }
    }
}

/// Returns the `Client` that rules see for a forwarded connection. It is marked as using TLS, so
/// that the settings of sites for plain HTTP do not apply.
fn passthrough_client(plain: &Client) -> Rc<Client> {
    let gateway = Gateway { ended_tls: true, ..plain.gateway().clone() };
    Client::new(plain.address(), None, gateway).succeeding(plain)
}

/// Returns a function that builds the PROXY header, which is empty unless the rule enables it.
/// Returns `None` if the client has disconnected.
fn proxy_header(
    socket: &TcpStream,
    client: &Client,
) -> Option<impl Fn(&Passthrough) -> Vec<u8> + use<>> {
    let port = client.gateway().port.unwrap_or(socket.peer_addr().ok()?.port());
    let source = SocketAddr::new(client.address(), port);
    let destination =
        client.gateway().destination.as_deref().copied().unwrap_or(socket.local_addr().ok()?);

    Some(move |settings: &Passthrough| {
        if settings.proxy_protocol {
            proxy_header::of_client(source, destination)
        } else {
            Vec::new()
        }
    })
}

fn reset_on_drop(socket: &TcpStream) {
    // If this fails the connection is closed as usual.
    let _ = socket.set_zero_linger();
}

/// Collects the bytes that follow the hello in `early`. Resolves once the client has closed its
/// sending direction, after which it cannot complete a handshake.
async fn read_until_gone(stream: &mut Stream, early: &mut Vec<u8>) {
    while early.len() < HELLO_MAX {
        if !matches!(stream.read_buf(early).await, Ok(1..)) {
            return;
        }
    }
    std::future::pending().await
}
