//! Runs one exchange on a leased connection, and returns the connection to its pool.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::HeaderMap;
use http::{Request, Response};
use http_body::{Frame, SizeHint};

use super::{Carrier, Lease};
use crate::transport::bodies::body::{BodyTimeouts, RequestBody};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::outbox;
use crate::upstream::connection_auth::BoundConnections;
use crate::upstream::dial::OpenedConnection;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::http1::upload::Http1Upload;
use crate::upstream::http2::connection::Multiplexed;
use crate::upstream::http2::exchange::Http2Exchange;
use crate::upstream::idle_connection::idle_limit;
use crate::upstream::silence::Watched;

impl Carrier {
    /// Begins an exchange over this connection.
    pub(super) fn http2(connection: Rc<Multiplexed>) -> Carrier {
        Carrier::Http2(Box::new(Http2Exchange::begin(connection)))
    }

    /// Begins an exchange over a connection that no other exchange uses at the same time.
    pub(super) fn apart(opened: OpenedConnection) -> Carrier {
        match opened {
            OpenedConnection::Http1(connection) => Carrier::Http1(connection),
            OpenedConnection::Http2(connection) => Carrier::http2(connection.into()),
        }
    }

    /// Finishes sending the request in a separate task, and drops the guard `counted` on completion
    /// or timeout.
    pub(crate) fn finish_in_background(
        self,
        timeouts: BodyTimeouts,
        counted: impl Sized + 'static,
    ) {
        match self {
            Carrier::Uploading(upload) => upload.finish_in_background(timeouts, counted),
            Carrier::Http2(exchange) => exchange.finish_in_background(timeouts, counted),
            Carrier::Http1(_) | Carrier::Over => {}
        }
    }
}

/// A request that has not left the node.
pub(crate) struct Unsent {
    /// An HTTP/1.1 connection keeps no empty body.
    pub(crate) body: Option<RequestBody>,
}

impl Lease {
    pub(crate) fn is_http2(&self) -> bool {
        matches!(self.carrier, Carrier::Http2(_))
    }

    /// Begins an exchange over HTTP/1.1. `head` writes the request head without framing fields and
    /// the final empty line.
    pub(crate) fn begin_http1(
        &mut self,
        head: impl FnOnce(&mut Vec<u8>),
        to_head: bool,
        framing: BodyFraming,
        body: RequestBody,
    ) {
        if let Carrier::Http1(connection) = &mut self.carrier {
            connection.begin(head, to_head, framing, body);
        }
    }

    pub(crate) fn begin_http2(&mut self, request: Request<RequestBody>) {
        if let Carrier::Http2(exchange) = &mut self.carrier {
            exchange.send(request, None);
        }
    }

