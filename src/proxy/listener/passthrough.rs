//! The socket of a client whose server name is passed through. The target gets exactly its bytes.

use std::net::SocketAddr;
use std::rc::Rc;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tradewind_model::rule::passthrough::Passthrough;

use crate::downstream::stall_guard::StallGuard;
use crate::exchange::client::{Client, Gateway};
use crate::listener::hello::{HELLO_MAX, handshake_length};
use crate::pipeline::Pipeline;
use crate::transport::proxy_header;

/// Carries the connection to a target until either side ends it, or closes it at once.
pub(super) async fn serve(
    mut stream: StallGuard<TcpStream>,
    plain: &Client,
    (name, mut hello): (String, Vec<u8>),
    pipeline: &Pipeline,
) {
    let (Ok(peer), Ok(local)) = (stream.inner.peer_addr(), stream.inner.local_addr()) else {
        return;
    };
    let gateway = Gateway { ended_tls: true, ..plain.gateway() };
    let mut client = Client::new(plain.address(), None, gateway);
    // The guard of the socket knows the activity already.
    client.activity = plain.activity.clone();
    // Several targets may get the hello, but early data (RFC 8446, section 2.3) must reach only one.
    let mut early = hello.split_off(handshake_length(&hello));
    let announced = move |settings: Passthrough| {
        if settings.proxy_protocol {
            let source = SocketAddr::new(plain.address(), gateway.port.unwrap_or(peer.port()));
            hello.splice(..0, proxy_header::of_client(source, local));
        }
        hello.into()
    };
    let tunnel = tokio::select! {
        biased;
        tunnel = pipeline.pass(Rc::new(client), &name, announced) => tunnel,
        () = read_until_gone(&mut stream, &mut early) => None,
    };
    let Some(tunnel) = tunnel else { return };
    if !tunnel.carry(&mut stream, early).await {
        // If this fails the connection is closed as usual.
        let _ = stream.inner.set_zero_linger();
    }
}

/// Keeps what the client sends behind its hello. Returns once the client has closed its sending direction,
/// after which it cannot complete a handshake.
async fn read_until_gone(stream: &mut StallGuard<TcpStream>, early: &mut Vec<u8>) {
    while early.len() < HELLO_MAX {
        if !matches!(stream.read_buf(early).await, Ok(1..)) {
            return;
        }
    }
    std::future::pending().await
}
