//! Limits the time that an HTTP/2 client may take to send a field block, which h2 does not limit.
//!
//! No other frame may be sent until a field block is complete (RFC 9113, section 4.3), so a slow
//! block stalls the whole connection. The timer exists only while a block is incomplete.

use std::future::Future;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tradewind_platform::delegate_writes;

use crate::transport::cuts::{self, Cut};
use crate::transport::http2_frames::{CONTINUATION, END_HEADERS, FrameScanner, HEADERS};

/// A client's connection; reading fails once a field block takes too long.
pub(crate) struct FrameGuard<T> {
    inner: T,
    /// How long a field block may take to arrive.
    timeout: Duration,
    frames: FrameScanner,
    /// Whether the last frame belongs to a field block.
    in_block: bool,
    /// Whether a CONTINUATION frame has to follow the last frame.
    continues: bool,
    /// The number of field blocks that have begun.
    blocks: u64,
    /// The sequence number of the field block that is still arriving, and the timer that limits it.
    timer: Option<(u64, Pin<Box<Sleep>>)>,
}

impl<T> FrameGuard<T> {
    pub(crate) fn new(inner: T, timeout: Duration) -> FrameGuard<T> {
        FrameGuard {
            inner,
            timeout,
            frames: FrameScanner::of_client(),
            in_block: false,
            continues: false,
            blocks: 0,
            timer: None,
        }
    }

    fn scan(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut at = 0;
        while let Some(frame) = self.frames.next_frame(bytes, &mut at)? {
            self.in_block = matches!(frame.kind, HEADERS | CONTINUATION);
            self.continues = self.in_block && frame.flags & END_HEADERS == 0;
            self.blocks += u64::from(frame.kind == HEADERS);
        }
        Ok(())
    }

    /// Returns `Ready` once an incomplete field block has timed out. Called when a read is pending.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_incomplete = self.continues || self.in_block && self.frames.is_in_payload();
        if !is_incomplete {
            self.timer = None;
            return Poll::Pending;
        }

        let block = self.blocks;
        let timeout = self.timeout;
        let timer = self.timer.take().filter(|(begun, _)| *begun == block);
        let start = || (block, Box::pin(tokio::time::sleep(timeout)));
        self.timer.insert(timer.unwrap_or_else(start)).1.as_mut().poll(cx)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FrameGuard<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if Pin::new(&mut self.inner).poll_read(cx, buffer)?.is_pending() {
            return self.poll_timeout(cx).map(|()| {
                cuts::note(Cut::HeadTimeout);
                Err(ErrorKind::TimedOut.into())
            });
        }

        Poll::Ready(self.scan(&buffer.filled()[before..]))
    }
}

delegate_writes!([T: AsyncWrite + Unpin] FrameGuard<T>, inner);
