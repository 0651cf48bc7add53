//! Decides whether a response is compressed, and with which encoder.
//!
//! The encoder of a streamed response takes its memory from the node's buffers. If those are
//! exhausted, the response falls back to a gzip encoder that reserves no memory. Compression
//! therefore continues however many streams are open.

use std::sync::atomic::Ordering::Relaxed;

use http::header::ACCEPT_ENCODING;
use http::{Method, Response, StatusCode};
use http_body::Body;
use tradewind_rules::filters::{
    AcceptEncoding, Coding, CompressResponse, compressed_head, vary_by,
};

use crate::cache::bodies;
use crate::exchange::Exchange;
use crate::exchange::body::compressed::compress;
use crate::exchange::body::encoder;
use crate::exchange::body::encoder::Encoder;
use crate::exchange::body::response::ProxyBody;
use crate::transport::fields::headers;

/// The longest response whose encoder is expected to need its memory only briefly. Such a response
/// fits into the buffers of its sockets, so it ends soon.
const SHORT_RESPONSE_BYTES: u64 = 1 << 20;

/// Compresses a response if its rule says so and the client accepts it.
pub(crate) fn apply(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    let Some(filters) = exchange.filters() else { return };
    let request = &exchange.parts;
    let filter = filters.compression.applying(&exchange.input).next();

    // A 304 has no body, but its headers must fit the client's cached copy.
    if response.status() == StatusCode::NOT_MODIFIED {
        let restored = &exchange.restored_tags;
        return compressed_head::confirm(
            response.headers_mut(),
            &request.headers,
            restored,
            filter,
        );
    }

    // Check that the response is worth compressing.
    let Some(filter) = filter else { return };
    // Without a body, use `Content-Length`, so that HEAD gets the same headers as GET.
    let has_body = request.method != Method::HEAD && !response.body().is_end_stream();
    let length = match response.body() {
        ProxyBody::Full(_) | ProxyBody::Streamed(_) if !has_body => {
            headers::content_length(response.headers())
        }
        ProxyBody::Full(bytes) => bytes.as_ref().map(|bytes| bytes.len() as u64),
        ProxyBody::Streamed(body) => body.size(),
        _ => return,
    };

    if !filter.is_suitable(response.status(), response.headers(), length) {
        return;
    }

    // Choose a coding that the client accepts.
    vary_by(response.headers_mut(), &ACCEPT_ENCODING);
    let Some(coding) = AcceptEncoding::of(&request.headers).best(filter.codings()) else { return };

    if !has_body {
        return compressed_head::set_coding(response.headers_mut(), coding);
    }

    // Use the compressed body from the cache, or else compress the body now.
    if let Some((_, bytes)) = exchange.precompressed.as_deref().filter(|it| it.0 == coding) {
        compressed_head::set_coding(response.headers_mut(), coding);
        *response.body_mut() = bodies::stored(exchange, bytes.clone());
        return;
    }

    let encoder = match response.body() {
        ProxyBody::Streamed(_) => encoder_for_stream(exchange, filter, coding, length),
        _ => Encoder::new(coding, length, None).ok(),
    };
    if let Some(encoder) = encoder {
        compressed_head::set_coding(response.headers_mut(), encoder.coding());
        compress(response, encoder, &exchange.recorder);
    }
}

/// The encoder for a body that a target is still sending. `None` if memory is short and the client or
/// the rule excludes gzip.
fn encoder_for_stream(
    exchange: &Exchange,
    filter: &dyn CompressResponse,
    coding: Coding,
    length: Option<u64>,
) -> Option<Encoder> {
    let buffers = exchange.worker.buffers_of(exchange.route.as_ref()?);
    let bytes = encoder::memory_bytes(coding);
    let is_short = length.is_some_and(|length| length <= SHORT_RESPONSE_BYTES);
    let held = if is_short { buffers.hold(bytes) } else { buffers.hold_for_long(bytes) };
    if held.is_some() {
        return Encoder::new(coding, length, held).ok();
    }

    exchange.worker.metrics.compression_shortages.fetch_add(1, Relaxed);
    let may_use_gzip = filter.codings().contains(&Coding::Gzip)
        && AcceptEncoding::of(&exchange.parts.headers).accepts(Coding::Gzip);
    may_use_gzip.then(Encoder::gzip_in_parts)
}
