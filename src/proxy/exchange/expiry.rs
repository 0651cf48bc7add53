//! Lets a relay drop a write (a request with an unsafe method) that arrives too late. By then the
//! sending node has reported a failure or retried the request.
//!
//! A write can be stuck in a shared connection for as long as a network outage lasts. Nodes have no
//! common clock, so both sides measure time from the start of their connection.

use std::cell::Cell;
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

/// The largest body that has to arrive within the request's lifetime. For a larger body only the
/// head expires, because the request's timeout is paused during the upload.
pub(crate) const MAX_EXPIRING_BODY: u64 = 64 << 10;
/// The smallest increase in delay that is treated as an outage. A shorter delay means a few lost
/// packets, and makes hardly any client give up.
const MIN_GAP: Duration = Duration::from_secs(2);
/// How long a relay holds back requests with unsafe methods after a network outage. TCP needs a few
/// round trips to deliver the backlog, which may contain their cancellations.
const HOLD_TIME: Duration = Duration::from_millis(750);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// When the request was sent, as the age of the connection at the sending node.
    pub(crate) sent: Duration,
    pub(crate) lifetime: Duration,
    /// Whether the whole body has to arrive within the lifetime too.
    pub(crate) includes_body: bool,
}

/// Converts the sending node's times, which count from the start of the connection, to the relay's
/// clock.
pub(crate) struct SenderClock {
    begun: Cell<Instant>,
    /// The apparent transit time of the last unsafe request, including clock drift.
    last_delay: Cell<Duration>,
    held_until: Cell<Instant>,
}

impl Expiry {
    pub(crate) fn value(self) -> Option<HeaderValue> {
        let part = if self.includes_body { "body" } else { "head" };
        format!("{} {} {part}", self.sent.as_millis(), self.lifetime.as_millis()).try_into().ok()
    }

    pub(crate) fn parse(value: &HeaderValue) -> Option<Expiry> {
        let mut words = value.to_str().ok()?.split(' ');
        let sent = Duration::from_millis(words.next()?.parse().ok()?);
        let lifetime = Duration::from_millis(words.next()?.parse().ok()?);
        Some(Expiry { sent, lifetime, includes_body: words.next()? == "body" })
    }
}

impl SenderClock {
    /// Starts the clock when the relay accepts the connection. The sender's clock starts later, so
    /// requests expire slightly early rather than late.
    pub(crate) fn new(accepted: Instant) -> SenderClock {
        SenderClock {
            begun: Cell::new(accepted),
            last_delay: Cell::default(),
            held_until: Cell::new(accepted),
        }
    }

    /// Returns when a request that has just arrived expires, or `None` if the time overflows.
    pub(crate) fn deadline(&self, expiry: Expiry, now: Instant) -> Option<Instant> {
        // Move the start back if the request would otherwise have been sent in the future. This
        // corrects for a sender whose clock runs fast.
        let begun = self.begun.get().min(now.checked_sub(expiry.sent)?);
        self.begun.set(begun);
        (begun + expiry.sent).checked_add(expiry.lifetime)
    }

    /// Returns how long to hold back a request that has just arrived. After an outage, its
    /// cancellation may be right behind it.
    pub(crate) fn hold(&self, expiry: Expiry, now: Instant) -> Duration {
        let delay = (now - self.begun.get()).saturating_sub(expiry.sent);
        let last_delay = self.last_delay.replace(delay);
        if delay > last_delay + MIN_GAP {
            self.held_until.set(now + HOLD_TIME);
        }

        let time_left = expiry.lifetime.saturating_sub(delay);
        self.held_until.get().saturating_duration_since(now).min(time_left / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_delays_writes_only_after_connection_stall() {
        let accepted = Instant::now();
        let clock = SenderClock::new(accepted);
        let ms = Duration::from_millis;
        for (sent, arrived, lifetime, held, why) in [
            (1_000, 1_100, 60_000, 0, "usual"),
            (2_000, 3_500, 60_000, 0, "lost packets"),
            (4_000, 14_000, 60_000, 750, "the first after a gap"),
            (5_000, 14_000, 9_400, 100, "about to expire"),
            (9_000, 14_200, 60_000, 550, "behind the first"),
            (20_000, 23_000, 60_000, 0, "a slower clock"),
        ] {
            let expiry = Expiry { sent: ms(sent), lifetime: ms(lifetime), includes_body: true };
            assert_eq!(clock.hold(expiry, accepted + ms(arrived)), ms(held), "{why}");
        }
    }

    #[test]
    fn relayed_deadline_follows_clock_drift_but_not_network_delay() {
        let accepted = Instant::now();
        let clock = SenderClock::new(accepted);
        let seconds = Duration::from_secs;
        for (sent, arrived, deadline) in
            [(10, 10, 13), (20, 29, 23), (90_005, 90_000, 90_003), (90_015, 90_019, 90_013)]
        {
            let expiry = Expiry { sent: seconds(sent), lifetime: seconds(3), includes_body: true };
            assert_eq!(Expiry::parse(&expiry.value().unwrap()), Some(expiry));
            assert_eq!(
                clock.deadline(expiry, accepted + seconds(arrived)),
                Some(accepted + seconds(deadline))
            );
        }
    }
}
