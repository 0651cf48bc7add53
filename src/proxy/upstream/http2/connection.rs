//! An HTTP/2 connection to a target, and the exchanges that it carries concurrently.
//!
//! hyper and h2 handle frames and streams. This module limits the streams before the target's limit
//! is known, and drops the body of a request that the target does not read, which hyper would keep
//! for as long as the connection exists. The windows of responses are those of `flow_control`.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::HeaderMap;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http2};
use hyper::rt::{Read, Write};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::{AbortHandle, spawn_local};
use tradewind_routing::evidence::MAX_SILENCE;

use super::liveness::Liveness;
use super::observed::Observed;
use super::received::Received;
use super::resettable::Resettable;
use super::settings::PeerSettings;
use super::streams::Streams;
use super::upload::{Outgoing, Tasks, Upload};
use crate::transport::body::{BodyTimeouts, RequestBody};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::Failure;
use crate::transport::flow_control::io::FlowControlled;
use crate::transport::flow_control::streams::{
    CONNECTION_WINDOW, FlowControl, H2_STREAM_WINDOW, MAX_STREAMS, StreamWindow,
};
use crate::transport::flow_control::wear::REMEMBERED_RESETS;
use crate::transport::header_presence::HeaderPresence;
use crate::transport::headers;
use crate::transport::headers::RESPONSE_HEAD_BYTES;
use crate::upstream::idle_budget::{IdleBudget, IdleGuard};
use crate::upstream::remote::Remote;
use crate::upstream::silence::Watched;
use crate::upstream::stream::Stream;

/// An HTTP/2 connection.
pub(crate) struct Multiplexed {
    sender: http2::SendRequest<Outgoing>,
    tasks: Tasks,
    settings: Rc<PeerSettings>,
    streams: Rc<RefCell<Streams>>,
    flow_control: Rc<FlowControl>,
    liveness: Rc<Liveness>,
    /// The task that runs `Liveness::watch`.
    watching: AbortHandle,
    exchanges: Rc<Cell<usize>>,
    /// How many of the exchanges are repeatable or given up, and so lose nothing by a reset.
    expendable: Cell<usize>,
    opened: Instant,
    /// When the last exchange ended.
    idle_since: Cell<Instant>,
    /// The budget that counts the connection while it is idle, if there is one.
    budget: Option<Rc<IdleBudget>>,
    counted: RefCell<Option<IdleGuard>>,
    /// Whether the connection must not be reused.
    spoilt: Cell<bool>,
    pub(crate) remote: Remote,
}

/// One exchange. When it is dropped the rest of its request is cancelled.
pub(crate) struct Exchange {
    pub(crate) connection: Rc<Multiplexed>,
    response: Option<Pin<Box<ResponseFuture>>>,
    /// The response head, while the end of an empty body is awaited.
    head: Option<Response<HeaderPresence>>,
    /// The request's body, if nothing of it was sent.
    unsent: Option<RequestBody>,
    body: Option<Received>,
    window: Rc<StreamWindow>,
    /// The last piece of the response's body, and the trailers behind it, while the end is awaited.
    last: Option<Bytes>,
    trailers: Option<HeaderMap>,
    /// `None` where the request has no body.
    upload: Option<Rc<Upload>>,
    /// Reads from the connection before this exchange.
    reads_before: u64,
    /// Requests that were abandoned on the connection before this exchange.
    abandoned_before: u64,
    is_repeatable: bool,
    is_given_up: bool,
}

/// The response to a request.
type ResponseFuture =
    dyn Future<Output = Result<Response<Incoming>, TrySendError<Request<Outgoing>>>>;

