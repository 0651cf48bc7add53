//! A client's connection that speaks HTTP/1.1.
//!
//! hyper parses and writes HTTP. This module releases hyper's buffers while the connection is idle,
//! reads heads that hyper cannot read by itself, and closes the connection when the node drains. It
//! hands the connection on if it becomes a tunnel or turns out to speak HTTP/2.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::Request;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::downstream::client_stream::ClientStream;
use crate::downstream::drain::{DrainSignal, TrafficPhase};
use crate::downstream::gauge::GaugeGuard;
use crate::downstream::head_buffer::HeadReadError;
use crate::downstream::head_inspector::{HeadInspector, USUAL_FIELDS};
use crate::downstream::lingering::linger;
use crate::downstream::service::{ClientLiveness, ConnectionService};
use crate::downstream::waiting_request::WaitingRequest;
use crate::downstream::{head_buffer, head_inspector, http2};
use crate::exchange::body::tunnel::Tunnel;
use crate::transport::activity::ConnectionActivity;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::{MAX_FIELDS, REQUEST_HEAD_BYTES};
use crate::transport::outbox;
use crate::transport::reused_timer::Timer;
use crate::transport::splice::tunnel::TunnelEnd;

/// Serves requests until the connection ends. Switches to HTTP/2 if the client sends its preface.
///
/// The future is much of an idle connection's memory. An `async fn` would store each argument twice.
pub(crate) fn serve<T>(
    stream: T,
    service: ConnectionService,
    phase: watch::Receiver<TrafficPhase>,
) -> impl Future<Output = ()>
where
    T: TunnelEnd + 'static,
{
    let grace = service.pipeline.worker.bounds.hot_restart_grace;
    let mut drain = DrainSignal::with_hot_restart_grace(phase, grace);
    let mut check = Timer::new(first_check(&service));
    let mut stream = ClientStream::new(stream, service.client.activity.clone());
    let mut state = State { closing: false, fields_max: USUAL_FIELDS };

    async move {
        let finishing = loop {
            // Let hyper serve requests until it gives the stream back.
            let serving = async {
                let drain = Pin::new(&mut drain);
                serve_requests(stream, &service, drain, &mut check, &mut state)
                    .await
                    .flushed()
                    .await
            };

            // Assign to `stream`, because a second binding would enlarge this future.
            let is_idle;
            (stream, is_idle) = match Box::pin(serving).await {
                ConnectionStep::Idle(stream) => (stream, true),
                ConnectionStep::ReadHead(stream) => (stream, false),
                ConnectionStep::Close => return,
                last => break Box::pin(finish(last, service, drain.into_phase())),
            };

            // Wait for the next request, or buffer the head that hyper could not read.
            if is_idle {
                let end = wait_idle(&mut stream, &service, Pin::new(&mut drain), &mut check).await;
                match end {
                    IdleEnd::Request => {}
                    IdleEnd::ClosedByClient => return,
                    IdleEnd::Shutdown => return Box::pin(shut_down(&mut stream)).await,
                }
            } else if !Box::pin(read_head(&mut stream, &service, &mut state)).await {
                return;
            }

            check.reset(first_check(&service));
        };
        finishing.await;
    }
}

/// When the deadlines of a connection are first checked after hyper has begun to serve it.
fn first_check(service: &ConnectionService) -> Instant {
    let bounds = &service.pipeline.worker.bounds;
    Instant::now() + bounds.rest.min(bounds.head)
}

/// Takes the last step of a connection after HTTP/1.1 has ended: serves HTTP/2, shuts down or
/// lingers.
async fn finish<T>(
    last: ConnectionStep<T>,
    service: ConnectionService,
    phase: watch::Receiver<TrafficPhase>,
) where
    T: TunnelEnd + 'static,
{
    match last {
        ConnectionStep::Http2(stream) => {
            Box::pin(http2::serve(stream, service, pin!(DrainSignal::new(phase)))).await;
        }
        ConnectionStep::Shutdown(mut stream) => shut_down(&mut stream).await,
        ConnectionStep::Linger(mut stream) => {
            stream.set_shuts_down(true);
            linger(stream, service.pipeline.worker.bounds.lingering).await;
        }
        ConnectionStep::Close | ConnectionStep::Idle(_) | ConnectionStep::ReadHead(_) => {}
    }
}

