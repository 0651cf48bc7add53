//! The service that answers the requests of a client's connection and decides when the connection
//! is idle. Every request gets a response, which is a 500 after a panic.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use http::{Response, request};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::downstream::unreadable;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::client::Client;
use crate::exchange::reply;
use crate::phases::purge;
use crate::pipeline::Pipeline;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;

/// The client of a connection, and the traffic thread that serves it.
pub(crate) struct ConnectionService {
    pub(crate) pipeline: Rc<Pipeline>,
    pub(crate) client: Rc<Client>,
}

/// The result of checking the deadlines of an HTTP/1.1 connection.
pub(crate) enum ClientLiveness {
    /// A response has passed its deadline.
    Late,
    /// The connection is in use, or was used recently. The next check is due at `check_at`.
    Active { check_at: Instant },
    /// The connection has been idle for a while, and is closed at `close_at` if it stays idle.
    Idle { close_at: Instant },
}

impl ConnectionService {
    /// Responds to a request whose head could not be read.
    pub(crate) async fn refuse(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
        failure: RequestFailure,
    ) {
        self.record_unreadable(failure.status().as_u16());
        // Ignore a write error, because the client may have closed the connection.
        let _ =
            stream.write_all(&reply::closing_response(failure, &self.pipeline.worker.node)).await;
    }

    /// Counts and logs a request whose head could not be read; no other code sees its response.
    pub(crate) fn record_unreadable(&self, status: u16) {
        unreadable::record(&self.pipeline.worker, self.client.text(), status);
    }

    /// Checks the connection's deadlines.
    pub(crate) fn liveness(&self) -> ClientLiveness {
        let bounds = self.pipeline.worker.bounds;
        let now = Instant::now();
        if self.client.activity.is_late(now) {
            cuts::note(Cut::TotalTimeout);
            return ClientLiveness::Late;
        }
        let Some(since) = self.client.activity.idle_since() else {
            return ClientLiveness::Active { check_at: now + bounds.rest.min(bounds.head) };
        };

        let parks_at = since + bounds.rest;
        let close_at = since + bounds.head;
        if close_at <= now {
            cuts::note(Cut::KeepAlive);
        }

        let check_at = parks_at.min(close_at);
        if check_at > now {
            ClientLiveness::Active { check_at }
        } else {
            ClientLiveness::Idle { close_at }
        }
    }

    /// Responds to a request, even if serving it panics.
    pub(crate) fn answer(
        &self,
        parts: request::Parts,
        body: ClientBody,
    ) -> impl Future<Output = Result<Response<ProxyBody>, !>> + Unpin + use<> {
        self.client.activity.set_has_head();
        self.client.has_sent_request.set(true);

        let is_purge = parts.method == purge::METHOD;
        // Allocate first and build the future in place, to avoid copying its three kilobytes.
        let slot = Box::new_uninit();
        let serving =
            Box::write(slot, self.pipeline.clone().serve(self.client.clone(), parts, body));
        let mut serving = CatchPanic(Box::into_pin(serving));

        // A PURGE starts at once. A CMS may close the connection right after sending it, and hyper
        // would then drop the request unpolled.
        let mut served = if is_purge { serving.start() } else { None };

        let pipeline = self.pipeline.clone();
        let respond = move |served: Result<_, ()>| {
            Ok(served.unwrap_or_else(|()| {
                tracing::error!("request handler panicked; responding with 500");
                reply::failed(RequestFailure::Internal, &pipeline.worker.node, false)
            }))
        };
        poll_fn(move |cx| match served.take() {
            Some(served) => Poll::Ready(respond(*served)),
            None => Pin::new(&mut serving).poll(cx).map(&respond),
        })
    }
}

/// Turns a panic of a future into an error, so that a bug in one request does not end other
/// requests.
struct CatchPanic<F>(Pin<Box<F>>);

impl<F: Future> CatchPanic<F> {
    /// Polls the future once, and returns its result if it is already complete.
    #[cold]
    fn start(&mut self) -> Option<Box<Result<F::Output, ()>>> {
        match Pin::new(self).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(Box::new(result)),
            Poll::Pending => None,
        }
    }
}

impl<F: Future> Future for CatchPanic<F> {
    type Output = Result<F::Output, ()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let inner = &mut self.0;
        match catch_unwind(AssertUnwindSafe(|| inner.as_mut().poll(cx))) {
            Ok(polled) => polled.map(Ok),
            Err(_) => Poll::Ready(Err(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_in_request_handler_becomes_error() {
        async fn defect(when: u32) -> u32 {
            for _ in 0..when {
                tokio::task::yield_now().await;
            }
            assert!(when != 2, "a defect");
            when
        }
        assert_eq!(CatchPanic(Box::pin(defect(1))).await, Ok(1));
        assert_eq!(CatchPanic(Box::pin(defect(2))).await, Err(()));
        assert_eq!(CatchPanic(Box::pin(defect(3))).await, Ok(3));
    }
}
