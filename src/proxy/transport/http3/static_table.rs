//! The static table of QPACK (RFC 9204, appendix A). The dynamic table is not used: its capacity is
//! 0 in both directions, so a connection keeps no state for it.

use std::sync::LazyLock;

use bytes::Bytes;
use http::header::HeaderName;

use super::field_lines::QpackName;

/// Returns the name and the value at index `number`.
pub(super) fn entry(number: usize) -> Option<(&'static QpackName, Bytes)> {
    let name = NAMES.get(number)?;
    let value = ENTRIES.get(number)?.1;
    Some((name, Bytes::from_static(value.as_bytes())))
}

/// Returns the index of the entry for a status code.
pub(super) fn status(code: &str) -> Option<usize> {
    let mut entries = ENTRIES.iter();
    entries.position(|(name, value)| *name == ":status" && *value == code)
}

/// Looks up a response field. Returns the index of an entry with the same name and value, or else
/// of an entry with the same name.
pub(super) fn number(name: &HeaderName, value: &[u8]) -> Option<Number> {
    let (first, count) = match name.as_str() {
        "age" => (2, 1),
        "content-disposition" => (3, 1),
        "content-length" => (4, 1),
        "date" => (6, 1),
        "etag" => (7, 1),
        "last-modified" => (10, 1),
        "link" => (11, 1),
        "location" => (12, 1),
        "set-cookie" => (14, 1),
        "accept-ranges" => (32, 1),
        "access-control-allow-headers" => (33, 2),
        "access-control-allow-origin" => (35, 1),
        "cache-control" => (36, 6),
        "content-encoding" => (42, 2),
        "content-type" => (44, 11),
        "strict-transport-security" => (56, 3),
        "vary" => (59, 2),
        "x-content-type-options" => (61, 1),
        "x-xss-protection" => (62, 1),
        "access-control-allow-credentials" => (73, 2),
        "access-control-allow-methods" => (76, 3),
        "access-control-expose-headers" => (79, 1),
        "content-security-policy" => (85, 1),
        "server" => (92, 1),
        "timing-allow-origin" => (93, 1),
        "x-frame-options" => (97, 2),
        _ => return None,
    };

    let same = (first..first + count).find(|number| ENTRIES[*number].1.as_bytes() == value);
    Some(same.map_or(Number::OfName(first), Number::OfField))
}

/// An index into the static table, whose entry matches either a whole field or only its name.
pub(super) enum Number {
    OfField(usize),
    OfName(usize),
}

/// The parsed names of `ENTRIES`.
static NAMES: LazyLock<Vec<QpackName>> = LazyLock::new(|| {
    let names = ENTRIES.iter().map(|(name, _)| QpackName::parse(name.as_bytes()));
    // The fallback is never used, because a test checks that all names are valid.
    names.map(|name| name.unwrap_or(QpackName::Status)).collect()
});

const ENTRIES: [(&str, &str); 99] = [
    (":authority", ""),
    (":path", "/"),
    ("age", "0"),
    ("content-disposition", ""),
    ("content-length", "0"),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("referer", ""),
    ("set-cookie", ""),
    (":method", "CONNECT"),
    (":method", "DELETE"),
    (":method", "GET"),
    (":method", "HEAD"),
    (":method", "OPTIONS"),
    (":method", "POST"),
    (":method", "PUT"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "103"),
    (":status", "200"),
    (":status", "304"),
    (":status", "404"),
    (":status", "503"),
    ("accept", "*/*"),
    ("accept", "application/dns-message"),
    ("accept-encoding", "gzip, deflate, br"),
    ("accept-ranges", "bytes"),
    ("access-control-allow-headers", "cache-control"),
    ("access-control-allow-headers", "content-type"),
    ("access-control-allow-origin", "*"),
    ("cache-control", "max-age=0"),
    ("cache-control", "max-age=2592000"),
    ("cache-control", "max-age=604800"),
    ("cache-control", "no-cache"),
    ("cache-control", "no-store"),
    ("cache-control", "public, max-age=31536000"),
    ("content-encoding", "br"),
    ("content-encoding", "gzip"),
    ("content-type", "application/dns-message"),
    ("content-type", "application/javascript"),
    ("content-type", "application/json"),
    ("content-type", "application/x-www-form-urlencoded"),
    ("content-type", "image/gif"),
    ("content-type", "image/jpeg"),
    ("content-type", "image/png"),
    ("content-type", "text/css"),
    ("content-type", "text/html; charset=utf-8"),
    ("content-type", "text/plain"),
    ("content-type", "text/plain;charset=utf-8"),
    ("range", "bytes=0-"),
    ("strict-transport-security", "max-age=31536000"),
    ("strict-transport-security", "max-age=31536000; includesubdomains"),
    ("strict-transport-security", "max-age=31536000; includesubdomains; preload"),
    ("vary", "accept-encoding"),
    ("vary", "origin"),
    ("x-content-type-options", "nosniff"),
    ("x-xss-protection", "1; mode=block"),
    (":status", "100"),
    (":status", "204"),
    (":status", "206"),
    (":status", "302"),
    (":status", "400"),
    (":status", "403"),
    (":status", "421"),
    (":status", "425"),
    (":status", "500"),
    ("accept-language", ""),
    ("access-control-allow-credentials", "FALSE"),
    ("access-control-allow-credentials", "TRUE"),
    ("access-control-allow-headers", "*"),
    ("access-control-allow-methods", "get"),
    ("access-control-allow-methods", "get, post, options"),
    ("access-control-allow-methods", "options"),
    ("access-control-expose-headers", "content-length"),
    ("access-control-request-headers", "content-type"),
    ("access-control-request-method", "get"),
    ("access-control-request-method", "post"),
    ("alt-svc", "clear"),
    ("authorization", ""),
    ("content-security-policy", "script-src 'none'; object-src 'none'; base-uri 'none'"),
    ("early-data", "1"),
    ("expect-ct", ""),
    ("forwarded", ""),
    ("if-range", ""),
    ("origin", ""),
    ("purpose", "prefetch"),
    ("server", ""),
    ("timing-allow-origin", "*"),
    ("upgrade-insecure-requests", "1"),
    ("user-agent", ""),
    ("x-forwarded-for", ""),
    ("x-frame-options", "deny"),
    ("x-frame-options", "sameorigin"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qpack_static_table_lookups_are_consistent() {
        for (at, (name, value)) in ENTRIES.iter().enumerate() {
            let parsed = QpackName::parse(name.as_bytes()).unwrap();
            assert_eq!(parsed.as_str(), *name);
            assert_eq!(entry(at).unwrap().1, value.as_bytes());
            let QpackName::Field(field) = parsed else { continue };
            match number(&field, value.as_bytes()) {
                Some(Number::OfField(found)) => assert_eq!(ENTRIES[found], (*name, *value)),
                Some(Number::OfName(found)) => assert_eq!(ENTRIES[found].0, *name),
                None => {}
            }
        }
        assert!(entry(ENTRIES.len()).is_none());
        assert_eq!((status("200"), status("201")), (Some(25), None));
    }
}
