//! A client's connection that speaks HTTP/2: many requests at once, one task each.
//!
//! h2 handles frames and their limits. This module accepts streams, and closes the connection if it
//! is idle or the client resets streams too quickly. `stream` serves one stream, `keep_alive` pings
//! a silent client, and `transport::flow_control` decides how much a client may send ahead.

mod keep_alive;
mod stream;
mod tunnel;
mod upload;

use std::future::{Future, poll_fn};
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::server::{Builder, Connection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};

use super::drain::ACCEPT_GRACE;
use crate::downstream::client_stream::ClientStream;
use crate::downstream::frame_guard::FrameGuard;
use crate::downstream::http2::keep_alive::ClientKeepAlive;
use crate::downstream::lingering::linger_http2;
use crate::downstream::service::ConnectionService;
use crate::downstream::streams::{ClientStreamTracker, OpenClientStream, cancel_flood};
use crate::exchange::bounds::DEFAULT_STREAMS;
use crate::exchange::client::Client;
use crate::phases::auth::CertificateWatch;
use crate::transport::cuts::{self, Cut};
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;
use crate::transport::flow_control::cork::Corkable;
use crate::transport::flow_control::io::FlowControlled;
use crate::transport::flow_control::lifetime_usage::REMEMBERED_RESETS;
use crate::transport::flow_control::streams::{FlowControl, H2_STREAM_WINDOW, connection_window};

/// Serves the streams of a client or another node until the peer closes the connection.
///
/// If `drain` resolves to true, the connection closes after its open streams. If it resolves to
/// false, the connection closes immediately.
pub(crate) async fn serve<T>(
    mut stream: ClientStream<T>,
    service: ConnectionService,
    mut drain: Pin<&mut impl Future<Output = bool>>,
) where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let mut bounds = service.pipeline.worker.bounds;
    let is_node = service.client.node().is_some();
    if is_node {
        bounds.head = bounds.head.max(NODE_IDLE_TIMEOUT);
        bounds.streams = DEFAULT_STREAMS;
    }

    let mut closing = false;
    let flow_control = if is_node { FlowControl::new() } else { FlowControl::of_client() };
    stream.set_shuts_down(true);
    let stream = FrameGuard::new(stream, bounds.head_transfer);
    let transport = Corkable::new(FlowControlled::from_client(stream, flow_control.clone()));

    // Complete the handshake, and remember a drain that begins meanwhile.
    let handshake =
        builder(&service.client, &flow_control, bounds.streams).handshake(transport.clone());
    let mut handshake = pin!(timeout(bounds.head, handshake));
    let connection = loop {
        tokio::select! {
            connection = handshake.as_mut() => break connection,
            graceful = drain.as_mut(), if !closing => {
                if !graceful {
                    return;
                }
                closing = true;
            }
        }
    };

    // Record a handshake that was invalid or timed out.
    let is_violation = matches!(&connection, Ok(Err(error)) if !error.is_io());
    if is_violation || connection.is_err() {
        cuts::note_client(Cut::Handshake, service.client.address(), "no HTTP/2 preface");
    }
    let Ok(Ok(mut connection)) = connection else { return };

    let streams = Rc::new(ClientStreamTracker::new(&service.client, bounds.streams));
    let keep_alive = ClientKeepAlive::new(connection.ping_pong(), bounds.asked.0, bounds.asked.1);
    let mut serving = ServedHttp2Connection {
        connection,
        transport,
        service,
        streams: streams.clone(),
        flow_control,
        keep_alive,
        gone_away: None,
    };
    if closing {
        serving.go_away();
    }

    // Serve streams until the connection ends, is aborted or stays idle.
    let mut idle = pin!(streams.idle_for(bounds.head));
    let end = loop {
        tokio::select! {
            end = poll_fn(|cx| serving.poll(cx)) => break end,
            () = streams.abort.notified() => return,
            graceful = drain.as_mut(), if !closing => {
                if !graceful {
                    return;
                }
                closing = true;
                serving.go_away();
            }
            () = streams.shutdown.notified(), if !closing => {
                closing = true;
                serving.go_away();
            }
            () = idle.as_mut() => break serving.close_idle(CLOSE_TIMEOUT.min(bounds.head)).await,
        }
    };

    // Linger after a graceful end, so that the client can read the last responses.
    drop(serving.connection);
    if let (ConnectionEnd::Graceful, Some(stream)) = (end, serving.transport.into_inner()) {
        linger_http2(stream, bounds.lingering).await;
    }
}

enum ConnectionEnd {
    /// The connection ended without an error. The last responses may still be in the socket's send
    /// buffer.
    Graceful,
    /// The connection is broken, or the client misbehaves or does not answer.
    Abrupt,
}

fn builder(client: &Client, flow_control: &FlowControl, max_streams: u32) -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_connect_protocol()
        .max_concurrent_streams(max_streams)
        .max_header_list_size(REQUEST_HEAD_BYTES)
        .initial_window_size(H2_STREAM_WINDOW)
        .initial_connection_window_size(connection_window(max_streams))
        .max_pending_accept_reset_streams(if client.is_shared() {
            SHARED_PENDING_RESETS
        } else {
            cancel_flood(max_streams) as usize
        })
        .max_local_error_reset_streams(Some(flow_control.usage.max_errors))
        .max_concurrent_reset_streams(REMEMBERED_RESETS.0)
        .reset_stream_duration(REMEMBERED_RESETS.1)
        .max_send_buffer_size(SEND_BUFFER_BYTES);

    if client.node().is_none() {
        builder.data_frame_budget(SMALL_FRAMES_BUDGET);
    }
    builder
}

