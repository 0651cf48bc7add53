//! Moves the bytes of one direction of a tunnel. Large amounts between two plain sockets are spliced.
//!
//! Invariant: a direction holds neither a buffer nor a pipe while it waits for bytes.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;
use tokio_util::io::poll_read_buf;
use tradewind_platform::net::tcp;

use crate::transport::splice::pipe::{Pipe, Pipes};

/// The smallest read buffer. Each buffer is twice as large as the previous read, up to
/// `MAX_READ_BYTES`.
const MIN_READ_BYTES: usize = 8 << 10;
const MAX_READ_BYTES: usize = 64 << 10;
/// The size of a read after which the next read is spliced. Small messages are cheaper to copy.
const BULK_BYTES: usize = 16 << 10;

/// One end of a tunnel.
pub(crate) trait TunnelEnd: AsyncRead + AsyncWrite + Unpin {
    /// Returns the TCP socket below all layers such as TLS, or `None` for a stream within a
    /// multiplexed connection.
    fn carrier(&self) -> Option<&TcpStream>;

    /// Returns the socket if it can be spliced, because its next bytes are exactly the tunnel's
    /// bytes.
    fn plain_socket(&self) -> Option<&TcpStream> {
        None
    }

    /// Records that bytes were spliced from `plain_socket`.
    fn note_read(&mut self) {}

    /// Applies the checks of an ordinary write to the result of a splice to `plain_socket`.
    fn check_splice(
        &mut self,
        _: &mut Context<'_>,
        sent: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        sent
    }
}

impl<T: TunnelEnd> TunnelEnd for Box<TlsStream<T>> {
    fn carrier(&self) -> Option<&TcpStream> {
        self.get_ref().0.carrier()
    }
}

/// An end of a tunnel, shared by the futures that copy the two directions.
pub(crate) struct SharedEnd<'e>(RefCell<&'e mut dyn TunnelEnd>);

/// Why one direction of a tunnel ended early.
pub(crate) enum TunnelCopyError {
    Reading(io::Error),
    Writing,
}

/// Bytes that were read, and are not written yet.
enum Chunk {
    Copied(Bytes),
    Spliced(Pipe),
}

/// Copies one direction of a tunnel until it ends, starting with the `early` bytes. The other
/// direction may continue. Calls `carried` with the size of each write.
pub(crate) async fn copy(
    early: Bytes,
    (from, to): (&SharedEnd<'_>, &SharedEnd<'_>),
    pipes: &Rc<Pipes>,
    (moved, is_writing): (&Cell<Instant>, &Cell<bool>),
    carried: impl Fn(usize),
) -> Result<(), TunnelCopyError> {
    let mut chunk = Chunk::Copied(early);
    loop {
        // Write and flush the current chunk.
        let length = chunk.len();
        is_writing.set(true);
        while chunk.len() > 0 {
            let Ok(sent @ 1..) = poll_fn(|cx| to.poll_send(&mut chunk, cx)).await else {
                return Err(TunnelCopyError::Writing);
            };
            carried(sent);
            moved.set(Instant::now());
        }
        drop(chunk);

        poll_fn(|cx| Pin::new(&mut *to.0.borrow_mut()).poll_flush(cx))
            .await
            .map_err(|_| TunnelCopyError::Writing)?;
        is_writing.set(false);
        moved.set(Instant::now());

        // Read the next chunk, by splicing if the last one was large.
        let splices = length >= BULK_BYTES && to.0.borrow().plain_socket().is_some();
        let next = poll_fn(|cx| {
            if splices && let Some(pipe) = from.splice_from(pipes, cx)? {
                return Poll::Ready(Ok(Chunk::Spliced(pipe)));
            }
            from.poll_read(2 * length, cx).map_ok(Chunk::Copied)
        });
        chunk = next.await.map_err(TunnelCopyError::Reading)?;
        moved.set(Instant::now());

        if chunk.len() == 0 {
            return Ok(());
        }
    }
}

impl Chunk {
    fn len(&self) -> usize {
        match self {
            Chunk::Copied(bytes) => bytes.len(),
            Chunk::Spliced(pipe) => pipe.bytes(),
        }
    }
}

impl<'e> SharedEnd<'e> {
    pub(crate) fn new(end: &'e mut dyn TunnelEnd) -> SharedEnd<'e> {
        SharedEnd(RefCell::new(end))
    }

    /// Reads a few bytes. The result is empty at the end of the stream.
    pub(crate) async fn read(&self) -> io::Result<Bytes> {
        poll_fn(|cx| self.poll_read(MIN_READ_BYTES, cx)).await
    }

    /// The bytes that were written to this end, and that its peer has not acknowledged yet.
    pub(crate) fn undelivered(&self) -> u32 {
        self.0.borrow().carrier().map_or(0, tcp::undelivered)
    }

    /// Whether the kernel has found that the peer is gone.
    pub(crate) fn is_gone(&self) -> bool {
        self.0.borrow().carrier().is_some_and(tcp::has_ended)
    }

    /// Closes the sending direction.
    pub(crate) async fn shutdown(&self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut *self.0.borrow_mut()).poll_shutdown(cx)).await
    }

    fn poll_read(&self, room: usize, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let mut bytes = Vec::with_capacity(room.clamp(MIN_READ_BYTES, MAX_READ_BYTES));
        ready!(poll_read_buf(Pin::new(&mut *self.0.borrow_mut()), cx, &mut bytes))?;
        Poll::Ready(Ok(bytes.into()))
    }

    /// Moves received bytes into a pipe. Returns `None` if this end has to be read as usual.
    fn splice_from(&self, pipes: &Rc<Pipes>, cx: &mut Context<'_>) -> io::Result<Option<Pipe>> {
        let mut end = self.0.borrow_mut();
        let Some(socket) = end.plain_socket() else { return Ok(None) };
        let Some(mut pipe) = pipes.take() else { return Ok(None) };
        if pipe.try_fill(socket, u64::MAX, cx)? == 0 {
            return Ok(None);
        }

        end.note_read();
        Ok(Some(pipe))
    }

    fn poll_send(&self, chunk: &mut Chunk, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut end = self.0.borrow_mut();
        match chunk {
            Chunk::Copied(bytes) => {
                let sent = ready!(Pin::new(&mut *end).poll_write(cx, bytes))?;
                bytes.advance(sent);
                Poll::Ready(Ok(sent))
            }
            Chunk::Spliced(pipe) => {
                let socket = end.plain_socket().ok_or(io::ErrorKind::Unsupported)?;
                let sent = pipe.poll_send(socket, usize::MAX, cx);
                end.check_splice(cx, sent)
            }
        }
    }
}
