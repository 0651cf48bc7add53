//! The socket of a client whose server name is passed through: its hello is kept while it is read, and
//! the target gets exactly those bytes.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tradewind_model::rule::passthrough::Passthrough;

use crate::downstream::stall_guard::StallGuard;
use crate::exchange::client::{Client, Gateway};
use crate::listener::handshake::HANDSHAKE_RECORD;
use crate::pipeline::Pipeline;
use crate::transport::proxy_header;

/// The most bytes that are kept. A hello with post-quantum keys has about 2 KiB.
const HELLO_MAX: usize = 64 << 10;
/// The content type, the version and the length (RFC 8446, section 5.1).
const RECORD_HEADER_BYTES: usize = 5;

/// A stream that copies what is read from it into `kept`, if there is one.
pub(super) struct Keeping<'k, S>(pub(super) S, pub(super) Option<&'k mut Vec<u8>>);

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

/// The length of the handshake records with which these bytes begin.
fn handshake_length(bytes: &[u8]) -> usize {
    let mut length = 0;
    while let Some(&[HANDSHAKE_RECORD, _, _, high, low, ..]) = bytes.get(length..) {
        length += RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
    }
    length.min(bytes.len())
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

impl<S: AsyncRead + Unpin> AsyncRead for Keeping<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(cx, buffer))?;
        if let Some(kept) = &mut self.1 {
            kept.extend_from_slice(&buffer.filled()[before..]);
            if kept.len() > HELLO_MAX {
                return Poll::Ready(Err(io::Error::new(
                    ErrorKind::InvalidData,
                    "the hello exceeds 64 KiB",
                )));
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// For the alert about a malformed hello.
impl<S: AsyncWrite + Unpin> AsyncWrite for Keeping<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
