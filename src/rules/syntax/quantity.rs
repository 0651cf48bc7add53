//! Parses and prints durations, sizes and percentages as people write them.
//!
//! Outside documents, these values are a plain `Duration`, a number of bytes and a ratio.
//!
//! Invariant: each `parse_*` reads the output of its `show_*` back to the same value, and equal
//! values print the same text. The canonical bytes of rules depend on this.

use std::borrow::Cow;
use std::time::Duration;

use crate::syntax::problems::{InvalidValue, quoted};
use crate::syntax::section::Normal;

impl Normal for Duration {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(show_duration(*self))
    }
}

/// A size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size(pub(crate) u64);

impl Size {
    pub(crate) fn parse(text: &str) -> Result<Size, InvalidValue> {
        parse_size(text).map(Size)
    }
}

impl Normal for Size {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(show_size(self.0))
    }
}

/// Parses a duration in the format of the Gateway API (GEP-2257), such as `1m30s`: one to four
/// numbers of at most five digits, each with its unit.
///
/// It also takes `d` for 24 hours. That unit is never printed, because the printed form is part of
/// the stored bytes of rules.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidValue> {
    parse_duration_for(text, |_| true)
}

/// Parses a duration like `parse_duration`, but hints suggest only durations for which `fits`
/// holds. The parsed value itself is not checked against `fits`.
pub(crate) fn parse_duration_for(
    text: &str,
    fits: impl Fn(Duration) -> bool,
) -> Result<Duration, InvalidValue> {
    read_duration(text).ok_or_else(|| duration_error(text, &fits))
}

fn read_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut millis = 0u64;
    for _ in 0..4 {
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let amount: u64 = match digits {
            1..=5 => rest[..digits].parse().ok()?,
            _ => return None,
        };
        rest = &rest[digits..];

        let (unit, factor) = DURATION_UNITS.into_iter().find(|(unit, _)| rest.starts_with(unit))?;
        rest = &rest[unit.len()..];
        millis += amount * factor;

        if rest.is_empty() {
            let is_printable = millis / 3_600_000 <= MAX_HOURS || !text.contains('d');
            return is_printable.then_some(Duration::from_millis(millis));
        }
    }
    None
}

/// Explains why a text is not a valid duration, and suggests the intended duration if possible.
fn duration_error(text: &str, fits: &dyn Fn(Duration) -> bool) -> InvalidValue {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let with_unit = |unit: &str| spell_duration(digits, unit, fits);
    let usage = duration_usage(fits);

    // For a bare number, suggest seconds or milliseconds.
    if unit.is_empty() && !digits.is_empty() {
        let readings = [("s", "seconds"), ("ms", "milliseconds")].into_iter();
        let readings: Vec<String> = readings
            .filter_map(|(unit, name)| Some(format!("{} for {name}", with_unit(unit)?)))
            .collect();
        let hint =
            if readings.is_empty() { usage } else { format!("use {}", readings.join(" or ")) };
        return InvalidValue::new(format!("{} has no unit", quoted(text))).hint(hint);
    }

    // If the unit is valid, the number may only be too long.
    match with_unit(unit) {
        Some(meant) => {
            InvalidValue::new(format!("the number in {} has more than 5 digits", quoted(text)))
                .hint(format!("use {meant}"))
        }
        None => InvalidValue::new(format!("{} is not a valid duration", quoted(text))).hint(usage),
    }
}

/// Returns a valid spelling of the number `digits` with `unit`, if `fits` accepts that duration.
fn spell_duration(digits: &str, unit: &str, fits: &dyn Fn(Duration) -> bool) -> Option<String> {
    let (_, factor) = DURATION_UNITS.into_iter().find(|(known, _)| *known == unit)?;
    let millis = u64::checked_mul(digits.parse().ok()?, factor)?;
    let texts = [format!("{digits}{unit}"), show_duration(Duration::from_millis(millis))];
    texts.into_iter().find(|text| read_duration(text).is_some_and(fits))
}

