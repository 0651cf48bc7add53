//! Streams access log lines, at a limited rate, to users who watch requests live.
//!
//! While there is a watcher, the access log's writer thread offers it each line. Without a watcher,
//! a request only reads the flag `is_watched`.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::mpsc;
use tradewind_model::lock::Locked;
use tradewind_model::network::Network;

use crate::access_log::line::LogTextFields;

/// Selects the requests that a watcher sees. A field that is not set matches every request.
#[derive(Clone, Debug, Default)]
pub struct TapFilter {
    /// The rule that matched the request, or the rule or site that refused it.
    pub rule: Option<String>,
    pub client: Option<Network>,
    pub host: Option<String>,
    pub tenant: Option<String>,
    /// An inclusive range of statuses.
    pub statuses: Option<(u16, u16)>,
    /// The maximum number of lines per second.
    pub per_second: u32,
}

/// The watchers of this process's requests.
#[derive(Debug, Default)]
pub struct Tap {
    is_watched: AtomicBool,
    watchers: Mutex<Vec<TapWatcher>>,
}

#[derive(Debug)]
struct TapWatcher {
    filter: TapFilter,
    lines: mpsc::Sender<Bytes>,
    /// When the current second began, and how many more lines may be sent in it.
    second: (Instant, u32),
    /// The number of skipped lines that have not been reported to the watcher yet.
    skipped: u64,
}

impl Tap {
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Relaxed)
    }

    /// Streams the matching lines until the receiver is dropped. Lines beyond the rate limit are
    /// replaced by a count, such as `{"skipped":7}`.
    pub fn watch(&self, filter: TapFilter) -> mpsc::Receiver<Bytes> {
        let (lines, received) = mpsc::channel(WAITING);
        let second = (Instant::now(), filter.per_second);

        let mut watchers = self.watchers.locked();
        watchers.push(TapWatcher { filter, lines, second, skipped: 0 });
        self.is_watched.store(true, Relaxed);
        received
    }

    /// Sends a line to each watcher whose filter matches.
    pub(crate) fn offer(&self, status: u16, texts: &LogTextFields<'_>, line: &[u8]) {
        let mut watchers = self.watchers.locked();
        watchers.retain(|watcher| !watcher.lines.is_closed());
        self.is_watched.store(!watchers.is_empty(), Relaxed);

        let now = Instant::now();
        for watcher in watchers.iter_mut().filter(|watcher| watcher.filter.wants(status, texts)) {
            watcher.offer(line, now);
        }
    }
}

impl TapFilter {
    /// Parses a status such as `404`, or a pattern such as `5xx`, into an inclusive range.
    pub fn parse_statuses(text: &str) -> Option<(u16, u16)> {
        let bounds = ["0", "9"].map(|digit| text.to_ascii_lowercase().replace('x', digit).parse());
        let [Ok(first), Ok(last)] = bounds else { return None };
        (text.len() == 3 && first >= 100).then_some((first, last))
    }

    fn wants(&self, status: u16, texts: &LogTextFields<'_>) -> bool {
        let is = |wanted: &Option<String>, text: Option<&[u8]>| {
            let Some(wanted) = wanted else { return true };
            text.is_some_and(|text| text.eq_ignore_ascii_case(wanted.as_bytes()))
        };
        let host = texts.host.map(|host| match host.iter().rposition(|byte| *byte == b':') {
            Some(colon) if !host.ends_with(b"]") => &host[..colon],
            _ => host,
        });

        let is_host = is(&self.host, host) || is(&self.host, texts.host);
        let is_status = self.statuses.is_none_or(|(first, last)| (first..=last).contains(&status));
        let rules = [texts.rule, texts.refused_by, texts.internal_rule];
        let is_rule = rules.into_iter().any(|rule| is(&self.rule, rule));
        let is_client = self.client.is_none_or(|network| {
            let address = texts.client.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
            address.is_some_and(|address| network.contains(address))
        });
        let is_tenant = self.tenant.as_ref().is_none_or(|it| texts.tenant == Some(it.as_bytes()));
        is_rule && is_host && is_tenant && is_status && is_client
    }
}

