//! The syntax that the header fields of caching share: lists, numbers of seconds and dates.

use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, HeaderName};

/// The value to which larger numbers of seconds are clamped (RFC 9111, section 1.2.2).
const MAX_SECONDS: u64 = 1 << 31;

/// The non-empty members of a comma-separated header, across all of its lines.
pub(super) fn members<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h [u8]> + use<'h> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| split_list(line.as_bytes())).filter(|member| !member.is_empty())
}

/// Splits a value at the commas outside quoted strings, and trims each part.
pub(super) fn split_list(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let parts = value.split(move |byte| {
        let was_escaped = is_escaped;
        is_escaped = is_quoted && !was_escaped && *byte == b'\\';
        is_quoted ^= !was_escaped && *byte == b'"';
        !is_quoted && *byte == b','
    });
    parts.map(<[u8]>::trim_ascii)
}

/// Parses `delta-seconds`, which consists of digits only.
pub(super) fn seconds(digits: &[u8]) -> Option<Duration> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }

    let add = |sum: u64, digit: &u8| (sum * 10 + u64::from(digit - b'0')).min(MAX_SECONDS);
    Some(Duration::from_secs(digits.iter().fold(0, add)))
}

/// Parses a date header as the time since 1970. Returns `None` if it is absent, malformed or
/// ambiguous.
pub(super) fn date(headers: &HeaderMap, name: &HeaderName) -> Option<Duration> {
    let mut lines = headers.get_all(name).into_iter();
    let first = lines.next()?;
    if lines.any(|other| other != first) {
        return None;
    }

    let text = first.to_str().ok()?;
    let parse = |text: &str| httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok();
    parse(text).or_else(|| parse(&with_usual_case(text))).or_else(|| parse_any_weekday(text))
}

/// Normalises the capitalisation of a date, because caches parse dates case-insensitively (RFC
/// 9111, section 4.2).
fn with_usual_case(date: &str) -> String {
    let mut usual = String::with_capacity(date.len());
    let mut is_in_word = false;
    for letter in date.chars() {
        usual.push(if is_in_word {
            letter.to_ascii_lowercase()
        } else {
            letter.to_ascii_uppercase()
        });
        is_in_word = letter.is_ascii_alphabetic();
    }

    usual.replace("Gmt", "GMT")
}

/// Parses a date whose weekday is wrong, which the grammar allows and `httpdate` does not.
fn parse_any_weekday(date: &str) -> Option<Duration> {
    const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    let date = with_usual_case(date);
    let rest = WEEKDAYS.iter().find_map(|weekday| date.strip_prefix(weekday))?;
    let parse = |weekday: &&str| httpdate::parse_http_date(&format!("{weekday}{rest}")).ok();
    WEEKDAYS.iter().find_map(parse)?.duration_since(UNIX_EPOCH).ok()
}
