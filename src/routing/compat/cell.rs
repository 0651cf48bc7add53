//! The released `TargetCell` and `Attempt`.
//!
//! Some released methods do not take the rule as an argument, so a cell remembers the last rule
//! that considered it in a choice by latency. The released API has a single health state for each
//! target, so errors apply to all rules.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;

use super::outcome::Outcome;
use super::selector::Selector;
use super::snapshot::Snapshot;
use crate::balance::prior::Prior;
use crate::balance::{self, Availability, Readings, SetNumber};

/// The live latency, load and health of one target.
#[derive(Debug)]
pub struct TargetCell {
    pub(super) inner: balance::TargetCell,
    last_rule: ArcSwapOption<LastRule>,
}

/// The last rule that considered a target, and the target's set in that rule.
#[derive(Debug, Default)]
struct LastRule {
    selector: Arc<balance::Selector>,
    set: Option<SetNumber>,
}

/// One attempt to send a request to a target. It must be finished exactly once, at the cell that
/// began it.
#[derive(Clone, Copy, Debug)]
pub struct Attempt(balance::Attempt, IsSpared);

/// Whether a failure leaves the target in service.
type IsSpared = bool;

/// Identifies the client and the path that received an error from a target, by their hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witness(balance::AffectedClient);

impl TargetCell {
    /// Creates the cell of an unmeasured target, with an optional hint for its network round trip.
    pub fn new(hint: Option<Duration>) -> TargetCell {
        TargetCell { inner: balance::TargetCell::new(hint), last_rule: ArcSwapOption::empty() }
    }

    /// Begins an attempt, and attributes it to the last rule that chose by latency. Use `begin_for`
    /// if the rule is known.
    pub fn begin(&self, now: Moment) -> Attempt {
        match &*self.last_rule.load() {
            Some(rule) => self.begin_in(&rule.selector, rule.set, now),
            None => self.begin_in(&balance::Selector::default(), None, now),
        }
    }

    /// Begins an attempt for the rule that owns `selector`. Errors of the attempt apply to all
    /// rules.
    pub fn begin_for(&self, selector: &Selector, now: Moment) -> Attempt {
        let set = self.last_rule.load().as_ref().and_then(|rule| rule.set);
        self.begin_in(&selector.inner, set, now)
    }

    /// Pauses an attempt while the client is still uploading, so that the wait is not blamed on the
    /// target.
    pub fn postpone(&self, attempt: &mut Attempt) {
        let rule = self.last_rule.load_full().unwrap_or_default();
        self.inner.pause_for_upload(&mut attempt.0, &rule.selector);
    }

    /// Resumes a paused attempt. A response is due from `since`, when the target had the whole
    /// request or stopped reading it.
    pub fn expect(&self, attempt: &mut Attempt, since: Moment) {
        let rule = self.last_rule.load_full().unwrap_or_default();
        self.inner.resume(&mut attempt.0, &rule.selector, since);
    }

    /// Ends an attempt at its response head, or at its failure. `unit` is a uniform random number
    /// in [0, 1).
    pub fn finish(
        &self,
        attempt: Attempt,
        now: Moment,
        outcome: Outcome,
        selector: &Selector,
        outlier: &Outlier,
        unit: f64,
    ) {
        let Attempt(attempt, is_spared) = attempt;
        let mut outlier = outlier.clone();
        if is_spared {
            outlier.consecutive = u32::MAX;
        }

        let outcome = outcome.convert(attempt.witness.is_some());
        self.inner.end(attempt, now, outcome, &selector.inner, &outlier, unit);
    }