impl Multiplexed {
    /// Begins HTTP/2 with a target that is known to speak it.
    pub(crate) async fn open(
        stream: Box<dyn Stream>,
        remote: Remote,
    ) -> Result<Multiplexed, Failure> {
        let ping_interval = if remote.is_relay { RELAY_PING_INTERVAL } else { PING_INTERVAL };
        let (settings, tasks) = (Rc::<PeerSettings>::default(), Tasks::default());
        let streams = Rc::<RefCell<Streams>>::default();
        let flow_control = FlowControl::new();
        let exchanges = Rc::<Cell<usize>>::default();
        let (stream, socket) =
            Resettable::new(Box::new(Watched::new(stream, remote.watch.clone())));
        let liveness = Liveness::new(socket, flow_control.clone(), &remote, exchanges.clone());
        let stream = FlowControlled::to_server(stream, flow_control.clone());
        let stream = Observed::new(stream, settings.clone(), streams.clone(), liveness.clone());
        let (sender, connection) = http2::Builder::new(tasks.clone())
            .timer(TokioTimer::new())
            .initial_stream_window_size(H2_STREAM_WINDOW)
            .initial_max_send_streams(NO_LIMIT)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(RESPONSE_HEAD_BYTES as u32)
            .max_send_buf_size(SEND_BUFFER)
            .max_local_error_reset_streams(flow_control.wear.max_errors)
            .max_concurrent_reset_streams(REMEMBERED_RESETS.0)
            .reset_stream_duration(REMEMBERED_RESETS.1)
            .keep_alive_interval(ping_interval)
            // The watcher ends a silent connection before that.
            .keep_alive_timeout(2 * MAX_SILENCE)
            .handshake(TokioIo::new(tasks.cork(stream)))
            .await
            .map_err(|_| Failure::ConnectRefused)?;
        let driven = drive(connection, settings.clone());
        let (task, in_progress) = (tasks.connection(), exchanges.clone());
        spawn_local(async move {
            driven.await;
            if let Some(task) = task {
                end_when_unused(task, &in_progress).await;
            }
        });
        let opened = Instant::now();
        let (idle_since, spoilt) = (Cell::new(opened), Cell::new(false));
        Ok(Multiplexed {
            sender,
            tasks,
            settings,
            streams,
            flow_control,
            watching: spawn_local(liveness.clone().watch()).abort_handle(),
            liveness,
            exchanges,
            expendable: Cell::new(0),
            opened,
            idle_since,
            budget: None,
            counted: RefCell::default(),
            spoilt,
            remote,
        })
    }

    /// Whether the connection may carry another exchange at some time.
    pub(crate) fn is_good(&self) -> bool {
        let streams = self.streams.borrow();
        streams.unsent_since().is_none_or(|since| since.elapsed() < UNSENT_MAX)
            && !streams.is_going_away()
            && !self.spoilt.get()
            && !self.flow_control.wear.is_worn()
            && !self.remote.is_outdated()
            && self.liveness.is_usable()
            && self.sender.is_ready()
    }

    /// Whether the connection may carry another exchange now. Before the target's limit is known it
    /// carries one: h2 would queue more, and send them even after a GOAWAY.
    pub(crate) fn has_capacity(&self) -> bool {
        self.is_good() && self.exchanges.get() < self.max_streams().unwrap_or(1)
    }

    /// The target's limit of concurrent streams; `None` before its settings have arrived.
    pub(crate) fn max_streams(&self) -> Option<usize> {
        self.settings.max_streams()
    }

    /// Returns once the limit is known or the connection is closed.
    pub(crate) async fn settled(&self) {
        poll_fn(|cx| self.settings.poll(cx)).await;
    }

    /// The time since the connection was opened.
    pub(crate) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    /// Counts the connection in this budget whenever its last exchange has ended.
    pub(in crate::upstream) fn count_in(&mut self, budget: Rc<IdleBudget>) {
        self.budget = Some(budget);
    }

    /// Whether a budget counts the connection now.
    pub(in crate::upstream) fn counts_as_idle(&self) -> bool {
        self.counted.borrow().is_some()
    }

    /// For how long the connection has carried no exchange.
    pub(crate) fn idle(&self) -> Duration {
        if self.exchanges.get() > 0 { Duration::ZERO } else { self.idle_since.get().elapsed() }
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        self.watching.abort();
        self.liveness.retire();
    }
}

