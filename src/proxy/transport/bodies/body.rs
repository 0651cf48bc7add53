//! Request bodies on their way to targets. They are streamed frame by frame with an idle timeout,
//! and never buffered as a whole. Response bodies also use the deadlines and the progress defined
//! here.
//!
//! Backpressure comes from the connection, which polls a frame only when the receiver can take it.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::HeaderName;
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;
use tradewind_model::moment::Moment;
use tradewind_telemetry::clock::Clock;

use crate::transport::bodies::body_copy::BodyCopy;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::bodies::replay::Replay;
use crate::transport::cuts::{self, Cut};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;
use crate::transport::reused_timer::Timer;
use crate::transport::upload_stall::UploadStall;

/// The announced length above which an upload can count as stalled even before its first frame is
/// forwarded. Stalled uploads are ended when memory is short, and the threshold spares small gRPC
/// calls.
const LARGE_BODY_BYTES: u64 = 16 << 10;

/// A request body on its way to a target.
pub(crate) struct RequestBody {
    /// The part to send again, after an earlier target did not process it.
    replay: Option<Box<Replay>>,
    source: RequestBodySource,
    /// Bytes that the size limit still allows.
    room: u64,
    progress: Rc<BodyProgress>,
}

enum RequestBodySource {
    Empty,
    /// A client's body, boxed to keep requests without a body small.
    Client(Box<ClientSource>),
    /// The body of a request that the proxy itself makes.
    Own(Option<Bytes>),
}

/// A request body on its way from a client.
struct ClientSource {
    body: ClientBody,
    watch: BodyWatch,
    progress: Rc<BodyProgress>,
    copies: Vec<BodyCopy>,
}

/// The progress of the bodies of an exchange.
///
/// The task that waits for the response follows the request body here. Both bodies record their
/// last activity, because progress in one direction extends the idle timeout of the other.
pub(crate) struct BodyProgress {
    clock: Clock,
    /// When a frame of the request body was last forwarded.
    pub(crate) moved: Cell<Instant>,
    /// When a frame of the response body was last forwarded while the request body was incomplete.
    pub(crate) answered: Cell<Instant>,
    /// The number of request body bytes that were forwarded.
    received: Cell<u64>,
    whole: Cell<bool>,
    ended: Cell<Option<Moment>>,
    waiting: Cell<bool>,
    /// Whether the body is being buffered or sent. It is false while the request waits for its
    /// first or its next attempt.
    pub(crate) has_reader: Cell<bool>,
    /// Why the body ended before it was complete.
    failure: Cell<Option<RequestFailure>>,
    /// Wakes the task that waits for the response, if a different task sends the body.
    waker: Cell<Option<Waker>>,
    /// Whether the request's body is still being read from the client, and may be large.
    pub(crate) may_pile_up: Cell<bool>,
    stall: UploadStall,
}

/// The deadlines of a body or a tunnel.
#[derive(Clone, Copy, Default)]
pub(crate) struct BodyTimeouts {
    /// The longest time without a byte.
    pub(crate) idle: Duration,
    /// When the transfer has to be complete.
    pub(crate) until: Option<Instant>,
}

/// Enforces the deadlines of a body and filters its trailers.
pub(crate) struct BodyWatch {
    pub(crate) timeouts: BodyTimeouts,
    /// The names of trailers that are not forwarded.
    named: Vec<HeaderName>,
    /// When the wait for the next frame began.
    since: Option<Instant>,
    timer: Option<Timer>,
}

/// Why a body ended before it was complete.
#[derive(Debug)]
pub(crate) enum BodyError {
    /// The sender's connection or stream failed.
    Exchange(ExchangeError),
    /// The idle timeout elapsed.
    Idle,
    /// The exchange took too long.
    Late,
    /// The body is larger than the limit.
    TooLarge,
    /// The client gets no response.
    Withheld,
}

impl BodyTimeouts {
    /// Returns the next deadline, given that the last progress was at `moved`.
    pub(crate) fn deadline(&self, moved: Instant) -> Instant {
        let idle = moved + self.idle;
        self.until.map_or(idle, |until| until.min(idle))
    }

