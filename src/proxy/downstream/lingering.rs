//! Lingering close of a connection whose last response was written.
//!
//! Closing a socket to which the client still sends resets the connection, and the reset may
//! overtake the last response. So the proxy closes its own direction first and discards what is
//! received until the client closes too, or has had time to read (RFC 9112, section 9.6).

use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout_at};

/// Waits for the client to close. Gives up after `timeout`, or if the client sends nothing for
/// `SILENCE`.
pub(crate) async fn linger<T>(stream: T, timeout: Duration)
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    wait_for_close(stream, timeout, SILENCE).await;
}

/// Waits for an HTTP/2 client to close, for `timeout` at the most. Silence does not end the wait,
/// because a slow reader sends its WINDOW_UPDATE frames at long intervals.
pub(super) async fn linger_http2<T>(stream: T, timeout: Duration)
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    wait_for_close(stream, timeout, timeout).await;
}

async fn wait_for_close<T>(mut stream: T, timeout: Duration, silence: Duration)
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let end = Instant::now() + timeout;
    // Ignore an error, because the read below then fails too.
    let _ = timeout_at(end, stream.shutdown()).await;

    while Instant::now() < end {
        let silent = (Instant::now() + silence).min(end);
        if !matches!(timeout_at(silent, discard(&mut stream)).await, Ok(true)) {
            return;
        }
    }
}

/// Reads once and discards the bytes. Returns false at the end of the stream or on an error.
async fn discard<T: AsyncRead + Unpin>(stream: &mut T) -> bool {
    poll_fn(|cx| {
        let mut space = [MaybeUninit::uninit(); 16 << 10];
        let mut buffer = ReadBuf::uninit(&mut space);
        let read = ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer));
        Poll::Ready(read.is_ok() && !buffer.filled().is_empty())
    })
    .await
}

/// How long a client that has its response may send nothing before the node stops reading.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lingering_close_ends_on_eof_silence_or_timeout() {
        let timeout = Duration::from_secs(30);
        for (every, times, lasts) in [(1, 3, 3), (1, 100, 30), (6, 9, 5), (4, 9, 30)] {
            let (near, mut far) = tokio::io::duplex(64);
            let begun = Instant::now();
            let sending = tokio::spawn(async move {
                assert_eq!(
                    far.read(&mut [0]).await.unwrap(),
                    0,
                    "the proxy has closed its direction"
                );
                for _ in 0..times {
                    tokio::time::sleep(Duration::from_secs(every)).await;
                    let _ = far.write_all(b"more").await;
                }
            });

            linger(near, timeout).await;

            assert_eq!(begun.elapsed().as_secs(), lasts, "{every} s, {times} times");
            sending.abort();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_close_waits_full_timeout_for_silent_http2_client() {
        let (near, _far) = tokio::io::duplex(64);
        let begun = Instant::now();
        linger_http2(near, SILENCE * 6).await;
        assert_eq!(begun.elapsed(), SILENCE * 6);
    }
}
