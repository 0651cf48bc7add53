//! Detects clock skew by comparing the times that nodes and other orchestrators report with the
//! local clock.
//!
//! The delay of a message makes the sender's clock appear further behind, so the recent reading
//! with the least delay is used. Beacons travel to the node, so their delay has the opposite
//! effect. A node's clock is only considered behind by as much as both directions show.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::limits;
use tradewind_model::moment::{Moment, WallTime};

use crate::fleet::node_state::{Severity, span};
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;

/// The latest clock reading of each machine.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    read: BTreeMap<String, ClockReading>,
}

#[derive(Clone, Copy, Debug)]
struct ClockReading {
    /// By how many milliseconds the remote clock is ahead.
    ahead: i64,
    /// An upper bound for `ahead`, which the node has measured against a beacon.
    ahead_of_beacon: Option<i64>,
    at: Moment,
}

impl Clocks {
    /// Records that the machine `who` reported the time `theirs` when the local time was `own`.
    pub fn heard(&mut self, who: &str, theirs: WallTime, own: WallTime, now: Moment) {
        let ahead = difference(theirs, own);
        let held = self.read.get(who).filter(|held| now.since(held.at) < BEST_READING_LIFETIME);

        // The reading with less delay is kept, unless the difference is so large that the clock may
        // have been corrected.
        if held.is_some_and(|held| held.ahead > ahead && held.ahead.abs_diff(ahead) < MAX_SKEW_MS) {
            return;
        }

        if self.read.len() < limits::FOLLOWERS || self.read.contains_key(who) {
            let ahead_of_beacon = self.read.get(who).and_then(|held| held.ahead_of_beacon);
            self.read.insert(who.to_owned(), ClockReading { ahead, ahead_of_beacon, at: now });
        }
    }

    /// Records by how many milliseconds a node's clock was ahead of a beacon when the beacon
    /// arrived.
    pub fn heard_of_beacon(&mut self, who: &str, ahead: Option<i64>) {
        if let Some(held) = self.read.get_mut(who) {
            held.ahead_of_beacon = ahead;
        }
    }

    /// Drops the reading of a machine that has left the fleet.
    pub fn forget(&mut self, who: &str) {
        self.read.remove(who);
    }

    /// The largest skew among the clocks that were reported recently.
    pub fn largest(&self, now: Moment) -> Duration {
        let fresh = self.current(now).map(|(_, ahead)| ahead.unsigned_abs());
        Duration::from_millis(fresh.max().unwrap_or(0))
    }

    /// Returns a warning if clocks differ. It blames the local clock if most other clocks differ
    /// from it in the same direction.
    pub fn finding(&self, now: Moment) -> Option<Finding> {
        let wrong: Vec<(&str, i64)> =
            self.current(now).filter(|(_, ahead)| ahead.unsigned_abs() >= MAX_SKEW_MS).collect();
        let (_, first) = *wrong.first()?;

        let all = self.current(now).count();
        let is_same = wrong.iter().all(|(_, ahead)| ahead.signum() == first.signum());
        let names: Vec<&str> = wrong.iter().map(|(who, _)| *who).collect();
        let largest = wrong.iter().map(|(_, ahead)| *ahead).max_by_key(|ahead| ahead.abs())?;
        let by = span(Duration::from_millis(largest.unsigned_abs()));
        let others = named(&names, "machines");

        let text = match (is_same, largest > 0) {
            (true, is_ahead) if wrong.len() >= 2 && wrong.len() * 2 > all => {
                let direction = if is_ahead { "behind" } else { "ahead of" };
                format!("the clock of this orchestrator is {by} {direction} {others}")
            }
            (true, true) => format!("the clock of {others} is {by} ahead of this orchestrator"),
            (true, false) => format!("the clock of {others} is {by} behind this orchestrator"),
            (false, _) => format!("the clocks of {others} differ by up to {by}"),
        };

        let next = "synchronise the clocks with a time server (check with `chronyc tracking` or \
            `timedatectl`)"
            .to_owned();
        Some(Finding::new(Severity::Warning, ProblemKind::Clock, text, next))
    }