    /// Sends the request and waits for the response head. Early hints are dropped.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        self.poll_head_with_hints(cx, &drop)
    }

    /// Waits for the thread's batch of writes, and returns when the request is sent: with the batch
    /// if it `may_queue`, or else now. A queued request counts as sent, even if the kernel refuses it
    /// later.
    pub(crate) async fn wait_for_outbox(&mut self, may_queue: bool) -> tokio::time::Instant {
        let is_queued = match &mut self.carrier {
            Carrier::Http1(connection) if may_queue => {
                poll_fn(|cx| Poll::Ready(connection.queue_request(cx))).await
            }
            _ => false,
        };
        let batch_began = outbox::wait().await;
        if is_queued { batch_began } else { tokio::time::Instant::now() }
    }

    /// Like `poll_head`, but `on_hints` receives the fields of each 103 (Early Hints).
    pub(crate) fn poll_head_with_hints(
        &mut self,
        cx: &mut Context<'_>,
        on_hints: &dyn Fn(HeaderMap),
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        match &mut self.carrier {
            Carrier::Http1(connection) => connection.poll_head(cx, on_hints),
            Carrier::Http2(exchange) => exchange.poll_head(cx),
            _ => Poll::Ready(Err(ExchangeError::Ended)),
        }
    }

    /// Returns the request if nothing of it was sent.
    pub(crate) fn take_unsent(&mut self) -> Option<Unsent> {
        match &mut self.carrier {
            Carrier::Http1(connection) if connection.progress() == 0 => {
                Some(Unsent { body: connection.take_unsent() })
            }
            Carrier::Http2(exchange) => {
                exchange.take_unsent().map(|body| Unsent { body: Some(body) })
            }
            _ => None,
        }
    }

    /// Whether the target has just closed this reused HTTP/1.1 connection.
    pub(crate) fn has_just_closed(&self) -> bool {
        self.reused && matches!(&self.carrier, Carrier::Http1(it) if it.has_just_closed())
    }

    pub(crate) fn http2(&mut self) -> Option<&mut Http2Exchange> {
        if let Carrier::Http2(exchange) = &mut self.carrier { Some(exchange) } else { None }
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        match &mut self.carrier {
            Carrier::Http1(connection) => connection.poll_frame(cx),
            Carrier::Uploading(upload) => upload.with(|connection| connection.poll_frame(cx)),
            Carrier::Http2(exchange) => exchange.poll_frame(cx),
            Carrier::Over => Poll::Ready(None),
        }
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        let left = match &self.carrier {
            Carrier::Http1(connection) => connection.left(),
            Carrier::Uploading(upload) => upload.with(|connection| connection.left()),
            Carrier::Http2(exchange) => return exchange.size_hint(),
            Carrier::Over => Some(0),
        };
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        match &self.carrier {
            Carrier::Http2(exchange) => exchange.is_end_stream(),
            _ => self.size_hint().exact() == Some(0),
        }
    }

    /// Sends the rest of the request in a separate task, so that the upload continues while the
    /// client is not reading the response.
    pub(crate) fn send_in_background(&mut self) {
        let sending = matches!(&self.carrier, Carrier::Http1(connection) if !connection.is_sent());
        if sending && let Carrier::Http1(connection) = self.take() {
            self.carrier = Carrier::Uploading(Http1Upload::begin(connection));
        }
    }

    /// Binds the connection to `client`, because either side has used connection-bound
    /// authentication.
    pub(crate) fn bind_to(&mut self, client: &Rc<BoundConnections>) {
        self.owner = Some(client.clone());
    }

    /// Records the time from the request to the head of its response.
    pub(crate) fn responded(&mut self, after: Duration) {
        if let Carrier::Http1(connection) = &mut self.carrier {
            connection.round_trip.responded(after);
        }
    }

    /// Records that the target has presumably closed the connection while it was idle.
    pub(crate) fn closed_while_idle(&self) {
        idle_limit(&self.endpoint.learned, self.was_spare).closed(self.idle);
    }

    /// Records that the target has probably not read the request body. That concerns only HTTP/1.1,
    /// because a stream does not affect the next one.
    pub(crate) fn assume_unread_body(&mut self) {
        if let Carrier::Http1(connection) = &mut self.carrier {
            connection.assume_unread_body();
        }
    }

    /// Excludes the connection from reuse.
    pub(crate) fn spoil(&mut self) {
        self.spoilt = true;
        if let Carrier::Http2(exchange) = &self.carrier {
            exchange.spoil();
            self.pool.close_idle_extras(&self.endpoint);
        }
    }

    /// Ends an exchange whose response is complete, and pools the connection if it can be reused.
    ///
    /// If the request is still being sent, returns its carrier instead. Dropping the carrier
    /// cancels the upload.
    pub(crate) fn give_back(&mut self) -> Option<Carrier> {
        let connection = match self.take() {
            Carrier::Http1(connection) => connection,
            Carrier::Uploading(upload) => match upload.into_connection() {
                Ok(connection) => connection,
                Err(upload) => return Some(Carrier::Uploading(upload)),
            },
            Carrier::Http2(exchange) if !exchange.is_sent() => {
                return Some(Carrier::Http2(exchange));
            }
            Carrier::Http2(_) | Carrier::Over => return None,
        };

        if !self.spoilt && connection.is_clean() {
            connection.remote.watch.release();
            match &self.owner {
                None => self.pool.put(&self.endpoint, connection, Instant::now(), false),
                Some(client) => client.put(&self.endpoint, connection),
            }
        }
        None
    }

    /// Sends the first bytes of a tunnel, and returns whether the target has answered.
    pub(crate) async fn send_hello(&mut self, hello: &[u8]) -> bool {
        let Carrier::Http1(connection) = &mut self.carrier else { return false };
        connection.send_hello(hello).await
    }

    /// Converts an HTTP/1.1 connection into a tunnel's stream and the bytes already read from it.
    pub(crate) fn into_stream(mut self) -> Option<(Box<Watched>, Bytes)> {
        match self.take() {
            Carrier::Http1(connection) => Some(connection.into_parts()),
            _ => None,
        }
    }

    pub(super) fn take(&mut self) -> Carrier {
        std::mem::replace(&mut self.carrier, Carrier::Over)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // The carrier is dropped before the budget is enforced, because an HTTP/2 connection
        // becomes idle when its last exchange ends.
        if let Carrier::Http1(mut connection) = self.take() {
            connection.abandon();
        }

        self.pool.budget.exchange_ended();
        self.pool.enforce_budget();
        if self.endpoint.learned.distance().is_some() {
            self.pool.offer(&self.endpoint);
        }
    }
}
