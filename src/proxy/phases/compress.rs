//! Decides whether a response is compressed.

use http::{Method, Response};
use http_body::Body;

use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::body::compressed::{ENCODER_BYTES, compress};
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::transport::headers;

/// Compresses a response if its rule says so and the client accepts it.
pub(crate) fn apply(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    let Some(filters) = exchange.filters() else { return };
    let request = &exchange.parts;
    let Some(filter) = filters.compression.applying(&exchange.input).next() else { return };
    // A response to HEAD has the head of the whole one.
    let has_body = request.method != Method::HEAD && !response.body().is_end_stream();
    let length = match response.body() {
        ProxyBody::Full(_) | ProxyBody::Streamed(_) if !has_body => {
            headers::content_length(response.headers())
        }
        ProxyBody::Full(bytes) => bytes.as_ref().map(|bytes| bytes.len() as u64),
        ProxyBody::Streamed(body) => body.size(),
        _ => return,
    };
    let is_streamed = has_body && matches!(response.body(), ProxyBody::Streamed(_));
    // Without memory for it, the response stays as it is.
    let held = exchange.worker.shedding.buffers.hold(if is_streamed { ENCODER_BYTES } else { 0 });
    let Some(held) = held else { return };
    let head = (response.status(), response.headers_mut());
    let Some(coding) = filter.choose(&request.headers, head, length) else { return };
    if has_body {
        compress(response, coding, held, &exchange.recorder);
    }
}
