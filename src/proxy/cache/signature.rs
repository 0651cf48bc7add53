//! Recognises signed requests to object stores, if the cache's changes would invalidate the
//! signature.

use http::header::AUTHORIZATION;
use http::{Method, request};
use percent_encoding::percent_decode_str;

/// The fields that the cache may remove or replace.
const CHANGED_FIELDS: [&str; 6] =
    ["range", "if-range", "if-none-match", "if-modified-since", "accept-encoding", "cookie"];

/// Whether the client has signed a part of the request that the cache may change.
///
/// AWS Signature Version 4 and similar schemes list the signed headers in `Authorization`, or in
/// the query of a presigned URL. They always cover the method, which the cache changes to GET.
/// Azure's Shared Key covers the range and all conditional headers, even their absence.
pub(super) fn covers_changed_part(parts: &request::Parts) -> bool {
    let authorization =
        parts.headers.get(AUTHORIZATION).map(|it| String::from_utf8_lossy(it.as_bytes()));
    let authorization = authorization.as_deref();
    if authorization.is_some_and(|it| it.starts_with("SharedKey ")) {
        return true;
    }

    let mut lists = authorization.into_iter().chain(parts.uri.query()).filter_map(signed_fields);
    lists.any(|list| {
        let list = percent_decode_str(list).decode_utf8_lossy();
        parts.method != Method::GET || list.split(';').any(|name| CHANGED_FIELDS.contains(&name))
    })
}

/// Returns the value of `SignedHeaders` in an `Authorization` header or a query. In a query, the
/// name has a prefix such as `X-Amz-`.
fn signed_fields(text: &str) -> Option<&str> {
    const KEY: &str = "SignedHeaders=";
    // Most queries have no signature, and `contains` is much faster than a search for the position.
    if !text.contains(KEY) {
        return None;
    }
    text.split_once(KEY)?.1.split([',', '&', ' ']).next()
}
