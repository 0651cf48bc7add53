//! Metrics in Prometheus text format.
//!
//! Callers pass labels as pairs of a name and a value, and only this file formats and escapes them.

use std::fmt::{Display, Write};
use std::time::Duration;

/// The name and the unescaped value of a label.
pub type Label<'a> = (&'static str, &'a str);

/// Writes the `HELP` and `TYPE` lines that precede a metric's samples.
pub(crate) fn declare(name: &str, kind: &str, help: &str, out: &mut String) {
    let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Writes a metric that has one value.
pub fn value(name: &str, kind: &str, help: &str, value: impl Display, out: &mut String) {
    declare(name, kind, help, out);
    let _ = writeln!(out, "{name} {value}");
}

/// Writes the number of requests under shared rate limits whose usage this process could not report
/// to the nodes.
pub fn usage_dropped(requests: u64, out: &mut String) {
    let help = "Requests admitted by shared rate limits but omitted from a full usage report.";
    value("tradewind_rate_limit_usage_dropped_total", "counter", help, requests, out);
}

/// Writes the metric for the expiry of this program's own certificate, if it has one.
pub fn own_expiry(expires: Option<u64>, out: &mut String) {
    if let Some(expires) = expires {
        let help = "Expiry time of the certificate for control connections, in seconds since the \
            Unix epoch.";
        value("tradewind_own_certificate_expiry_timestamp_seconds", "gauge", help, expires, out);
    }
}

/// Writes a metric with its samples. Each has labels such as `[("path", "peer")]`.
pub fn samples<T: AsRef<str>>(
    name: &str,
    kind: &str,
    help: &str,
    samples: impl IntoIterator<Item = (impl AsRef<[(&'static str, T)]>, impl Display)>,
    out: &mut String,
) {
    declare(name, kind, help, out);
    for (labels, value) in samples {
        sample(name, labels.as_ref(), value, out);
    }
}

/// Writes one sample of a metric that has been declared.
pub(crate) fn sample(
    name: &str,
    labels: &[(&str, impl AsRef<str>)],
    value: impl Display,
    out: &mut String,
) {
    out.push_str(name);
    out.push('{');
    write_labels(labels, out);
    let _ = writeln!(out, "}} {value}");
}

/// Writes one series of a histogram that has been declared.
///
/// Each bucket has an upper bound in seconds, and counts only its own values. A bucket without a
/// bound is added to the next one, or to `+Inf`.
pub(crate) fn histogram_series(
    name: &str,
    labels: &[Label<'_>],
    buckets: impl Iterator<Item = (Option<f64>, u64)>,
    sum: Duration,
    out: &mut String,
) {
    // Escape the labels once for all lines.
    let mut text = String::new();
    write_labels(labels, &mut text);
    let (open, comma, close) = if labels.is_empty() { ("", "", "") } else { ("{", ",", "}") };

    let bucket = format!("{name}_bucket{{{text}{comma}le=\"");
    let mut total = 0;
    for (bound, count) in buckets {
        total += count;
        if let Some(bound) = bound {
            let _ = writeln!(out, "{bucket}{bound}\"}} {total}");
        }
    }

    let _ = writeln!(out, "{bucket}+Inf\"}} {total}");
    let _ = writeln!(out, "{name}_sum{open}{text}{close} {}", sum.as_secs_f64());
    let _ = writeln!(out, "{name}_count{open}{text}{close} {total}");
}

fn write_labels(labels: &[(&str, impl AsRef<str>)], out: &mut String) {
    for (index, (name, value)) in labels.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        out.push_str(name);
        out.push_str("=\"");
        write_escaped(value.as_ref(), out);
        out.push('"');
    }
}

/// Writes the value of a label. The format defines escapes for only three characters, and takes
/// all others as they are.
fn write_escaped(value: &str, out: &mut String) {
    let mut written = 0;
    for (at, byte) in value.bytes().enumerate() {
        let escape = match byte {
            b'\\' => r"\\",
            b'"' => r#"\""#,
            b'\n' => r"\n",
            _ => continue,
        };
        out.push_str(&value[written..at]);
        out.push_str(escape);
        written = at + 1;
    }
    out.push_str(&value[written..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_escape_only_backslash_quote_and_line_feed() {
        let labels = [("region", "\u{1b}e\u{301}\t\"a\"\n\\ü"), ("empty", "")];
        let written = "region=\"\u{1b}e\u{301}\t\\\"a\\\"\\n\\\\ü\",empty=\"\"";

        let mut text = String::new();
        samples("a", "gauge", "Help.", [(labels, 7)], &mut text);
        assert_eq!(text, format!("# HELP a Help.\n# TYPE a gauge\na{{{written}}} 7\n"));

        let mut text = String::new();
        let buckets = [(None, 1), (Some(0.5), 2), (None, 4)];
        histogram_series("a", &labels, buckets.into_iter(), Duration::from_secs(9), &mut text);
        let expected = format!(
            "a_bucket{{{written},le=\"0.5\"}} 3\na_bucket{{{written},le=\"+Inf\"}} 7\n\
             a_sum{{{written}}} 9\na_count{{{written}}} 7\n"
        );
        assert_eq!(text, expected);
    }
}
