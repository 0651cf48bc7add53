//! Decides whether a client's connection is kept alive after a response.
//!
//! An HTTP/1 connection can be kept alive only if the request body was read to its end.

use http::header::{CONNECTION, HeaderValue};
use http::{Response, StatusCode, Version};
use http_body::Body;
use rand::RngExt;
use tokio::time::Instant;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::worker::Worker;
use crate::transport::bodies::body::BodyProgress;
use crate::transport::bodies::unused_body;
use crate::transport::failure::RequestFailure;

/// Drains a request body that no target has received, so that the connection can be kept alive.
/// Skips that if the connection closes anyway.
pub(crate) async fn discard_body(exchange: &mut Exchange, failure: Option<RequestFailure>) {
    let Some(mut body) = exchange.body.take() else { return };
    if exchange.parts.version >= Version::HTTP_2 || body.is_end_stream() {
        return;
    }

    let worker = &exchange.worker;
    let progress = BodyProgress::new(worker.clock, Instant::now());
    exchange.client.activity.set_body_progress(progress.clone());

    if must_close(worker, failure) || is_crowded(worker) {
        return;
    }

    // The future is boxed because it is rarely needed: most requests have no body, or send it
    // to a target.
    let is_discarded = Box::pin(unused_body::discard(&mut body, &exchange.parts.headers)).await;
    if is_discarded {
        progress.set_discarded();
    }
}

/// Marks the connection to close after this response if necessary, and announces that in the head.
/// `is_local` means that this node has responded itself, so nothing reads the rest of the request
/// body.
pub(crate) fn decide(
    exchange: &Exchange,
    response: &mut Response<ProxyBody>,
    failure: Option<RequestFailure>,
    is_local: bool,
) {
    let activity = &exchange.client.activity;
    let version = exchange.parts.version;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }

    let crowded = is_crowded(&exchange.worker);
    // Make the client reconnect if its host has gained a `clientCertificate` or `passthrough`
    // filter, which takes effect only with a new handshake.
    let is_outdated = failure.is_some_and(RequestFailure::needs_own_handshake)
        && exchange.client.server_name() == Some(&exchange.url().authority.host);
    // Also make it reconnect if its port has no rules left. The port may be reassigned to a service
    // that its previous clients must not reach.
    let is_vacant = failure == Some(RequestFailure::NoRoute)
        && exchange.client.port.is_some()
        && !exchange.worker.routes.load().takes_requests(exchange.client.port);
    let reconnects = is_outdated || is_vacant || ends_for_drain(exchange, response.status());

    // For HTTP/2 and HTTP/3, only mark the connection.
    if version >= Version::HTTP_2 {
        if reconnects {
            activity.set_goes_away();
        }
        if crowded || failure.is_some_and(RequestFailure::frees_connection) {
            activity.set_closing();
        }
        return;
    }

    // For HTTP/1, also announce the close in the response head.
    let ends =
        is_local && activity.is_unread() || must_close(&exchange.worker, failure) || reconnects;
    if ends && !crowded {
        activity.set_closing();
    }

    if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
        // Closing the connection delimits this body, so hyper must not announce keep-alive.
        *response.version_mut() = Version::HTTP_10;
    }

    if ends || crowded {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        if version == Version::HTTP_10 {
            // Respond with HTTP/1.0, or hyper would add `keep-alive` for a client that asks for it.
            *response.version_mut() = Version::HTTP_10;
        }
    }
}

/// Whether an HTTP/1 connection must close after this response. That includes malformed requests,
/// because it is uncertain where they end (RFC 9112, section 6.3).
fn must_close(worker: &Worker, failure: Option<RequestFailure>) -> bool {
    let always = failure.is_some_and(|failure| {
        failure.frees_connection()
            || matches!(failure, RequestFailure::BadRequest(_) | RequestFailure::Closed)
    });
    always || worker.draining.get()
}

/// Whether this response closes its connection because a `ready` rule reports a drain. Otherwise
/// the client would never ask DNS again, and so would stay at this node.
#[inline]
fn ends_for_drain(exchange: &Exchange, status: StatusCode) -> bool {
    let Exchange { worker, client, .. } = exchange;
    let Some(since) = worker.readiness.draining_since() else { return false };

    // Keep the connection during an NTLM or Negotiate handshake, which is bound to it.
    let is_in_handshake =
        status == StatusCode::UNAUTHORIZED && client.known_bound_connections().is_some();
    // Keep the connections of other nodes too, because they do not find a relay through DNS.
    if client.node().is_some() || is_in_handshake {
        return false;
    }

    let since = worker.clock.instant(since).into();
    let spread = worker.bounds.drain_spread;
    let draw = || worker.rng.borrow_mut().random();
    client.activity.drain_deadline(since, spread, draw) <= Instant::now()
}

/// Whether the thread is close to its connection limit. If so, no connection is kept alive.
fn is_crowded(worker: &Worker) -> bool {
    // Ignore the count while draining, because the thread then acquires all permits itself.
    !worker.draining.get()
        && worker.connections.available_permits()
            < worker.bounds.connections.div_ceil(CROWDED_DIVISOR)
}

/// Keep-alive stops when less than `1 / CROWDED_DIVISOR` of the connection limit is free.
const CROWDED_DIVISOR: usize = 16;
