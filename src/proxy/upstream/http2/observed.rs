//! Scans the frames of a target connection in both directions, to track state that h2 does not
//! report.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::liveness::ConnectionLiveness;
use super::settings::PeerSettings;
use super::streams::StreamTracker;
use crate::transport::http2_frames::FrameScanner;

/// A stream whose HTTP/2 frames are scanned. It must wrap the connection before the first byte is
/// sent.
pub(super) struct ScannedStream<T> {
    pub(super) inner: T,
    settings: Rc<PeerSettings>,
    streams: Rc<RefCell<StreamTracker>>,
    liveness: Rc<ConnectionLiveness>,
    received: FrameScanner,
    sent: FrameScanner,
}

/// The state of a `ScannedStream` without open streams, with which another thread can continue.
pub(super) struct SavedScan {
    has_read: bool,
    newest_stream: u32,
    received: FrameScanner,
    sent: FrameScanner,
}

impl<T> ScannedStream<T> {
    pub(super) fn new(
        inner: T,
        settings: Rc<PeerSettings>,
        streams: Rc<RefCell<StreamTracker>>,
        liveness: Rc<ConnectionLiveness>,
    ) -> ScannedStream<T> {
        let received = FrameScanner::of_server();
        let sent = FrameScanner::of_client();
        ScannedStream { inner, settings, streams, liveness, received, sent }
    }

    pub(super) fn into_saved(self) -> (T, SavedScan) {
        let ScannedStream { inner, settings, streams, received, sent, .. } = self;
        let newest_stream = streams.borrow().newest;
        (inner, SavedScan { has_read: settings.reads() > 0, newest_stream, received, sent })
    }

    /// Makes a new wrapper continue a saved connection.
    pub(super) fn restore(&mut self, saved: SavedScan) {
        if saved.has_read {
            self.settings.read();
        }
        self.streams.borrow_mut().newest = saved.newest_stream;
        self.received = saved.received;
        self.sent = saved.sent;
    }

    fn scan_sent(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut at = 0;
        while let Some(frame) = self.sent.next_frame(bytes, &mut at)? {
            self.streams.borrow_mut().sent(frame);
            self.liveness.sent(frame);
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ScannedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        let read = &buffer.filled()[before..];
        if !read.is_empty() {
            self.settings.read();
            self.liveness.read();
        }

        let mut at = 0;
        while let Some(frame) = self.received.next_frame(read, &mut at)? {
            self.streams.borrow_mut().received(frame);
            self.liveness.received(frame);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ScannedStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.scan_sent(&bytes[..written])?;
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, slices))?;

        let mut left = written;
        for slice in slices {
            let taken = slice.len().min(left);
            self.scan_sent(&slice[..taken])?;
            left -= taken;
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
