//! Metrics in Prometheus text format.

use std::fmt::{Display, Write};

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

/// Writes a metric with its samples; each has labels such as `path="peer"`.
pub fn samples<L: Display, V: Display>(
    name: &str,
    kind: &str,
    help: &str,
    samples: impl IntoIterator<Item = (L, V)>,
    out: &mut String,
) {
    declare(name, kind, help, out);
    for (labels, value) in samples {
        let _ = writeln!(out, "{name}{{{labels}}} {value}");
    }
}
