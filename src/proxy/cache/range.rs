//! Byte ranges (RFC 9110, section 14). Only a single range is supported. A request for several
//! ranges receives the whole response, as the RFC allows.

use std::ops::Range;

use http::header::{HeaderMap, HeaderValue, RANGE};

/// The part of a body that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Requested {
    Whole,
    Partial(Range<usize>),
    Unsatisfiable,
}

/// Evaluates `Range` for a body of `length` bytes. An invalid header is ignored.
pub(super) fn requested(request: &HeaderMap, length: usize) -> Requested {
    let mut lines = request.get_all(RANGE).iter();
    match (lines.next(), lines.next()) {
        (Some(line), None) if length > 0 => {
            line.to_str().ok().and_then(|text| parse(text, length)).unwrap_or(Requested::Whole)
        }
        _ => Requested::Whole,
    }
}

pub(super) fn has_several(request: &HeaderMap) -> bool {
    request.get(RANGE).is_some_and(|line| line.as_bytes().contains(&b','))
}

/// Builds the `Range` value that requests `part`.
pub(super) fn request_for(part: &Range<usize>) -> HeaderValue {
    HeaderValue::from_bytes(format!("bytes={}-{}", part.start, part.end - 1).as_bytes())
        .expect("it is ASCII")
}

/// Builds the `Content-Range` value for `part` of a body of `length` bytes.
pub(super) fn content_range(part: &Range<usize>, length: usize) -> HeaderValue {
    HeaderValue::from_bytes(format!("bytes {}-{}/{length}", part.start, part.end - 1).as_bytes())
        .expect("it is ASCII")
}

fn parse(text: &str, length: usize) -> Option<Requested> {
    let (unit, range) = text.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes") {
        return None;
    }

    let part = match range.trim().split_once('-')? {
        ("", suffix) => length.saturating_sub(number(suffix)?)..length,
        (first, "") => number(first)?..length,
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            if last < first {
                return None;
            }
            first..last.saturating_add(1).min(length)
        }
    };

    Some(if part.is_empty() { Requested::Unsatisfiable } else { Requested::Partial(part) })
}

/// Parses a decimal number, saturating at `usize::MAX`.
fn number(text: &str) -> Option<usize> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_single_valid_range_selects_partial_content() {
        use Requested::{Partial, Unsatisfiable, Whole};
        for (text, expected) in [
            ("bytes=0-0", Partial(0..1)),
            ("Bytes=2-4", Partial(2..5)),
            ("bytes=9-", Partial(9..10)),
            ("bytes=5-99999999999999999999999", Partial(5..10)),
            ("bytes=-3", Partial(7..10)),
            ("bytes=-30", Partial(0..10)),
            ("bytes=10-", Unsatisfiable),
            ("bytes=10-20", Unsatisfiable),
            ("bytes=-0", Unsatisfiable),
            ("bytes=4-2", Whole),
            ("bytes=0-1,4-5", Whole),
            ("bytes=+1-2", Whole),
            ("bytes=-", Whole),
            ("items=0-1", Whole),
        ] {
            let request = HeaderMap::from_iter([(RANGE, HeaderValue::from_static(text))]);
            assert_eq!(requested(&request, 10), expected, "{text}");
            assert_eq!(requested(&request, 0), Whole, "{text} of an empty body");
        }
    }
}