type Transport<T> = Corkable<FrameGuard<ClientStream<T>>>;

/// A connection after its handshake.
struct ServedHttp2Connection<T> {
    connection: Connection<Transport<T>, Bytes>,
    /// A second handle to the byte stream of `connection`.
    transport: Transport<T>,
    service: ConnectionService,
    streams: Rc<ClientStreamTracker>,
    flow_control: Rc<FlowControl>,
    keep_alive: ClientKeepAlive,
    /// When the node began to close the connection with a GOAWAY.
    gone_away: Option<Instant>,
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> ServedHttp2Connection<T> {
    /// Sends a GOAWAY, so that the connection closes after its open streams.
    fn go_away(&mut self) {
        self.connection.graceful_shutdown();
        self.gone_away.get_or_insert_with(Instant::now);
    }

    /// Closes an idle connection. Requests that were already on their way are still served.
    async fn close_idle(&mut self, timeout: Duration) -> ConnectionEnd {
        cuts::note(Cut::KeepAlive);
        self.go_away();

        // Give the client time to confirm the GOAWAY. Extend the wait while it may still be reading
        // earlier responses, because the GOAWAY is queued behind them.
        let activity = self.service.client.activity.clone();
        let sent = Instant::now();
        let streams = self.streams.clone();
        let not_closed = async {
            tokio::time::sleep(timeout).await;
            while activity.may_lag_behind(sent) {
                tokio::time::sleep(timeout).await;
            }
            streams.idle_for(timeout).await;
        };

        tokio::select! {
            end = poll_fn(|cx| self.poll(cx)) => end,
            () = streams.abort.notified() => ConnectionEnd::Abrupt,
            // Close without the client's confirmation, because no request is in progress.
            () = not_closed => ConnectionEnd::Abrupt,
        }
    }

    /// Drives the connection and spawns a task for each new stream. Returns `Ready` once the
    /// connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEnd> {
        self.transport.cork();
        let ended = self.poll_streams(cx);
        match self.transport.poll_uncork(cx) {
            Poll::Ready(Err(_)) => Poll::Ready(ConnectionEnd::Abrupt),
            _ => ended,
        }
    }

    fn poll_streams(&mut self, cx: &mut Context<'_>) -> Poll<ConnectionEnd> {
        loop {
            if self.flow_control.usage.is_worn() {
                self.go_away();
            }

            // Drop a client that no longer answers pings.
            let ConnectionService { client, pipeline } = &self.service;
            let frames = self.flow_control.message_frames();
            if self.keep_alive.poll(cx, frames, &client.activity).is_ready() {
                cuts::note_client(Cut::Unresponsive, client.address(), "PING timed out");
                return Poll::Ready(ConnectionEnd::Abrupt);
            }

            // Accept the next stream.
            let (request, mut respond) = match ready!(self.connection.poll_accept(cx)) {
                Some(Ok(accepted)) => accepted,
                Some(Err(error)) => {
                    if error.is_library()
                        || error.get_io().is_some_and(|it| it.kind() == ErrorKind::InvalidData)
                    {
                        cuts::note_client(Cut::ProtocolError, client.address(), error);
                    }
                    return Poll::Ready(ConnectionEnd::Abrupt);
                }
                None => return Poll::Ready(ConnectionEnd::Graceful),
            };

            let open = OpenClientStream::new(&self.streams);
            // Refuse streams that arrive late after a hot restart, because the rules of this
            // process may be outdated. h2 itself accepts streams until the client confirms the
            // GOAWAY.
            let grace = pipeline.worker.bounds.hot_restart_grace.saturating_sub(ACCEPT_GRACE);
            if pipeline.worker.is_replaced.get()
                && self.gone_away.is_some_and(|at| at.elapsed() > grace)
            {
                respond.send_reset(Reason::REFUSED_STREAM);
                continue;
            }

            // Serve the stream in its own task.
            let serving = stream::serve(&self.service, request, respond, &self.flow_control, open);
            if client.chain().is_some() {
                tokio::task::spawn_local(
                    CertificateWatch::new(&pipeline.worker, client).guard(serving),
                );
            } else {
                tokio::task::spawn_local(serving);
            }
        }
    }
}

/// How many streams may already be reset when they are accepted, on a connection from a node or a
/// trusted proxy. After a lost packet, many streams arrive together with their resets.
const SHARED_PENDING_RESETS: usize = 65_536;
/// Bytes of a response that may wait in memory, per stream.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// The bytes that h2 may spend on tracking a client's small DATA frames: half of `BASE_WINDOW` for
/// each stream. h2's default would be far larger, because it depends on the connection's window.
const SMALL_FRAMES_BUDGET: usize = 16 << 20;
/// How long a connection from another node may be idle. Reconnecting costs that node several round
/// trips.
const NODE_IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a client without streams may take to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
