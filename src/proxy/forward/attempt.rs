//! One attempt at one target, as its counters and its latency see it. `send` makes it.
//!
//! Every attempt ends exactly once, in the counters of the rule and as an outcome of the target. An
//! attempt that is dropped was cancelled by the client.

use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use rand::RngExt;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Scheme;
use tradewind_platform::telemetry::request_metrics::AttemptEnd;
use tradewind_routing::cell::{Attempt, Witness};
use tradewind_routing::outcome::Outcome;

use crate::exchange::Exchange;
use crate::exchange::worker::Worker;
use crate::forward::way::Way;
use crate::routes::active::{ActiveRoute, RuleStats, TargetState, Upstream};
use crate::transport::body::{Progress, RequestBody};
use crate::transport::failure::Failure;
use crate::transport::header_presence::HeaderPresence;
use crate::transport::parent_headers::ParentResult;
use crate::upstream::known_addresses::KnownAddress;
use crate::upstream::pool::Lease;

/// An attempt at a target; it counts as cancelled unless it is finished.
pub(crate) struct TargetAttempt<'r> {
    pub(crate) worker: &'r Worker,
    pub(crate) route: &'r ActiveRoute,
    /// The place of the target among those of the rule.
    pub(crate) index: usize,
    /// None once it is finished.
    measured: Option<Attempt>,
    /// The same for the address that the request went to, where the target has several.
    address: Option<(Arc<KnownAddress>, Attempt)>,
    /// How much of the request body was sent.
    pub(crate) progress: &'r Rc<Progress>,
    /// The most time to connect, and to respond, whatever the rule allows.
    pub(crate) longest: Duration,
    /// The attempt ended before the target had the time that the rule gives it: the client, or the
    /// whole request, had no more.
    pub(crate) cut_short: bool,
    pub(crate) way: Way,
    /// Another node has failed, and not the target.
    pub(crate) spares_target: bool,
    /// The rule has a retry left for this request, which a relay may use.
    pub(crate) is_repeatable: bool,
    /// The request has been offered to the parents of the cache.
    pub(crate) has_asked_parents: bool,
    /// Where the response comes from, if a parent has delivered it.
    pub(crate) parent_result: Option<ParentResult>,
}

/// The head of a response, and the connection that its body comes over.
pub(crate) struct TargetResponse {
    pub(crate) head: http::Response<HeaderPresence>,
    pub(crate) lease: Lease,
    /// When the head was complete.
    pub(crate) at: Moment,
}

/// An attempt without a response head.
pub(crate) struct FailedAttempt {
    pub(crate) failure: Failure,
    /// The whole request body, where no target has processed the request.
    pub(crate) body: Option<RequestBody>,
    /// The target refused the request without processing it.
    pub(crate) refused: bool,
}

