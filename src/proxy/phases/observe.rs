//! Makes a request observable: sets up its id, its line in the access log, and its trace.

use http::Response;
use http::header::HeaderValue;
use rand::RngExt;
use tradewind_model::reports::span::TraceContext;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::trace::RequestTrace;
use crate::transport::fields::headers::{REQUEST_ID, TRACEPARENT};

/// Gives the request a random id unless it has one, and records its head before a phase changes it.
pub(crate) fn begin(exchange: &mut Exchange) {
    if !exchange.presence.request_id {
        let id: [u32; 4] = exchange.worker.rng.borrow_mut().random();
        exchange.generated_id = HeaderValue::from_bytes(id.map(hexadecimal).as_flattened()).ok();
        if let Some(id) = &mut exchange.generated_id {
            // Keep the id out of HPACK's table by marking it as sensitive. No id occurs twice, so
            // storing it would be wasted.
            id.set_sensitive(true);
        }
    }

    if let Some(port) = exchange.client.port {
        exchange.recorder.port(port);
    }

    let generated_id = exchange.generated_id.as_ref();
    exchange.recorder.describe(&exchange.parts, exchange.client_text(), generated_id);
    begin_trace(exchange);
}

/// Begins the request's span if traces are exported. Otherwise only records the client's trace id.
pub(super) fn begin_trace(exchange: &mut Exchange) {
    if let Some(tracer) = &exchange.worker.tracer {
        let rng = &mut *exchange.worker.rng.borrow_mut();
        let scheme = exchange.scheme();
        let client = exchange.client_text();
        let id = exchange.request_id();
        let trace = RequestTrace::begin(tracer, &exchange.parts, scheme, client, id, rng);
        exchange.trace = Some(exchange.recorder.trace(trace));
    } else if exchange.presence.traceparent
        && let Some(header) = exchange.parts.headers.get(TRACEPARENT)
        && let Some(context) = TraceContext::parse(header.as_bytes())
    {
        exchange.recorder.trace_id(context.trace);
    }
}

/// Records the size of a body that this node generated, and adds the request id to the response
/// unless the target has set its own.
pub(crate) fn finish(exchange: &mut Exchange, response: &mut Response<ProxyBody>) {
    exchange.recorder.sent(response.body().own_length());
    // A generated id is moved, because its first clone would allocate.
    if let Some(id) = exchange.generated_id.take().or_else(|| exchange.request_id().cloned()) {
        response.headers_mut().entry(REQUEST_ID).or_insert(id);
    }
}

/// Formats a number as eight hexadecimal digits. They are computed in parallel within one `u64`,
/// because most requests call this four times. `data-encoding` takes three times as many
/// instructions.
fn hexadecimal(number: u32) -> [u8; 8] {
    let mut digits = u64::from(number);
    for (shift, mask) in [(16, 0xffff_0000_ffff), (8, 0xff_00ff_00ff_00ff), (4, ONES * 0xf)] {
        digits = (digits | digits << shift) & mask;
    }

    let letters = (digits + ONES * 6) >> 4 & ONES;
    (digits + ONES * u64::from(b'0') + letters * u64::from(b'a' - b'9' - 1)).to_be_bytes()
}

/// A one in each byte.
const ONES: u64 = 0x0101_0101_0101_0101;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_formatting_matches_std() {
        for number in [0, 9, 10, 0x1234_5678, 0x9abc_def0, u32::MAX] {
            assert_eq!(hexadecimal(number), format!("{number:08x}").as_bytes());
        }
    }
}