    /// Counts a timed-out transfer, and returns the error for the total or the idle timeout.
    pub(crate) fn expire(&self) -> BodyError {
        let (cut, error) = if self.is_over() {
            (Cut::TotalTimeout, BodyError::Late)
        } else {
            (Cut::IdleTimeout, BodyError::Idle)
        };
        cuts::note(cut);
        error
    }

    pub(crate) fn is_over(&self) -> bool {
        self.until.is_some_and(|until| until <= Instant::now())
    }
}

impl BodyProgress {
    pub(crate) fn new(clock: Clock, begun: Instant) -> Rc<BodyProgress> {
        Rc::new(BodyProgress {
            clock,
            moved: Cell::new(begun),
            answered: Cell::new(begun),
            received: Cell::new(0),
            whole: Cell::new(false),
            ended: Cell::new(None),
            waiting: Cell::new(false),
            has_reader: Cell::new(false),
            failure: Cell::new(None),
            waker: Cell::new(None),
            may_pile_up: Cell::new(false),
            stall: UploadStall::default(),
        })
    }

    /// The number of request body bytes that were forwarded.
    pub(crate) fn received(&self) -> u64 {
        self.received.get()
    }

    /// When a frame of the request body was last handed to a connection.
    pub(crate) fn moved(&self) -> Instant {
        self.moved.get()
    }

    /// Whether the whole request body was forwarded or discarded.
    pub(crate) fn is_complete(&self) -> bool {
        self.whole.get()
    }

    /// Wakes this task when the body is complete, or when `waits_for_client` changes.
    pub(crate) fn wake_on_change(&self, cx: &Context<'_>) {
        self.waker.set(Some(cx.waker().clone()));
    }

    /// Returns `Ready` if the request has to end, because its body waits for the target while the
    /// node is short of memory.
    ///
    /// Call this whenever the exchange waits. Set `elsewhere` if another task sends the body.
    #[inline]
    pub(crate) fn poll_evicted(&self, elsewhere: bool, cx: &mut Context<'_>) -> Poll<()> {
        if !self.may_pile_up.get() || self.is_complete() {
            return Poll::Pending;
        }

        if elsewhere {
            self.wake_on_change(cx);
        }
        if self.waits_for_client() {
            return Poll::Pending;
        }

        if self.failure() != Some(RequestFailure::Overloaded) {
            ready!(self.stall.poll(cx));
            self.failure.set(Some(RequestFailure::Overloaded));
        }
        Poll::Ready(())
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Records that the rest of the body was read and discarded.
    pub(crate) fn set_discarded(&self) {
        self.whole.set(true);
    }

    /// When the body was complete; `None` for a request without a body.
    pub(crate) fn ended(&self) -> Option<Moment> {
        self.ended.get()
    }

    /// Whether the request body is waiting for the client's next frame.
    pub(crate) fn waits_for_client(&self) -> bool {
        self.waiting.get()
    }

    /// Why the body ended before it was complete.
    pub(crate) fn failure(&self) -> Option<RequestFailure> {
        self.failure.get()
    }
}

impl RequestBody {
    /// Wraps a client's body. Trailers with the names in `named` are not forwarded. Fails
    /// immediately if the announced length exceeds `room`.
    pub(crate) fn new(
        body: ClientBody,
        named: Vec<HeaderName>,
        timeouts: BodyTimeouts,
        room: u64,
        progress: Rc<BodyProgress>,
    ) -> Result<RequestBody, RequestFailure> {
        if body.size_hint().lower() > room {
            return Err(RequestFailure::TooLarge);
        }

        let empty = body.is_end_stream();
        progress.whole.set(empty);
        let source = if empty {
            RequestBodySource::Empty
        } else {
            progress.may_pile_up.set(body.size_hint().lower() > LARGE_BODY_BYTES);
            let watch = BodyWatch::new(timeouts, named);
            RequestBodySource::Client(Box::new(ClientSource {
                body,
                watch,
                progress: progress.clone(),
                copies: Vec::new(),
            }))
        };

        Ok(RequestBody { replay: None, source, room, progress })
    }

