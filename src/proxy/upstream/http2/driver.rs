//! Drives an HTTP/2 connection to a target, and keeps the order of its requests.
//!
//! h2 writes the heads of all new requests first, and then one frame of each body in turn, so a
//! request with fewer frames would overtake earlier requests. A target may then close the
//! connection without answering the earlier requests. They could not be retried, because they may
//! have been processed (RFC 9113, section 6.8).
//!
//! Whenever the order matters, a request's task therefore makes h2 encode its frames at once. The
//! connection's task later writes all the bytes together.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use h2::client::Connection;

use super::layers::{Layers, LentStream};
use super::pings::Pings;
use super::settings::UNKNOWN_LIMIT;

/// An h2 connection that can be polled by its own task and by the tasks of its requests.
pub(super) struct Http2Driver {
    /// The open connection, or `None` once it has ended.
    driven: RefCell<Option<Driven>>,
    /// The task that calls `run`.
    task: RefCell<Waker>,
    /// An upper bound on the frames of any single request body that h2 has yet to encode.
    queued_frames: Cell<usize>,
}

/// The parts of an open connection that are needed to poll it.
pub(super) struct Driven {
    pub(super) connection: Connection<LentStream>,
    pub(super) pings: Pings,
    pub(super) layers: Layers,
}

impl Http2Driver {
    pub(super) fn new(driven: Driven) -> Rc<Http2Driver> {
        driven.note_stream_limit();
        Rc::new(Http2Driver {
            driven: RefCell::new(Some(driven)),
            task: RefCell::new(Waker::noop().clone()),
            queued_frames: Cell::new(0),
        })
    }

    /// Reads and writes until the connection ends. Its exchanges get the error, if there is one.
    pub(super) async fn run(self: Rc<Self>) {
        poll_fn(|cx| {
            self.task.borrow_mut().clone_from(cx.waker());
            self.poll_corked(cx);

            match self.driven.borrow().as_ref().map(|driven| driven.layers.poll_uncork(cx)) {
                None | Some(Poll::Ready(Err(_))) => Poll::Ready(()),
                Some(_) => Poll::Pending,
            }
        })
        .await;
        self.end();
    }

    /// Drops the connection and discards its unsent data.
    pub(super) fn end(&self) {
        self.take();
    }

    /// Stops driving the connection, and returns it unless it has ended.
    pub(super) fn take(&self) -> Option<Driven> {
        let driven = self.driven.take()?;
        driven.layers.settings.close();
        self.task.borrow().wake_by_ref();
        Some(driven)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.driven.borrow().is_none()
    }

    /// Records that this many frames of one body have been queued in h2.
    pub(super) fn queued(&self, frames: usize) {
        self.queued_frames.update(|most| most.max(frames));
    }

    /// Encodes the queued frames if the next request could otherwise overtake them.
    pub(super) fn prepare_request(&self, has_body: bool) {
        if self.queued_frames.get() > usize::from(has_body) {
            self.encode();
        }
    }

    pub(super) fn request_acknowledgement(&self) {
        if let Some(driven) = &mut *self.driven.borrow_mut() {
            driven.pings.request_acknowledgement();
        }
    }

    /// Lets h2 encode its frames now.
    pub(super) fn encode(&self) {
        let task = self.task.borrow();
        self.poll_corked(&mut Context::from_waker(&task));
        task.wake_by_ref();
    }

    fn poll_corked(&self, cx: &mut Context<'_>) {
        self.queued_frames.set(0);
        let has_ended = self.driven.borrow_mut().as_mut().is_some_and(|it| it.poll(cx).is_ready());
        if has_ended {
            self.end();
        }
    }
}

impl Driven {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.layers.cork();
        self.pings.poll(self.layers.exchanges.get() == 0, cx);
        let polled = self.layers.lend(|| Pin::new(&mut self.connection).poll(cx));

        self.pings.received(self.layers.flow_control.message_frames());
        self.note_stream_limit();
        polled.map(drop)
    }

    fn note_stream_limit(&self) {
        let limit = self.connection.max_concurrent_send_streams();
        if limit != UNKNOWN_LIMIT {
            self.layers.settings.set_max_streams(limit);
        }
    }
}
