//! The keep-alive limits that a target announces in its responses.
//!
//! Node.js, Apache and others send `Keep-Alive: timeout=5, max=100` (RFC 2068, section 19.7.1.1). A
//! request that cannot be retried fails if the target closes the connection just as it is sent.
//! Reuse therefore stops well before the timeout.

use std::time::{Duration, Instant};

use httparse::Header;

/// The parameters of a response's Keep-Alive header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeepAliveHeader {
    /// How long the target keeps an idle connection.
    pub(super) timeout: Option<Duration>,
    /// The request limit. Some servers state the total, and others the remainder.
    pub(super) max: Option<u32>,
}

/// Until when and how often a connection may be reused.
#[derive(Debug)]
pub(in crate::upstream) struct ReuseLimits {
    /// The usable part of the target's timeout; `None` if it has announced none.
    usable: Option<Duration>,
    until: Option<Instant>,
    requests: u32,
    /// Whether the socket was drained, so that the next read happens as soon as its bytes arrive.
    all_read: bool,
}

impl KeepAliveHeader {
    /// Parses the Keep-Alive fields.
    pub(super) fn of(fields: &[Header<'_>]) -> KeepAliveHeader {
        let mut limits = KeepAliveHeader::default();
        let fields = fields.iter().filter(|field| field.name.eq_ignore_ascii_case("keep-alive"));

        for part in fields.flat_map(|field| field.value.split(|byte| *byte == b',')) {
            let Some((name, value)) = str::from_utf8(part).ok().and_then(|it| it.split_once('='))
            else {
                continue;
            };
            let Ok(value) = value.trim().trim_matches('"').parse::<u32>() else { continue };

            if name.trim().eq_ignore_ascii_case("timeout") {
                limits.timeout = Some(Duration::from_secs(value.into()));
            } else if name.trim().eq_ignore_ascii_case("max") {
                limits.max = Some(value);
            }
        }

        limits
    }
}

impl ReuseLimits {
    pub(super) const UNLIMITED: ReuseLimits =
        ReuseLimits { usable: None, until: None, requests: u32::MAX, all_read: false };

    /// For how long an idle connection can be used, if the target has announced a timeout.
    pub(in crate::upstream) fn announced(&self) -> Option<Duration> {
        self.usable
    }

    /// The end of the connection's use, unless a response extends it.
    pub(in crate::upstream) fn until(&self) -> Option<Instant> {
        self.until
    }

    /// Limits a connection that has had no response yet.
    pub(in crate::upstream) fn expire_at(&mut self, until: Instant) {
        self.until = Some(until);
    }

    pub(super) fn allow_reuse(&self, now: Instant) -> bool {
        self.requests > 0 && self.until.is_none_or(|until| now < until)
    }

    /// Updates the limits from a response head.
    ///
    /// One round trip is subtracted from the target's timeout, which runs from sending the response
    /// until the next request arrives.
    pub(super) fn response(
        &mut self,
        announced: Option<KeepAliveHeader>,
        rtt: Duration,
        now: impl FnOnce() -> Instant,
    ) {
        self.requests = self.requests.saturating_sub(1);
        if let Some(KeepAliveHeader { timeout, max }) = announced {
            if let Some(timeout) = timeout {
                let margin = TIMEOUT_MARGIN.min(timeout / 2);
                self.usable = Some((timeout - margin).saturating_sub(rtt));
            }
            if let Some(max) = max {
                self.requests = self.requests.min(max.saturating_sub(1));
            }
        }

        self.all_read = true;
        self.read(now);
    }

    /// Records a read of the response, and restarts the keep-alive timeout if the bytes are known
    /// to have just arrived.
    ///
    /// That is known only if the socket had been drained. Otherwise the bytes may have waited for a
    /// slow client while the target's timeout was running.
    pub(super) fn read(&mut self, now: impl FnOnce() -> Instant) {
        if self.all_read {
            self.until = self.usable.map(|usable| now() + usable);
        }
        self.all_read = false;
    }

    /// Records that all received bytes were read.
    pub(super) fn all_read(&mut self) {
        self.all_read = true;
    }
}

/// How long before the target's timeout reuse stops, to allow for a busy target and
/// retransmissions. At most half of the timeout is given up.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn keep_alive(value: &str) -> KeepAliveHeader {
        KeepAliveHeader::of(&[
            Header { name: "content-length", value: b"5" },
            Header { name: "Keep-Alive", value: value.as_bytes() },
        ])
    }

    #[test]
    fn parses_keep_alive_header() {
        let (timeout, max) = (|seconds| Some(Duration::from_secs(seconds)), Some);
        for (text, timeout, max) in [
            ("timeout=5", timeout(5), None),
            ("timeout=5, max=100", timeout(5), max(100)),
            ("Max = 3 ,TIMEOUT=\"15\"", timeout(15), max(3)),
            ("timeout=0", timeout(0), None),
            ("300", None, None),
            ("timeout=soon, x=1, timeout=-1, \u{e9}", None, None),
            ("timeout=99999999999", None, None),
        ] {
            assert_eq!(keep_alive(text), KeepAliveHeader { timeout, max }, "{text}");
        }
    }

    /// For how many milliseconds a connection may be reused after a response with this field that
    /// was read at once.
    fn reusable_ms(text: &str, rtt: u32) -> u32 {
        let (now, mut limits) = (Instant::now(), ReuseLimits::UNLIMITED);
        limits.response(Some(keep_alive(text)), MS * rtt, || now);
        (0..).find(|after| !limits.allow_reuse(now + MS * *after)).unwrap()
    }

    #[test]
    fn connection_reuse_stops_before_keep_alive_timeout() {
        assert_eq!(reusable_ms("timeout=5", 0), 4_000);
        assert_eq!(reusable_ms("timeout=5", 80), 3_920, "minus a round trip");
        assert_eq!(reusable_ms("timeout=1", 80), 420);
        assert_eq!(reusable_ms("timeout=1", 600), 0);
        assert_eq!(reusable_ms("timeout=0", 0), 0);
        assert_eq!(reusable_ms("timeout=5, max=1", 0), 0);
        assert_eq!(reusable_ms("max=0", 0), 0);
    }

    #[test]
    fn keep_alive_max_limits_requests_per_connection() {
        let now = Instant::now();
        // Node.js repeats the number, Apache counts down.
        for after in [|_| 4, |sent: u32| 4 - sent] {
            let mut limits = ReuseLimits::UNLIMITED;
            let mut sent = 0u32;
            while limits.allow_reuse(now) {
                sent += 1;
                let keep_alive = KeepAliveHeader { timeout: None, max: Some(after(sent)) };
                limits.response(Some(keep_alive), MS, || now);
            }
            assert!((2..=4).contains(&sent), "{sent} requests");
        }
    }

    #[test]
    fn late_read_does_not_restart_keep_alive_timeout() {
        let (begun, mut limits) = (Instant::now(), ReuseLimits::UNLIMITED);
        limits.response(Some(keep_alive("timeout=5")), MS, || begun);
        let late = begun + MS * 10_000;
        limits.read(|| late);
        assert!(!limits.allow_reuse(late), "it may have been received long before");
        limits.all_read();
        limits.read(|| late);
        assert!(limits.allow_reuse(late), "it was received just now");
        // A response without the field does not change the timeout.
        limits.response(None, MS, || late + MS * 1_000);
        assert!(limits.allow_reuse(late + MS * 4_900) && !limits.allow_reuse(late + MS * 5_000));
    }
}