    /// An empty body, for a retry of a request that had none.
    pub(crate) fn empty(progress: &Rc<BodyProgress>) -> RequestBody {
        progress.whole.set(true);
        RequestBody::of(RequestBodySource::Empty, progress)
    }

    /// Creates the body of a request that the proxy itself makes.
    pub(crate) fn own(bytes: Bytes, progress: &Rc<BodyProgress>) -> RequestBody {
        RequestBody::of(RequestBodySource::Own(Some(bytes)), progress)
    }

    fn of(source: RequestBodySource, progress: &Rc<BodyProgress>) -> RequestBody {
        RequestBody { replay: None, source, room: 0, progress: progress.clone() }
    }

    /// Rewinds the body for a retry. `sent` is the part that was already sent.
    pub(crate) fn repeated(mut self, mut sent: Replay) -> RequestBody {
        self.progress.has_reader.set(false);
        if let Some(unsent) = self.replay.take() {
            sent.append(*unsent);
        }
        if sent.is_complete() {
            self.source = RequestBodySource::Empty;
        }
        RequestBody { replay: Some(Box::new(sent)), ..self }
    }

    /// Returns a copy of the body if it was received completely and has not been sent yet.
    pub(crate) fn copy(&self) -> Option<Replay> {
        let whole = self.replay.as_ref().filter(|replay| replay.is_complete());
        whole.map(|replay| Replay::clone(replay))
    }

    /// Creates a body from the result of `copy`, to send it again.
    pub(crate) fn again(copy: Replay, progress: &Rc<BodyProgress>) -> RequestBody {
        progress.has_reader.set(false);
        RequestBody { replay: Some(Box::new(copy)), ..RequestBody::empty(progress) }
    }

    /// Adds every frame that is read from the client to `copies`.
    pub(crate) fn copy_to(&mut self, copies: Vec<BodyCopy>) {
        if let RequestBodySource::Client(received) = &mut self.source {
            received.copies = copies;
        }
    }

    /// Whether the rest of the body can be spliced: it comes from the client, and no copy is being
    /// made.
    pub(crate) fn may_be_spliced(&self) -> bool {
        matches!(&self.source, RequestBodySource::Client(received) if received.copies.is_empty())
    }

    pub(crate) fn progress(&self) -> &Rc<BodyProgress> {
        &self.progress
    }
}

impl Drop for ClientSource {
    fn drop(&mut self) {
        self.progress.may_pile_up.set(false);
        self.progress.stall.clear();
    }
}

impl BodyWatch {
    pub(crate) fn new(timeouts: BodyTimeouts, named: Vec<HeaderName>) -> BodyWatch {
        BodyWatch { timeouts, named, since: None, timer: None }
    }

