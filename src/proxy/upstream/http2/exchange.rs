//! One request and its response over an HTTP/2 connection to a target.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::RecvStream;
use h2::client::ResponseFuture;
use http::header::{ACCEPT, CONTENT_LENGTH, HeaderMap};
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use tokio::task::spawn_local;

use super::connection::Multiplexed;
use super::received::ReceivedBody;
use super::upload::Http2Upload;
use crate::transport::bodies::body::{BodyTimeouts, RequestBody};
use crate::transport::buffers::Buffers;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::flow_control::streams::StreamWindow;
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::sharing::{Reservation, Usage};

/// A request and its response on one stream. Dropping the exchange cancels the rest of the request.
pub(crate) struct Http2Exchange {
    pub(crate) connection: Rc<Multiplexed>,
    awaited: Option<PendingResponse>,
    /// The head of an empty response, held back until its stream ends.
    head: Option<Response<HeaderPresence>>,
    /// The request's body, if nothing of it was sent.
    unsent: Option<RequestBody>,
    body: Option<ReceivedBody>,
    /// The last data of the response body, held back like `trailers` until the stream ends.
    last: Option<Bytes>,
    trailers: Option<HeaderMap>,
    /// The upload of the request body, if the request has one.
    upload: Option<Rc<Http2Upload>>,
    /// The connection's read count when this exchange began.
    reads_before: u64,
    /// The connection's count of abandoned requests when this exchange began.
    abandoned_before: u64,
    is_repeatable: bool,
    is_given_up: bool,
    /// The right to the connection, if no other exchange may use it.
    reservation: Option<Reservation>,
}

/// A request that h2 has accepted and that is waiting for its response head.
struct PendingResponse {
    response: ResponseFuture,
    window: Box<StreamWindow>,
    is_head: bool,
    /// The request's empty body, kept for a retry in case the request is never written.
    empty_body: Option<RequestBody>,
}

impl Http2Exchange {
    pub(crate) fn begin(connection: Rc<Multiplexed>) -> Http2Exchange {
        connection.exchanges.set(connection.exchanges.get() + 1);
        connection.counted.take();

        let reads_before = connection.settings.reads();
        Http2Exchange {
            abandoned_before: connection.liveness.abandoned(),
            is_repeatable: false,
            is_given_up: false,
            connection,
            awaited: None,
            head: None,
            unsent: None,
            body: None,
            last: None,
            trailers: None,
            upload: None,
            reads_before,
            reservation: None,
        }
    }

    /// Keeps other exchanges off the connection. It must not have any.
    pub(crate) fn reserve(&mut self, reservation: Reservation) {
        self.connection.usage.set(reservation.usage);
        self.reservation = Some(reservation);
    }

    /// Marks the request's head as one that the target may reject by closing the connection.
    /// Returns false if other exchanges can use the connection.
    pub(crate) fn begin_head_trial(&mut self) -> bool {
        if self.reservation.is_some() {
            self.connection.usage.set(Usage::HeadTrial);
        }
        self.reservation.is_some()
    }

    /// Shares the connection again, unless it was reserved for another reason than the head.
    pub(crate) fn end_head_trial(&mut self) {
        self.reservation.take_if(|reservation| reservation.usage == Usage::HeadTrial);
        self.connection.usage.set(self.reservation.as_ref().map_or(Usage::Shared, |it| it.usage));
    }

    /// Sends the request. Must be called only once per exchange. With `buffers`, a large body can be
    /// sent again if it crosses a GOAWAY.
    pub(crate) fn send(&mut self, request: Request<RequestBody>, buffers: Option<&Arc<Buffers>>) {
        let (mut head, body) = request.into_parts();
        if let Some(length) = body.size_hint().exact()
            && (length > 0 || expects_content(&head.method))
        {
            head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
        }

        let is_head = head.method == Method::HEAD;
        let has_body = !body.is_end_stream();
        let wants_events = head.headers.get(ACCEPT).is_some_and(|it| it == "text/event-stream");

        // Hand the head to h2.
        let Multiplexed { sender, driver, flow_control, .. } = &*self.connection;
        driver.prepare_request(has_body);
        // Send through a temporary clone. A `SendRequest` that is kept would prevent its last
        // stream from being cancelled.
        let Ok((response, stream)) =
            sender.clone().send_request(Request::from_parts(head, ()), !has_body)
        else {
            self.unsent = Some(body);
            return;
        };

        // Open the response's window in advance, except for an event stream.
        let window =
            Box::new(StreamWindow::of_response(flow_control, response.stream_id().as_u32()));
        if !wants_events {
            window.open_on_guess();
        }

        // Start the upload, or keep an empty body for a retry.
        let awaited =
            self.awaited.insert(PendingResponse { response, window, is_head, empty_body: None });
        if has_body {
            self.upload = Some(Http2Upload::begin(body, stream, &self.connection, buffers));
        } else {
            awaited.empty_body = Some(body);
        }

        // A write fails early if its relay has been silent since it began, so a relay that has
        // received it must say something.
        if self.connection.remote.is_relay && !self.is_repeatable {
            self.connection.driver.request_acknowledgement();
        }
    }

