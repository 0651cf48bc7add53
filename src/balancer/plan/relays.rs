//! Which relay or detour an attempt uses next.
//!
//! A relay may fail itself, or report that it cannot reach the target. After such a report the
//! target is probably down, so the attempt tries only further relays that have no known problem.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use super::environment::{Environment, PlanVerdict, RelayCandidate};
use super::failure::{Blame, FailureCause, SendFailure};
use super::step::PathStep;
use crate::path_health::{ForwardingPath, PathAvailability};

/// After this many relays have failed or refused, only detours are tried. This bounds how long a
/// request waits for a region that is down.
pub const MAX_FAILED_RELAYS: usize = 4;
/// How often an attempt reconnects to a failed relay address when the region has no other left. The
/// address may be a load balancer (`--relay-advertise`), which can send the new connection to
/// another relay.
const MAX_RECONNECTS: u8 = 3;
/// The pauses before relays that lack the rule are asked again. Most changes reach all nodes within them.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
/// The pauses that follow `PAUSES` if the rules of this node have just changed.
const PAUSES_AFTER_CHANGE: [Duration; 6] = [Duration::from_millis(500); 6];

/// The relays and detours that one attempt has tried.
#[derive(Clone, Debug, Default)]
pub(super) struct RelayChoice {
    failed: Vec<(ForwardingPath, SendFailure)>,
    /// The failure of the target that relays have reported.
    report: Option<SendFailure>,
    reconnects: u8,
    pauses: usize,
}

impl RelayChoice {
    /// Records a failure. Breaks with the failure of the whole attempt if no other path is worth trying.
    pub(super) fn add_failure(
        &mut self,
        relay: ForwardingPath,
        failure: SendFailure,
        candidates: &[RelayCandidate],
        env: &mut impl Environment,
    ) -> ControlFlow<SendFailure> {
        self.failed.push((relay, failure));

        match failure.cause {
            FailureCause::RelayRefused => Continue(()),
            // Do not mark the relay as unreachable if the request only had too little time left.
            FailureCause::RelaySilent if failure.is_cut_short => Continue(()),
            FailureCause::RelayBroken | FailureCause::RelaySilent => {
                if self.is_worth_reconnecting(relay, failure.cause, candidates) {
                    self.reconnects += 1;
                    self.failed.pop();
                } else {
                    env.record(PlanVerdict::RelayUnreachable);
                }
                Continue(())
            }
            // Try another path, but do not blame the target. The detour's open tunnels still reach
            // it.
            FailureCause::DetourFull => match self.best(candidates) {
                Some(other) if other.is_reachable => Continue(()),
                _ => Break(failure),
            },
            _ => self.add_report(relay, failure, candidates, env),
        }
    }

    /// Chooses the next step among the relays. Returns `None` if all have failed without a report
    /// about the target.
    pub(super) fn next(
        &mut self,
        candidates: &[RelayCandidate],
        env: &mut impl Environment,
    ) -> Option<PathStep> {
        let best = self.best(candidates);
        if let Some(relay) = best
            && relay.is_reachable
        {
            return Some(PathStep::NextPath(relay.path));
        }
        if let Some(report) = self.report {
            return Some(PathStep::Failed(confirm(report, env)));
        }

        // Wait, and then ask the relays that refused again. The rule may be so new that it has not
        // reached them yet.
        if self.failed.iter().any(|(_, failure)| failure.cause == FailureCause::RelayRefused)
            && let Some(pause) = self.next_pause(env)
        {
            self.pauses += 1;
            self.failed.retain(|(_, failure)| failure.cause != FailureCause::RelayRefused);
            return Some(PathStep::Wait(pause));
        }

        best.map(|unreachable| PathStep::NextPath(unreachable.path))
    }