    /// The target's current latency, error share and load.
    pub fn snapshot(&self, now: Moment) -> Snapshot {
        let net = self.net_ms();
        let stall = self.inner.own_estimate(now).cost().stall;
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

    /// A shorter timeout for a request that tests this target, so that another target can still
    /// answer it. A target is tested after an ejection, or when it is explored after being late.
    pub fn trial(&self, selector: &Selector, now: Moment) -> Option<Duration> {
        self.inner.trial(&selector.inner, now)
    }

    /// Sets or updates the hint for the network round trip to the target.
    pub fn hint(&self, net: Duration) {
        self.inner.hint(net);
    }

    /// Whether the target may receive requests.
    pub fn standing(&self, now: Moment) -> Availability {
        self.inner.availability(now)
    }

    /// Whether the last attempt failed.
    pub fn is_failing(&self) -> bool {
        self.inner.is_failing()
    }

    /// How many attempts have failed since the last success or ejection.
    pub fn failures_in_a_row(&self) -> u32 {
        self.inner.failures_in_a_row()
    }

    /// Whether the target has ever been ejected.
    pub fn was_ejected(&self) -> bool {
        self.inner.was_ejected()
    }

    /// The hash of a path whose application errors are unconfirmed, because only one client has
    /// seen them.
    pub fn doubted_path(&self) -> Option<u32> {
        self.inner.doubted_error().map(balance::AffectedClient::path)
    }

    /// Attributes the unconfirmed errors to this target, because the same path works at another
    /// target.
    pub fn confirm_errors(&self) {
        self.inner.health().ejection.confirm();
    }

    /// Whether the next request for `doubted_path` should go to another target, to test whether the
    /// path works there. Returns `true` once for every few unconfirmed errors.
    pub fn claim_comparison(&self, outlier: &Outlier) -> bool {
        self.inner
            .doubted_error()
            .is_some_and(|last| self.inner.claim_trial_elsewhere(last, outlier))
    }

    /// Records that a body or a tunnel has begun.
    pub fn body_begin(&self) {
        self.inner.body_begin();
    }

    /// Records that a body or a tunnel has ended.
    pub fn body_done(&self) {
        self.inner.body_done();
    }

    /// The number of attempts that wait for a response head.
    pub fn in_flight(&self) -> u32 {
        self.inner.in_flight()
    }

    /// The number of open attempts, bodies and tunnels, as used by `least_requests`, limits and
    /// draining.
    pub fn open(&self) -> u32 {
        self.inner.open()
    }

    /// Records the time to open a connection, as a sample of the network round trip.
    pub fn observe_connect(&self, rtt: Duration, now: Moment) {
        self.inner.observe_connect(rtt, now);
    }

    /// Whether the target has a recent estimate, a recent response or a hint.
    pub fn is_known(&self, now: Moment) -> bool {
        self.inner.is_known(now)
    }

    /// Whether the target has a recent estimate. If not, the node asks its peers for theirs.
    pub fn is_sampled(&self, now: Moment) -> bool {
        self.inner.is_sampled(now)
    }

    /// Whether the target has had no request for so long that its latency may have changed,
    /// although its estimate has not expired yet.
    pub fn is_unvisited(&self, now: Moment) -> bool {
        self.inner.is_unvisited(now)
    }

    /// The limit on requests in flight during the target's slow start, or `None` afterwards.
    pub fn cap(&self) -> Option<u32> {
        self.inner.healths().filter_map(|health| health.ejection.limit()).min()
    }

    /// The network round trip in milliseconds: measured, reported or hinted, and else 0.
    pub fn net_ms(&self) -> f64 {
        self.inner.net_ms()
    }

    /// Initialises the estimate from peers' reports, unless this node has its own samples.
    pub fn import(&self, prior: &Prior, now: Moment) -> bool {
        self.inner.import(prior, now)
    }

    /// The raw measurements, for peers and status pages. `None` until something is measured or
    /// reported.
    pub fn readings(&self, now: Moment) -> Option<Readings> {
        self.inner.readings(now)
    }

    /// Records the rule that has just considered this target in a choice by latency.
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
    /// Records that the request is sent on an open connection. Latency is measured from this
    /// moment.
    pub fn sent(&mut self, now: Moment) {
        self.0.sent(now);
    }

    /// The moment from which the attempt's latency is measured.
    pub fn last_sent(&self) -> Moment {
        self.0.last_sent()
    }

    /// Whether the attempt is waiting for the target, rather than for the client's upload.
    pub fn is_due(&self) -> bool {
        self.0.is_due()
    }

    /// Records the client and path that receive the response, including any error.
    pub fn witnessed(&mut self, witness: Witness) {
        self.0.witnessed(witness.0);
    }

    /// Keeps a failure of this attempt from ejecting the target, because another of its addresses
    /// still works.
    pub fn spare_target(&mut self) {
        self.1 = true;
    }
}

impl Witness {
    /// Creates a witness from the hashes of a client and a path.
    pub fn new(client: u64, path: u32) -> Witness {
        Witness(balance::AffectedClient::new(client, path))
    }
}