/// The state that outlives hyper's connection, which is rebuilt after each idle period.
struct State {
    /// Whether a graceful shutdown has begun.
    closing: bool,
    /// The number of header fields per request for which hyper reserves room.
    fields_max: usize,
}

/// The next step for a connection that hyper no longer serves.
enum ConnectionStep<T> {
    /// The client has sent the HTTP/2 preface (RFC 9113, section 3.4). hyper reports the preface as
    /// an error, so other connections need no extra check.
    Http2(ClientStream<T>),
    /// The connection is idle, and waits without buffers.
    Idle(ClientStream<T>),
    /// A request head has begun that hyper cannot read, or that arrives slowly.
    ReadHead(ClientStream<T>),
    /// The connection was idle for too long.
    Shutdown(ClientStream<T>),
    /// The last response was written, and the client may still be sending.
    Linger(ClientStream<T>),
    Close,
}

impl<T: AsyncWrite + Unpin> ConnectionStep<T> {
    /// Sends the end of the last response, for which hyper does not wait if it is in the outbox.
    async fn flushed(mut self) -> ConnectionStep<T> {
        use ConnectionStep::{Close, Idle, Linger, ReadHead, Shutdown};

        if let Idle(stream) | ReadHead(stream) | Shutdown(stream) | Linger(stream) = &mut self
            && stream.flush().await.is_err()
        {
            return Close;
        }
        self
    }
}