/// Returns a hint with example durations that `fits` accepts.
fn duration_usage(fits: &dyn Fn(Duration) -> bool) -> String {
    let examples = ["250ms", "5s", "1m30s"].into_iter();
    let examples: Vec<&str> = examples.filter(|it| read_duration(it).is_some_and(fits)).collect();
    let listed = match examples.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => examples.concat(),
    };
    format!("use a duration such as {listed}")
}

/// Prints a duration in the largest units first: `1m30s`, `250ms`, `0s`.
pub fn show_duration(duration: Duration) -> String {
    let mut millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let mut shown = String::new();
    for (unit, factor) in [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)] {
        if millis >= factor {
            shown.push_str(&format!("{}{unit}", millis / factor));
            millis %= factor;
        }
    }
    if shown.is_empty() { String::from("0s") } else { shown }
}

/// Reads a size in bytes: `64KiB`, `1GiB`, `512B`.
pub fn parse_size(text: &str) -> Result<u64, InvalidValue> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (amount, unit) = text.split_at(digits);
    let shift = SIZE_UNITS.into_iter().find(|(name, _)| *name == unit).map(|(_, shift)| shift);

    match (amount.parse::<u64>(), shift) {
        (Ok(amount), Some(shift)) => amount
            .checked_mul(1 << shift)
            .ok_or_else(|| InvalidValue::new(format!("{} exceeds the maximum size", quoted(text)))),
        _ => Err(size_error(text, amount, unit)),
    }
}

/// Prints a size in the largest unit that divides it.
pub fn show_size(bytes: u64) -> String {
    let fits = |shift: u32| bytes != 0 && bytes.trailing_zeros() >= shift;
    let (unit, shift) = SIZE_UNITS.into_iter().find(|(_, shift)| fits(*shift)).unwrap_or(("B", 0));
    format!("{}{unit}", bytes >> shift)
}

/// A share from 0% to 100%, in hundredths of a percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Percent(u32);

impl Percent {
    /// Reads `20%` or `12.5%`, at most two decimals.
    pub(crate) fn parse(text: &str) -> Result<Percent, InvalidValue> {
        let wrong = || {
            InvalidValue::new(format!("{} is not a percentage from 0% to 100%", quoted(text)))
                .hint("use a percentage such as 20%")
        };

        let number = text.strip_suffix('%').ok_or_else(wrong)?;
        let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
        let plain = |digits: &str, most: usize| {
            (1..=most).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit())
        };
        if !plain(whole, 3) || !plain(part, 2) {
            return Err(wrong());
        }

        let whole: u32 = whole.parse().map_err(|_| wrong())?;
        let scale = if part.len() == 1 { 10 } else { 1 };
        let part: u32 = part.parse().map_err(|_| wrong())?;
        let hundredths = whole * 100 + part * scale;
        if hundredths > 10_000 { Err(wrong()) } else { Ok(Percent(hundredths)) }
    }

    /// The share as a number from 0.0 to 1.0.
    pub(crate) fn ratio(self) -> f64 {
        f64::from(self.0) / 10_000.0
    }
}

/// Formats a share from 0 to 1 as a percentage with at most two decimals. A share above 0 is shown
/// as at least `0.01%`.
pub fn show_share(share: f64) -> String {
    let least = if share > 0.0 { 1.0 } else { 0.0 };
    format!("{}%", (share * 10_000.0).round().clamp(least, 10_000.0) / 100.0)
}

impl Normal for Percent {
    fn normal(&self) -> Cow<'_, str> {
        let whole = self.0 / 100;
        let part = self.0 % 100;
        Cow::Owned(match (part, part % 10) {
            (0, _) => format!("{whole}%"),
            (_, 0) => format!("{whole}.{}%", part / 10),
            _ => format!("{whole}.{part:02}%"),
        })
    }
}

