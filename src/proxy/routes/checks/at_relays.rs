//! Derives the state of a health check from the verdicts of a region's relays.
//!
//! A relay sends its verdict in its health report, or by refusing a request. A verdict concerns one
//! path, and is recorded in the target's `PathHealth`. The target is down only if it fails at all
//! relays. Every verdict expires, because a relay that stops sending reports never revokes one.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::Duration;

use tradewind_balancer::path_health::{AffectedRequests, ForwardingPath, PathFailure};
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Thresholds;

use super::TargetCheck;
use crate::upstream::path_changes::PathToTarget;
use crate::upstream::relays::Relay;

/// How long a verdict is valid at the most: three times the longest interval between reports.
pub(super) const VERDICT_TTL: Duration = Duration::from_secs(15);

/// The combined verdicts of all relays about a target.
#[derive(Debug, Default)]
pub(super) struct RelayConsensus {
    /// The target is considered down until this moment, unless a later report contradicts that.
    down_until: Moment,
    /// The check is considered to pass at some relay until this moment. Each round of reports
    /// overwrites it.
    passes_until: Moment,
    /// The time of the last round in which all reports agreed.
    agreed: Moment,
}

impl TargetCheck {
    /// Whether the check fails at this relay.
    pub(crate) fn fails_at(&self, relay: &Relay, now: Moment) -> bool {
        self.path_over(relay).is_avoided(now)
    }

    /// The addresses of the relays at which the check fails.
    pub(crate) fn failing_relays(&self, now: Moment) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        for path in self.endpoint.learned.paths.avoided(AffectedRequests::Check(self.number), now) {
            if let ForwardingPath::Relay(address) | ForwardingPath::Detour(address, _) = path {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Records that a relay has refused a request because the check fails there. The verdict is
    /// valid until the relay's next probe.
    pub(crate) fn refused_by(&self, relay: &Relay, now: Moment) {
        self.path_over(relay).failed(PathFailure::CheckFails(self.refusal_ttl()), now);
    }

    /// Marks the target as down, because no relay is left at which the check might pass.
    pub(crate) fn refused_by_all_relays(&self, now: Moment) {
        self.follow_relays(now, |consensus| consensus.down_until = now + self.refusal_ttl());
    }

    /// Records whether any relay reports that the target is too busy to answer its probes.
    pub(crate) fn set_busy_at_relay(&self, is_busy: bool) {
        self.results.is_busy_at_relay.store(is_busy, Relaxed);
    }

    /// Applies one round of health reports.
    ///
    /// `reports` lists each relay that has sent one, and whether the check fails there.
    pub(crate) fn apply_reports(&self, reports: &[(&Relay, bool)], now: Moment) {
        // Find out whether the relays have disagreed for unusually long.
        let passes = reports.iter().any(|(_, fails)| !fails);
        let is_disputed = passes && reports.iter().any(|(_, fails)| *fails);
        // Relays probe at different times, so they disagree for a while whenever the target changes.
        let Thresholds { fall, rise } = self.health.thresholds;
        let usual_dispute = fall.max(rise).max(2) * (self.health.interval + self.health.timeout);
        let is_lasting = is_disputed && now.since(self.at_relays.locked().agreed) > usual_dispute;

        // Record the verdict for the path through each relay.
        for (relay, fails) in reports {
            let path = self.path_over(relay);
            if !fails {
                path.reached(now);
                continue;
            }

            path.failed(PathFailure::CheckFails(VERDICT_TTL), now);
            if is_lasting {
                path.log_failure(
                    "the health check fails through this relay but passes through another",
                    now,
                );
            }
        }

        // Update the target's state. It is down only if no report says that it passes.
        self.follow_relays(now, |consensus| {
            consensus.passes_until = if passes { now + VERDICT_TTL } else { now };
            if !is_disputed {
                consensus.agreed = now;
            }
            if !reports.is_empty() {
                consensus.down_until = if passes { now } else { now + VERDICT_TTL };
            }
        });
    }

    /// Updates the combined verdict of the relays, and applies it to the check at once. No
    /// confirmation is needed, because each relay has already waited for enough equal results.
    fn follow_relays(&self, now: Moment, update: impl FnOnce(&mut RelayConsensus)) {
        let mut consensus = self.at_relays.locked();
        update(&mut consensus);
        let down = now < consensus.down_until;

        if self.endpoint.fallback.is_some() {
            // This node probes a fallback target itself, so the relays do not overwrite its
            // results.
            let passes_at_relay = !down && consensus.passes_anywhere(now);
            self.results.passes_at_relay.store(passes_at_relay, Relaxed);
            return;
        }

        let changed = self.results.down.swap(down, Relaxed) != down;
        self.results.unchecked.store(false, Relaxed);
        let is_first = self.results.streak.swap(if down { -1 } else { 1 }, Release) == 0;
        drop(consensus);
        if is_first {
            self.first_result.notify_waiters();
        }

        let url = &self.endpoint.address;
        let check = &self.health.probe;
        if changed && down {
            tracing::warn!(
                %url, %check,
                "relays report that the target is failing its health check"
            );
        } else if changed {
            self.passed(true, now);
            tracing::info!(%url, %check, "relays no longer report that the target is down");
        }
    }

    fn refusal_ttl(&self) -> Duration {
        self.health.interval.min(VERDICT_TTL)
    }

    fn path_over<'a>(&'a self, relay: &'a Relay) -> PathToTarget<'a> {
        PathToTarget {
            target: &self.endpoint,
            via: Some(relay),
            subject: AffectedRequests::Check(self.number),
        }
    }
}

impl RelayConsensus {
    /// Whether the check passed at any relay in the last round of reports.
    pub(super) fn passes_anywhere(&self, now: Moment) -> bool {
        now < self.passes_until
    }
}
