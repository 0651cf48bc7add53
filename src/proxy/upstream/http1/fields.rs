//! Header fields and trailers as `HeaderMap`s that share the memory of the received bytes.

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use httparse::{Header, Status};

use crate::transport::fields::headers::MAX_FIELDS;

/// Parses trailers, including their final empty line. Returns `None` if they are malformed.
pub(super) fn parse_trailers(bytes: &Bytes) -> Option<HeaderMap> {
    let mut space = vec![httparse::EMPTY_HEADER; room_for_fields(bytes)];
    match httparse::parse_headers(bytes, &mut space) {
        // Require that all bytes were parsed. httparse also stops at two bare LFs, and other
        // parsers would read the remaining bytes as another response.
        Ok(Status::Complete((length, fields))) if length == bytes.len() => map(fields, bytes),
        _ => None,
    }
}

/// Returns how many header slots httparse needs, assuming one field per line.
pub(super) fn room_for_fields(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count().min(MAX_FIELDS)
}

/// Converts parsed fields; their values share the memory of `bytes`.
pub(super) fn map(fields: &[Header<'_>], bytes: &Bytes) -> Option<HeaderMap> {
    let mut map = HeaderMap::with_capacity(fields.len() + ADDED_FIELDS);
    for field in fields {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        let value = HeaderValue::from_maybe_shared(bytes.slice_ref(field.value)).ok()?;
        map.append(name, value);
    }
    Some(map)
}

/// Spare capacity for X-Request-Id and Connection, which the proxy adds to a response. Without it,
/// most header maps would have to grow.
const ADDED_FIELDS: usize = 2;
