//! Ends a connection to a target or a relay whose bytes have not been acknowledged for 20 to 25 s.
//!
//! TCP keep-alive covers only a connection without outstanding bytes, and the kernel retransmits for a
//! quarter of an hour. `TCP_USER_TIMEOUT` would also end the connection of a target that only pauses its
//! reading. So a connection that has sent something, and then receives nothing, asks the kernel.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::transport::cuts::{self, Cut};
use crate::transport::reused_timer::Timer;
use crate::transport::splice::tunnel::TunnelEnd;
use crate::upstream::path::{LOST_AFTER_MISSES, Path};
use crate::upstream::remote::Remote;
use crate::upstream::stream::Stream;

/// The time between two calls of `Silence::check`.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// So many checks in a row have to find the connection silent.
const SILENT_CHECKS: u32 = 4;

/// The checks in a row that have found a connection silent.
#[derive(Default)]
pub(crate) struct Silence {
    checks: u32,
    /// The missed acknowledgements at the first of them, and at the last.
    first_misses: u32,
    last_misses: u32,
}

/// A long-lived connection, whose reads and writes fail once it is dead. One task has to do both.
pub(crate) struct Watched {
    inner: Box<dyn Stream>,
    remote: Remote,
    silence: Silence,
    /// Present while something that was written may not have arrived.
    timer: Option<Timer>,
    /// Whether something was read since the last check.
    has_read: bool,
    may_be_unacknowledged: bool,
    /// Whether nothing was read since the last write to a relay. The machine of a frozen relay still
    /// acknowledges packets, so only probes show that this wait is in vain.
    waits_for_relay: bool,
    is_dead: bool,
}

impl Silence {
    /// Takes the missed acknowledgements of a connection, and returns whether it has to end.
    pub(super) fn check(&mut self, misses: u32, path: &Path) -> bool {
        let is_down = path.is_down();
        path.report_misses(misses);
        // An acknowledgement sets the count back.
        if self.checks == 0 || !is_down && misses < self.last_misses.max(1) {
            *self = Silence { first_misses: misses, ..Silence::default() };
        }
        self.checks += u32::from(misses > 0 || is_down);
        self.last_misses = misses;
        let is_dead = self.checks >= SILENT_CHECKS && (misses > self.first_misses || is_down);
        if is_dead {
            cuts::note(Cut::Unresponsive);
            path.report_loss();
        }
        is_dead
    }
}

impl Watched {
    pub(crate) fn new(inner: Box<dyn Stream>, remote: Remote) -> Watched {
        Watched {
            inner,
            remote,
            silence: Silence::default(),
            timer: None,
            has_read: false,
            may_be_unacknowledged: false,
            waits_for_relay: false,
            is_dead: false,
        }
    }

    fn before_write(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut dyn Stream>> {
        self.checked(cx)?;
        self.may_be_unacknowledged = true;
        self.waits_for_relay = self.remote.is_relay;
        if self.timer.is_none() {
            self.has_read = false;
            self.timer = Some(Timer::new(Instant::now() + CHECK_INTERVAL));
        }
        self.checked(cx)
    }

    /// The connection, unless it is dead. The next check wakes the task.
    fn checked(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut dyn Stream>> {
        while let Some(timer) = &mut self.timer
            && Pin::new(&mut *timer).poll(cx).is_ready()
        {
            timer.reset(Instant::now() + CHECK_INTERVAL);
            self.check(cx);
        }
        if self.is_dead { Err(ErrorKind::TimedOut.into()) } else { Ok(Pin::new(&mut *self.inner)) }
    }

    #[cold]
    fn check(&mut self, cx: &Context<'_>) {
        if std::mem::take(&mut self.has_read) {
            self.silence = Silence::default();
            return;
        }
        let misses =
            if self.may_be_unacknowledged { self.inner.missed_acknowledgements() } else { None };
        self.may_be_unacknowledged = misses.is_some();
        if misses.is_none() && !self.waits_for_relay {
            self.silence = Silence::default();
            self.timer = None;
        } else if self.silence.check(misses.unwrap_or(0), &self.remote.path) {
            self.inner.reset_on_drop();
            self.is_dead = true;
            self.timer = None;
            // The other direction may be waiting too.
            cx.waker().wake_by_ref();
        }
    }
}

impl TunnelEnd for Watched {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.carrier()
    }

    fn plain_socket(&self) -> Option<&TcpStream> {
        self.inner.socket().filter(|_| !self.is_dead)
    }

    fn note_read(&mut self) {
        self.has_read = true;
        self.waits_for_relay = false;
        self.remote.path.confirm();
    }

    fn check_splice(
        &mut self,
        cx: &mut Context<'_>,
        sent: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?;
        sent
    }
}

impl Stream for Watched {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner.carrier()
    }

