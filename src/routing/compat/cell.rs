//! The released `TargetCell` and `Attempt`.
//!
//! Their life cycle does not always name the rule, so a cell remembers the rule that has last chosen
//! among it by latency. Callers see a single health for each target, so errors count for all rules.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;

use super::outcome::Outcome;
use super::selector::Selector;
use super::snapshot::Snapshot;
use crate::balance::prior::Prior;
use crate::balance::{self, Readings, SetNumber, Standing};

/// The live numbers of one target.
#[derive(Debug)]
pub struct TargetCell {
    pub(super) inner: balance::TargetCell,
    last_rule: ArcSwapOption<LastRule>,
}

/// A rule, and the set that a target has in it.
#[derive(Debug, Default)]
struct LastRule {
    selector: Arc<balance::Selector>,
    set: Option<SetNumber>,
}

/// One attempt. End it exactly once, at the cell at which it began.
#[derive(Clone, Copy, Debug)]
pub struct Attempt(balance::Attempt, IsSpared);

/// Whether a failure leaves the target in service.
type IsSpared = bool;

/// Who met an error that the target answered with: hashes of client and path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witness(balance::Witness);

impl TargetCell {
    /// A target of which only the hint is known, if there is one.
    pub fn new(hint: Option<Duration>) -> TargetCell {
        TargetCell { inner: balance::TargetCell::new(hint), last_rule: ArcSwapOption::empty() }
    }

    /// An attempt begins whose rule is not known. It is taken for one of the rule that has last chosen
    /// the target by latency; `begin_for` is exact.
    pub fn begin(&self, now: Moment) -> Attempt {
        match &*self.last_rule.load() {
            Some(rule) => self.begin_in(&rule.selector, rule.set, now),
            None => self.begin_in(&balance::Selector::default(), None, now),
        }
    }

    /// An attempt of the rule with this selector begins. Its errors count for all rules.
    pub fn begin_for(&self, selector: &Selector, now: Moment) -> Attempt {
        let set = self.last_rule.load().as_ref().and_then(|rule| rule.set);
        self.begin_in(&selector.inner, set, now)
    }

    /// The client still sends the request, so the silence of the target says nothing about it.
    pub fn postpone(&self, attempt: &mut Attempt) {
        let rule = self.last_rule.load_full().unwrap_or_default();
        self.inner.pause_for_upload(&mut attempt.0, &rule.selector);
    }

    /// The target owes a response since this moment: it has the whole request, or does not read the rest.
    pub fn expect(&self, attempt: &mut Attempt, since: Moment) {
        let rule = self.last_rule.load_full().unwrap_or_default();
        self.inner.resume(&mut attempt.0, &rule.selector, since);
    }

    /// An attempt ended with its response head, or without one. `unit` is uniform in [0, 1).
    pub fn finish(
        &self,
        attempt: Attempt,
        now: Moment,
        outcome: Outcome,
        selector: &Selector,
        outlier: &Outlier,
        unit: f64,
    ) {
        let (Attempt(attempt, is_spared), mut outlier) = (attempt, outlier.clone());
        if is_spared {
            outlier.consecutive = u32::MAX;
        }
        let outcome = outcome.convert(attempt.witness.is_some());
        self.inner.end(attempt, now, outcome, &selector.inner, &outlier, unit);
    }

    /// The numbers now.
    pub fn snapshot(&self, now: Moment) -> Snapshot {
        let (net, stall) = (self.net_ms(), self.inner.own_estimate(now).cost().stall);
        let slow = self.readings(now).map_or(net, |readings| readings.latency_ms);
        let ages = || self.inner.address.ages.held(now).map(|(age_ms, _)| age_ms);
        Snapshot {
            net,
            sb: None,
            fast: slow + (slow - net).max(0.0) * (stall - 1.0),
            slow,
            err: self.inner.address.failures.share(now).likely,
            decay: 1.0,
            err_decay: 1.0,
            in_flight: self.in_flight(),
            outstanding_ms: ages().sum::<f64>() / ages().count().max(1) as f64,
        }
    }

    /// How long the next request waits there, if another target can answer it afterwards and this
    /// one has to show that it is well: on trial after an ejection, or explored after it was late.
    pub fn trial(&self, selector: &Selector, now: Moment) -> Option<Duration> {
        self.inner.trial(&selector.inner, now)
    }

    /// A rule says, or says anew, how far away it is.
    pub fn hint(&self, net: Duration) {
        self.inner.hint(net);
    }

    /// Whether it may be sent to.
    pub fn standing(&self, now: Moment) -> Standing {
        self.inner.standing(now)
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.inner.is_failing()
    }

