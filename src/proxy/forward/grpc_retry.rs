//! What gRFC A6 requires of a repeated gRPC call: it obeys the server's pushback, has only the remaining
//! time, and says how many attempts came before. The plan decides whether a call is repeated at all.

use std::time::Duration;

use http::{HeaderMap, HeaderName};
use tradewind_routing::plan::Pushback;

use crate::exchange::{Exchange, grpc};
use crate::transport::relay_headers::number;

const PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");
const PREVIOUS_ATTEMPTS: HeaderName = HeaderName::from_static("grpc-previous-rpc-attempts");

/// A node holds no call for longer. The client gets the response with the pushback, and can wait itself.
const MAX_PUSHBACK: Duration = Duration::from_secs(10);

/// What the response to a call says about a retry. A pushback that is negative, malformed or too long
/// forbids one.
pub(super) fn pushback(response: &HeaderMap) -> Pushback {
    if !response.contains_key(PUSHBACK) {
        return Pushback::None;
    }
    match number(response, &PUSHBACK).map(Duration::from_millis) {
        Some(pause) if pause <= MAX_PUSHBACK => Pushback::Pause(pause),
        _ => Pushback::Forbidden,
    }
}

/// Counts an attempt that a server may have processed, and that another one follows. The others are
/// "transparent" retries, which A6 does not count.
pub(super) fn count_attempt(exchange: &Exchange) {
    if exchange.call.is_some() {
        exchange.previous_attempts.set(exchange.previous_attempts.get().saturating_add(1));
    }
}

/// Corrects the fields for the target if this is not the first attempt of a call.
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
