//! Measures a request head in the ways in which HTTP/2 servers limit it.
//!
//! A server that cannot decode a head has to close the whole connection, because its compression
//! state is then lost (RFC 9113, section 4.3). Few servers announce their limits.

use http::Request;

use crate::transport::http3::huffman::{self, MAX_CODE_BITS};

/// The size up to which all common servers accept a head, in bytes. Tomcat limits the whole head to
/// 8 KiB including a few bytes for each field, and nginx limits each field to 8 KiB.
pub(super) const ORDINARY_BYTES: usize = 7 << 10;
/// The number of fields that all common servers accept. HAProxy and Tomcat allow about 100.
const ORDINARY_FIELDS: usize = 96;
/// The size up to which a text is ordinary even if each of its bytes has the longest Huffman code.
pub(super) const ALWAYS_ORDINARY_BYTES: usize = ORDINARY_BYTES * 8 / MAX_CODE_BITS;

/// The size of a request head, including its pseudo-header fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeadSize {
    fields: usize,
    plain: Lengths,
    /// The lengths on the wire. h2 always uses the Huffman code, which more than doubles the length
    /// of text outside ASCII.
    coded: Lengths,
}

/// The lengths of the names and values of a head, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lengths {
    total: usize,
    longest: usize,
}

impl HeadSize {
    /// The largest head that is expected to be safe at any target.
    pub(crate) const ORDINARY: HeadSize = {
        let lengths = Lengths { total: ORDINARY_BYTES, longest: ORDINARY_BYTES };
        HeadSize { fields: ORDINARY_FIELDS, plain: lengths, coded: lengths }
    };

    /// Returns the size of the request's head if it is larger than `ORDINARY`.
    #[inline]
    pub(crate) fn if_large<B>(request: &Request<B>) -> Option<HeadSize> {
        let uri = request.uri();
        let pseudo_values = [
            request.method().as_str(),
            uri.authority().map_or("", |authority| authority.as_str()),
            uri.path_and_query().map_or("", |path| path.as_str()),
        ];

        // Skip the exact measurement for a small head.
        let headers = request.headers();
        let mut bytes: usize = pseudo_values.iter().map(|value| value.len()).sum();
        for (name, value) in headers {
            bytes += name.as_str().len() + value.len();
        }
        let fields = headers.len() + pseudo_values.len();
        if bytes <= ALWAYS_ORDINARY_BYTES && fields <= ORDINARY_FIELDS {
            return None;
        }

        let mut size = HeadSize { fields, ..HeadSize::default() };
        for value in pseudo_values {
            size.add(value.as_bytes());
        }
        for (name, value) in headers {
            size.add(name.as_str().as_bytes());
            size.add(value.as_bytes());
        }
        (!HeadSize::ORDINARY.covers(size)).then_some(size)
    }

    /// Whether `head` exceeds this size in no respect.
    pub(crate) fn covers(self, head: HeadSize) -> bool {
        head.fields <= self.fields && self.plain.covers(head.plain) && self.coded.covers(head.coded)
    }

    /// Returns this size, raised by what is known once a target has accepted `head`.
    pub(crate) fn raised_by(self, head: HeadSize) -> HeadSize {
        // A short field that codes badly may have been sent as an index into the dynamic table, so
        // the coded total can overstate what the target has received.
        let coded = Lengths { total: head.coded.total.min(head.plain.total), ..head.coded };
        HeadSize {
            fields: self.fields.max(head.fields),
            plain: self.plain.max(head.plain),
            coded: self.coded.max(coded),
        }
    }

    /// The total length of the names and values.
    pub(crate) fn bytes(self) -> usize {
        self.plain.total
    }

    fn add(&mut self, text: &[u8]) {
        self.plain.add(text.len());
        self.coded.add(huffman::coded_length(text));
    }
}

impl Lengths {
    fn add(&mut self, length: usize) {
        self.total += length;
        self.longest = self.longest.max(length);
    }

    fn covers(self, other: Lengths) -> bool {
        other.total <= self.total && other.longest <= self.longest
    }

    fn max(self, other: Lengths) -> Lengths {
        Lengths { total: self.total.max(other.total), longest: self.longest.max(other.longest) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_with(values: &[Vec<u8>]) -> Option<HeadSize> {
        let mut request = Request::get("https://shop.example/");
        for value in values {
            request = request.header("x-value", &value[..]);
        }
        HeadSize::if_large(&request.body(()).unwrap())
    }

    #[test]
    fn request_head_is_large_above_size_threshold() {
        assert_eq!(size_with(&[vec![b'a'; ORDINARY_BYTES - 100]]), None);
        assert!(size_with(&[vec![b'a'; ORDINARY_BYTES]]).is_some());
    }

    #[test]
    fn long_path_makes_request_head_large() {
        let request = Request::get(format!("https://a/?{}", "a".repeat(ORDINARY_BYTES)));

        assert!(HeadSize::if_large(&request.body(()).unwrap()).is_some());
    }

    #[test]
    fn many_short_headers_make_request_head_large() {
        assert_eq!(size_with(&vec![vec![b'a']; 90]), None);
        assert!(size_with(&vec![vec![b'a']; 100]).is_some());
    }

    #[test]
    fn poorly_compressible_header_makes_request_head_large() {
        assert!(size_with(&["ä".repeat(1_500).into_bytes()]).is_some());
    }

    #[test]
    fn accepted_head_size_does_not_cover_larger_heads() {
        let compressible = size_with(&[vec![b'a'; 12_000]]).unwrap();

        let accepted = HeadSize::ORDINARY.raised_by(compressible);

        assert!(accepted.covers(compressible));
        assert!(accepted.covers(size_with(&[vec![b'a'; 9_000]]).unwrap()));
        assert!(!accepted.covers(size_with(&[vec![b'X'; 9_000]]).unwrap()), "longer on the wire");
        assert!(!accepted.covers(size_with(&vec![vec![b'a'; 7_000]; 2]).unwrap()));
    }

    #[test]
    fn accepted_total_size_does_not_cover_single_large_header() {
        let several_fields = size_with(&vec![vec![b'a'; 4_000]; 6]).unwrap();

        let accepted = HeadSize::ORDINARY.raised_by(several_fields);

        assert!(!accepted.covers(size_with(&[vec![b'a'; 12_000]]).unwrap()));
    }
}
