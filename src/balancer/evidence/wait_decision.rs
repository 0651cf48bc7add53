//! For how long a request waits beyond the default `timeouts.connect`.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use crate::TargetCell;

/// How long a request waits for a connection: as long as HAProxy's usual four tries of 5 s.
pub const MAX_CONNECT_WAIT: Duration = Duration::from_secs(20);
/// The longest outage during which requests keep waiting for a connection. After it, they fail
/// quickly instead of piling up.
const MAX_GAP: Duration = Duration::from_mins(1);
/// How long connections must keep being late before the target is reported. A shorter period may be
/// a few lost packets.
const REPORTED_GAP: Duration = Duration::from_secs(1);

/// Whether a request keeps waiting for a connection that is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitDecision {
    /// The request gets no extra time, because the target is not known to work. The timeout is the
    /// target's failure.
    Undeserved,
    /// The target answers other requests. The waiting request moves only to an equally good target.
    Busy,
    /// The target or the network has gone silent. The request moves if a comparison probe finds
    /// another path or target.
    Silent,
    /// Nothing has worked for too long. The request fails, but no target is to blame.
    Exhausted,
}

impl TargetCell {
    /// Whether the target has answered before, is in service, and has not just failed a test that
    /// another target passed.
    pub fn has_worked(&self, now: Moment) -> bool {
        self.address.health.answered.load() != Moment::START
            && matches!(
                self.availability_in(self.name(), now),
                Availability::Ready | Availability::Unknown
            )
            && !self.has_lost_comparison(now)
    }

    /// Whether connections to the target have recently kept being late, without any response in
    /// between.
    pub(crate) fn is_unreached(&self, now: Moment) -> bool {
        let first = self.address.unreached_since.load();
        let last = self.address.last_unreached.load();
        first > self.address.health.answered.load()
            && last.since(first) >= REPORTED_GAP
            && now.since(last) < MAX_GAP
    }

    /// Records that the connection attempt from `begun` is late, and decides whether to keep
    /// waiting.
    ///
    /// A gRPC call (`is_call`) waits for up to `MAX_GAP`. Other proxies would send it on a
    /// connection that is already open, where it would survive the outage.
    pub fn wait_decision(&self, begun: Moment, is_call: bool, now: Moment) -> WaitDecision {
        let answered = self.address.health.answered.load();
        let unreached = &self.address.unreached_since;
        if unreached.load() <= answered {
            unreached.store(now);
        }
        self.address.last_unreached.store(now);

        let max_silence = if is_call { MAX_GAP } else { MAX_CONNECT_WAIT };
        if !self.has_worked(now) || begun.since(unreached.load()) >= MAX_GAP {
            WaitDecision::Undeserved
        } else if answered > begun && now.since(begun) < MAX_CONNECT_WAIT {
            WaitDecision::Busy
        } else if now.since(begun.max(answered)) < max_silence {
            WaitDecision::Silent
        } else {
            WaitDecision::Exhausted
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WaitDecision::*;
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    #[test]
    fn request_waits_through_brief_outage_but_not_long_one() {
        let cell = TargetCell::new(None);
        assert_eq!(cell.wait_decision(at(1), false, at(3)), Undeserved, "it has never answered");

        cell.health().answer(at(5));
        for (begun, now, expected) in
            [(100, 102, Silent), (100, 120, Exhausted), (150, 169, Silent), (162, 164, Undeserved)]
        {
            assert_eq!(cell.wait_decision(at(begun), false, at(now)), expected, "{begun} {now}");
        }

        assert_eq!(
            [159, 160].map(|now| cell.wait_decision(at(100), true, at(now))),
            [Silent, Exhausted]
        );

        assert!(cell.is_reported_as_ejected(at(199)));
        cell.health().answer(at(200));
        assert_eq!(cell.wait_decision(at(300), false, at(302)), Silent, "the next gap");
        assert!(!cell.is_reported_as_ejected(at(302)));
    }

    #[test]
    fn request_waits_for_busy_target_until_probe_fails() {
        let cell = TargetCell::new(None);
        cell.health().answer(at(15));
        assert_eq!(
            [16, 30, 35].map(|now| cell.wait_decision(at(10), false, at(now))),
            [Busy, Silent, Exhausted]
        );

        cell.lose_comparison(at(14), at(17));
        assert!(cell.has_worked(at(17)), "it has answered during the comparison");
        cell.lose_comparison(at(16), at(18));
        assert_eq!(cell.wait_decision(at(10), false, at(18)), Undeserved);
        assert!(cell.has_worked(at(28)), "the result has expired");
    }
}
