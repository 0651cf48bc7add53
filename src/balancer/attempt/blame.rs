//! Records the outcome of an attempt, and decides which rules it applies to.
//!
//! A failure to connect applies to all rules of the target. Any other error applies to the
//! attempt's own rule. The first errors of each rule are also recorded for the address, so that
//! many quiet rules need not each discover the same fault. The outcomes of a replica apply to its
//! host name in the same way.

use std::cell::LazyCell;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::Outlier;

use super::{Attempt, AttemptStage, Ending};
use crate::state::cell::{PassiveHealth, TargetCell};
use crate::state::ejection::{Ejected, FailedRequest};
use crate::state::rule_cells::RuleCells;

impl TargetCell {
    pub(super) fn record_outcome(&self, attempt: &Attempt, at: &Ending<'_>) -> Option<Ejected> {
        let Ending { selector, outcome, now, .. } = *at;

        // Find the cell that records the outcome. An error that may affect only this rule gets a
        // cell of the rule's own.
        let cells = match outcome {
            RequestOutcome::Abandoned => return None,
            RequestOutcome::Good | RequestOutcome::Failed(AttemptFault::Unreachable) => {
                selector.cells()
            }
            _ => selector.cells_with(self, now),
        };
        let cell = cells.of(self);
        if attempt.stage != AttemptStage::Responding && cell.health().is_outdated(attempt.begun) {
            return None;
        }

        // Update the error rates of the target and its locality.
        let has_failed = matches!(outcome, RequestOutcome::Failed(_));
        if !has_failed {
            self.address.failing_rules.store(0, Relaxed);
        }
        self.address.failures.add(has_failed, now);
        if let Some(locality) = at.locality {
            locality.failures.add(has_failed, now);
            locality.refusals.add(outcome == RequestOutcome::Refused, now);
        }

        // Update the target's health, which may eject it.
        match outcome {
            RequestOutcome::Failed(fault) => return cell.failed(attempt, fault, at),
            RequestOutcome::Refused => {
                cell.answered(attempt, at.locality, selector, now);
                cell.refused(now);
                cell.clear_name(&cells, now);
            }
            _ => cell.succeeded(attempt, at),
        }
        None
    }

    /// Resets the failures of this replica's host name after a response, if the replica has no
    /// failures left itself.
    #[inline]
    pub(super) fn clear_name(&self, cells: &RuleCells, now: Moment) {
        let Some(name) = self.name() else { return };

        let clear = |of_name: &PassiveHealth, own: &PassiveHealth| {
            if !own.ejection.has_failures() {
                of_name.ejection.succeeded(now);
            }
        };

        clear(name.health(), &self.address.health);
        if let Some(name) = cells.own(name) {
            clear(name.health(), self.health());
        }
    }

    fn succeeded(&self, attempt: &Attempt, at: &Ending<'_>) {
        for health in self.healths() {
            health.errors.add(false, at.now);
            if health.fails_late.load(Relaxed) {
                health.fails_late.store(false, Relaxed);
                health.ejection.succeeded(at.now);
                self.clear_name(&at.selector.cells(), at.now);
            }
        }

        if let Some(locality) = at.locality
            && self.address.is_exploration(attempt.begun)
            && locality.backoff_ms.load() < 1.0
        {
            locality.failures.forgive(FORGIVEN_BY_EXPLORATION);
            locality.refusals.forgive(FORGIVEN_BY_EXPLORATION);
        }

        if self.has_own_health() && self.health().is_at_rest(at.now) {
            at.selector.prune_cells(at.now);
        }
    }

    /// Records that a TCP target closed a connection immediately.
    ///
    /// This is normal for some protocols, so it never ejects the target. It only raises the error
    /// rate, because the target would otherwise look idle beside targets whose connections last.
    pub fn closed_at_once(&self, now: Moment) {
        self.address.health.errors.add(true, now);
    }

    /// Records a refusal, such as a status 4xx. Clients can cause refusals, so they never eject a
    /// target.
    fn refused(&self, now: Moment) {
        for health in self.healths() {
            health.ejection.succeeded(now);
        }
        self.count_error(self.health(), now);
    }

