//! A client's connection that speaks HTTP/2: many requests at once, one task each.
//!
//! h2 handles frames and their limits. This module accepts streams, closes a connection without any,
//! and closes the connection of a client that mostly resets its streams. `stream` serves one stream,
//! `windows` decides how much a client may send ahead, and `cork` joins frames into one write.

mod cork;
mod stream;
mod tunnel;
mod upload;
mod windows;

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, Connection};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::proxy::downstream::client_stream::ClientStream;
use crate::proxy::downstream::frame_guard::FrameGuard;
use crate::proxy::downstream::http2::cork::Corkable;
use crate::proxy::downstream::http2::windows::Windows;
use crate::proxy::downstream::service::ConnectionService;
use crate::proxy::downstream::streams::{OpenStream, Streams};
use crate::proxy::transport::flow_control::io::FlowControlled;
use crate::proxy::transport::flow_control::streams::{
    CONNECTION_WINDOW, FlowControl, H2_STREAM_WINDOW, MAX_STREAMS,
};
use crate::proxy::transport::headers::REQUEST_HEAD_BYTES;
use crate::proxy::transport::received_stream::Meter;

/// Serves another node like `serve`. Each request body has its own window, so that targets that
/// read nothing do not stall the uploads of other clients.
pub(in crate::proxy) async fn serve_node<T>(
    stream: T,
    service: ConnectionService,
    drain: Pin<&mut impl Future<Output = bool>>,
) where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let flow_control = FlowControl::new();
    let stream = FlowControlled::from_client(stream, flow_control.clone());
    let stream = ClientStream::new(stream, service.client.activity.clone());
    serve(stream, service, drain, Some(flow_control)).await;
}

/// Serves streams until the client closes the connection, or `drain` resolves and all streams have
/// ended; where it resolves to false, the connection is closed at once. `flow_control` is that of
/// `serve_node`.
pub(in crate::proxy) async fn serve<T>(
    stream: ClientStream<T>,
    service: ConnectionService,
    mut drain: Pin<&mut impl Future<Output = bool>>,
    flow_control: Option<Rc<FlowControl>>,
) where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let mut bounds = service.pipeline.worker.bounds;
    if service.client.node().is_some() {
        bounds.head = bounds.head.max(NODE_IDLE);
    }
    let mut closing = false;
    let stream = Corkable::new(FrameGuard::new(stream, bounds.head_transfer));
    let handshake = builder(flow_control.is_some()).handshake(stream.clone());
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
    let Ok(Ok(connection)) = connection else { return };
    let streams = Rc::new(Streams::new(service.client.activity.clone()));
    let meter = Meter::new(flow_control);
    let mut serving =
        Serving::new(connection, stream, service, streams.clone(), bounds.asked, meter);
    if closing {
        serving.connection.graceful_shutdown();
    }
    let mut idle = pin!(streams.idle_for(bounds.head));
    loop {
        tokio::select! {
            // Why the connection ended makes no difference.
            () = poll_fn(|cx| serving.poll(cx)) => return,
            () = streams.reset_flood.notified() => return,
            graceful = drain.as_mut(), if !closing => {
                if !graceful {
                    return;
                }
                closing = true;
                serving.connection.graceful_shutdown();
            }
            () = streams.shutdown.notified(), if !closing => {
                closing = true;
                serving.connection.graceful_shutdown();
            }
            () = idle.as_mut() => break,
        }
    }
    serving.connection.graceful_shutdown();
    let not_closed = async {
        let timeout = CLOSE_TIMEOUT.min(bounds.head);
        tokio::time::sleep(timeout).await;
        streams.idle_for(timeout).await;
    };
    tokio::select! {
        () = poll_fn(|cx| serving.poll(cx)) => {}
        () = streams.reset_flood.notified() => {}
        // The client has no request under way.
        () = not_closed => {}
    }
}

fn builder(has_flow_control: bool) -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_connect_protocol()
        .max_concurrent_streams(windows::STREAMS_MAX)
        .max_header_list_size(REQUEST_HEAD_BYTES)
        .initial_window_size(windows::STREAM_WINDOW)
        .initial_connection_window_size(windows::CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER);
    if has_flow_control {
        builder
            .max_concurrent_streams(MAX_STREAMS)
            .initial_window_size(H2_STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
    }
    builder
}

type Transport<T> = Corkable<FrameGuard<ClientStream<T>>>;

/// A connection after its handshake.
struct Serving<T> {
    connection: Connection<Transport<T>, Bytes>,
    /// What `connection` reads and writes.
    transport: Transport<T>,
    service: ConnectionService,
    streams: Rc<Streams>,
    windows: Windows,
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> Serving<T> {
    fn new(
        mut connection: Connection<Transport<T>, Bytes>,
        transport: Transport<T>,
        service: ConnectionService,
        streams: Rc<Streams>,
        asked: (Duration, Duration),
        meter: Meter,
    ) -> Serving<T> {
        let windows = Windows::new(connection.ping_pong(), asked, meter);
        Serving { connection, transport, service, streams, windows }
    }

    /// Drives the connection and begins to serve its streams; ready once it has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.transport.cork();
        let ended = self.poll_streams(cx);
        match self.transport.poll_uncork(cx) {
            Poll::Ready(Err(_)) => Poll::Ready(()),
            _ => ended,
        }
    }

    fn poll_streams(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.windows.poll(cx, &mut self.connection, self.streams.active()).is_ready() {
                return Poll::Ready(());
            }
            let Some(Ok((request, respond))) = ready!(self.connection.poll_accept(cx)) else {
                return Poll::Ready(());
            };
            self.windows.heard();
            let open = OpenStream::new(&self.streams);
            let meter = self.windows.meter.clone();
            tokio::task::spawn_local(stream::serve(&self.service, request, respond, meter, open));
        }
    }
}

/// Bytes of a response that may wait in memory, per stream.
const SEND_BUFFER: usize = 64 << 10;
/// How long a connection of another node may be idle: a new one takes it several round trips.
const NODE_IDLE: Duration = Duration::from_secs(600);
/// How long a client without streams may take to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