    /// Applies the deadlines and the trailer filter to the result of polling a body.
    ///
    /// `elsewhere` is the time of the last progress in the other direction. An exchange is not idle
    /// while either body moves.
    pub(crate) fn check_frame(
        &mut self,
        polled: Poll<Option<Result<Frame<Bytes>, ExchangeError>>>,
        elsewhere: &Cell<Instant>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match polled {
            Poll::Ready(frame) => {
                if self.timeouts.is_over() && !matches!(frame, None | Some(Err(_))) {
                    return Poll::Ready(Some(Err(self.timeouts.expire())));
                }

                self.since = None;
                let passable = |frame| filter_trailers(frame, &self.named);
                Poll::Ready(frame.map(|frame| frame.map(passable).map_err(BodyError::Exchange)))
            }
            Poll::Pending => {
                let since = *self.since.get_or_insert_with(Instant::now);
                let timeouts = self.timeouts;
                let deadline = || timeouts.deadline(since.max(elsewhere.get()));
                let timer = self.timer.get_or_insert_with(|| Timer::new(deadline()));
                ready!(timer.poll_passed(deadline, cx));

                Poll::Ready(Some(Err(timeouts.expire())))
            }
        }
    }
}

/// Removes from trailers the fields that are allowed only in a head.
fn filter_trailers(mut frame: Frame<Bytes>, named: &[HeaderName]) -> Frame<Bytes> {
    if let Some(trailers) = frame.trailers_mut() {
        headers::for_trailers(trailers, named);
    }
    frame
}

/// Whether this poll result ends the body. Trailers do, because hyper's HTTP/1.1 server does not
/// poll a body after them.
pub(crate) fn ends<E>(frame: &Option<Result<Frame<Bytes>, E>>) -> bool {
    frame.as_ref().is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers))
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        body.progress.has_reader.set(true);
        if body.progress.stall.clear() {
            body.progress.wake();
        }

        // Send the buffered part first.
        if let Some(replay) = &mut body.replay {
            if let Some(frame) = replay.next() {
                body.progress.moved.set(Instant::now());
                return Poll::Ready(Some(Ok(frame)));
            }
            body.replay = None;
        }

        let ClientSource { body: received, watch, copies, .. } = match &mut body.source {
            RequestBodySource::Empty => return Poll::Ready(None),
            RequestBodySource::Own(bytes) => {
                body.progress.whole.set(true);
                return Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))));
            }
            RequestBodySource::Client(client) => &mut **client,
        };

        // Poll the client, and tell the task that awaits the response which side is waiting.
        let progress = &body.progress;
        let polled = Pin::new(&mut *received).poll_frame(cx);
        let polled = watch.check_frame(polled, &progress.answered, cx);
        let was_waiting = progress.waiting.replace(polled.is_pending());
        if was_waiting != polled.is_pending() {
            progress.wake();
        }

        let mut frame = ready!(polled);
        if !progress.may_pile_up.get() {
            progress.may_pile_up.set(true);
            progress.wake();
        }

        // Charge the frame's data against the size limit.
        let length = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        let length = length.map_or(0, |data| data.len() as u64);
        match body.room.checked_sub(length) {
            Some(room) => {
                body.room = room;
                progress.received.set(progress.received.get() + length);
            }
            None => frame = Some(Err(BodyError::TooLarge)),
        }
        progress.moved.set(Instant::now());

        // Record why the body has failed.
        if let Some(Err(error)) = &frame {
            progress.failure.set(Some(match error {
                BodyError::Idle | BodyError::Late => RequestFailure::SlowRequest,
                BodyError::TooLarge => RequestFailure::TooLarge,
                _ => RequestFailure::BadRequest("the request body is incomplete"),
            }));
        }

        // Copy the frame for mirrors.
        let broken = matches!(frame, Some(Err(_)));
        if !copies.is_empty()
            && let Some(frame) = &frame
        {
            *copies = copies.drain(..).filter_map(|copy| copy.add(frame.as_ref().ok()?)).collect();
        }

        // Record the end of a complete body.
        if !broken && (ends(&frame) || received.is_end_stream()) && !progress.is_complete() {
            progress.whole.set(true);
            progress.ended.set(Some(progress.clock.now()));
            for copy in copies.drain(..) {
                copy.complete();
            }
            progress.wake();
        }

        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        if self.replay.as_ref().is_some_and(|replay| !replay.is_empty()) {
            return false;
        }
        match &self.source {
            RequestBodySource::Empty => true,
            RequestBodySource::Client(client) => client.body.is_end_stream(),
            RequestBodySource::Own(bytes) => bytes.is_none(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let rest = match &self.source {
            RequestBodySource::Empty => SizeHint::with_exact(0),
            RequestBodySource::Client(client) => client.body.size_hint(),
            RequestBodySource::Own(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
        };

        let Some(replay) = &self.replay else { return rest };
        let whole = replay.measured().zip(rest.exact()).map(|(sent, rest)| sent + rest);
        whole.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl std::fmt::Display for BodyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BodyError::Exchange(error) => write!(f, "the body is incomplete: {error:?}"),
            BodyError::Late => f.write_str("the request timed out"),
            BodyError::Withheld => f.write_str("the request was closed without a response"),
            BodyError::TooLarge => f.write_str("the body exceeds the size limit"),
            BodyError::Idle => f.write_str("idle timeout while reading the body"),
        }
    }
}

impl std::error::Error for BodyError {}