impl TapWatcher {
    fn offer(&mut self, line: &[u8], now: Instant) {
        if now.duration_since(self.second.0) >= Duration::from_secs(1) {
            self.second = (now, self.filter.per_second);
        }
        if self.second.1 == 0 {
            self.skipped += 1;
            return;
        }
        self.second.1 -= 1;

        if self.skipped > 0 {
            let skipped = format!("{{\"skipped\":{}}}", self.skipped);
            if self.lines.try_send(skipped.into()).is_ok() {
                self.skipped = 0;
            }
        }

        let sent = self.lines.try_send(Bytes::copy_from_slice(line.trim_ascii_end()));
        self.skipped += u64::from(sent.is_err());
    }
}

/// The maximum number of lines that are queued for a slow watcher.
const WAITING: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(host: &'static str) -> LogTextFields<'static> {
        LogTextFields {
            host: Some(host.as_bytes()),
            rule: Some(b"shop"),
            ..LogTextFields::default()
        }
    }

    #[test]
    fn status_filter_parses_codes_and_classes() {
        assert_eq!(TapFilter::parse_statuses("5xx"), Some((500, 599)));
        assert_eq!(TapFilter::parse_statuses("404"), Some((404, 404)));
        assert!(["", "x", "xxx", "5x", "5000", "-44"].map(TapFilter::parse_statuses) == [None; 6]);
    }

    #[test]
    fn log_tap_streams_only_matching_requests() {
        let tap = Tap::default();
        assert!(!tap.is_watched());
        let statuses = TapFilter::parse_statuses("5xx");
        let host = Some("Shop.example".to_owned());
        let mut lines =
            tap.watch(TapFilter { host, statuses, per_second: 9, ..TapFilter::default() });

        for (status, host) in [
            (200, "shop.example"),
            (503, "blog.example"),
            (503, "shop.example:8080"),
            (500, "shop.example"),
        ] {
            tap.offer(status, &texts(host), format!("{status} {host}\n").as_bytes());
        }

        assert_eq!(lines.try_recv().unwrap(), "503 shop.example:8080");
        assert_eq!(lines.try_recv().unwrap(), "500 shop.example");
        assert!(lines.try_recv().is_err());

        drop(lines);
        tap.offer(500, &texts("shop.example"), b"x\n");
        assert!(!tap.is_watched(), "the next request removes the closed watcher");
    }

    #[test]
    fn log_tap_filters_by_client_network() {
        let wants = |network: &str, client: &str| {
            let filter = TapFilter { client: Network::parse(network), ..TapFilter::default() };
            filter.wants(200, &LogTextFields { client: Some(client.as_bytes()), ..texts("a") })
        };
        assert!(wants("203.0.113.7", "203.0.113.7"));
        assert!(!wants("203.0.113.7", "203.0.113.70"));
        assert!(wants("203.0.113.0/24", "::ffff:203.0.113.70"));
        assert!(wants("2001:DB8::/32", "2001:db8::1"));
        assert!(!wants("0.0.0.0/0", "unknown"));
    }

    #[test]
    fn log_tap_rule_filter_matches_requests_refused_by_site() {
        let site = TapFilter { rule: Some("office".to_owned()), ..TapFilter::default() };
        assert!(site.wants(403, &LogTextFields { refused_by: Some(b"office"), ..texts("a") }));
        assert!(!site.wants(200, &texts("a")));
    }

    #[test]
    fn log_tap_compares_tenants_exactly() {
        let filter = TapFilter { tenant: Some("acme".to_owned()), ..TapFilter::default() };
        let wants = |tenant: Option<&str>| {
            filter.wants(200, &LogTextFields { tenant: tenant.map(str::as_bytes), ..texts("a") })
        };
        assert!(wants(Some("acme")));
        assert!(!wants(Some("ACME")));
        assert!(!wants(None));
    }

    #[test]
    fn log_tap_reports_lines_skipped_by_rate_limit() {
        let (lines, mut received) = mpsc::channel(9);
        let begun = Instant::now();
        let filter = TapFilter { per_second: 2, ..TapFilter::default() };
        let mut watcher = TapWatcher { filter, lines, second: (begun, 2), skipped: 0 };
        (0..5).for_each(|_| watcher.offer(b"a\n", begun));
        watcher.offer(b"b\n", begun + Duration::from_secs(1));
        let all: Vec<Bytes> = std::iter::from_fn(|| received.try_recv().ok()).collect();
        assert_eq!(all, ["a", "a", "{\"skipped\":3}", "b"]);
    }
}
