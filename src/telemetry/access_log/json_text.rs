//! Writes the JSON values of an access log line: strings, integers and milliseconds.
//!
//! The output equals that of serde_json. Most strings are simply copied, and serde_json writes the
//! rare strings that need escaping. Durations have exactly three decimals, which serde_json cannot
//! write.

use std::fmt::NumBuffer;
use std::time::Duration;

/// Writes UTF-8 text as a JSON string, or `null` for `None`.
pub(crate) fn string(text: Option<&[u8]>, out: &mut Vec<u8>) {
    let Some(text) = text else {
        out.extend_from_slice(b"null");
        return;
    };

    if is_plain(text) {
        plain_string(text, out);
    } else {
        // Writing to memory does not fail.
        let _ = serde_json::to_writer(out, &String::from_utf8_lossy(text));
    }
}

/// Writes a header value as a JSON string, or `null` for `None`. A value that is not visible ASCII
/// becomes an empty string.
pub(crate) fn field_value(value: Option<&[u8]>, out: &mut Vec<u8>) {
    let is_visible = |value: &[u8]| value.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
    match value {
        Some(value) if is_plain(value) => plain_string(value, out),
        Some(value) if !is_visible(value) => plain_string(b"", out),
        other => string(other, out),
    }
}

fn plain_string(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
}

/// Writes an integer in decimal.
pub fn number(value: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(value.format_into(&mut NumBuffer::new()).as_bytes());
}

/// Writes a duration in milliseconds, rounded to a microsecond.
pub(crate) fn millis(duration: Duration, out: &mut Vec<u8>) {
    let micros = u64::from((duration.subsec_nanos() + 500) / 1_000);
    let micros = duration.as_secs().saturating_mul(1_000_000).saturating_add(micros);
    number(micros / 1_000, out);
    out.push(b'.');
    out.extend_from_slice(&three_digits(micros % 1_000));
}

/// Formats a number below 1,000 as three digits.
pub(crate) fn three_digits(number: u64) -> [u8; 3] {
    [digit(number / 100), digit(number / 10 % 10), digit(number % 10)]
}

fn digit(number: u64) -> u8 {
    b'0' + number as u8
}

/// Whether the text is ASCII that needs no escaping in JSON. The loop has no early exit, so that
/// the compiler can vectorise it.
fn is_plain(text: &[u8]) -> bool {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') & (byte != b'"') & (byte != b'\\');
    text.iter().fold(true, |plain, byte| plain & is_plain(*byte))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use rand::RngExt;
    use tradewind_test_support::seeded;

    use super::*;

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    fn quoted(text: &str) -> String {
        written(|out| string(Some(text.as_bytes()), out))
    }

    #[test]
    fn json_escaping_matches_serde_json_at_every_offset() {
        for code in (0..0x300).chain([0x2028, 0xfeff, 0xffff, 0x1f4a9]) {
            let Some(character) = char::from_u32(code) else { continue };
            for before in 0..17 {
                let text = format!("{}{character}/x", "a".repeat(before));
                assert_eq!(quoted(&text), serde_json::to_string(&text).unwrap(), "{code:#x}");
            }
        }
    }

    /// To reproduce a failure: `TEST_SEED=... cargo test for_random_strings`.
    #[test]
    fn json_escaping_matches_serde_json_for_random_strings() {
        let mut rng = seeded();
        for _ in 0..20_000 {
            let most = if rng.random() { 0x100 } else { 0x80 };
            let length = rng.random_range(0..40);
            let text: String =
                (0..length).map(|_| char::from(rng.random_range(0..most) as u8)).collect();
            assert_eq!(quoted(&text), serde_json::to_string(&text).unwrap());
            let bytes: Vec<u8> = (0..length).map(|_| rng.random_range(0x20..most) as u8).collect();
            let Ok(value) = HeaderValue::from_bytes(&bytes) else { continue };
            let said = serde_json::to_string(value.to_str().unwrap_or_default()).unwrap();
            assert_eq!(written(|out| field_value(Some(&bytes), out)), said);
        }
    }

    #[test]
    fn access_log_formats_integers_and_durations() {
        for value in (0..20_000).chain([123_456, 7_000_008, u64::MAX]) {
            let shown = value.to_string();
            assert_eq!(written(|out| number(value, out)), shown);
        }
        for (nanos, shown) in [
            (0, "0.000"),
            (499, "0.000"),
            (500, "0.001"),
            (4_312_000, "4.312"),
            (9_999_500, "10.000"),
            (10_045_000, "10.045"),
            (999_999_499, "999.999"),
            (999_999_500, "1000.000"),
            (61_000_050_000, "61000.050"),
        ] {
            assert_eq!(written(|out| millis(Duration::from_nanos(nanos), out)), shown);
        }
        written(|out| millis(Duration::MAX, out)).parse::<f64>().unwrap();
    }
}