impl<'r> TargetAttempt<'r> {
    pub(crate) fn begin(
        worker: &'r Worker,
        route: &'r ActiveRoute,
        index: usize,
        progress: &'r Rc<Progress>,
        now: Moment,
    ) -> TargetAttempt<'r> {
        let cell = &route.payload.upstreams[index].known.cell;
        let measured = Some(cell.begin_for(&route.payload.stats.selector, now));
        let (longest, cut_short) = (Duration::MAX, false);
        let (address, way, spares_target) = (None, Way::Direct, false);
        TargetAttempt {
            worker,
            route,
            index,
            measured,
            address,
            progress,
            longest,
            cut_short,
            way,
            spares_target,
            is_repeatable: false,
            has_asked_parents: false,
            parent_result: None,
        }
    }

    /// Gives a target on trial less time: the request can be sent to another one after it.
    pub(crate) fn limit_trial(&mut self, now: Moment) {
        let trial = self.target().cell.trial(&self.route.payload.stats.selector, now);
        self.longest = trial.unwrap_or(Duration::MAX);
    }

    /// Counts this attempt as over and begins another one at the same target. That a target closes
    /// a connection which it was not using is no failure of its own.
    pub(crate) fn begin_again(&mut self, now: Moment) {
        self.end(AttemptEnd::Failure, Outcome::Aborted, now);
        self.measured = Some(self.target().cell.begin_for(&self.route.payload.stats.selector, now));
    }

    /// The request goes to this address now.
    pub(crate) fn reach(&mut self, address: Option<&Arc<KnownAddress>>, now: Moment) {
        if self.target().endpoint.learned.addresses.are_several() {
            self.leave_address(None, Outcome::Aborted, now);
            self.address = address.map(|known| (known.clone(), known.cell.begin(now)));
        }
    }

    /// Whether the request went to this address.
    pub(crate) fn uses(&self, address: &Arc<KnownAddress>) -> bool {
        self.address.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, address))
    }

    /// The application answered with an error, which this client met.
    pub(crate) fn witnessed(&mut self, witness: Witness) {
        let of_address = self.address.as_mut().map(|(_, measured)| measured);
        self.measured.iter_mut().chain(of_address).for_each(|it| it.witnessed(witness));
    }

    /// The request was sent; its latency counts from here.
    pub(crate) fn sent(&mut self, at: Moment) {
        if let Some(measured) = &mut self.measured {
            measured.sent(at);
        }
    }

    /// There is no response yet. The target is expected to respond once it has the whole request
    /// body, or has stopped reading it. `elsewhere`: another task sends the body, and has to wake
    /// this one when the body is complete.
    pub(crate) fn expect_response(&mut self, elsewhere: bool, cx: &Context<'_>) {
        let Some(measured) = &mut self.measured else { return };
        let progress = self.progress;
        if elsewhere && !progress.is_complete() {
            progress.wake_on_change(cx);
        }
        let due = progress.is_complete() || !progress.waits_for_client();
        if due != measured.is_due() {
            let cell = &self.route.payload.upstreams[self.index].known.cell;
            if due {
                cell.expect(measured, self.worker.clock.at(progress.moved().into_std()));
            } else {
                cell.postpone(measured);
            }
        }
    }

    /// The attempt ended without a response.
    pub(crate) fn fail(&mut self, failure: Failure) {
        let failed = Outcome::ServerFailure { retry_after: None };
        let (end, outcome) = match failure {
            _ if self.spares_target => (AttemptEnd::ConnectError, Outcome::Aborted),
            // The health check keeps requests away. An ejection would outlast the recovery.
            _ if self.is_reported_down(failure) => (AttemptEnd::Aborted, Outcome::Aborted),
            Failure::ResponseTimeout | Failure::ConnectTimeout if self.cut_short => {
                (AttemptEnd::Timeout, Outcome::CutShort)
            }
            Failure::ResponseTimeout => (AttemptEnd::Timeout, Outcome::TimedOut),
            Failure::BadRequest(_)
            | Failure::SlowRequest
            | Failure::TooLarge
            | Failure::Refused => (AttemptEnd::Aborted, Outcome::Aborted),
            Failure::ConnectionEnded | Failure::BadResponse | Failure::HeadTooLarge => {
                (AttemptEnd::Failure, failed)
            }
            // This node lacks something, or the client asked for an upgrade that the target need
            // not support (RFC 9110, section 7.8).
            Failure::Overloaded | Failure::NoUpgrade => {
                (AttemptEnd::ConnectError, Outcome::Aborted)
            }
            _ => (AttemptEnd::ConnectError, failed),
        };
        self.end(end, outcome, self.worker.clock.now());
    }

    /// Whether this failure means that a relay has refused the request because the target fails the
    /// rule's health check.
    pub(crate) fn is_reported_down(&self, failure: Failure) -> bool {
        failure == Failure::NoTarget && self.upstream().check.is_some()
    }

    /// The attempt ended with a response, whose head was complete at this moment.
    pub(crate) fn finish(&mut self, outcome: Outcome, at: Moment) {
        let end = match outcome {
            Outcome::Success => AttemptEnd::Success,
            Outcome::ServerFailure { .. } => AttemptEnd::Failure,
            Outcome::TimedOut | Outcome::CutShort => AttemptEnd::Timeout,
            Outcome::Aborted => AttemptEnd::Aborted,
        };
        self.end(end, outcome, at);
    }

    /// A parent has answered from its cache. That says nothing about the health or the latency of the
    /// target, and is no attempt in its counters.
    pub(crate) fn withdraw(&mut self, now: Moment) {
        let Some(mut measured) = self.measured.take() else { return };
        self.leave_address(None, Outcome::Aborted, now);
        let (cell, rule) = (&self.target().cell, &self.route.payload);
        cell.postpone(&mut measured);
        cell.finish(
            measured,
            now,
            Outcome::Aborted,
            &rule.stats.selector,
            &rule.policy.outlier,
            0.0,
        );
    }

    /// Whether the response comes from the cache of a parent, and not from the target.
    pub(crate) fn is_from_parents_cache(&self) -> bool {
        matches!(self.parent_result, Some(ParentResult::Hit | ParentResult::Stale))
    }

    fn end(&mut self, end: AttemptEnd, outcome: Outcome, now: Moment) {
        let Some(measured) = self.measured.take() else { return };
        let mut measured = self.since_last_byte(measured, now);
        if self.address.is_some() && self.leave_address(Some(measured.last_sent()), outcome, now) {
            measured.spare_target();
        }
        let upstream = self.upstream();
        let unit = self.worker.rng.borrow_mut().random_range(0.0..1.0);
        let outlier = &self.route.payload.policy.outlier;
        let RuleStats { counters, selector, .. } = &*self.route.payload.stats;
        if !matches!(self.way, Way::Relayed) {
            counters.attempt(&upstream.counted_at, end);
        }
        upstream.known.cell.finish(measured, now, outcome, selector, outlier, unit);
    }

    /// Ends the attempt at the address, whose latency counts from `sent`. Returns whether other
    /// addresses serve the target.
    fn leave_address(&mut self, sent: Option<Moment>, outcome: Outcome, now: Moment) -> bool {
        let Some((address, mut measured)) = self.address.take() else { return false };
        if let Some(sent) = sent {
            measured.sent(sent);
        }
        let addresses = &self.target().endpoint.learned.addresses;
        let outlier = &self.route.payload.policy.outlier;
        let unit = self.worker.rng.borrow_mut().random_range(0.0..1.0);
        address.cell.finish(measured, now, outcome, &addresses.selector, outlier, unit);
        outcome != Outcome::Success && addresses.spare_target(outlier.consecutive, now)
    }

    /// Counts the latency from the last byte of the request body that was sent, where there is a
    /// body. A response that is faster than the network did not wait for that byte: it counts as
    /// having taken the time of the network.
    fn since_last_byte(&self, mut measured: Attempt, now: Moment) -> Attempt {
        let last = if self.progress.is_complete() {
            self.progress.ended()
        } else {
            Some(self.worker.clock.at(self.progress.moved().into_std()))
        };
        if let Some(last) = last.filter(|last| *last > measured.last_sent()) {
            let net = self.target().cell.net_ms().clamp(0.0, 6e4);
            measured.sent(now - now.since(last).max(Duration::from_secs_f64(net / 1e3)));
        }
        measured
    }

    /// Whether the connection to the target shall become a tunnel: HTTP/2 has no Upgrade.
    pub(crate) fn carries_tunnel(&self, exchange: &Exchange) -> bool {
        exchange.upgrade.is_tunnel() && self.target().endpoint.address.scheme != Scheme::H2c
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.route.payload.upstreams[self.index]
    }

    pub(crate) fn target(&self) -> &Arc<TargetState> {
        &self.upstream().known
    }
}

impl Drop for TargetAttempt<'_> {
    fn drop(&mut self) {
        if self.measured.is_some() {
            let now = self.worker.clock.now();
            self.end(AttemptEnd::Aborted, Outcome::Aborted, now);
        }
    }
}
