//! Simulates the distance to a target: every byte arrives a fixed time later, in each direction.
//!
//! For demonstrations and tests on machines without a traffic shaper. The bandwidth is not limited;
//! `IN_FLIGHT_MAX` bounds the bytes in flight. The order and the end of the stream are preserved.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// A connection with a simulated distance.
pub struct Delayed<T> {
    inner: T,
    delay: Box<dyn Fn() -> Duration + Send + Sync>,
    incoming: DelayLine,
    ended: bool,
    outgoing: DelayLine,
    closing: bool,
    read_timer: Pin<Box<Sleep>>,
    write_timer: Pin<Box<Sleep>>,
}

/// Bytes in flight in one direction.
#[derive(Default)]
struct DelayLine {
    chunks: VecDeque<(Instant, Bytes)>,
    bytes: usize,
}

impl<T> Delayed<T> {
    /// The connection without the delay.
    pub fn inner(&self) -> &T {
        &self.inner
    }

    /// The connection without the delay.
    pub fn inner_mut(&mut self) -> &mut T {
        &mut self.inner
    }

    /// Replaces the timers with those of the current runtime.
    pub fn renew_timers(&mut self) {
        self.read_timer.set(tokio::time::sleep(Duration::ZERO));
        self.write_timer.set(tokio::time::sleep(Duration::ZERO));
    }

    /// Wraps `inner` with a fixed one-way delay, so a round trip takes twice as long.
    pub fn new(inner: T, delay: Duration) -> Delayed<T> {
        Delayed::varying(inner, move || delay)
    }

    /// Wraps `inner` with a one-way delay that may change. A very long delay simulates a broken
    /// link.
    pub fn varying(inner: T, delay: impl Fn() -> Duration + Send + Sync + 'static) -> Delayed<T> {
        Delayed {
            inner,
            delay: Box::new(delay),
            incoming: DelayLine::default(),
            ended: false,
            outgoing: DelayLine::default(),
            closing: false,
            read_timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            write_timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
        }
    }
}

impl DelayLine {
    fn push(&mut self, due: Instant, bytes: Bytes) {
        self.bytes += bytes.len();
        self.chunks.push_back((due, bytes));
    }

    fn due(&self) -> Option<Instant> {
        self.chunks.front().map(|(due, _)| *due)
    }
}

impl<T: AsyncRead + Unpin> Delayed<T> {
    /// Reads the available bytes, and queues them with their simulated arrival time.
    fn receive(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut space = [0u8; 16 << 10];
        while !self.ended && self.incoming.bytes < IN_FLIGHT_MAX {
            let mut buffer = ReadBuf::new(&mut space);
            match Pin::new(&mut self.inner).poll_read(cx, &mut buffer) {
                Poll::Pending => break,
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Ready(Ok(())) if buffer.filled().is_empty() => self.ended = true,
                Poll::Ready(Ok(())) => {
                    let due = Instant::now() + (self.delay)();
                    self.incoming.push(due, Bytes::copy_from_slice(buffer.filled()));
                }
            }
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Delayed<T>
where
    T: AsyncWrite,
{
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Send delayed output that has become due, because the caller may not write again.
        let _ = this.send_due(cx)?;
        this.receive(cx)?;

        match this.incoming.due() {
            None if this.ended => Poll::Ready(Ok(())),
            None => Poll::Pending,
            Some(due) => {
                this.read_timer.as_mut().reset(due);
                ready!(this.read_timer.as_mut().poll(cx));

                if let Some((_, bytes)) = this.incoming.chunks.front_mut() {
                    let some = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes[..some]);
                    bytes.advance(some);
                    this.incoming.bytes -= some;
                    if bytes.is_empty() {
                        this.incoming.chunks.pop_front();
                    }
                }
                Poll::Ready(Ok(()))
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> Delayed<T> {
    /// Sends the bytes that are due. Returns `Ready` once the queue is empty.
    fn send_due(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(due) = self.outgoing.due() {
            self.write_timer.as_mut().reset(due);
            ready!(self.write_timer.as_mut().poll(cx));

            if let Some((_, bytes)) = self.outgoing.chunks.front_mut() {
                let sent = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
                if sent == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }

                bytes.advance(sent);
                self.outgoing.bytes -= sent;
                if bytes.is_empty() {
                    self.outgoing.chunks.pop_front();
                }
            }
        }

        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        if self.closing {
            ready!(Pin::new(&mut self.inner).poll_shutdown(cx))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Delayed<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let moved = this.send_due(cx)?;
        if this.outgoing.bytes >= IN_FLIGHT_MAX {
            ready!(moved);
        }

        let due = Instant::now() + (this.delay)();
        this.outgoing.push(due, Bytes::copy_from_slice(bytes));

        // This call arms the timer for the new bytes.
        let _ = this.send_due(cx)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Bytes in flight are treated as flushed, because a real sender does not wait for their
        // arrival either.
        let _ = self.get_mut().send_due(cx)?;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.closing = true;
        this.send_due(cx)
    }
}

/// The maximum number of bytes in flight in each direction.
const IN_FLIGHT_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn simulated_delay_applies_in_both_directions() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut near = Delayed::new(near, Duration::from_millis(40));
        let echo = tokio::spawn(async move {
            let mut byte = [0u8; 5];
            far.read_exact(&mut byte).await.unwrap();
            far.write_all(&byte).await.unwrap();
        });
        let begun = Instant::now();
        near.write_all(b"hello").await.unwrap();
        near.flush().await.unwrap();
        let mut back = [0u8; 5];
        near.read_exact(&mut back).await.unwrap();
        assert_eq!(&back, b"hello");
        let took = begun.elapsed();
        assert!((80..=85).contains(&took.as_millis()), "{took:?}");
        echo.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_stream_delivers_data_before_eof() {
        let (near, mut far) = tokio::io::duplex(64);
        let mut near = Delayed::new(near, Duration::from_millis(10));
        far.write_all(b"last bytes").await.unwrap();
        drop(far);
        let mut all = Vec::new();
        near.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, b"last bytes");
    }
}
