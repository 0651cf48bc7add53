//! `Vary`: lists the request headers on which a response depends (RFC 9110, section 12.5.5).

use http::header::{Entry, HeaderMap, HeaderName, HeaderValue, VARY};
use tradewind_model::rule::TemplatePart;

/// Adds a header name to `Vary`, unless `Vary` already has that name or `*`.
pub fn vary_by(head: &mut HeaderMap, header: &HeaderName) {
    let covers = |value: &HeaderValue| {
        let mut names = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        names.any(|name| name == b"*" || name.eq_ignore_ascii_case(header.as_str().as_bytes()))
    };

    match head.entry(VARY) {
        Entry::Vacant(field) => _ = field.insert(HeaderValue::from(header.clone())),
        Entry::Occupied(field) if field.iter().any(covers) => {}
        Entry::Occupied(mut field) => field.append(HeaderValue::from(header.clone())),
    }
}

/// Adds the request headers that the template parts read to `Vary`.
pub fn vary_by_templates<'p>(head: &mut HeaderMap, parts: impl Iterator<Item = &'p TemplatePart>) {
    for header in headers_in(parts) {
        vary_by(head, &header);
    }
}

/// The request headers that the template parts read.
pub(super) fn headers_in<'p>(
    parts: impl Iterator<Item = &'p TemplatePart>,
) -> impl Iterator<Item = HeaderName> {
    parts.filter_map(|part| match part {
        TemplatePart::Header(name) => name.parse().ok(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use http::header::{ACCEPT_ENCODING, ORIGIN};

    use super::*;

    #[test]
    fn vary_header_has_no_duplicates() {
        let mut head = HeaderMap::new();
        head.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        for header in [ORIGIN, ACCEPT_ENCODING, ORIGIN] {
            vary_by(&mut head, &header);
        }
        let all: Vec<&HeaderValue> = head.get_all(VARY).iter().collect();
        assert_eq!(all, ["Accept-Encoding", "origin"]);
    }
}
