//! Serves metrics as Prometheus text or as OpenMetrics, whichever the scraper prefers.
//!
//! The formats differ only in how comments name counters, and in the last line.

use std::collections::BTreeSet;

use axum::response::{IntoResponse, Response};
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, VARY};

/// The format that a port uses if the scraper has no preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultFormat {
    /// Prometheus text, the default of nodes.
    Text,
    /// OpenMetrics, the default of orchestrators.
    OpenMetrics,
}

/// Builds the response to a scrape. `metrics` must be Prometheus text.
pub fn response(request: &HeaderMap, usual: DefaultFormat, metrics: String) -> Response {
    let (kind, body) = if prefers_openmetrics(request, usual) {
        ("application/openmetrics-text; version=1.0.0", to_openmetrics(&metrics))
    } else {
        ("text/plain; version=0.0.4", metrics)
    };

    let headers = [(CONTENT_TYPE, format!("{kind}; charset=utf-8")), (VARY, "accept".to_owned())];
    (headers, body).into_response()
}

fn prefers_openmetrics(request: &HeaderMap, usual: DefaultFormat) -> bool {
    let mut text = 0;
    let mut openmetrics = 0;

    let ranges = request.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    for range in ranges.flat_map(|value| value.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let best = match parts.next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "application/openmetrics-text" => &mut openmetrics,
            "*/*" if usual == DefaultFormat::OpenMetrics => &mut openmetrics,
            "text/plain" | "*/*" => &mut text,
            _ => continue,
        };

        let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
        // Compare in thousandths, because a quality value has at most three decimals (RFC 9110,
        // section 12.4.2).
        *best = (*best).max((quality.unwrap_or(1.0).clamp(0.0, 1.0) * 1e3) as u32);
    }

    openmetrics > text || (openmetrics == text && usual == DefaultFormat::OpenMetrics)
}

/// Converts Prometheus text to OpenMetrics, which declares counters without `_total`.
fn to_openmetrics(metrics: &str) -> String {
    let counters = counters(metrics);
    let mut text = String::with_capacity(metrics.len() + 1_024);

    for line in metrics.lines() {
        match comment(line) {
            Some((kind, name, rest)) if counters.contains(name) => {
                match (name.strip_suffix("_total"), kind) {
                    (Some(family), _) => text.push_str(&format!("# {kind} {family} {rest}\n")),
                    // Declare a counter without `_total` as `unknown`, because OpenMetrics requires
                    // that suffix.
                    (None, "TYPE") => text.push_str(&format!("# TYPE {name} unknown\n")),
                    (None, _) => text.extend([line, "\n"]),
                }
            }
            _ => text.extend([line, "\n"]),
        }
    }

    text.push_str("# EOF\n");
    text
}

/// The names that are declared as counters.
fn counters(metrics: &str) -> BTreeSet<&str> {
    let declared = metrics.lines().filter_map(comment);
    declared
        .filter(|(kind, _, rest)| (*kind, *rest) == ("TYPE", "counter"))
        .map(|it| it.1)
        .collect()
}

/// Splits a line of the form `# KIND NAME REST`.
fn comment(line: &str) -> Option<(&str, &str, &str)> {
    let mut words = line.strip_prefix("# ")?.splitn(3, ' ');
    Some((words.next()?, words.next().unwrap_or_default(), words.next().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# HELP a_total Help.\n# TYPE a_total counter\na_total{b=\"c\"} 1\n\
                        # TYPE d gauge\nd 2\n";
    const OPEN_METRICS: &str = "# HELP a Help.\n# TYPE a counter\na_total{b=\"c\"} 1\n\
                                # TYPE d gauge\nd 2\n# EOF\n";

    #[test]
    fn converts_prometheus_text_to_openmetrics() {
        assert_eq!(to_openmetrics(TEXT), OPEN_METRICS);
    }

    #[test]
    fn metrics_format_follows_accept_header() {
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
                          application/openmetrics-text;version=0.0.1;q=0.5,\
                          text/plain;version=1.0.0;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        let selects_openmetrics = |accept: &str, default| {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            prefers_openmetrics(&headers, default)
        };

        for accept in [prometheus, "application/openmetrics-text"] {
            assert!(selects_openmetrics(accept, DefaultFormat::Text), "{accept}");
            assert!(selects_openmetrics(accept, DefaultFormat::OpenMetrics), "{accept}");
        }

        let text_first = "text/plain;version=0.0.4;q=1,*/*;q=0.1";
        assert!(!selects_openmetrics(text_first, DefaultFormat::Text));
        assert!(!selects_openmetrics(text_first, DefaultFormat::OpenMetrics));

        // Without a preference, the default format applies.
        for accept in [
            "text/plain, application/openmetrics-text",
            "text/plain;q=0, */*;q=0.1",
            "application/json",
        ] {
            assert!(!selects_openmetrics(accept, DefaultFormat::Text), "{accept}");
            assert!(selects_openmetrics(accept, DefaultFormat::OpenMetrics), "{accept}");
        }
        assert!(!prefers_openmetrics(&HeaderMap::new(), DefaultFormat::Text));
        assert!(prefers_openmetrics(&HeaderMap::new(), DefaultFormat::OpenMetrics));
    }
}