    /// The best of the relays that this attempt may still try.
    pub(super) fn best<'c>(&self, candidates: &'c [RelayCandidate]) -> Option<&'c RelayCandidate> {
        // Use the thread's preferred relay if it is due for a trial. Only a request can show that
        // it reaches the target again.
        let usual = candidates.first()?;
        if matches!(usual.availability, PathAvailability::DueForTrial(_))
            && !usual.fails_check
            && self.may_try(usual)
        {
            return Some(usual);
        }

        let left = candidates.iter().filter(|relay| self.may_try(relay));
        left.min_by_key(|it| (!it.is_reachable, it.fails_check, it.is_reserve, it.availability))
    }

    /// Whether the relays have not been tried yet, and one of them may reach the target.
    pub(super) fn can_replace_direct_path(&self, candidates: &[RelayCandidate]) -> bool {
        self.failed.is_empty() && candidates.iter().any(may_connect)
    }

    /// Records a failure that tests of other paths have already attributed to this relay.
    pub(super) fn give_up(&mut self, relay: ForwardingPath, failure: SendFailure) {
        self.failed.push((relay, failure));
    }

    fn has_failed(&self, relay: ForwardingPath) -> bool {
        self.failed.iter().any(|(path, _)| *path == relay)
    }

    /// Records a relay's report that it cannot connect to the target, or that the target fails its
    /// health check.
    fn add_report(
        &mut self,
        relay: ForwardingPath,
        failure: SendFailure,
        candidates: &[RelayCandidate],
        env: &mut impl Environment,
    ) -> ControlFlow<SendFailure> {
        // Keep the earlier report, unless the new one is a failure to connect. A relay connects
        // only if the target passes its health check there, so such a report shows that it is not
        // down everywhere.
        let report = match self.report {
            Some(earlier) if !failure.is_unreached() => {
                SendFailure { body: failure.body, ..earlier }
            }
            _ => failure,
        };
        self.report = Some(report);

        // Give up if no relay is left, or if a detour could not connect to the target. A detour's
        // transit relay chooses the final relay, so another path might lead to the same one.
        if relay.is_detour() && failure.is_unreached() || self.best(candidates).is_none() {
            return Break(confirm(report, env));
        }
        Continue(())
    }

    fn may_try(&self, relay: &RelayCandidate) -> bool {
        if self.has_failed(relay.path) {
            return false;
        }
        if !relay.path.is_detour() && self.failed_relay_count() >= MAX_FAILED_RELAYS {
            return false;
        }

        match self.report {
            Some(report) if report.is_unreached() => may_connect(relay),
            Some(_) => relay.is_reachable && !relay.fails_check,
            // A detour that is not known to work would only delay the failover from a dead region.
            None => relay.is_reachable || !relay.path.is_detour(),
        }
    }

    /// The number of relays that have failed. Failures to connect to the target are excluded,
    /// because the request's timeout limits them.
    fn failed_relay_count(&self) -> usize {
        self.failed.iter().filter(|(path, it)| !path.is_detour() && !it.is_unreached()).count()
    }

    fn is_worth_reconnecting(
        &self,
        relay: ForwardingPath,
        cause: FailureCause,
        candidates: &[RelayCandidate],
    ) -> bool {
        if relay.is_detour() || self.report.is_some() || self.reconnects >= MAX_RECONNECTS {
            return false;
        }

        let mut others = candidates.iter().filter(|it| it.is_reachable && self.may_try(it));
        if cause == FailureCause::RelayBroken {
            // Reconnect if only detours are left. The address may lead to another relay, which is
            // better than a detour.
            return others.all(|other| other.path.is_detour());
        }

        // A timeout delays the request, so only the first timeout leads to a reconnect, and not at
        // a relay that is known to be down.
        let is_reachable = candidates.iter().any(|it| it.path == relay && it.is_reachable);
        self.reconnects == 0 && is_reachable && others.next().is_none()
    }

    fn next_pause(&self, env: &impl Environment) -> Option<Duration> {
        if let Some(pause) = PAUSES.get(self.pauses) {
            return Some(*pause);
        }
        if !env.has_new_rules() {
            return None;
        }
        PAUSES_AFTER_CHANGE.get(self.pauses - PAUSES.len()).copied()
    }
}

/// Whether a relay is in use, and has not just failed to connect to the target.
fn may_connect(relay: &RelayCandidate) -> bool {
    relay.is_reachable && !relay.is_reserve && !relay.availability.is_avoided()
}

/// Blames the target for what relays have reported, because no relay is left that might disagree.
fn confirm(report: SendFailure, env: &mut impl Environment) -> SendFailure {
    if report.cause == FailureCause::CheckFails {
        env.record(PlanVerdict::TargetDown);
    }
    report.blaming(Blame::Target)
}
