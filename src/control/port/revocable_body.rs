//! Ends long-lived responses, such as event streams, once the reader's credential is revoked or has
//! expired.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, Sleep};

/// A check of whether the client's credential still allows it to read the response.
pub type MayRead = Box<dyn Fn() -> bool + Send>;

/// A response body that ends when its reader loses the right to it.
pub struct RevocableBody<B> {
    inner: B,
    may_read: MayRead,
    /// The trailers that end the body when the reader loses access.
    trailers: Option<HeaderMap>,
    /// Wakes the task for the next check. Created when the body first has to wait.
    timer: Option<Pin<Box<Sleep>>>,
    checked: Instant,
    ended: bool,
}

impl<B> RevocableBody<B> {
    /// Wraps a body. The caller must have just checked the reader's access.
    pub fn new(inner: B, may_read: MayRead, trailers: Option<HeaderMap>) -> RevocableBody<B> {
        RevocableBody {
            inner,
            may_read,
            trailers,
            timer: None,
            checked: Instant::now(),
            ended: false,
        }
    }

    /// Whether the reader has lost access. Checks again only if a check is due.
    fn is_over(&mut self) -> bool {
        if !self.ended && self.checked.elapsed() >= CHECK_INTERVAL {
            self.checked = Instant::now();
            self.ended = !(self.may_read)();
        }
        self.ended
    }
}

impl<B: Body + Unpin> Body for RevocableBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        loop {
            if self.is_over() {
                return Poll::Ready(self.trailers.take().map(|end| Ok(Frame::trailers(end))));
            }
            if let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(cx) {
                return Poll::Ready(frame);
            }

            let next = self.checked + CHECK_INTERVAL;
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(next)));
            if timer.deadline() < next {
                timer.as_mut().reset(next);
            }
            ready!(timer.as_mut().poll(cx));
        }
    }

    fn is_end_stream(&self) -> bool {
        !self.ended && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// The time between two checks of the reader's access.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use bytes::Bytes;
    use http_body_util::{BodyExt, StreamBody};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stream_closes_when_permission_is_revoked() {
        for is_busy in [false, true] {
            let (sender, frames) = mpsc::channel::<Result<Frame<Bytes>, !>>(1);
            tokio::spawn(async move {
                while is_busy
                    && sender.send(Ok(Frame::data(Bytes::from_static(b"x")))).await.is_ok()
                {
                    tokio::time::sleep(CHECK_INTERVAL / 10).await;
                }
                sender.closed().await;
            });

            let may_read = Arc::new(AtomicBool::new(true));
            let asked = may_read.clone();
            let end = HeaderMap::from_iter([(http::header::ETAG, "end".parse().unwrap())]);
            let inner = StreamBody::new(ReceiverStream::new(frames));
            let body = RevocableBody::new(inner, Box::new(move || asked.load(Relaxed)), Some(end));

            let begun = Instant::now();
            tokio::spawn(async move {
                tokio::time::sleep(CHECK_INTERVAL * 5).await;
                may_read.store(false, Relaxed);
            });
            let whole = body.collect().await.unwrap();

            assert!(whole.trailers().is_some_and(|end| end.contains_key("etag")));
            let took = begun.elapsed();
            assert!(took >= CHECK_INTERVAL * 5 && took <= CHECK_INTERVAL * 7, "{took:?}");
        }
    }
}