fn size_error(text: &str, amount: &str, unit: &str) -> InvalidValue {
    let error = InvalidValue::new(format!("{} is not a valid size", quoted(text)));
    let wanted = match unit.trim().to_ascii_lowercase().as_str() {
        "k" | "kb" | "ki" | "kib" => Some("KiB"),
        "m" | "mb" | "mi" | "mib" => Some("MiB"),
        "g" | "gb" | "gi" | "gib" => Some("GiB"),
        "t" | "tb" | "ti" | "tib" => Some("TiB"),
        "" | "b" => Some("B"),
        _ => None,
    };

    match wanted {
        Some(unit) if !amount.is_empty() => error.did_you_mean(&format!("{amount}{unit}")),
        _ => error.hint("use a size such as 64KiB or 1GiB"),
    }
}

/// The most hours that five digits can state.
const MAX_HOURS: u64 = 99_999;
// "ms" must come before "m", because units are matched as prefixes.
const DURATION_UNITS: [(&str, u64); 5] =
    [("ms", 1), ("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
const SIZE_UNITS: [(&str, u32); 5] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10), ("B", 0)];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip_in_gateway_api_format() {
        for (text, millis, shown) in [
            ("5m", 300_000, "5m"),
            ("1m30s", 90_000, "1m30s"),
            ("250ms", 250, "250ms"),
            ("90s", 90_000, "1m30s"),
            ("1d12h", 129_600_000, "36h"),
            ("0s", 0, "0s"),
            ("1h0m5s7ms", 3_605_007, "1h5s7ms"),
            ("30s1h", 3_630_000, "1h30s"),
        ] {
            let read = parse_duration(text).unwrap();
            assert_eq!(read, Duration::from_millis(millis), "{text}");
            assert_eq!(show_duration(read), shown);
        }
    }

    #[test]
    fn invalid_duration_error_includes_hint() {
        for (text, detail, hint) in [
            ("120000ms", "the number in \"120000ms\" has more than 5 digits", "use 2m"),
            ("300", "\"300\" has no unit", "use 300s for seconds or 300ms for milliseconds"),
            (
                "five",
                "\"five\" is not a valid duration",
                "use a duration such as 250ms, 5s or 1m30s",
            ),
            (
                "99999999999999999999s",
                "\"99999999999999999999s\" is not a valid duration",
                "use a duration",
            ),
            ("999999999h", "\"999999999h\" is not a valid duration", "use a duration"),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert_eq!(error.detail, detail);
            assert!(error.hint.unwrap().starts_with(hint), "{text}");
        }
    }

    #[test]
    fn malformed_durations_are_rejected() {
        for bad in
            ["", "5", "s", "1.5s", "-1s", "5 s", "5000d", "100000s", "1s1s1s1s1s", "5S", "5us"]
        {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_use_binary_units() {
        for (text, bytes, shown) in
            [("64KiB", 65_536, "64KiB"), ("1024MiB", 1 << 30, "1GiB"), ("1000B", 1000, "1000B")]
        {
            assert_eq!(parse_size(text).unwrap(), bytes, "{text}");
            assert_eq!(show_size(bytes), shown);
        }
        assert_eq!(show_size(0), "0B");
        for bad in ["", "64", "KiB", "1.5GiB", "-1B", "99999999TiB", "64 KiB"] {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_size("64k").unwrap_err().hint.unwrap(), "did you mean \"64KiB\"?");
    }

    #[test]
    fn parses_percentages_from_zero_to_hundred() {
        for (text, ratio, shown) in [
            ("20%", 0.2, "20%"),
            ("0%", 0.0, "0%"),
            ("100%", 1.0, "100%"),
            ("12.5%", 0.125, "12.5%"),
            ("020.50%", 0.205, "20.5%"),
            ("0.05%", 0.0005, "0.05%"),
        ] {
            let read = Percent::parse(text).unwrap();
            assert!((read.ratio() - ratio).abs() < 1e-9, "{text}");
            assert_eq!(read.normal(), shown);
        }
        for bad in ["", "20", "%", "101%", "100.01%", "-1%", "1.234%", "1.%", ".5%", "1e1%"] {
            assert!(Percent::parse(bad).is_err(), "{bad}");
        }
    }
}
