//! Buffers a response ahead of a slow client, so that the client does not hold up the target.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::task::AbortHandle;

use crate::exchange::body::open::OpenBody;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::bodies::replay;
use crate::transport::buffers::{BufferReservation, Buffers};
use crate::transport::exchange_error::ExchangeError;
use crate::upstream::pool::Lease;

/// A response body that a separate task receives into a queue. Dropping an incomplete body aborts
/// the task.
pub(crate) struct ResponseAhead {
    queue: Rc<FrameQueue>,
    receiving: Option<AbortHandle>,
}

/// The frames that have been received but not yet passed on to the client.
#[derive(Default)]
struct FrameQueue {
    frames: RefCell<VecDeque<Received>>,
    /// The total data bytes in `frames`.
    bytes: Cell<usize>,
    /// The bytes that the target has yet to send, if known.
    left: Cell<Option<u64>>,
    ended: Cell<bool>,
    reader: Cell<Option<Waker>>,
    writer: Cell<Option<Waker>>,
}

type Received = (Result<Frame<Bytes>, ExchangeError>, usize, Option<BufferReservation>);

impl ResponseAhead {
    /// Receives up to `most` bytes ahead, as long as the node has memory for them.
    pub(crate) fn begin(
        lease: Lease,
        most: usize,
        buffers: Arc<Buffers>,
        timeouts: BodyTimeouts,
        open: OpenBody,
    ) -> ResponseAhead {
        let queue = Rc::<FrameQueue>::default();
        queue.left.set(lease.size_hint().exact());

        // Take what has arrived at once, so that it is sent together with the head.
        let mut receiving = Box::pin(receive(lease, queue.clone(), most, buffers, timeouts, open));
        let polled = receiving.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let receiving =
            polled.is_pending().then(|| tokio::task::spawn_local(receiving).abort_handle());
        ResponseAhead { queue, receiving }
    }

    pub(crate) fn poll_frame(
        &self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let queue = &self.queue;
        let Some((frame, bytes, _)) = queue.frames.borrow_mut().pop_front() else {
            if queue.ended.get() {
                return Poll::Ready(None);
            }
            queue.reader.set(Some(cx.waker().clone()));
            return Poll::Pending;
        };

        queue.bytes.set(queue.bytes.get() - bytes);
        if let Some(writer) = queue.writer.take() {
            writer.wake();
        }

        Poll::Ready(Some(frame))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.queue.ended.get() && self.queue.frames.borrow().is_empty()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        let whole = self.queue.left.get().map(|left| left + self.queue.bytes.get() as u64);
        whole.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for ResponseAhead {
    fn drop(&mut self) {
        // Aborting the task closes the connection of an incomplete response.
        if let Some(receiving) = self.receiving.as_ref().filter(|_| !self.queue.ended.get()) {
            receiving.abort();
        }
    }
}

impl FrameQueue {
    /// Waits until the queue has room for another frame. If memory is short (`is_short`), only an
    /// empty queue has room.
    async fn wait_for_room(&self, most: usize, is_short: bool) {
        poll_fn(|cx| {
            let bytes = self.bytes.get();
            if bytes == 0 && self.frames.borrow().is_empty() || bytes < most && !is_short {
                return Poll::Ready(());
            }

            self.writer.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    fn put(&self, received: Received) {
        self.bytes.set(self.bytes.get() + received.1);
        self.frames.borrow_mut().push_back(received);
        self.wake();
    }

    fn end(&self) {
        self.ended.set(true);
        self.left.set(Some(0));
        self.wake();
    }

    fn wake(&self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// Receives a whole response into the queue. Until then, `open` counts the response as load on its
/// target.
async fn receive(
    mut lease: Lease,
    queue: Rc<FrameQueue>,
    most: usize,
    buffers: Arc<Buffers>,
    timeouts: BodyTimeouts,
    mut open: OpenBody,
) {
    let mut is_short = false;
    loop {
        queue.wait_for_room(most, is_short).await;

        // Read the next frame from the target.
        let next = poll_fn(|cx| {
            let polled = lease.poll_frame(cx);
            open.watch(&polled);
            polled
        });
        let mut frame = match next.await {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                queue.put((Err(error), 0, None));
                return;
            }
            None => break,
        };

        // Reserve memory for the frame. If there is none, the next read waits for an empty queue.
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        let held = buffers.hold_for_long(frame.data_mut().map_or(0, replay::detach));
        is_short = held.is_none();

        // Queue the frame for the client.
        let last = frame.is_trailers() || lease.is_end_stream();
        queue.left.set(lease.size_hint().exact());
        if last {
            queue.ended.set(true);
        }
        queue.put((Ok(frame), bytes, held));
        if last {
            break;
        }
    }

    open.complete();
    queue.end();

    // Release the connection, and finish an incomplete upload in the background.
    if let Some(rest) = lease.give_back() {
        rest.finish_in_background(timeouts, open);
    }
}