    fn current(&self, now: Moment) -> impl Iterator<Item = (&str, i64)> {
        let fresh = self.read.iter().filter(move |(_, held)| now.since(held.at) < MAX_READING_AGE);
        fresh.map(|(who, held)| {
            let certain =
                held.ahead_of_beacon.map_or(held.ahead, |most| held.ahead.max(most.min(0)));
            (who.as_str(), certain)
        })
    }
}

fn difference(theirs: WallTime, own: WallTime) -> i64 {
    let signed = |time: WallTime| i64::try_from(time.0).unwrap_or(i64::MAX);
    signed(theirs).saturating_sub(signed(own))
}

/// Skew below this limit is ignored. The limit allows for message delays, and for a few days of
/// drift without a time server.
const MAX_SKEW_MS: u64 = 5_000;
/// How long a reading takes precedence over newer readings with more delay.
const BEST_READING_LIFETIME: Duration = Duration::from_secs(10);
/// Readings older than this are ignored.
const MAX_READING_AGE: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: WallTime = WallTime(1_800_000_000_000);

    fn clocks(ahead: &[(&str, i64)]) -> (Clocks, Moment) {
        let (mut clocks, now) = (Clocks::default(), Moment::START + Duration::from_secs(100));
        for (who, ahead) in ahead {
            clocks.heard(who, WallTime(OWN.0.saturating_add_signed(*ahead)), OWN, now);
        }
        (clocks, now)
    }

    fn text(ahead: &[(&str, i64)]) -> Option<String> {
        let (clocks, now) = clocks(ahead);
        clocks.finding(now).map(|problem| problem.text())
    }

    #[test]
    fn clock_skew_is_blamed_on_outlier() {
        assert_eq!(text(&[("a", 900), ("b", -4_000)]), None);

        let one = text(&[("a", 0), ("b", 0), ("c", 60_000)]).unwrap();
        assert_eq!(one, "the clock of c is 60 s ahead of this orchestrator");
        let one = text(&[("a", -9_000)]).unwrap();
        assert_eq!(one, "the clock of a is 9 s behind this orchestrator");

        let month = -30 * 86_400_000;
        assert_eq!(
            text(&[("a", month), ("b", month), ("c", month + 20)]).unwrap(),
            "the clock of this orchestrator is 30 days ahead of 3 machines (a, b, c)"
        );
        assert_eq!(
            text(&[("a", 9_000), ("b", 9_000)]).unwrap(),
            "the clock of this orchestrator is 9 s behind 2 machines (a, b)"
        );
        assert!(
            text(&[("a", 9_000), ("b", -8_000), ("c", 0)]).unwrap().contains("differ by up to")
        );
    }

    #[test]
    fn stream_delay_is_distinguished_from_clock_skew() {
        for (by_report, by_beacon, seconds) in
            [(-8_000, 8_000, 0), (-8_000, 30, 0), (-68_000, -60_000, 60), (52_000, 68_000, 52)]
        {
            let (mut clocks, now) = clocks(&[("a", by_report)]);
            clocks.heard_of_beacon("a", Some(by_beacon));
            assert_eq!(clocks.largest(now), Duration::from_secs(seconds));
            assert_eq!(clocks.finding(now).is_some(), seconds > 0);
        }
    }

    #[test]
    fn slow_message_is_not_mistaken_for_clock_skew() {
        let (mut clocks, now) = clocks(&[("a", -20)]);
        let later = now + Duration::from_secs(1);
        clocks.heard("a", WallTime(OWN.0 - 3_000), OWN, later);
        assert_eq!(clocks.largest(later), Duration::from_millis(20));
        clocks.heard("a", WallTime(OWN.0 - 60_000), OWN, later);
        assert_eq!(clocks.largest(later), Duration::from_mins(1), "it was set");
        assert!(clocks.finding(later + MAX_READING_AGE).is_none(), "it says nothing any more");
    }
}