    /// Waits for the response head.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        if let Some(awaited) = &mut self.awaited {
            let result = ready!(Pin::new(&mut awaited.response).poll(cx));
            let awaited = self.awaited.take().expect("the response was just polled");
            self.set_expendable(false, false);

            let head = match result {
                Ok(response) => self.begin_response(response, awaited)?,
                Err(error) => {
                    self.keep_if_unsent(awaited);
                    return Poll::Ready(Err(self.explain(error.into())));
                }
            };

            if !self.lacks_end() {
                return Poll::Ready(Ok(head));
            }
            self.head = Some(head);
        }

        ready!(self.poll_end(cx))?;
        Poll::Ready(self.head.take().ok_or(ExchangeError::Ended))
    }

    /// Separates the head of the response from its body, which `poll_frame` then yields.
    fn begin_response(
        &mut self,
        response: Response<RecvStream>,
        awaited: PendingResponse,
    ) -> Result<Response<HeaderPresence>, ExchangeError> {
        self.connection.liveness.answered(self.abandoned_before);
        let (mut parts, stream) = response.into_parts();

        // Free the copy of the sent body, unless a retry may follow. That is possible after an
        // error status or a response without a body, such as a relay's failure report.
        if let Some(upload) = &self.upload
            && parts.status.as_u16() < 400
            && !stream.is_end_stream()
        {
            upload.forget_sent();
        }

        headers::trim_values(&mut parts.headers);
        let presence = HeaderPresence::of(&parts.headers);
        // TE is only allowed in requests (RFC 9113, section 8.2.2).
        if presence.te {
            return Err(ExchangeError::Message);
        }

        // Size the window for the body, and begin to receive it.
        let length =
            if awaited.is_head { Some(0) } else { headers::content_length(&parts.headers) };
        if let Some(length) = length {
            awaited.window.open_for_length(length);
        }
        let stream = StreamReceiver::with_window(stream, Some(awaited.window));
        self.body = Some(ReceivedBody::new(stream, length, &self.connection.bulk));
        Ok(Response::from_parts(parts, presence))
    }

    /// Saves a failed request's body for `take_unsent`, if the connection ended before the request
    /// head was written.
    fn keep_if_unsent(&mut self, awaited: PendingResponse) {
        let stream = awaited.response.stream_id().as_u32();
        if self.connection.driver.has_ended()
            && !self.connection.streams.borrow().was_opened(stream)
        {
            self.unsent = awaited.empty_body.or_else(|| self.take_body(true));
        }
    }

    /// Names the cause of a lost connection. h2 reports a GOAWAY only to the streams above it.
    #[cold]
    fn explain(&self, error: ExchangeError) -> ExchangeError {
        let is_lost = error.ends_connection() && !error.is_refusal();
        if is_lost && self.connection.streams.borrow().is_overused() {
            ExchangeError::Overused
        } else {
            error
        }
    }

    /// Returns the request's body if nothing of the request was sent.
    pub(crate) fn take_unsent(&mut self) -> Option<RequestBody> {
        self.unsent.take()
    }

    /// Whether the failed request is known to be unprocessed, because the target refused its stream
    /// or is closing the connection (RFC 9113, sections 6.8 and 8.7).
    pub(crate) fn is_refused(&self, broken: &ExchangeError) -> bool {
        let unsent = || self.unsent.is_some() && self.connection.streams.borrow().is_going_away();
        broken.is_refusal() || unsent()
    }

    /// Recovers the complete body of a failed request. Returns `None` if there was no body, or if
    /// the sent part was too large to keep. More is kept if the peer has declared that it `is_unread`,
    /// by a GOAWAY or in the report of a relay.
    pub(crate) fn take_body(&mut self, is_unread: bool) -> Option<RequestBody> {
        self.upload.take()?.take_back(is_unread)
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        if self.last.is_none() {
            if let Some(trailers) = self.trailers.take() {
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }

            let Some(body) = &mut self.body else { return Poll::Ready(None) };
            let frame = match ready!(body.poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return Poll::Ready(Some(Err(self.explain(error)))),
                None => return Poll::Ready(None),
            };
            match frame.into_data() {
                Ok(data) => self.last = Some(data),
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }

        if let Err(broken) = ready!(self.poll_end(cx)) {
            return Poll::Ready(Some(Err(broken)));
        }
        Poll::Ready(self.last.take().map(|data| Ok(Frame::data(data))))
    }

    /// Whether all announced bytes of the response were received, but not the end of its stream.
    fn lacks_end(&self) -> bool {
        let lacks =
            |body: &ReceivedBody| body.size_hint().exact() == Some(0) && !body.is_end_stream();
        self.body.as_ref().is_some_and(lacks)
    }

    /// Waits for the end of a stream whose announced bytes have all arrived.
    ///
    /// The next frame may still make the response malformed. A malformed response must not be
    /// forwarded completely (RFC 9113, section 8.1.1).
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ExchangeError>> {
        while self.lacks_end()
            && let Some(body) = &mut self.body
        {
            match ready!(body.poll_frame(cx)) {
                Some(Err(broken)) if broken.is_malformed() || broken.is_reset() => {
                    return Poll::Ready(Err(broken));
                }
                // Ignore the end of the connection, which h2 reports as an error, because the
                // response is complete.
                Some(Err(_)) => self.body = None,
                Some(Ok(frame)) => self.trailers = frame.into_trailers().ok(),
                None => self.body = None,
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::default(), ReceivedBody::size_hint)
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        let nothing_kept = self.last.is_none() && self.trailers.is_none();
        nothing_kept && self.body.as_ref().is_none_or(ReceivedBody::is_end_stream)
    }

    /// Whether the whole request was handed to h2.
    pub(crate) fn is_sent(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| !upload.is_in_progress())
    }

    /// Whether nothing was received over the connection since this exchange began.
    pub(crate) fn is_silent(&self) -> bool {
        self.connection.settings.reads() == self.reads_before
    }

    /// Whether the request was written to a target that has shown that it speaks HTTP/2.
    pub(crate) fn has_reached_server(&self) -> bool {
        self.unsent.is_none() && self.connection.settings.reads() > 0
    }

    /// Whether the connection has ended without a GOAWAY, as it does when the target crashes.
    pub(crate) fn has_ended_abruptly(&self) -> bool {
        self.connection.driver.has_ended() && !self.connection.streams.borrow().is_going_away()
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.connection.flow_control.round_trip()
    }

    /// Whether the response to a PING on this connection is overdue.
    pub(crate) fn misses_ping(&self) -> bool {
        self.connection.liveness.misses_ping()
    }

    /// Whether a broken connection, rather than a slow target, explains the missing response.
    pub(crate) fn is_stuck(&self) -> bool {
        self.misses_ping() || self.is_silent() && self.connection.liveness.misses_acknowledgement()
    }

    /// Sets whether the request would be retried if the connection ended before its response.
    pub(crate) fn set_repeatable(&mut self, is_repeatable: bool) {
        self.set_expendable(is_repeatable, self.is_given_up);
    }

    /// Sets whether the request has been given up, and only awaits a connection reset that prevents
    /// its late delivery.
    pub(crate) fn set_given_up(&mut self, is_given_up: bool) {
        self.set_expendable(self.is_repeatable, is_given_up);
    }

    fn set_expendable(&mut self, is_repeatable: bool, is_given_up: bool) {
        let before = usize::from(self.is_repeatable || self.is_given_up);
        let after = usize::from(is_repeatable || is_given_up);
        self.connection.expendable.update(|count| count + after - before);
        self.is_repeatable = is_repeatable;
        self.is_given_up = is_given_up;
    }

    /// Resets a stuck connection, so that the request cannot arrive late. Returns false instead if
    /// the reset would break a request that cannot be retried.
    pub(crate) fn recall(&self) -> bool {
        let Multiplexed { liveness, expendable, exchanges, .. } = &*self.connection;
        if !self.misses_ping() && !liveness.misses_acknowledgement() {
            return true;
        }

        if expendable.get() < exchanges.get() {
            return false;
        }
        liveness.reset();
        true
    }

    /// Excludes the connection from new exchanges.
    pub(crate) fn spoil(&self) {
        self.connection.spoilt.set(true);
        // Wake the requests that wait to learn the stream limit, so that they move to another
        // connection.
        self.connection.settings.close();
    }

    /// Finishes sending the request after a complete response, and then drops the guard `counted`.
    /// A timeout resets only this stream.
    pub(crate) fn finish_in_background(
        self,
        timeouts: BodyTimeouts,
        counted: impl Sized + 'static,
    ) {
        spawn_local(async move {
            if let Some(upload) = &self.upload {
                upload.sent(timeouts).await;
            }
            drop((self, counted));
        });
    }
}

impl Drop for Http2Exchange {
    fn drop(&mut self) {
        // Retire an exclusive connection after a failed or cancelled stream. The target may still
        // close it because of that stream, or count the stream towards a limit.
        if self.reservation.is_some() {
            if self.body.is_some() && self.is_end_stream() && self.is_sent() {
                self.connection.usage.set(Usage::Shared);
            } else {
                self.spoil();
            }
        }

        if let Some(upload) = &self.upload {
            upload.cancel();
        }

        self.connection.exchanges.set(self.connection.exchanges.get() - 1);
        self.connection.idle_since.set(Instant::now());
        self.set_expendable(false, false);
        if self.awaited.is_some() {
            self.connection.liveness.abandon();
        }

        if self.connection.exchanges.get() == 0 {
            if self.connection.spoilt.get() {
                self.connection.liveness.retire();
            }
            self.connection.counted.replace(self.connection.budget.as_ref().map(IdleBudget::guard));
        }
    }
}

/// Whether a request with this method announces even an empty body (RFC 9110, section 8.6).
fn expects_content(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::DELETE | Method::CONNECT)
}
