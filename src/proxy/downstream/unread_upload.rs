//! Discards the rest of an upload over HTTP/2 or HTTP/3 that no target reads.
//!
//! A server that has responded may stop the stream (RFC 9113, section 8.1; RFC 9114, section 4.1),
//! but common clients then lose the response: curl 7 reports an error, and Chromium waits for ever
//! over HTTP/3. So the stream is stopped only beyond limits of time and size. `lingering` does the
//! same for HTTP/1.1.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::downstream::lingering::SILENCE;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::http3::request_stream::RequestStream;
use crate::transport::lent::Returned;

/// The maximum number of bytes to discard from one upload.
const MAX_BYTES: u64 = 256 << 20;

/// The receiving side of a request's stream. Dropping it before its end stops the stream.
pub(super) trait UploadStream {
    /// Whether nothing is left to be received.
    fn has_ended(&self) -> bool;

    /// Discards received bytes and returns their number; `None` once the stream has ended.
    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>>;
}

/// Sends a response, and discards the upload as soon as nothing else reads it. Some clients read
/// nothing before they have sent everything.
///
/// Returns the result of `sending`, which is whether the response is complete. After an incomplete
/// response, the stream is dropped immediately.
pub(super) async fn discard_while<S: UploadStream>(
    sending: impl Future<Output = bool>,
    upload: Returned<S>,
    timeout: Duration,
) -> bool {
    let mut sending = pin!(sending);
    let mut discarding = pin!(async {
        if let Ok(stream) = upload.await {
            discard(stream, timeout).await;
        }
    });

    let is_complete = tokio::select! {
        biased;
        is_complete = sending.as_mut() => is_complete,
        () = discarding.as_mut() => return sending.await,
    };

    if is_complete {
        discarding.await;
    }
    is_complete
}

/// Reads a stream to its end and discards the data. Gives up after `MAX_BYTES`, after `timeout`, or
/// if nothing arrives for `SILENCE`.
pub(super) async fn discard(mut stream: impl UploadStream, timeout: Duration) {
    if stream.has_ended() {
        return;
    }

    let end = Instant::now() + timeout;
    let mut discarded = 0;
    while discarded <= MAX_BYTES && Instant::now() < end {
        let deadline = end.min(Instant::now() + SILENCE);
        let received = timeout_at(deadline, poll_fn(|cx| stream.poll_discard(cx))).await;
        let Ok(Some(bytes)) = received else { return };
        discarded += bytes as u64;
    }
}

impl UploadStream for StreamReceiver {
    fn has_ended(&self) -> bool {
        self.is_end_stream()
    }

    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>> {
        let Some(Ok(data)) = ready!(self.poll_data(cx)) else { return Poll::Ready(None) };
        Poll::Ready(Some(data.len()))
    }
}

impl UploadStream for RequestStream {
    fn has_ended(&self) -> bool {
        RequestStream::has_ended(self)
    }

    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>> {
        self.poll_skip(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::transport::lent::Lent;

    const TIMEOUT: Duration = Duration::from_secs(30);

    impl UploadStream for mpsc::Receiver<usize> {
        fn has_ended(&self) -> bool {
            false
        }

        fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<Option<usize>> {
            self.poll_recv(cx)
        }
    }

    /// A client that sends so many pieces of this size, each after a pause in seconds.
    fn upload(pieces: u32, size: u64, pause: u64) -> mpsc::Receiver<usize> {
        let (tx, rx) = mpsc::channel(1);
        tokio::spawn(async move {
            for _ in 0..pieces {
                tokio::time::sleep(Duration::from_secs(pause)).await;
                let _ = tx.send(size as usize).await;
            }
        });
        rx
    }

    #[tokio::test(start_paused = true)]
    async fn draining_upload_stops_at_eof_timeout_or_size_limit() {
        for (stream, seconds, why) in [
            ((3, 1, 1), 3, "the upload is complete"),
            ((99, 1, 4), 30, "the time is over"),
            ((99, 1, 6), 5, "the client is silent"),
            ((99, MAX_BYTES / 8, 1), 9, "the upload is too large"),
        ] {
            let ((pieces, size, pause), begun) = (stream, Instant::now());
            discard(upload(pieces, size, pause), TIMEOUT).await;
            assert_eq!(begun.elapsed().as_secs(), seconds, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn upload_is_drained_until_response_completes_or_fails() {
        let (tx, rx) = mpsc::channel(1);
        let (_, returned) = Lent::new(rx);
        let read_after_the_upload = async move {
            for _ in 0..10 {
                tx.send(1).await.unwrap();
            }
            true
        };
        assert!(discard_while(read_after_the_upload, returned, TIMEOUT).await);

        let (_, returned) = Lent::new(upload(99, 1, 1));
        let begun = Instant::now();
        assert!(!discard_while(async { false }, returned, TIMEOUT).await);
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