    /// How many attempts have failed since the last success or ejection.
    pub fn failures_in_a_row(&self) -> u32 {
        self.inner.failures_in_a_row()
    }

    /// Whether it was ejected at some time.
    pub fn was_ejected(&self) -> bool {
        self.inner.was_ejected()
    }

    /// The path for which the application answers with errors, as far as only one client saw them.
    pub fn doubted_path(&self) -> Option<u32> {
        self.inner.doubted_error().map(balance::Witness::path)
    }

    /// The same path works elsewhere: its errors are the target's.
    pub fn confirm_errors(&self) {
        self.inner.health().ejection.confirm();
    }

    /// Whether the next request for the doubted path should go to another target, to find out
    /// whether the path works there. True once for every few errors that do not count yet.
    pub fn claim_comparison(&self, outlier: &Outlier) -> bool {
        self.inner
            .doubted_error()
            .is_some_and(|last| self.inner.claim_trial_elsewhere(last, outlier))
    }

    /// A body, or a tunnel, begins to flow.
    pub fn body_begin(&self) {
        self.inner.body_begin();
    }

    /// It has ended.
    pub fn body_done(&self) {
        self.inner.body_done();
    }

    /// Attempts that wait for a response head.
    pub fn in_flight(&self) -> u32 {
        self.inner.in_flight()
    }

    /// Attempts, bodies and tunnels: what least_requests, limits and drain count.
    pub fn open(&self) -> u32 {
        self.inner.open()
    }

    /// A connection took this long to open: the wire alone.
    pub fn observe_connect(&self, rtt: Duration, now: Moment) {
        self.inner.observe_connect(rtt, now);
    }

    /// Whether there is an estimate or a response that is not too old, or a hint.
    pub fn is_known(&self, now: Moment) -> bool {
        self.inner.is_known(now)
    }

    /// Whether there is an estimate that is not too old; else peers are asked for theirs.
    pub fn is_sampled(&self, now: Moment) -> bool {
        self.inner.is_sampled(now)
    }

    /// Whether its distance may have changed unnoticed: it has had no request for long, though it
    /// is not forgotten yet.
    pub fn is_unvisited(&self, now: Moment) -> bool {
        self.inner.is_unvisited(now)
    }

    /// How many may be in flight during its slow start; none after it.
    pub fn cap(&self) -> Option<u32> {
        self.inner.healths().filter_map(|health| health.ejection.limit()).min()
    }

    /// The network round trip in milliseconds: measured, reported or hinted, and else 0.
    pub fn net_ms(&self) -> f64 {
        self.inner.net_ms()
    }

    /// Begins with what peers say, unless there are samples of one's own.
    pub fn import(&self, prior: &Prior, now: Moment) -> bool {
        self.inner.import(prior, now)
    }

    /// Raw numbers for peers and status pages; none while nothing was measured or reported.
    pub fn readings(&self, now: Moment) -> Option<Readings> {
        self.inner.readings(now)
    }

    /// A rule chooses by latency among this target and others.
    pub(super) fn remember(&self, selector: &Selector, set: Option<SetNumber>) {
        let is_same =
            |rule: &LastRule| Arc::ptr_eq(&rule.selector, &selector.inner) && rule.set == set;
        if !self.last_rule.load().as_deref().is_some_and(is_same) {
            let selector = selector.inner.clone();
            self.last_rule.store(Some(Arc::new(LastRule { selector, set })));
        }
    }

    fn begin_in(&self, rule: &balance::Selector, set: Option<SetNumber>, now: Moment) -> Attempt {
        let mut attempt = self.inner.begin(rule, set, now);
        attempt.is_of_all = true;
        Attempt(attempt, false)
    }
}

impl Attempt {
    /// The request goes out on an open connection: the latency counts from here.
    pub fn sent(&mut self, now: Moment) {
        self.0.sent(now);
    }

    /// Where the latency counts from.
    pub fn last_sent(&self) -> Moment {
        self.0.last_sent()
    }

    /// Whether the target owes an answer.
    pub fn is_due(&self) -> bool {
        self.0.is_due()
    }

    /// This client sees the response, and so any error that the target answers with.
    pub fn witnessed(&mut self, witness: Witness) {
        self.0.witnessed(witness.0);
    }

    /// A failure concerns one address of the target, and another one serves requests.
    pub fn spare_target(&mut self) {
        self.1 = true;
    }
}

impl Witness {
    /// This client, at this path.
    pub fn new(client: u64, path: u32) -> Witness {
        Witness(balance::Witness::new(client, path))
    }
}
