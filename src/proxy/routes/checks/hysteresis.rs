//! Decides, with hysteresis, whether a rule on which a `ready` rule depends has failed.
//!
//! A change of readiness moves all clients of a node. A short fault must therefore not move them
//! away, and a flapping target must not bring them back.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// How long a rule must be without a usable target before it is considered failed.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_secs(5);
/// How long a failed rule must have a usable target before it is considered healthy again.
const RECOVERY_DELAY: Duration = Duration::from_secs(10);

/// The result of a target's health check. Better values compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usability {
    /// The health check fails.
    Down,
    /// The health check has no result yet, or no relay of the target's region reports one.
    Unknown,
    /// The health check passes.
    Usable,
}

/// Tracks whether one rule is considered failed, and delays changes of that state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hysteresis {
    is_failed: bool,
    /// Whether any observation has been `Down` or `Usable`.
    has_result: bool,
    /// Since when all observations contradict `is_failed`.
    contradicted_since: Option<Moment>,
}

impl Hysteresis {
    /// The state for a node that has just started: the rule is considered failed until its first
    /// result.
    pub(crate) fn starting() -> Hysteresis {
        Hysteresis { is_failed: true, ..Hysteresis::default() }
    }

    /// Records the usability of the rule's best target, and returns whether the rule counts as failed.
    ///
    /// The first result applies without a delay. A node that starts without usable targets is
    /// therefore never reported as ready, and one with usable targets does not wait for
    /// `RECOVERY_DELAY`.
    pub(crate) fn observe(&mut self, best: Usability, now: Moment) -> bool {
        if !self.has_result && best != Usability::Unknown {
            self.has_result = true;
            self.is_failed = best == Usability::Down;
        }

        let fails = best != Usability::Usable;
        if fails == self.is_failed {
            self.contradicted_since = None;
            return self.is_failed;
        }

        let since = *self.contradicted_since.get_or_insert(now);
        let delay = if fails { FAILURE_DELAY } else { RECOVERY_DELAY };
        if now.since(since) >= delay {
            self.is_failed = fails;
            self.contradicted_since = None;
        }

        self.is_failed
    }
}

#[cfg(test)]
mod tests {
    use super::Usability::{Down, Unknown, Usable};
    use super::*;

    /// Observes each usability for so many milliseconds; returns the times at which the verdict changed.
    fn changes(periods: &[(Usability, u64)]) -> Vec<u64> {
        let (mut hysteresis, mut is_failed) = (Hysteresis::default(), false);
        let each_ms = periods.iter().flat_map(|(best, ms)| (0..*ms).map(move |_| *best));
        let mut changes = Vec::new();
        for (ms, best) in (0..).zip(each_ms) {
            let verdict = hysteresis.observe(best, Moment::START + Duration::from_millis(ms));
            if std::mem::replace(&mut is_failed, verdict) != verdict {
                changes.push(ms);
            }
        }
        changes
    }

    #[test]
    fn readiness_fails_after_five_seconds_and_recovers_after_ten() {
        for fault in [Down, Unknown] {
            assert_eq!(changes(&[(Usable, 1_000), (fault, 5_000), (Usable, 20_000)]), [0; 0]);
            assert_eq!(changes(&[(Usable, 1_000), (fault, 5_001), (Usable, 10_000)]), [6_000]);
            let recovered = changes(&[(Usable, 1_000), (fault, 9_000), (Usable, 10_001)]);
            assert_eq!(recovered, [6_000, 20_000]);
        }
    }

    #[test]
    fn flapping_target_does_not_change_readiness() {
        let flapping = [(Usable, 9_000), (Down, 4_000)].repeat(10);
        assert_eq!(changes(&flapping), [0; 0]);
        assert_eq!(changes(&[&[(Down, 1)][..], &flapping].concat()), [0]);
    }

    #[test]
    fn readiness_fails_immediately_if_target_was_never_up() {
        assert_eq!(changes(&[(Unknown, 2_000), (Down, 1)]), [2_000]);
        assert_eq!(changes(&[(Unknown, 2_000), (Usable, 1), (Down, 5_000)]), [0; 0]);
        assert_eq!(changes(&[(Unknown, 6_000)]), [5_000]);
    }

    #[test]
    fn readiness_fails_at_startup_until_target_is_usable() {
        let mut hysteresis = Hysteresis::starting();
        let mut is_failed_after = |best| hysteresis.observe(best, Moment::START);

        assert!(is_failed_after(Unknown));
        assert!(!is_failed_after(Usable));
        assert!(!is_failed_after(Unknown));
    }

    #[test]
    fn readiness_recovery_is_delayed_if_target_is_down_at_startup() {
        let mut hysteresis = Hysteresis::starting();
        let mut is_failed_after = |best| hysteresis.observe(best, Moment::START);

        assert!(is_failed_after(Unknown));
        assert!(is_failed_after(Down));
        assert!(is_failed_after(Usable));
    }
}
