//! Requirements of HTTP/2 that hyper and h2 do not enforce, and the proxy does not either.
//!
//! In none of them do the client, the proxy and the target read different messages: what is
//! malformed is dropped before the proxy routes the request or forwards the response.

use crate::wire::case::Case;

/// Marks the case if it is a known departure.
pub fn mark(case: Case) -> Case {
    match KNOWN.iter().find(|(name, _)| *name == case.name) {
        Some((_, reason)) => case.departs(RECORD, reason),
        None => case,
    }
}

/// The decision record.
const RECORD: &str = "docs/internals/decisions/0007-what-the-parser-decides.md";

/// Names of cases, and what hyper and h2 do.
pub const KNOWN: [(&str, &str); 27] = [
    ("h2-path-with-fragment", "the URI type drops the fragment"),
    ("h2-connection-field-in-pieces", "h2 drops the field and accepts the rest of the head"),
    ("h2-te-gzip-in-pieces", "h2 drops the field and accepts the rest of the head"),
    ("h2-path-twice-in-pieces", "h2 drops the second path and accepts the rest of the head"),
    ("h2-name-empty-in-pieces", "h2 drops the field and accepts the rest of the head"),
    ("h2-length-then-path-in-trailers", "h2 drops pseudo-fields of trailers"),
    ("h2-trailers-with-a-pseudo-field", "h2 drops pseudo-fields of trailers"),
    ("h2-malformed-head-on-an-even-stream", "h2 resets the stream instead of the connection"),
    ("h2-without-settings", "h2 assumes default settings"),
    ("h2-tunnel-with-trailers", "hyper takes trailers for the end of the tunnel"),
    ("h2-origin-pseudo-field-of-requests", "h2 drops pseudo-fields of requests"),
    ("h2-origin-pseudo-method", "h2 drops pseudo-fields of requests"),
    ("h2-origin-pseudo-authority", "h2 drops pseudo-fields of requests"),
    ("h2-origin-pseudo-protocol", "h2 drops pseudo-fields of requests"),
    ("h2-origin-status-in-trailers", "h2 drops pseudo-fields of trailers"),
    ("h2-origin-path-in-trailers", "h2 drops pseudo-fields of trailers"),
    ("h2-origin-status-in-trailers-without-a-body", "h2 drops pseudo-fields of trailers"),
    ("h2-origin-length-then-status-in-trailers", "h2 drops pseudo-fields of trailers"),
    ("h2-origin-malformed-head-on-an-idle-stream", "h2 resets the stream, not the connection"),
    ("h2-origin-settings-that-push", "h2 ignores the setting and refuses promises"),
    ("h2-origin-without-settings", "h2 assumes default settings"),
    ("h2-origin-value-behind-a-space", TRIMMED),
    ("h2-origin-value-before-a-tab", TRIMMED),
    ("h2-origin-value-of-a-space", TRIMMED),
    ("h2-origin-trailer-behind-a-space", TRIMMED),
    ("h2-origin-length-then-trailer-behind-a-space", TRIMMED),
    ("h2-origin-length-then-trailer-behind-a-space-to-http2", TRIMMED),
];

/// gRPC servers send error messages that end with a blank.
const TRIMMED: &str = "the proxy trims white space around the values of a response";