/// Runs hyper on the connection, and checks the connection's deadlines whenever `check` elapses.
async fn serve_requests<T>(
    mut stream: ClientStream<T>,
    service: &ConnectionService,
    mut drain: Pin<&mut impl Future<Output = bool>>,
    check: &mut Timer,
    state: &mut State,
) -> ConnectionStep<T>
where
    T: TunnelEnd + 'static,
{
    let client = &service.client;
    let waiting = WaitingRequest::new(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
    let requests = service_fn(|request: Request<Incoming>| {
        let (parts, body) = request.into_parts();
        let has_body = !body.is_end_stream();
        waiting.begin(service.answer(parts, ClientBody::Http1(body)), has_body)
    });

    // Hand the stream to hyper.
    stream.set_shuts_down(client.is_secured());
    let stopped = Cell::new(None);
    let stream = RefCell::new(stream);
    let io = TokioIo::new(HeadInspector::new(&stream, &client.activity, &stopped));
    let mut serving = builder(state.fields_max).serve_connection(io, requests);
    let is_abandoned = || stream.borrow().is_abandoned();

    // Run hyper until it ends, while watching for a drain and for timeouts.
    let ended = loop {
        let driven =
            drive(&client.activity, &waiting, is_abandoned, |cx| serving.poll_without_shutdown(cx));
        tokio::select! {
            biased;
            ended = driven => break ended,
            graceful = drain.as_mut(), if !state.closing => {
                if !graceful {
                    return ConnectionStep::Close;
                }

                state.closing = true;
                Pin::new(&mut serving).graceful_shutdown();
            }
            () = &mut *check => match service.liveness() {
                ClientLiveness::Late => return ConnectionStep::Close,
                // hyper does not read the socket while it holds bytes of a further request.
                _ if waiting.is_pending() && is_abandoned() => break None,
                ClientLiveness::Active { check_at } => check.reset(check_at),
                ClientLiveness::Idle { close_at } if client.activity.is_idle() => {
                    check.reset(close_at);
                    let stream = take_stream(serving.into_parts().read_buf, stream);
                    return next_when_idle(stream, &client.activity, close_at, state.closing);
                }
                ClientLiveness::Idle { close_at } if close_at <= Instant::now() => {
                    return ConnectionStep::Shutdown(take_stream(serving.into_parts().read_buf, stream));
                }
                ClientLiveness::Idle { close_at } => {
                    let check_at = Instant::now() + service.pipeline.worker.bounds.rest;
                    check.reset(check_at.min(close_at));
                }
            }
        }
    };

    // Take the tunnel before any early return. Left in `client`, it would keep `client` alive.
    let tunnel = client.take_tunnel();
    let Some(ended) = ended else { return ConnectionStep::Close };
    if let Some(why) = stopped.take() {
        let stream = take_stream(serving.into_parts().read_buf, stream);
        return Box::pin(next_when_stopped(why, stream, service)).await;
    }

    // Stop polling hyper after an error, because it might make a truncated body look complete.
    if let Err(error) = ended {
        let stream = take_stream(serving.into_parts().read_buf, stream);
        return next_after_error(&error, stream, service, state.closing);
    }

    // Run the tunnel, if a response has turned the connection into one.
    if let Some(tunnel) = tunnel {
        let unread = serving.into_parts().read_buf;
        return Box::pin(carry(tunnel, stream.into_inner(), unread)).await;
    }

    // Leave the last response in its batch, from which the shutdown would take it.
    if outbox::is_due() {
        outbox::wait().await;
    }

    // Let hyper finish, and linger if the client may still be sending.
    let complete = Pin::new(&mut serving).await.is_ok();
    let stream = take_stream(serving.into_parts().read_buf, stream);
    if complete && (stream.has_unread() || client.activity.may_send_on()) {
        return ConnectionStep::Linger(stream);
    }
    ConnectionStep::Close
}

async fn carry<T: TunnelEnd>(
    tunnel: Tunnel,
    mut stream: ClientStream<T>,
    unread: Bytes,
) -> ConnectionStep<T> {
    stream.set_shuts_down(true);
    tunnel.carry(&mut stream, unread).await;
    ConnectionStep::Close
}

/// Configures hyper for requests with up to `fields_max` header fields.
fn builder(fields_max: usize) -> http1::Builder {
    let mut builder = http1::Builder::new();
    // Disable hyper's header timeout, which sets a timer for each request. The connection's `check`
    // timer enforces the same deadline.
    builder.header_read_timeout(None).half_close(false);
    builder.max_header_size(REQUEST_HEAD_BYTES as usize);
    builder.max_buf_size(REQUEST_HEAD_BYTES as usize);

    if fields_max > USUAL_FIELDS {
        // With this setting, hyper allocates room for the fields on each request.
        builder.max_headers(fields_max);
    }
    builder
}

/// The next step for an idle connection, which is closed at `close_at` at the latest.
fn next_when_idle<T>(
    stream: ClientStream<T>,
    activity: &ConnectionActivity,
    close_at: Instant,
    closing: bool,
) -> ConnectionStep<T> {
    // Treat unread bytes as the start of a new head, unless a head has already been buffered.
    if stream.has_unread() && activity.expected_request().is_some() {
        ConnectionStep::ReadHead(stream)
    } else if closing || stream.has_unread() || close_at <= Instant::now() {
        ConnectionStep::Shutdown(stream)
    } else {
        ConnectionStep::Idle(stream)
    }
}

/// The next step after `HeadInspector` has stopped hyper.
async fn next_when_stopped<T>(
    why: io::Error,
    mut stream: ClientStream<T>,
    service: &ConnectionService,
) -> ConnectionStep<T>
where
    T: AsyncWrite + Unpin,
{
    if head_inspector::is_too_long(&why) {
        service.refuse(&mut stream, RequestFailure::TargetTooLong).await;
        return ConnectionStep::Linger(stream);
    }
    ConnectionStep::ReadHead(stream)
}

fn next_after_error<T>(
    error: &hyper::Error,
    stream: ClientStream<T>,
    service: &ConnectionService,
    closing: bool,
) -> ConnectionStep<T> {
    // Over TLS, HTTP/2 is negotiated by ALPN or not at all (RFC 9113, section 3.3).
    let may_be_http2 =
        !service.client.is_secured() && !service.client.has_sent_request.get() && !closing;
    if may_be_http2 && error.is_parse_version_h2() {
        return ConnectionStep::Http2(stream);
    }

    if !error.is_parse() {
        return ConnectionStep::Close;
    }

    cuts::note_client(Cut::ProtocolError, service.client.address(), error);
    // Only record the failure, because hyper has already written the error response.
    service.record_unreadable(if error.is_parse_too_large() { 431 } else { 400 });
    ConnectionStep::Linger(stream)
}

/// Buffers a complete request head for hyper. Returns false if the connection ends instead.
async fn read_head<T>(
    stream: &mut ClientStream<T>,
    service: &ConnectionService,
    state: &mut State,
) -> bool
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let bounds = &service.pipeline.worker.bounds;
    match head_buffer::read(stream, Instant::now() + bounds.head_transfer).await {
        Ok(fields) => {
            // Above the limit hyper gets no extra room, so that it refuses the head.
            state.fields_max = if fields > MAX_FIELDS { USUAL_FIELDS } else { fields };
            service.client.activity.set_has_head();
            return true;
        }
        Err(HeadReadError::Refused(failure)) => {
            service.refuse(stream, failure).await;
            stream.set_shuts_down(true);
            linger(stream, bounds.lingering).await;
        }
        Err(HeadReadError::Closed) => {}
    }
    false
}