    fn count_error(&self, health: &PassiveHealth, now: Moment) {
        let shared = &self.address.health;
        health.errors.add(true, now);
        health.last_error.store(now);

        if !std::ptr::eq(health, shared) && health.errors.share(now).certain == 0.0 {
            shared.errors.add(true, now);
        }
    }

    fn failed(&self, attempt: &Attempt, fault: AttemptFault, at: &Ending<'_>) -> Option<Ejected> {
        let Ending { selector, outlier, unit, now, .. } = *at;
        let address = &self.address;
        let is_late = attempt.stage == AttemptStage::Responding;

        // Decide whether the fault belongs to this rule. If many rules share it, it is treated as a
        // fault of the whole target.
        let is_of_rule = self.has_own_health() && fault != AttemptFault::Unreachable;
        let is_first = is_of_rule && !self.health().ejection.has_failures();
        address.failing_rules.fetch_add(is_first.into(), Relaxed);
        let is_common = is_of_rule && address.failing_rules.load(Relaxed) >= MANY_RULES;

        // Record what the failure reveals. An error response shows that the target still answers.
        match fault {
            AttemptFault::Unavailable { .. } | AttemptFault::Application if !is_late => {
                self.answered(attempt, at.locality, selector, now);
                if is_of_rule && !is_common {
                    address.health.ejection.succeeded(now);
                    self.clear_name(&RuleCells::default(), now);
                }
            }
            // The response would have taken even longer, so a timeout must not lower the mean.
            AttemptFault::TimedOut | AttemptFault::CutShort => {
                address.add_to_mean(attempt.took_ms(now).max(address.mean_ms.load()), now);
            }
            AttemptFault::Unreachable => address.restart(now),
            _ => {}
        }

        let health =
            if fault == AttemptFault::Unreachable { &address.health } else { self.health() };

        // Decide whether the target should get frequent trials once it is ejected. Trials cost
        // failed requests, so this is worthwhile only if no other target of the locality has taken
        // over, or if they are a tiny share of the rule's requests.
        let last_name_error = self.name().map(|name| selector.cells().of(name).last_error());
        let last_error = last_name_error.into_iter().fold(health.last_error.load(), Moment::min);
        let has_sibling = at.locality.is_some_and(|it| selector.region_has_worked(it, last_error));
        let had_worked = !health.ejection.has_failures();
        let is_urgent = !has_sibling || selector.is_busy();

        self.count_error(health, now);
        health.fails_late.store(is_late, Relaxed);
        if health.is_lost(attempt.begun) && health.ejection.is_half_open(now) {
            // This request was written off as lost, so a later request decides the trial.
            return None;
        }

        // Charge a failed trial to the exploration budget at most once, even if the request is the
        // trial of both a replica and its host name.
        let is_paid = LazyCell::new(|| {
            address.is_exploration(attempt.begun) || is_urgent && selector.spend(0.0)
        });
        let pay = || *is_paid;
        let outlier = if is_common { &Outlier { consecutive: 1, ..*outlier } } else { outlier };
        let failure =
            FailedRequest { fault, outlier, unit, affected_client: attempt.client, pay: &pay };

        // Count the failure towards an ejection for this rule.
        let name = self.name();
        let mut for_rule = None;
        if is_of_rule {
            let of_target = health.ejection.failed(&failure, now);
            let of_name = name.and_then(|name| {
                selector
                    .cells_with(name, now)
                    .of(name)
                    .health()
                    .replica_failed(had_worked, &failure, now)
            });
            for_rule = of_target.or(of_name);
        }

        // Count the failure towards an ejection for all rules. Each rule adds only its first
        // failure. A rule that keeps failing then cannot renew the ejection, and a rule that works
        // can end it.
        if !is_of_rule || is_common && is_first {
            let of_target = address.health.ejection.failed(&failure, now);
            let of_name = name.and_then(|it| it.health().replica_failed(had_worked, &failure, now));
            if let Some(ejected) = of_target.or(of_name) {
                return Some(Ejected { is_for_all_rules: true, ..ejected });
            }
        }

        for_rule
    }
}

/// A target that fails for this many rules, without a success in between, is ejected for all rules.
const MANY_RULES: u32 = 5;
/// The fraction of a locality's errors that is forgotten after a successful exploration.
const FORGIVEN_BY_EXPLORATION: f64 = 0.5;
