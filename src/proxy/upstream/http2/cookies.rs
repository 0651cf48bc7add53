//! Splits a `Cookie` field that is too large for some targets (RFC 9113, section 8.2.3).
//!
//! Smaller cookies stay in one field, because some servers pass only one of several fields to their
//! applications.

use http::header::{COOKIE, HeaderMap, HeaderValue};

use crate::transport::http3::huffman;
use crate::upstream::head_size::{ALWAYS_ORDINARY_BYTES, ORDINARY_BYTES};

/// What the target puts between the fields when it joins them again.
const SEPARATOR: &[u8] = b"; ";

/// Replaces each large `Cookie` field with as few fields of ordinary size as its cookies allow.
pub(super) fn split_large(headers: &mut HeaderMap) {
    let is_large = |line: &HeaderValue| !is_ordinary(line.as_bytes());
    if !headers.get_all(COOKIE).iter().any(is_large) {
        return;
    }

    let lines: Vec<HeaderValue> = headers.get_all(COOKIE).iter().cloned().collect();
    headers.remove(COOKIE);
    for part in lines.iter().flat_map(|line| split(line.as_bytes())) {
        let part = HeaderValue::from_bytes(part).expect("it is a part of a header value");
        headers.append(COOKIE, part);
    }
}

fn is_ordinary(value: &[u8]) -> bool {
    value.len() <= ALWAYS_ORDINARY_BYTES || length(value) <= ORDINARY_BYTES
}

/// The length of a value before or after Huffman coding, whichever is greater.
fn length(value: &[u8]) -> usize {
    value.len().max(huffman::coded_length(value))
}

/// Splits `line` into parts that give the same bytes when they are joined with `SEPARATOR`.
fn split(line: &[u8]) -> Vec<&[u8]> {
    // A field must not begin or end with whitespace (RFC 9113, section 8.2.1).
    let is_text_at = |at: Option<usize>| {
        at.and_then(|at| line.get(at)).is_some_and(|byte| !byte.is_ascii_whitespace())
    };
    let separators = memchr::memmem::find_iter(line, SEPARATOR)
        .filter(|at| is_text_at(at.checked_sub(1)) && is_text_at(Some(at + SEPARATOR.len())));

    let mut parts = Vec::new();
    let mut part = 0..0;
    let mut part_length = 0;
    for cookie_end in separators.chain([line.len()]) {
        let added = length(&line[part.end..cookie_end]);
        if part_length + added > ORDINARY_BYTES && !part.is_empty() {
            parts.push(&line[part.clone()]);
            part.start = part.end + SEPARATOR.len();
            part_length = 0;
        }

        part.end = cookie_end;
        part_length += added;
    }

    parts.push(&line[part]);
    parts
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn fields_for(line: &[u8]) -> Vec<Vec<u8>> {
        let mut headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_bytes(line).unwrap())]);
        split_large(&mut headers);
        headers.values().map(|value| value.as_bytes().to_vec()).collect()
    }

    fn cookies(count: usize, value: &str) -> Vec<u8> {
        Vec::from_iter((0..count).map(|name| format!("{name}={value}"))).join("; ").into_bytes()
    }

    #[test]
    fn ordinary_cookies_stay_in_one_header() {
        assert_eq!(fields_for(&cookies(3, &"a".repeat(2_000))).len(), 1);
    }

    #[test]
    fn large_cookies_are_split_into_few_headers() {
        for (count, value) in [(6, "a".repeat(2_000)), (600, "a".repeat(15)), (4, "ä".repeat(500))]
        {
            let fields = fields_for(&cookies(count, &value));

            assert_eq!(fields.len(), 2, "{count} cookies");
            assert!(fields.iter().all(|field| is_ordinary(field)), "{count} cookies");
        }
    }

    proptest! {
        #[test]
        fn split_cookies_rejoin_to_original_value(
            cookies in prop::collection::vec(
                (0..5_000_usize, select(&["; ", "; ", ";", ";  ", " ; ", "; ; ", ";\t"][..])),
                1..12,
            ),
        ) {
            let pairs = cookies.iter().map(|(length, end)| format!("a={}{end}", "b".repeat(*length)));
            let line = pairs.collect::<String>() + "last=1";

            let fields = fields_for(line.as_bytes());

            prop_assert_eq!(fields.join(SEPARATOR), line.as_bytes());
            prop_assert!(fields.iter().all(|field| field.trim_ascii() == &field[..]));
        }
    }
}