/// Polls hyper's connection until it ends. Returns `None` if the client has abandoned a waiting
/// request, which hyper cannot notice behind an unread body.
///
/// Forwards several pieces of a request body before it yields. Once it yields, other connections
/// evict this connection's data from the processor's cache.
fn drive<T>(
    activity: &ConnectionActivity,
    waiting: &WaitingRequest<impl Future + Unpin>,
    is_abandoned: impl Fn() -> bool,
    mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> impl Future<Output = Option<T>> {
    poll_fn(move |_| {
        if waiting.resumes_with_body() && is_abandoned() {
            return Poll::Ready(None);
        }
        ready!(waiting.poll_alone());

        let cx = &mut Context::from_waker(&waiting.hyper_waker);
        for _ in 1..PIECES_PER_TURN {
            let polled = poll(cx);
            if polled.is_ready() || !activity.is_reading_on() {
                return polled.map(Some);
            }
        }
        poll(cx).map(Some)
    })
}

/// How the wait of an idle connection has ended.
enum IdleEnd {
    Request,
    ClosedByClient,
    /// The connection was idle for too long, or the node drains.
    Shutdown,
}

/// Waits for the next request without holding buffers.
fn wait_idle<T>(
    stream: &mut ClientStream<T>,
    service: &ConnectionService,
    mut drain: Pin<&mut impl Future<Output = bool>>,
    check: &mut Timer,
) -> impl Future<Output = IdleEnd>
where
    T: AsyncRead + Unpin,
{
    let gauge =
        GaugeGuard::new(&service.pipeline.worker.metrics, |metrics| &metrics.idle_connections);
    service.client.timer.clear();

    poll_fn(move |cx| {
        let _held = &gauge;
        match stream.poll_readable(cx) {
            Poll::Ready(Ok(true)) => return Poll::Ready(IdleEnd::Request),
            Poll::Ready(_) => return Poll::Ready(IdleEnd::ClosedByClient),
            Poll::Pending => {}
        }
        if drain.as_mut().poll(cx).is_ready() {
            return Poll::Ready(IdleEnd::Shutdown);
        }

        loop {
            ready!(Pin::new(&mut *check).poll(cx));
            match service.liveness() {
                ClientLiveness::Late => break,
                ClientLiveness::Idle { close_at } if close_at <= Instant::now() => break,
                ClientLiveness::Active { check_at: at } | ClientLiveness::Idle { close_at: at } => {
                    check.reset(at);
                }
            }
        }
        Poll::Ready(IdleEnd::Shutdown)
    })
}

/// Closes the sending direction. Over TLS this shows the client that no data was truncated (RFC
/// 9112, section 9.8).
async fn shut_down<T: AsyncWrite + Unpin>(stream: &mut ClientStream<T>) {
    let _ = timeout(SHUTDOWN_TIMEOUT, stream.shutdown()).await;
}

/// Takes the connection back from hyper, with the bytes that hyper has read and not parsed.
fn take_stream<T>(mut unread: Bytes, stream: RefCell<ClientStream<T>>) -> ClientStream<T> {
    let mut stream = stream.into_inner();

    // Skip the empty line that some clients send after a body. It is not part of the next head (RFC
    // 9112, section 2.2).
    while let Some(end) = [&b"\r\n"[..], b"\n"].into_iter().find(|end| unread.starts_with(end)) {
        unread.advance(end.len());
    }

    // Do not store an empty `Bytes`, because it may keep hyper's buffer allocated.
    if !unread.is_empty() {
        stream.unread(unread);
    }
    stream
}

/// The most pieces of a body that a connection forwards before its task yields. They add up to half
/// a megabyte, which takes less than half a millisecond.
const PIECES_PER_TURN: usize = 16;
/// How long closing the sending direction may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
