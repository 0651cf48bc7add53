//! Implements gRFC A6 for retried gRPC calls.
//!
//! A retry honours the server's pushback, which asks for a delay or forbids the retry. It gets only
//! the remaining time, and states the number of previous attempts. The `Plan` decides whether a
//! call is retried at all.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use tradewind_balancer::plan::Pushback;

use crate::exchange::{Exchange, grpc};
use crate::transport::fields::relay_headers::number;

const PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");
const PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// The longest delay in `grpc-retry-pushback-ms` that a node waits for. A response that asks for
/// more goes to the client, which can wait itself.
const MAX_PUSHBACK: Duration = Duration::from_secs(10);

/// Parses the pushback header of a response. A negative, malformed or excessive value forbids a
/// retry.
pub(super) fn pushback(response: &HeaderMap) -> Pushback {
    if !response.contains_key(PUSHBACK) {
        return Pushback::None;
    }

    match number(response, &PUSHBACK).map(Duration::from_millis) {
        Some(pause) if pause <= MAX_PUSHBACK => Pushback::Pause(pause),
        _ => Pushback::Forbidden,
    }
}

/// Counts an attempt that the server may have processed, before it is retried. Retries of
/// unprocessed attempts are "transparent", and gRFC A6 does not count them.
pub(super) fn count_attempt(exchange: &Exchange) {
    if exchange.call.is_some() {
        exchange.previous_attempts.set(exchange.previous_attempts.get().saturating_add(1));
    }
}

/// Updates the timeout and attempt count in the headers of a retried call.
#[inline]
pub(super) fn edit_request(exchange: &Exchange, outgoing: &mut HeaderMap) {
    if exchange.call.is_some() && exchange.recorder.attempts() > 1 {
        grpc::shorten_timeout(outgoing, exchange.begun().elapsed());
        state_attempts(exchange, outgoing);
    }
}

/// Writes the number of earlier attempts, including the client's own, into a request or a response.
#[inline]
pub(super) fn state_attempts(exchange: &Exchange, fields: &mut HeaderMap) {
    let own = exchange.previous_attempts.get();
    if own > 0 {
        let of_client: u64 = number(&exchange.parts.headers, &PREVIOUS_ATTEMPTS).unwrap_or(0);
        fields.insert(PREVIOUS_ATTEMPTS, of_client.saturating_add(own.into()).into());
    }
}
