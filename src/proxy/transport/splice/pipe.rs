//! The pipes of one traffic thread.
//!
//! A body holds a pipe only while bytes are in it, so a few pipes serve many connections.
//! Invariant: a pipe that still has bytes is closed, never used for another body.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tradewind_platform::os;
use tradewind_telemetry::request_metrics::RequestMetrics;

/// The capacity of a pipe. The kernel's default of 64 KiB takes a tenth more CPU time.
pub(crate) const PIPE_BYTES: usize = 256 << 10;
/// The minimum remaining length at which a body is spliced. At 32 KiB, splicing costs as much as
/// copying.
pub(crate) const MIN_SPLICED_BYTES: u64 = 48 << 10;
/// How long to wait before opening another pipe after the system has refused one.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The pipes of one traffic thread, which are opened when they are first needed.
pub(crate) struct Pipes {
    empty: RefCell<Vec<Ends>>,
    /// How many more pipes may be opened.
    left: Cell<usize>,
    refused_at: Cell<Option<Instant>>,
    metrics: Arc<RequestMetrics>,
}

/// A pipe that one body has taken from the thread's pool.
pub(super) struct Pipe {
    /// The file descriptors, which are `None` only during the drop.
    ends: Option<Ends>,
    bytes: usize,
    pipes: Rc<Pipes>,
}

struct Ends {
    read: OwnedFd,
    write: OwnedFd,
}

impl Pipes {
    /// Creates a pool that opens at most `limit` pipes.
    pub(crate) fn new(limit: usize, metrics: Arc<RequestMetrics>) -> Rc<Pipes> {
        Rc::new(Pipes {
            empty: RefCell::default(),
            left: Cell::new(limit),
            refused_at: Cell::new(None),
            metrics,
        })
    }

    /// Returns an empty pipe, or `None` if all are in use and no more can be opened.
    pub(super) fn take(self: &Rc<Self>) -> Option<Pipe> {
        let ends = self.empty.borrow_mut().pop().or_else(|| self.open())?;
        Some(Pipe { ends: Some(ends), bytes: 0, pipes: self.clone() })
    }

    fn open(&self) -> Option<Ends> {
        let left = self.left.get().checked_sub(1)?;
        if self.refused_at.get().is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return None;
        }

        match os::open_pipe(PIPE_BYTES).map(|(read, write)| Ends { read, write }) {
            Ok(ends) => {
                self.left.set(left);
                Some(ends)
            }
            Err(error) => {
                tracing::debug!(
                    %error,
                    "failed to open a pipe; copying large bodies instead of splicing them"
                );
                self.refused_at.set(Some(Instant::now()));
                None
            }
        }
    }
}

impl Pipe {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves up to `limit` received bytes into the pipe, and returns their number.
    ///
    /// If the result is 0, the caller has to read the socket as usual, which waits for data or
    /// reports the end. splice(2) cannot distinguish those cases from a full pipe or from pending
    /// urgent data.
    pub(super) fn fill(&mut self, from: &TcpStream, limit: u64, cx: &mut Context<'_>) -> usize {
        self.try_fill(from, limit, cx).unwrap_or(0)
    }

    /// Like `fill`, but returns socket errors. A stream of unknown length needs them, because a
    /// socket reports a reset only once and then appears to have ended cleanly.
    pub(super) fn try_fill(
        &mut self,
        from: &TcpStream,
        limit: u64,
        cx: &mut Context<'_>,
    ) -> io::Result<usize> {
        use ErrorKind::{InvalidInput, PermissionDenied, Unsupported, WouldBlock};

        let room = PIPE_BYTES - self.bytes;
        let limit = usize::try_from(limit).map_or(room, |limit| limit.min(room));
        if !matches!(from.poll_read_ready(cx), Poll::Ready(Ok(()))) {
            return Ok(0);
        }

        let moved = match os::splice(from.as_fd(), self.ends().write.as_fd(), limit) {
            // Fall back to an ordinary read if the call would block, or if a sandbox lacks or
            // forbids it.
            Err(error)
                if matches!(
                    error.kind(),
                    WouldBlock | InvalidInput | PermissionDenied | Unsupported
                ) =>
            {
                0
            }
            moved => moved?,
        };

        self.bytes += moved;
        Ok(moved)
    }

    /// Sends up to `limit` bytes from the pipe, and returns their number.
    pub(super) fn poll_send(
        &mut self,
        to: &TcpStream,
        limit: usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let limit = limit.min(self.bytes);
        loop {
            ready!(to.poll_write_ready(cx))?;
            let splice = || os::splice(self.ends().read.as_fd(), to.as_fd(), limit);
            match to.try_io(Interest::WRITABLE, splice) {
                Ok(0) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                Ok(sent) => {
                    self.bytes -= sent;
                    self.pipes.metrics.spliced_bytes.fetch_add(sent as u64, Relaxed);
                    return Poll::Ready(Ok(sent));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn ends(&self) -> &Ends {
        self.ends.as_ref().expect("only the drop takes the ends")
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        if self.bytes == 0 {
            self.pipes.empty.borrow_mut().extend(self.ends.take());
        } else {
            self.pipes.left.set(self.pipes.left.get() + 1);
        }
    }
}
