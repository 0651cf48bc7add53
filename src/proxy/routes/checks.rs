//! The results of active health checks; `prober` sends the probes.
//!
//! A check belongs to one replica of a target. It lives as long as an active rule uses it: the registry
//! and the prober have weak references.
//!
//! A target that only another region can reach is not probed. Its check takes its results from that
//! region's relays.

mod at_relays;
mod claims;
mod downtime;
pub(crate) mod exclusive;
mod host;
pub(crate) mod hysteresis;
mod registry;
pub(crate) mod rounds;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI32};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::Notify;
use tradewind_balancer::TargetCell;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{ActiveHealth, Thresholds};

use self::at_relays::RelayConsensus;
use self::claims::RoleClaims;
use self::downtime::CheckDowntime;
pub(crate) use self::host::HostCheck;
pub(crate) use self::registry::{CheckSettings, Checks, question, settings};
use crate::routes::checks::hysteresis::Usability;
use crate::routes::probe_failure::ProbeFailure;
use crate::upstream::endpoint::Endpoint;

/// A health check of one target, and its results.
#[derive(Debug)]
pub(crate) struct TargetCheck {
    pub(crate) endpoint: Endpoint,
    /// The probe settings. Their `host` is always `None`, because each probe uses an entry of
    /// `hosts`.
    pub(crate) health: ActiveHealth,
    /// Whether a probe starts with a PROXY header.
    pub(crate) announces: bool,
    /// Whether the check is for a single host that a rule names in `health.active.host`.
    is_host_given: bool,
    /// The hosts to which the check's result applies. The key `None` means the target's own
    /// authority.
    hosts: Mutex<BTreeMap<Option<String>, Weak<HostCheck>>>,
    /// The target's load balancing state, which is needed to end an ejection when the check
    /// recovers.
    cell: ArcSwapOption<TargetCell>,
    results: ProbeResults,
    downtime: Mutex<Option<CheckDowntime>>,
    /// The results that relays report, if the target is in another region.
    at_relays: Mutex<RelayConsensus>,
    /// What the results show about an exclusive role.
    claims: Mutex<RoleClaims>,
    /// A random number that identifies this check in the `PathHealth` of its target.
    number: u64,
    /// Notified of the first result.
    first_result: Notify,
    /// Notified when the next probe should not wait for the interval.
    pub(super) hurried: Arc<Notify>,
}

/// The health state that the probes have established so far.
#[derive(Debug, Default)]
struct ProbeResults {
    down: AtomicBool,
    /// The target has `via: fallback`, and one of its relays reports no failure.
    passes_at_relay: AtomicBool,
    /// A relay reports that the target is too busy to answer its probes.
    is_busy_at_relay: AtomicBool,
    /// Whether there is no result yet, not even from a similar check.
    unchecked: AtomicBool,
    /// Consecutive results of a kind: positive for successes, negative for failures, 0 for none.
    streak: AtomicI32,
}

/// The checks that are still waiting for their first result.
pub(crate) struct PendingChecks(Vec<Arc<TargetCheck>>);

impl TargetCheck {
    /// Whether the check fails, so that the target receives no requests.
    pub(crate) fn is_down(&self) -> bool {
        self.results.down.load(Relaxed)
    }

    /// Whether a target with `via: fallback` does not respond to this node's probes, but passes the
    /// check at a relay.
    fn passes_at_fallback(&self) -> bool {
        self.results.passes_at_relay.load(Relaxed)
            && matches!(
                self.failure(),
                Some(ProbeFailure::TimedOut(_) | ProbeFailure::NoResponse(_))
            )
    }

