//! An attempt as target selection sees it, from its beginning to its outcome.
//!
//! It outlives the response head, because trailers or a broken body may still make it a failure.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use rand::RngExt;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_routing::balance::{Attempt, TargetCell, Witness};

use crate::exchange::worker::Worker;
use crate::routes::active::ActiveRule;
use crate::upstream::known_addresses::KnownAddress;

/// One attempt at a target of a rule. All methods take that rule.
pub(crate) struct Observation {
    index: usize,
    pub(crate) attempt: Attempt,
    /// The cell at which it began, if the rule had its own for the target.
    own: Option<TargetCell>,
    /// The same attempt at the address that it went to, where the target has several.
    address: Option<Box<(Arc<KnownAddress>, Attempt)>>,
    /// Who sees the response, and whether its status is 2xx.
    response: Option<(Witness, bool)>,
}

impl Observation {
    pub(crate) fn begin(rule: &ActiveRule, index: usize, now: Moment) -> Observation {
        let upstream = &rule.upstreams[index];
        let own = rule.cells().own(&upstream.known.cell).map(TargetCell::share);
        let cell = own.as_ref().unwrap_or(&upstream.known.cell);
        let attempt = cell.begin(&rule.stats.selector, upstream.set, now);
        Observation { index, attempt, own, address: None, response: None }
    }

    /// The request goes to this one of the target's several addresses now.
    pub(crate) fn reach(
        &mut self,
        rule: &ActiveRule,
        address: Option<&Arc<KnownAddress>>,
        now: Moment,
    ) {
        self.leave_address(rule, RequestOutcome::Abandoned, now, 0.0);
        self.address =
            address.map(|known| Box::new((known.clone(), known.cell.begin_at_address(now))));
    }

    /// Says since when the target owes a response, or that it does not while the client still sends.
    pub(crate) fn set_due(&mut self, rule: &ActiveRule, since: Option<Moment>) {
        let (cell, attempt) = self.at_cell(rule);
        match since {
            Some(since) => cell.resume(attempt, &rule.stats.selector, since),
            None => cell.pause_for_upload(attempt, &rule.stats.selector),
        }
    }

    /// This client gets a response at this path.
    pub(crate) fn witnessed(&mut self, witness: Witness, is_2xx: bool) {
        self.response = Some((witness, is_2xx));
        self.attempt.witnessed(witness);
        if let Some(address) = &mut self.address {
            address.1.witnessed(witness);
        }
    }

    /// A good response head has come.
    pub(crate) fn respond(&mut self, rule: &ActiveRule, now: Moment) {
        let (cell, attempt) = self.at_cell(rule);
        cell.respond(attempt, now, &rule.stats.selector);
        if let Some((address, attempt)) = self.address.as_deref_mut() {
            let addresses = &rule.upstreams[self.index].known.endpoint.learned.addresses;
            attempt.sent(self.attempt.last_sent());
            address.cell.respond(attempt, now, &addresses.selector);
        }
    }

    /// Reports the outcome. Call it exactly once.
    pub(crate) fn end(
        &mut self,
        rule: &ActiveRule,
        worker: &Worker,
        outcome: RequestOutcome,
        now: Moment,
    ) {
        let has_failed = matches!(outcome, RequestOutcome::Failed(_));
        let unit = if has_failed { worker.rng.borrow_mut().random_range(0.0..1.0) } else { 0.0 };
        self.leave_address(rule, outcome, now, unit);
        let (cell, attempt) = self.at_cell(rule);
        cell.end(*attempt, now, outcome, &rule.stats.selector, &rule.policy.outlier, unit);
        let doubts = &rule.stats.doubts;
        match self.response {
            Some(_) if has_failed => doubts.store(true, Relaxed),
            // A redirect to a login does not show that the path works: this target may only lack the
            // visitor's session.
            Some((witness, true)) if outcome == RequestOutcome::Good && doubts.load(Relaxed) => {
                doubts.store(confirm_errors(rule, witness.path()), Relaxed);
            }
            _ => {}
        }
    }

    fn at_cell<'a>(&'a mut self, rule: &'a ActiveRule) -> (&'a TargetCell, &'a mut Attempt) {
        (self.own.as_ref().unwrap_or(&rule.upstreams[self.index].known.cell), &mut self.attempt)
    }

    #[inline]
    fn leave_address(
        &mut self,
        rule: &ActiveRule,
        outcome: RequestOutcome,
        now: Moment,
        unit: f64,
    ) {
        let Some((address, mut attempt)) = self.address.take().map(|both| *both) else { return };
        let addresses = &rule.upstreams[self.index].known.endpoint.learned.addresses;
        let outlier = &rule.policy.outlier;
        attempt.sent(self.attempt.last_sent());
        address.cell.end(attempt, now, outcome, &addresses.selector, outlier, unit);
        if matches!(outcome, RequestOutcome::Failed(_))
            && addresses.spare_target(outlier.consecutive, now)
        {
            self.attempt.spare_target();
        }
    }
}

/// This path has worked, so the targets and addresses at which it fails are to blame. Returns whether
/// errors of other paths are still in doubt.
fn confirm_errors(rule: &ActiveRule, path: u32) -> bool {
    let mut left = false;
    let mut compare = |cell: &TargetCell| match cell.doubted_path() {
        Some(doubted) if doubted == path => cell.confirm_errors(),
        doubted => left |= doubted.is_some(),
    };
    let cells = rule.cells();
    for upstream in rule.upstreams.iter() {
        compare(cells.of(&upstream.known.cell));
        for address in upstream.known.endpoint.learned.addresses.several() {
            compare(&address.cell);
        }
    }
    left
}
