//! What the relays of a region say about one health check, and whether its target counts as down.
//!
//! A relay gives its verdict in its health report, or by refusing a request. Relays may disagree: the
//! target is down only if it fails at all of them, and requests prefer the relays at which it passes.
//! Every verdict expires, because relays of release 870e675 send no reports and so never revoke one.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::TargetAddress;

/// How long a verdict is valid at the most: three times the longest interval between reports.
const VERDICT_TTL: Duration = Duration::from_secs(15);

/// A relay, identified by its address.
pub(crate) type RelayAddress = Arc<TargetAddress>;

/// The verdicts of relays on one health check.
#[derive(Debug, Default)]
pub(crate) struct RelayVerdicts {
    /// The relays at which the check fails, and until when each verdict is valid.
    failing_at: Vec<(RelayAddress, Moment)>,
    /// The target counts as down until this moment, unless a report says otherwise.
    down_until: Moment,
    /// The check passes at a relay until this moment, unless the next round of reports lacks that.
    passes_until: Moment,
}

impl RelayVerdicts {
    /// Whether the check fails at this relay.
    pub(crate) fn fails_at(&self, relay: &RelayAddress, now: Moment) -> bool {
        self.failing_at.iter().any(|(failing, until)| failing == relay && now < *until)
    }

    /// The relays at which the check fails.
    pub(crate) fn failing(&self, now: Moment) -> impl Iterator<Item = &RelayAddress> {
        self.failing_at.iter().filter(move |(_, until)| now < *until).map(|(relay, _)| relay)
    }

    /// Whether the check fails at any relay.
    pub(crate) fn fails_anywhere(&self, now: Moment) -> bool {
        self.failing_at.iter().any(|(_, until)| now < *until)
    }

    /// Whether a relay has said in the last round of reports that the check passes.
    pub(crate) fn passes_anywhere(&self, now: Moment) -> bool {
        now < self.passes_until
    }

    /// A reachable relay is too old to send reports: the check passes there unless it refuses requests.
    pub(crate) fn unreported_by(&mut self, relay: &RelayAddress, now: Moment) {
        if !self.fails_at(relay, now) {
            self.passes_until = now + VERDICT_TTL;
        }
    }

    /// Whether the target gets no requests.
    pub(crate) fn is_down(&self, now: Moment) -> bool {
        now < self.down_until
    }

    /// A relay has refused a request because the check fails. It probes again after `interval`.
    pub(crate) fn refused_by(&mut self, relay: &RelayAddress, interval: Duration, now: Moment) {
        self.set(relay, Some(now + interval.min(VERDICT_TTL)), now);
    }

    /// No relay is left at which the check might pass.
    pub(crate) fn refused_by_all(&mut self, interval: Duration, now: Moment) {
        self.down_until = now + interval.min(VERDICT_TTL);
    }

    /// Applies one round of reports: each relay that has sent one, and whether the check fails there.
    pub(crate) fn reported<'a>(
        &mut self,
        reports: impl Iterator<Item = (&'a RelayAddress, bool)>,
        now: Moment,
    ) {
        let until = now + VERDICT_TTL;
        let mut all_fail = None;
        for (relay, fails) in reports {
            self.set(relay, fails.then_some(until), now);
            all_fail = Some(fails && all_fail.unwrap_or(true));
        }
        self.passes_until = if all_fail == Some(false) { until } else { now };
        if let Some(all_fail) = all_fail {
            self.down_until = if all_fail { until } else { now };
        }
    }

    fn set(&mut self, relay: &RelayAddress, failing_until: Option<Moment>, now: Moment) {
        self.failing_at.retain(|(other, until)| other != relay && now < *until);
        self.failing_at.extend(failing_until.map(|until| (relay.clone(), until)));
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::rule::Scheme;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn relays() -> [RelayAddress; 2] {
        let host = || "127.0.0.1".to_owned();
        let address = |port| TargetAddress { scheme: Scheme::Https, host: host(), port, via: None };
        [1, 2].map(|port| Arc::new(address(port)))
    }

    #[test]
    fn a_target_is_down_only_while_all_reports_say_so() {
        let (relays, now) = (relays(), Moment::default());
        let mut verdicts = RelayVerdicts::default();
        for fails in [[true, true], [true, false], [true, true], [false, true], [false, false]] {
            verdicts.reported(relays.iter().zip(fails), now);
            assert_eq!(verdicts.is_down(now), fails == [true, true]);
            assert_eq!(verdicts.fails_anywhere(now), fails != [false, false]);
            assert_eq!(relays.each_ref().map(|relay| verdicts.fails_at(relay, now)), fails);
        }
        verdicts.reported(relays.iter().zip([true]), now);
        assert!(verdicts.is_down(now), "a relay without a report has no vote");
    }

    #[test]
    fn the_last_report_is_valid_for_a_while_when_no_relay_responds() {
        let (relays, now) = (relays(), Moment::default());
        let mut verdicts = RelayVerdicts::default();
        verdicts.reported(relays.iter().zip([true]), now);
        verdicts.reported(std::iter::empty(), now + SECOND);
        assert!(verdicts.is_down(now + (VERDICT_TTL - SECOND)));
        assert!(!verdicts.is_down(now + VERDICT_TTL));
    }

    #[test]
    fn a_check_passes_only_while_a_relay_says_so() {
        let (relays, now) = (relays(), Moment::default());
        let mut verdicts = RelayVerdicts::default();
        assert!(!verdicts.passes_anywhere(now));
        for (fails, passes) in [(&[true, false][..], true), (&[true], false), (&[false], true)] {
            verdicts.reported(relays.iter().zip(fails.iter().copied()), now);
            assert_eq!(verdicts.passes_anywhere(now), passes, "{fails:?}");
        }
        assert!(!verdicts.passes_anywhere(now + VERDICT_TTL));
        verdicts.reported(std::iter::empty(), now);
        assert!(!verdicts.passes_anywhere(now), "no relay responds");
        verdicts.refused_by(&relays[0], SECOND, now);
        verdicts.unreported_by(&relays[0], now);
        assert!(!verdicts.passes_anywhere(now), "the older relay has refused a request");
        verdicts.unreported_by(&relays[1], now);
        assert!(verdicts.passes_anywhere(now));
    }

    #[test]
    fn a_refusal_is_valid_for_one_interval_or_until_the_next_report() {
        let (relays, now) = (relays(), Moment::default());
        let mut verdicts = RelayVerdicts::default();
        verdicts.refused_by(&relays[0], SECOND * 2, now);
        assert!(verdicts.fails_at(&relays[0], now) && !verdicts.is_down(now));
        verdicts.refused_by_all(SECOND * 2, now);
        assert!(verdicts.is_down(now + SECOND));
        assert!(!verdicts.is_down(now + SECOND * 2) && !verdicts.fails_anywhere(now + SECOND * 2));
        verdicts.reported(relays.iter().zip([false]), now);
        assert!(!verdicts.is_down(now) && !verdicts.fails_anywhere(now));
    }
}
