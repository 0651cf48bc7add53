//! The request that an HTTP/1.1 connection is serving, which can be polled without hyper.
//!
//! A request wakes its task several times before its response is ready: for the outbox, and for
//! its target. Each time hyper would also try to read and to flush the client's socket, which takes a
//! twentieth of the instructions of a small request. So hyper has a waker of its own, and is polled only
//! if that was woken or the response is ready.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Wake, Waker, ready};

/// Holds the future of the current request. Hyper serves one request at a time.
pub(super) struct WaitingRequest<F: Future> {
    request: RefCell<Option<F>>,
    /// The response to the current request, until hyper takes it.
    response: Cell<Option<F::Output>>,
    wait: Cell<Wait>,
    signal: Arc<Signal>,
    /// The waker with which hyper is polled. It wakes `signal`.
    pub(super) hyper_waker: Waker,
}

/// Which kind of request hyper is waiting for.
#[derive(Clone, Copy, PartialEq)]
enum Wait {
    Nothing,
    /// The request can be polled without hyper.
    WithoutBody,
    WithBody,
}

/// The response future that hyper polls. Dropping it cancels the request.
pub(super) struct ResponseFuture<'w, F: Future> {
    waiting: &'w WaitingRequest<F>,
    /// Tells whether the request has a body, which arrives only while hyper is polled.
    wait: Wait,
}

/// Wakes the connection's task, and records that hyper has something to do.
struct Signal {
    is_woken: AtomicBool,
    task: Waker,
}

impl<F: Future + Unpin> WaitingRequest<F> {
    /// Creates an empty slot. `task` wakes the task that serves the connection.
    pub(super) fn new(task: Waker) -> WaitingRequest<F> {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task });
        WaitingRequest {
            request: RefCell::new(None),
            response: Cell::new(None),
            wait: Cell::new(Wait::Nothing),
            hyper_waker: Waker::from(signal.clone()),
            signal,
        }
    }

    /// Stores the next request, and returns the future for hyper.
    pub(super) fn begin(&self, request: F, has_body: bool) -> ResponseFuture<'_, F> {
        *self.request.borrow_mut() = Some(request);
        let wait = if has_body { Wait::WithBody } else { Wait::WithoutBody };
        ResponseFuture { waiting: self, wait }
    }

    /// Whether a request is waiting for its response.
    pub(super) fn is_pending(&self) -> bool {
        self.wait.get() != Wait::Nothing
    }

    /// Whether a request with a body is waiting, and something other than the socket or the body
    /// has woken the task. The request may be about to reach a target.
    pub(super) fn resumes_with_body(&self) -> bool {
        self.wait.get() == Wait::WithBody && !self.signal.is_woken.load(Relaxed)
    }

    /// Polls only the request if hyper was not woken. Returns `Ready` if the caller has to poll
    /// hyper, for which it must use `hyper_waker`.
    pub(super) fn poll_alone(&self) -> Poll<()> {
        if self.wait.get() == Wait::WithoutBody && !self.signal.is_woken.load(Relaxed) {
            self.response.set(Some(ready!(self.poll_request())));
            self.wait.set(Wait::Nothing);
        }
        self.signal.is_woken.store(false, Relaxed);
        Poll::Ready(())
    }

    fn poll_request(&self) -> Poll<F::Output> {
        let mut request = self.request.borrow_mut();
        let Some(running) = request.as_mut() else { return Poll::Pending };
        Pin::new(running).poll(&mut Context::from_waker(&self.signal.task))
    }
}

impl<F: Future + Unpin> Future for ResponseFuture<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<F::Output> {
        let waiting = self.waiting;
        let polled = waiting.response.take().map_or_else(|| waiting.poll_request(), Poll::Ready);
        waiting.wait.set(if polled.is_pending() { self.wait } else { Wait::Nothing });
        polled
    }
}

impl<F: Future> Drop for ResponseFuture<'_, F> {
    fn drop(&mut self) {
        self.waiting.wait.set(Wait::Nothing);
        *self.waiting.request.borrow_mut() = None;
        self.waiting.response.take();
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Relaxed);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    /// A connection that has had its first turn.
    fn connection() -> WaitingRequest<oneshot::Receiver<u16>> {
        let waiting = WaitingRequest::new(Waker::noop().clone());
        assert!(waiting.poll_alone().is_ready());
        waiting
    }

    fn poll<F: Future + Unpin>(served: &mut F) -> Poll<F::Output> {
        Pin::new(served).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn hyper_is_polled_only_on_socket_event_or_response() {
        let (waiting, (respond, request)) = (connection(), oneshot::channel());
        let mut served = waiting.begin(request, false);
        assert!(poll(&mut served).is_pending());
        assert!(waiting.poll_alone().is_pending());
        waiting.hyper_waker.wake_by_ref();
        assert!(waiting.poll_alone().is_ready(), "the client may have left");
        assert!(waiting.poll_alone().is_pending());
        respond.send(200).unwrap();
        assert!(waiting.poll_alone().is_ready() && waiting.poll_alone().is_ready());
        assert_eq!(poll(&mut served), Poll::Ready(Ok(200)));
    }

    #[test]
    fn request_with_body_is_cancelled_when_hyper_drops_it() {
        let (waiting, (respond, request)) = (connection(), oneshot::channel());
        let mut served = waiting.begin(request, true);
        assert!(poll(&mut served).is_pending());
        assert!(waiting.poll_alone().is_ready() && !respond.is_closed());
        drop(served);
        assert!(respond.is_closed());
    }
}
