//! Sends the body of a request to an HTTP/2 target, and keeps it so that a failed request can be sent again.
//!
//! The request's own task passes the available data to h2. A task is spawned only if more data is
//! to come.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body::{Body, Frame};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use super::bulk::Transfer;
use super::connection::Multiplexed;
use super::driver::Http2Driver;
use super::sent_copy::SentCopy;
use super::streams::StreamTracker;
use crate::transport::bodies::body::{BodyError, BodyProgress, BodyTimeouts, RequestBody};
use crate::transport::buffers::Buffers;
use crate::transport::reused_timer::Timer;

/// The largest frame payload that every target must accept (RFC 9113, section 4.2).
const FRAME_BYTES: usize = 16 << 10;

/// A request body that is being sent.
///
/// The last piece cannot be cancelled once h2 has it. If that piece remains unsent, `Multiplexed`
/// stops reusing the connection.
pub(super) struct Http2Upload {
    progress: Rc<BodyProgress>,
    /// The rest of the body. `None` once it is neither being sent nor needed for a retry.
    body: RefCell<Option<RequestBody>>,
    /// A copy of the sent part. `None` once the target has responded, or if the part is too large
    /// to keep.
    sent: RefCell<Option<SentCopy>>,
    stream: u32,
    streams: Rc<RefCell<StreamTracker>>,
    /// The task that sends the body. `None` if the whole body could be sent at once.
    task: RefCell<Option<JoinHandle<()>>>,
}

impl Http2Upload {
    /// Sends the available part of the body, and spawns a task for the rest.
    pub(super) fn begin(
        body: RequestBody,
        to: SendStream<Bytes>,
        connection: &Multiplexed,
        buffers: Option<&Arc<Buffers>>,
    ) -> Rc<Http2Upload> {
        let transfer = Transfer::begin(&connection.bulk, body.size_hint().exact());
        let upload = Rc::new(Http2Upload {
            progress: body.progress().clone(),
            sent: RefCell::new(Some(SentCopy::of(&body, buffers))),
            stream: to.stream_id().as_u32(),
            streams: connection.streams.clone(),
            body: RefCell::new(Some(body)),
            task: RefCell::default(),
        });

        let shared = upload.clone();
        let driver = connection.driver.clone();
        let mut sending = Box::pin(async move {
            // The error can be ignored, because the response also reports a failed stream.
            let _ = shared.send(to, transfer, &driver).await;
            if shared.sent.borrow().is_none() {
                shared.body.take();
            }
        });

        if sending.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            upload.task.replace(Some(spawn_local(sending)));
        }
        upload
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.task.borrow().as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Drops the copy of the sent part, once a response has ruled out a retry.
    pub(super) fn forget_sent(&self) {
        self.sent.take();
        if !self.is_in_progress() {
            self.body.take();
        }
    }

    /// Cancels the upload and returns the complete body for a retry. Returns `None` if the sent
    /// part was too large to keep.
    pub(super) fn take_back(&self, is_unread: bool) -> Option<RequestBody> {
        let sent = self.sent.take();
        let body = self.body.take();
        self.cancel();
        Some(body?.repeated(sent?.into_replay(is_unread)?))
    }

    /// Waits until the body is sent, times out or is evicted.
    pub(super) async fn sent(&self, timeouts: BodyTimeouts) {
        let since = Instant::now();
        let deadline = || timeouts.deadline(since.max(self.progress.moved()));
        let mut timer = Timer::new(deadline());

        poll_fn(|cx| {
            let mut task = self.task.borrow_mut();
            if task.as_mut().is_none_or(|task| Pin::new(task).poll(cx).is_ready()) {
                *task = None;
                return Poll::Ready(());
            }

            if self.progress.poll_evicted(true, cx).is_ready() {
                return Poll::Ready(());
            }
            timer.poll_passed(deadline, cx)
        })
        .await;
    }

    /// Cancels the upload. h2 resets the stream once both the task and the response are dropped.
    pub(super) fn cancel(&self) {
        self.sent.take();
        self.body.take();
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    async fn send(
        &self,
        mut to: SendStream<Bytes>,
        mut transfer: Transfer,
        driver: &Http2Driver,
    ) -> Result<(), h2::Error> {
        let mut pieces = 0_usize;
        loop {
            let frame = self.next_frame(&mut to).await?;
            pieces += 1;

            // Make h2 encode the head before a second piece is queued. Until then the stream has no
            // window, and a reset would wait behind its data.
            if pieces == 2 {
                driver.encode();
            }
            driver.queued(pieces);

            // End the stream on trailers, an error or the end of the body.
            let data = match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => data,
                Some(Ok(Err(frame))) => {
                    return to.send_trailers(frame.into_trailers().unwrap_or_default());
                }
                Some(Err(_)) => {
                    to.send_reset(Reason::INTERNAL_ERROR);
                    return Ok(());
                }
                None => return to.send_data(Bytes::new(), true),
            };
            let is_last = self.body.borrow().as_ref().is_some_and(Body::is_end_stream);
            if data.is_empty() && !is_last {
                continue;
            }

            // Wait for the send window, except for the first piece. That piece takes the same
            // memory in h2 as here.
            if pieces > 1 && !data.is_empty() {
                wait_for_room(&mut to).await?;
            }

            driver.queued(data.len().div_ceil(FRAME_BYTES));
            transfer.moved(data.len());
            to.send_data(data, is_last)?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Waits for the next frame of the body. Fails if the target resets the stream first.
    async fn next_frame(
        &self,
        to: &mut SendStream<Bytes>,
    ) -> Result<Option<Result<Frame<Bytes>, BodyError>>, h2::Error> {
        poll_fn(|cx| match self.poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => to.poll_reset(cx).map(|reason| Err(reason?.into())),
        })
        .await
    }

    fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut body = self.body.borrow_mut();
        // A missing body means that this task has been aborted and is about to end.
        let Some(body) = body.as_mut() else { return Poll::Pending };
        let frame = ready!(Pin::new(body).poll_frame(cx));

        let mut sent = self.sent.borrow_mut();
        let is_being_read = || self.streams.borrow().is_being_read(self.stream);
        if sent.as_mut().is_some_and(|sent| !sent.keep(&frame, is_being_read)) {
            *sent = None;
        }
        Poll::Ready(frame)
    }
}

/// Waits for send capacity. Reserves only one byte, so that a waiting stream does not use up the
/// connection's shared window.
async fn wait_for_room(to: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    to.reserve_capacity(1);
    while to.capacity() == 0 {
        poll_fn(|cx| to.poll_capacity(cx)).await.ok_or(Reason::STREAM_CLOSED)??;
    }
    Ok(())
}
