//! A client's socket or tunnel whose writes fail once it has stalled for too long.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tradewind_platform::net::tcp;

use super::pause_watch::PauseWatch;
use crate::transport::activity::ConnectionActivity;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::cuts::{self, Cut};
use crate::transport::outbox::Socket;
use crate::transport::splice::pipe::PIPE_BYTES;
use crate::transport::splice::tunnel::TunnelEnd;
use crate::transport::stall::Stall;

/// The shortest allowed pause for which a socket's limit is raised to `SPLICED_UNSENT_BYTES`.
///
/// With the higher limit, writes to a slow client block for longer. In this time, even a client
/// that reads 2 kB a second makes room for the content of another pipe.
const LONG_PAUSE: Duration = Duration::from_mins(15);
/// The limit of unsent bytes in a socket that receives spliced data. It leaves room for the content
/// of a whole pipe while the client keeps up. Sending that content in several parts costs 50 % more
/// CPU time.
const SPLICED_UNSENT_BYTES: u32 = PIPE_BYTES as u32 * 3 / 2;

/// A byte stream to a client: a socket, or a stream of HTTP/2 or HTTP/3.
pub(crate) trait ClientIo: AsyncRead + AsyncWrite + Unpin {
    /// Returns the TCP socket, or `None` for a stream within a multiplexed connection.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl ClientIo for Socket {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

/// Fails writes once the client has read nothing for longer than the connection's responses allow.
pub(crate) struct StallGuard<T: ClientIo> {
    pub(crate) inner: T,
    /// Whether the client is another node.
    pub(crate) is_shared: bool,
    activity: Rc<ConnectionActivity>,
    stall: Option<Box<Stall>>,
    pause: PauseWatch,
    has_failed: bool,
    has_spliced: bool,
}

impl<T: ClientIo> StallGuard<T> {
    pub(crate) fn new(inner: T, activity: Rc<ConnectionActivity>) -> StallGuard<T> {
        StallGuard {
            inner,
            activity,
            stall: None,
            is_shared: false,
            pause: PauseWatch::default(),
            has_failed: false,
            has_spliced: false,
        }
    }

    #[inline]
    fn watch_pause(&mut self, cx: &mut Context<'_>) {
        if self.pause.is_due(cx)
            && let Some(socket) = self.inner.socket()
        {
            self.pause.poll(cx, socket);
            self.activity.set_has_backlog(self.pause.is_active());
        }
    }

    fn check_write(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.pause.wrote(bytes);
            self.watch_pause(cx);
        }
        self.check(cx, written)
    }

    fn check<R>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if let Poll::Ready(written) = written {
            let was_stalled = self.stall.take().is_some();
            if was_stalled && let Some(socket) = self.inner.socket() {
                self.pause.resumed(socket);
            }
            return Poll::Ready(written.inspect_err(note_timeout));
        }

        self.watch_pause(cx);
        if !self.has_failed {
            let timeouts = BodyTimeouts { idle: self.activity.allowed_pause(), until: None };
            let stall = self.stall.get_or_insert_with(|| Stall::new(timeouts, self.is_shared));
            ready!(stall.poll(cx, timeouts));
            self.has_failed = true;
        }
        Poll::Ready(Err(ErrorKind::TimedOut.into()))
    }
}

impl<T: ClientIo> TunnelEnd for StallGuard<T> {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.socket()
    }

    fn plain_socket(&self) -> Option<&TcpStream> {
        self.inner.socket()
    }

    fn check_splice(
        &mut self,
        cx: &mut Context<'_>,
        sent: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let is_first_splice = !self.has_spliced;
        self.has_spliced = true;
        if is_first_splice
            && self.activity.allowed_pause() >= LONG_PAUSE
            && let Some(socket) = self.inner.socket()
        {
            tcp::allow_unsent(socket, SPLICED_UNSENT_BYTES);
        }

        self.check_write(cx, sent)
    }
}

impl<T: ClientIo> Drop for StallGuard<T> {
    fn drop(&mut self) {
        if self.pause.is_active()
            && !self.has_failed
            && let Some(socket) = self.inner.socket()
        {
            tcp::deliver_after_close(socket);
        }
    }
}

/// Counts the client as unresponsive if the kernel has given up on it. The kernel reports that
/// error only once.
fn note_timeout(error: &io::Error) {
    if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::HostUnreachable) {
        cuts::note(Cut::Unresponsive);
    }
}

impl<T: ClientIo> AsyncRead for StallGuard<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.watch_pause(cx);
        Pin::new(&mut self.inner).poll_read(cx, buffer).map(|read| read.inspect_err(note_timeout))
    }
}

impl<T: ClientIo> AsyncWrite for StallGuard<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.check_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, slices);
        self.check_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.check(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.check(cx, ended)
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::task::Waker;

    use socket2::SockRef;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn spliced_tunnel_enlarges_send_buffer_only_for_long_timeouts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (seconds, limit) in [(3_600, SPLICED_UNSENT_BYTES), (300, 4_096)] {
            let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            SockRef::from(&socket).set_tcp_notsent_lowat(4_096).unwrap();
            let mut guard =
                StallGuard::new(Socket::new(socket), Rc::new(ConnectionActivity::new()));
            guard.activity.allow_pause(Duration::from_secs(seconds));
            let mut cx = Context::from_waker(Waker::noop());
            assert!(guard.check_splice(&mut cx, Poll::Ready(Ok(1))).is_ready());
            assert_eq!(SockRef::from(&guard.inner).tcp_notsent_lowat().unwrap(), limit);
        }
    }
}