impl Exchange {
    /// Begins an exchange over this connection.
    pub(crate) fn begin(connection: Rc<Multiplexed>) -> Exchange {
        connection.exchanges.set(connection.exchanges.get() + 1);
        connection.counted.take();
        let reads_before = connection.settings.reads();
        let window = Rc::new(StreamWindow::of_response(&connection.flow_control));
        Exchange {
            abandoned_before: connection.liveness.abandoned(),
            is_repeatable: false,
            is_given_up: false,
            connection,
            response: None,
            head: None,
            unsent: None,
            body: None,
            window,
            last: None,
            trailers: None,
            upload: None,
            reads_before,
        }
    }

    /// Sends the request; an exchange has only one.
    pub(crate) fn ask(&mut self, request: Request<RequestBody>) {
        let (head, body) = request.into_parts();
        let (body, upload) = Outgoing::of(body, &self.connection.tasks, self.window.clone());
        self.upload = upload;
        let mut sender = self.connection.sender.clone();
        self.response = Some(Box::pin(sender.try_send_request(Request::from_parts(head, body))));
    }

    /// Waits for the response head.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        if let Some(response) = &mut self.response {
            let result = ready!(response.as_mut().poll(cx));
            self.response = None;
            self.set_expendable(false, false);
            let response = match result {
                Ok(response) => response,
                Err(mut error) => {
                    let unsent = error.take_message();
                    self.unsent = unsent.and_then(|request| request.into_body().into_unsent());
                    return Poll::Ready(Err(ExchangeError::Hyper(error.into_error())));
                }
            };
            self.connection.liveness.answered(self.abandoned_before);
            // After an error, or the failure that a relay reports, the request may be sent again.
            let is_error = || response.status().as_u16() >= 400 || response.body().is_end_stream();
            if let Some(upload) = self.upload.as_ref().filter(|_| !is_error()) {
                upload.forget_sent();
            }
            let (mut parts, body) = response.into_parts();
            headers::trim_values(&mut parts.headers);
            let presence = HeaderPresence::of(&parts.headers);
            // TE is only allowed in requests (RFC 9113, section 8.2.2).
            if presence.te {
                return Poll::Ready(Err(ExchangeError::Message));
            }
            self.body = Some(Received(self.window.backlog(body)));
            let head = Response::from_parts(parts, presence);
            if !self.lacks_end() {
                return Poll::Ready(Ok(head));
            }
            self.head = Some(head);
        }
        ready!(self.poll_end(cx))?;
        Poll::Ready(self.head.take().ok_or(ExchangeError::Ended))
    }

    /// Returns the request's body if nothing of the request was sent.
    pub(crate) fn take_unsent(&mut self) -> Option<RequestBody> {
        self.unsent.take()
    }

    /// Whether a request that failed with this error was not processed: the target has refused it,
    /// or closes the connection (RFC 9113, sections 6.8 and 8.7).
    pub(crate) fn is_refused(&self, broken: &ExchangeError) -> bool {
        let unsent = || self.unsent.is_some() && self.connection.streams.borrow().is_going_away();
        broken.is_refusal() || unsent()
    }

    /// Returns the complete body of a request that has failed; `None` where it had none, or its sent
    /// part was too large to be kept.
    pub(crate) fn take_body(&mut self) -> Option<RequestBody> {
        self.upload.take()?.take_back()
    }

    /// The next frame of the response's body.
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
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(data) => {
                    self.window.consumed(data.len());
                    self.last = Some(data);
                }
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
        let lacks = |body: &Received| body.size_hint().exact() == Some(0) && !body.is_end_stream();
        self.body.as_ref().is_some_and(lacks)
    }

    /// Waits for the end of such a stream. The next frame may still make the response malformed,
    /// which must not be forwarded completely then (RFC 9113, section 8.1.1).
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ExchangeError>> {
        while self.lacks_end()
            && let Some(body) = &mut self.body
        {
            match ready!(body.poll_frame(cx)) {
                Some(Err(broken)) if broken.is_malformed() || broken.is_reset() => {
                    return Poll::Ready(Err(broken));
                }
                // The connection has ended after the complete response, which h2 reports as an
                // error.
                Some(Err(_)) => self.body = None,
                Some(Ok(frame)) => self.trailers = frame.into_trailers().ok(),
                None => self.body = None,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// The size of the rest of the response's body.
    pub(crate) fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::default(), Received::size_hint)
    }

    /// Whether the response's body is complete.
    pub(crate) fn is_end_stream(&self) -> bool {
        let nothing_kept = self.last.is_none() && self.trailers.is_none();
        nothing_kept && self.body.as_ref().is_none_or(Received::is_end_stream)
    }

    /// Whether the whole request was handed to h2.
    pub(crate) fn is_sent(&self) -> bool {
        self.upload.as_ref().is_none_or(|upload| !upload.is_in_progress())
    }

    /// Whether nothing was received over the connection since this exchange began.
    pub(crate) fn is_silent(&self) -> bool {
        self.connection.settings.reads() == self.reads_before
    }

    /// Whether the connection owes the answer to a PING.
    pub(crate) fn misses_ping(&self) -> bool {
        self.connection.liveness.misses_ping()
    }

    /// Whether the connection is the reason why there is no response.
    pub(crate) fn is_stuck(&self) -> bool {
        self.misses_ping() || self.is_silent() && self.connection.liveness.misses_acknowledgement()
    }

    /// Says whether the request would be repeated if the connection ended before its response.
    pub(crate) fn set_repeatable(&mut self, is_repeatable: bool) {
        self.set_expendable(is_repeatable, self.is_given_up);
    }

    /// Says whether the request only waits for a reset, which keeps it from arriving late.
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

    /// See `Lease::recall`.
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
        // Requests that wait for its limit use another connection.
        self.connection.settings.close();
    }

    /// Sends the rest of the request after a complete response, and drops `counted` then. If this
    /// times out only this stream is reset.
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

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some(upload) = &self.upload {
            upload.cancel();
        }
        self.connection.exchanges.set(self.connection.exchanges.get() - 1);
        self.connection.idle_since.set(Instant::now());
        self.set_expendable(false, false);
        if self.response.is_some() {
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

/// Drives a connection, and records the target's limit of streams.
async fn drive<T>(connection: http2::Connection<T, Outgoing, Tasks>, settings: Rc<PeerSettings>)
where
    T: Read + Write + Unpin + 'static,
{
    let mut connection = pin!(connection);
    let driven = poll_fn(|cx| {
        let polled = connection.as_mut().poll(cx);
        match connection.current_max_send_streams() {
            NO_LIMIT => drop(settings.poll(cx)),
            limit => settings.set_max_streams(limit.min(STREAMS_MAX as usize)),
        }
        polled
    });
    // The exchanges get the error.
    let _ = driven.await;
    settings.close();
}

/// Ends a connection that is not used any more: a target that reads nothing could keep it open for
/// ever. `exchanges` counts those in progress.
async fn end_when_unused(task: AbortHandle, exchanges: &Cell<usize>) {
    let mut unused = false;
    while !task.is_finished() {
        tokio::time::sleep(CLOSE_WAIT).await;
        if unused && exchanges.get() == 0 {
            task.abort();
        }
        unused = exchanges.get() == 0;
    }
}

/// Concurrent requests over one connection, if the target allows as many.
const STREAMS_MAX: u32 = 100;
const _: () = assert!(STREAMS_MAX <= MAX_STREAMS);
/// What h2 returns as the limit before the target's settings have arrived. No target can send this
/// value.
const NO_LIMIT: usize = usize::MAX - 1;
/// Bytes of a request's body that may wait in memory.
const SEND_BUFFER: usize = 64 << 10;
/// The interval of pings to a silent target with requests. By default gRPC servers
/// close a connection after three pings with intervals below five minutes
/// (GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS).
const PING_INTERVAL: Duration = Duration::from_secs(330);
/// The same for relays: a node that is gone is noticed while requests wait for it, and an early
/// PING tells a silent connection from a slow target.
const RELAY_PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long h2 may hold back the end of a request after the complete response. Then the connection
/// carries no new exchanges: the stream cannot be reset from here.
const UNSENT_MAX: Duration = Duration::from_secs(20);
/// How long an unused connection may at least take to send its last frames.
const CLOSE_WAIT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests;
