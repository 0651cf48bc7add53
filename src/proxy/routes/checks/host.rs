//! A health check as the rules of one host use it.
//!
//! The target is down for a host if the check is down, or if the host fails while others of the check pass.

use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_routing::readiness::Usability;

use super::{Check, Downtime, Results};
use crate::routes::probe_failure::ProbeFailure;

/// One host of a check.
#[derive(Debug)]
pub(crate) struct HostCheck {
    /// The same at every node that checks this target in this way, and for all replicas of the target.
    /// Health reports list it.
    pub(crate) id: u64,
    pub(crate) host: Option<String>,
    pub(crate) check: Arc<Check>,
    /// They have no failures that the other hosts of the check have had too.
    pub(super) own_results: Results,
    pub(super) last_probe: Mutex<LastProbe>,
}

/// The latest probe for a host.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastProbe {
    /// Its round, counted from 1. It is 0 before the first probe.
    pub(super) round: u64,
    pub(super) has_passed: bool,
    pub(super) downtime: Option<Downtime>,
}

impl HostCheck {
    /// Whether the target gets no requests of this host.
    pub(crate) fn is_down(&self) -> bool {
        self.is_down_here() && !self.check.passes_at_fallback()
    }

    /// The same without regard to the relays of a target with `via: fallback`.
    pub(crate) fn is_down_here(&self) -> bool {
        self.check.is_down() || self.own_results.down.load(Relaxed)
    }

    /// Whether the target is known to be healthy.
    pub(crate) fn has_passed(&self) -> bool {
        !self.is_unchecked() && !self.is_down()
    }

    /// Why it is down, if this node probes it.
    pub(crate) fn failure(&self) -> Option<ProbeFailure> {
        if !self.is_down() {
            return None;
        }
        self.check.failure().or(self.last_probe.locked().downtime.map(|it| it.last))
    }

    /// Whether the target answers, but has another role than the check selects. Relays do not say why a check
    /// fails, and report a dead target themselves.
    pub(crate) fn has_other_role(&self) -> bool {
        self.options.selects_role
            && self.is_down()
            && self.failure().is_none_or(ProbeFailure::is_answer)
    }

    /// Whether the server has taken itself out of service, as for a deployment.
    pub(crate) fn is_planned_downtime(&self, now: Moment) -> bool {
        if self.options.selects_role {
            return false;
        }

        let of_host = if self.is_separate() { self.last_probe.locked().downtime } else { None };
        of_host.or(*self.check.downtime.locked()).is_some_and(|it| it.is_planned(now))
    }

    /// Like `Check::usability`, for this host.
    pub(crate) fn usability(&self, region: &str, now: Moment) -> Usability {
        if self.is_down() { Usability::Down } else { self.check.usability(region, now) }
    }

    /// Whether it has failed alone and has not recovered yet, so that it gets probes of its own.
    pub(super) fn is_separate(&self) -> bool {
        self.own_results.down.load(Relaxed) || self.own_results.streak.load(Relaxed) < 0
    }

    /// Whether its last result agrees with its state, so that the next one cannot change that.
    pub(super) fn is_steady(&self) -> bool {
        self.own_results.down.load(Relaxed) == (self.own_results.streak.load(Relaxed) < 0)
    }
}

impl Deref for HostCheck {
    type Target = Check;

    fn deref(&self) -> &Check {
        &self.check
    }
}
