//! `Vary`: tells caches on which headers of the request a response depends (RFC 9110, section 12.5.5).

use http::header::{Entry, HeaderMap, HeaderName, HeaderValue, VARY};
use tradewind_model::rule::TemplatePart;

/// Adds a header to `Vary`, unless that covers it already.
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

/// Adds the headers that templates read.
pub fn vary_by_templates<'p>(head: &mut HeaderMap, parts: impl Iterator<Item = &'p TemplatePart>) {
    headers_in(parts).for_each(|header| vary_by(head, &header));
}

/// The headers that templates read.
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
    fn a_header_is_listed_once() {
        let mut head = HeaderMap::new();
        head.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        for header in [ORIGIN, ACCEPT_ENCODING, ORIGIN] {
            vary_by(&mut head, &header);
        }
        let all: Vec<&HeaderValue> = head.get_all(VARY).iter().collect();
        assert_eq!(all, ["Accept-Encoding", "origin"]);
    }
}