    fn reset_on_drop(&mut self) {
        self.inner.reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        self.inner.missed_acknowledgements()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        // A client that has left a silent tunnel sends its messages again over a new one.
        if self.may_be_unacknowledged && self.missed_acknowledgements() >= Some(LOST_AFTER_MISSES) {
            self.reset_on_drop();
        }
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = self.checked(cx)?.poll_read(cx, buffer)?;
        if polled.is_ready() {
            self.note_read();
        }
        polled.map(Ok)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.before_write(cx)?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::tests::bed::eventually;
    use crate::tests::link::drop_packets;
    use crate::upstream::endpoint::Learned;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// The two ends of a real connection. Time is virtual from here on, but not for the kernel.
    async fn connected(remote: Remote) -> (Watched, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::time::pause();
        (Watched::new(Box::new(near), remote), listener.accept().unwrap().0)
    }

    #[test]
    fn only_misses_that_keep_growing_end_a_connection() {
        for (misses, expected) in [
            ([4, 5, 6, 6, 6, 7], Some(3)),
            ([0, 0, 2, 3, 3, 4], Some(5)),
            ([1, 1, 1, 1, 1, 1], None),
            ([3, 4, 5, 1, 4, 5], None),
            ([3, 4, 0, 3, 4, 5], None),
        ] {
            let (mut silence, path) = (Silence::default(), Path::default());
            assert_eq!(
                misses.iter().position(|it| silence.check(*it, &path)),
                expected,
                "{misses:?}"
            );
        }
    }

    #[test]
    fn new_requests_avoid_a_silent_connection_long_before_it_ends() {
        for (misses, is_lost) in [(2, false), (4, true)] {
            let path = Path::default();
            assert!(!Silence::default().check(misses, &path));
            assert_eq!(path.is_lost(), is_lost);
        }
    }

    #[tokio::test]
    async fn a_connection_fails_once_its_message_has_gone_unacknowledged_for_four_checks() {
        let (mut near, far) = connected(Remote::default()).await;
        drop_packets(&far);
        near.write_all(b"message").await.unwrap();
        let misses = |near: &Watched| near.missed_acknowledgements().unwrap();
        eventually("the kernel retransmits", || misses(&near) > 0);
        for _ in 1..SILENT_CHECKS {
            sleep(CHECK_INTERVAL).await;
            assert!(near.checked(&mut Context::from_waker(Waker::noop())).is_ok());
        }
        eventually("it does so again", || misses(&near) > near.silence.first_misses);
        let read = timeout(CHECK_INTERVAL * 2, near.read_u8()).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_peer_that_says_nothing_or_reads_nothing_keeps_its_connection() {
        let (mut near, _far) = connected(Remote::default()).await;
        near.write_all(b"message").await.unwrap();
        eventually("it is acknowledged", || near.missed_acknowledgements().is_none());
        assert!(timeout(HOUR, near.read_u8()).await.is_err());
        assert!(near.timer.is_none(), "a quiet connection is not checked");
        let mut endless = tokio::io::repeat(0);
        assert!(timeout(HOUR, tokio::io::copy(&mut endless, &mut near)).await.is_err());
        assert!(near.missed_acknowledgements().is_some(), "bytes wait for the peer");
    }

    #[tokio::test]
    async fn a_tunnel_through_a_relay_that_fails_its_probes_ends_only_if_it_waits_for_an_answer() {
        let learned = Arc::<Learned>::default();
        let remote =
            Remote { is_relay: true, path: Path::new(learned.clone()), ..Remote::default() };
        let (mut near, _far) = connected(remote).await;
        learned.path.set_down(true);
        assert!(timeout(HOUR, near.read_u8()).await.is_err());
        learned.path.set_down(false);
        near.write_all(b"message").await.unwrap();
        assert!(timeout(HOUR, near.read_u8()).await.is_err());
        learned.path.set_down(true);
        assert!(timeout(Duration::from_secs(25), near.read_u8()).await.unwrap().is_err());
    }
}
