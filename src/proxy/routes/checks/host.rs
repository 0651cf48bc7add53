//! The view of a health check for the rules of one host.
//!
//! The target is down for a host if the whole check is down, or if that host fails while other
//! hosts of the check pass.

use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

use super::{CheckDowntime, ProbeResults, TargetCheck};
use crate::routes::checks::hysteresis::Usability;
use crate::routes::probe_failure::ProbeFailure;

/// The state of a health check for one of its hosts.
#[derive(Debug)]
pub(crate) struct HostCheck {
    /// The id of the check in health reports. It is the same for all replicas of the target, and at
    /// every node that checks the target with the same settings.
    pub(crate) id: u64,
    pub(crate) host: Option<String>,
    pub(crate) check: Arc<TargetCheck>,
    /// The results for this host alone. They exclude failures that all hosts of the check share.
    pub(super) own_results: ProbeResults,
    pub(super) last_probe: Mutex<LastProbe>,
}

/// The latest probe for a host.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastProbe {
    /// The round of the probe, counted from 1. It is 0 before the first probe.
    pub(super) round: u64,
    pub(super) has_passed: bool,
    pub(super) downtime: Option<CheckDowntime>,
}

impl HostCheck {
    /// Whether the target is down for this host, and so receives none of its requests.
    pub(crate) fn is_down(&self) -> bool {
        self.is_down_here() && !self.check.passes_at_fallback()
    }

    /// Like `is_down`, but ignores that a target with `via: fallback` may pass at its relays.
    pub(crate) fn is_down_here(&self) -> bool {
        self.check.is_down() || self.own_results.down.load(Relaxed)
    }

    /// Whether the target is known to be healthy.
    pub(crate) fn has_passed(&self) -> bool {
        !self.is_unchecked() && !self.is_down()
    }

    /// Why the target is down for this host. `None` if it is up, or if this node does not probe it.
    pub(crate) fn failure(&self) -> Option<ProbeFailure> {
        if !self.is_down() {
            return None;
        }
        self.check.failure().or(self.last_probe.locked().downtime.map(|it| it.last))
    }

    /// Whether the target answers, but has a different role than the check selects.
    ///
    /// Also true if a check that selects a role fails at relays, because their reports give no
    /// reason. If the target is in fact dead, the relays report that themselves.
    pub(crate) fn has_other_role(&self) -> bool {
        self.health.options.selects_role
            && self.is_down()
            && !self.is_busy()
            && self.failure().is_none_or(|it| it.shows_role(&self.health.options))
    }

    /// Whether the server has taken itself out of service, as for a deployment.
    pub(crate) fn is_planned_downtime(&self, now: Moment) -> bool {
        if self.health.options.selects_role {
            return false;
        }

        let of_host = if self.is_separate() { self.last_probe.locked().downtime } else { None };
        of_host.or(*self.check.downtime.locked()).is_some_and(|it| it.is_planned(now))
    }

    /// Like `TargetCheck::usability`, for this host.
    pub(crate) fn usability(&self, region: &str, now: Moment) -> Usability {
        if self.is_down() { Usability::Down } else { self.check.usability(region, now) }
    }

    /// Whether this host is probed separately, because it has failed while others passed and has
    /// not recovered yet.
    pub(super) fn is_separate(&self) -> bool {
        self.own_results.down.load(Relaxed) || self.own_results.streak.load(Relaxed) < 0
    }

    /// Whether the host's last result agrees with its state. If not, a change of the state is
    /// under way.
    pub(super) fn is_steady(&self) -> bool {
        self.own_results.down.load(Relaxed) == (self.own_results.streak.load(Relaxed) < 0)
    }
}

impl Deref for HostCheck {
    type Target = TargetCheck;

    fn deref(&self) -> &TargetCheck {
        &self.check
    }
}