    /// Whether nothing is known about the target yet.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.results.unchecked.load(Relaxed)
    }

    /// Whether the target is known to be healthy.
    pub(crate) fn has_passed(&self) -> bool {
        !self.is_unchecked() && !self.is_down()
    }

    /// The hosts to which the check's result applies, sorted by name.
    pub(super) fn hosts(&self) -> Vec<Arc<HostCheck>> {
        let mut hosts = self.hosts.locked();
        hosts.retain(|_, host| host.strong_count() > 0);
        hosts.values().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn is_down_for_a_host(&self) -> bool {
        self.is_down() || self.hosts().iter().any(|host| host.is_down())
    }

    /// Why the target is down. `None` if it is up, or if this node does not probe it.
    pub(crate) fn failure(&self) -> Option<ProbeFailure> {
        let downtime = (*self.downtime.locked())?;
        self.is_down().then_some(downtime.last)
    }

    /// Whether the target is down only because it is too busy to answer probes.
    pub(crate) fn is_busy(&self) -> bool {
        let is_busy_at_relay = || self.results.is_busy_at_relay.load(Relaxed);
        self.failure().map_or_else(is_busy_at_relay, |failure| failure == ProbeFailure::Busy)
    }

    /// Sends the next probe early, unless that would cut short a `fall` or `rise` that the rule has
    /// raised.
    pub(crate) fn hurry(&self) {
        let Thresholds { fall, rise } = self.health.thresholds;
        let defaults = Thresholds::default();
        let streak = self.results.streak.load(Relaxed);
        let is_counting = if self.is_down() {
            streak > 0 && rise > defaults.rise
        } else {
            streak < 0 && fall > defaults.fall
        };

        if !is_counting {
            self.hurried.notify_one();
        }
    }

    /// Whether the target is usable from a node in `region`. This is stricter than target
    /// selection: a probe or a relay must have shown that the target is healthy.
    pub(crate) fn usability(&self, region: &str, now: Moment) -> Usability {
        if self.is_down() {
            return if self.passes_at_fallback() { Usability::Usable } else { Usability::Down };
        }

        let passes = if self.endpoint.address.is_reached_from(region) {
            self.results.streak.load(Acquire) != 0 && !self.is_down()
        } else {
            self.at_relays.locked().passes_anywhere(now)
        };
        if passes { Usability::Usable } else { Usability::Unknown }
    }

    /// Records the result of a probe; returns whether the target's state changed.
    pub(crate) fn record(&self, healthy: bool) -> bool {
        let is_first = self.results.streak.load(Relaxed) == 0;
        let changed = self.results.record(healthy, self.health.thresholds);
        if is_first {
            self.first_result.notify_waiters();
        }
        changed
    }

    /// Records the round trip of a probe's connection as the distance of the target.
    pub(super) fn connected(&self, round_trip: Duration, now: Moment) {
        if let Some(cell) = &*self.cell.load() {
            cell.observe_connect(round_trip, now);
        }
    }

    /// Notifies target selection that the check passes. `had_failed` means that it has just
    /// recovered.
    fn passed(&self, had_failed: bool, now: Moment) {
        if let Some(cell) = &*self.cell.load() {
            cell.passed_check(had_failed, now);
        }
    }

    /// Waits for the first result, for as long as a probe may take.
    pub(crate) async fn first_result(&self) {
        // If no result arrives in time, the target is treated as healthy.
        let _ = tokio::time::timeout(self.max_first_result_time(), self.wait_for_result()).await;
    }

    pub(crate) fn max_first_result_time(&self) -> Duration {
        self.health.timeout + PROBE_TIME_MARGIN
    }

    async fn wait_for_result(&self) {
        let mut notified = pin!(self.first_result.notified());
        // The notification is enabled before `streak` is read, so that no result is missed in
        // between.
        notified.as_mut().enable();
        if self.results.streak.load(Acquire) == 0 {
            notified.await;
        }
    }
}

impl ProbeResults {
    /// Records a result and returns whether the state changed. The first result takes effect at
    /// once. After that, a change needs as many equal results in a row as `thresholds` says.
    fn record(&self, healthy: bool, thresholds: Thresholds) -> bool {
        let before = self.streak.load(Relaxed);
        let now = match (healthy, before) {
            (true, 1..) => before.saturating_add(1),
            (false, ..=-1) => before.saturating_sub(1),
            (true, _) => 1,
            (false, _) => -1,
        };

        let threshold = if healthy { thresholds.rise } else { thresholds.fall };
        let decided = before == 0 || now.unsigned_abs() >= threshold;
        let changed = decided && self.down.swap(!healthy, Relaxed) == healthy;
        self.unchecked.store(false, Relaxed);
        // Store `streak` last, so that a task that sees the first result in it also sees the new
        // `down`.
        self.streak.store(now, Release);
        changed
    }
}

impl PendingChecks {
    /// Waits for the first result of each check. Gives up after the time that a probe may take, or
    /// after `limit` if that is shorter.
    pub(crate) async fn wait_for_results(self, limit: Duration) {
        let Some(longest) = self.0.iter().map(|check| check.health.timeout).max() else { return };

        let all = async {
            for check in &self.0 {
                check.wait_for_result().await;
            }
        };
        // A timeout is harmless: late results take effect while the node is already serving.
        let _ = tokio::time::timeout((longest + PROBE_TIME_MARGIN).min(limit), all).await;
    }
}

/// Time for starting a probe and recording its result on a busy machine.
const PROBE_TIME_MARGIN: Duration = Duration::from_secs(1);
