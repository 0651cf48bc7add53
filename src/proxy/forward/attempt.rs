//! One attempt at one target, as its counters and its latency see it. A `Sender` makes its sends.
//!
//! Every attempt is counted once at its response head, and has one outcome, which the body may
//! decide. An attempt that is dropped was cancelled by the client.

use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use http::Response;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{Fault, RequestOutcome};
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::rule::Scheme;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::telemetry::request_metrics::AttemptEnd;
use tradewind_routing::path_health::Blockage;
use tradewind_routing::plan::{Blame, Cause, SendFailure};

use crate::compare::{Question, Tester};
use crate::exchange::body::open::{OpenBody, Undecided};
use crate::exchange::observation::Observation;
use crate::exchange::worker::Worker;
use crate::exchange::{Exchange, grpc, outcome};
use crate::forward::target_path::TargetPath;
use crate::forward::witness;
use crate::routes::active::{ActiveRoute, TargetState, Upstream};
use crate::transport::body::Progress;
use crate::transport::failure::Failure;
use crate::transport::header_presence::HeaderPresence;
use crate::transport::parent_headers::ParentResult;
use crate::upstream::pool::Lease;

/// An attempt at a target; it counts as cancelled unless it is finished.
pub(crate) struct TargetAttempt<'r> {
    pub(crate) worker: &'r Worker,
    pub(crate) route: &'r Arc<ActiveRoute>,
    /// The place of the target among those of the rule.
    pub(crate) index: usize,
    /// None once the outcome is known, or the response body is to decide it.
    observation: Option<Observation>,
    /// Whether the rule's counters have it.
    is_counted: bool,
    /// How much of the request body was sent.
    pub(crate) progress: &'r Rc<Progress>,
    /// The most time to connect, and to respond, whatever the rule allows.
    pub(crate) longest: Duration,
    pub(crate) path: TargetPath,
    /// The rule has a retry left for this request, which a relay may use.
    pub(crate) is_repeatable: bool,
    /// Where the response comes from, if a parent has delivered it.
    pub(crate) parent_result: Option<ParentResult>,
}

/// A `TargetAttempt` while it moves to another owner, which has to resume it at once.
pub(super) struct SuspendedAttempt {
    index: usize,
    observation: Option<Observation>,
    is_counted: bool,
    longest: Duration,
    path: TargetPath,
    parent_result: Option<ParentResult>,
}

/// The head of a response, and the connection that its body comes over.
pub(crate) struct TargetResponse {
    pub(crate) head: Response<HeaderPresence>,
    pub(crate) lease: Lease,
    /// When the head was complete.
    pub(crate) at: Moment,
}

impl<'r> TargetAttempt<'r> {
    pub(crate) fn begin(
        worker: &'r Worker,
        route: &'r Arc<ActiveRoute>,
        index: usize,
        progress: &'r Rc<Progress>,
        now: Moment,
    ) -> TargetAttempt<'r> {
        TargetAttempt {
            worker,
            route,
            index,
            observation: Some(Observation::begin(&route.payload, index, now)),
            is_counted: false,
            progress,
            longest: Duration::MAX,
            path: TargetPath::Direct,
            is_repeatable: false,
            parent_result: None,
        }
    }

    /// Records that the attempt is one of this request.
    #[inline]
    pub(super) fn announce(&mut self, exchange: &Exchange) {
        exchange.recorder.attempt(self.index);
        if let Some(observation) = self.observation.as_mut()
            && observation.attempt.is_watched()
            && observation.ask_for(self.route, exchange.parts.uri.path())
        {
            Tester::new(exchange, self.route, Question::Answers).compare_in_background(self.index);
        }
    }

    /// Takes the state out of this attempt, which then counts nothing when it is dropped.
    pub(super) fn suspend(&mut self) -> SuspendedAttempt {
        let TargetAttempt { index, is_counted, longest, parent_result, .. } = *self;
        let observation = self.observation.take();
        let path = std::mem::replace(&mut self.path, TargetPath::Direct);
        SuspendedAttempt { index, observation, is_counted, longest, path, parent_result }
    }

    pub(super) fn resume(
        worker: &'r Worker,
        route: &'r Arc<ActiveRoute>,
        progress: &'r Rc<Progress>,
        state: SuspendedAttempt,
    ) -> TargetAttempt<'r> {
        TargetAttempt {
            worker,
            route,
            index: state.index,
            observation: state.observation,
            is_counted: state.is_counted,
            progress,
            longest: state.longest,
            path: state.path,
            is_repeatable: false,
            parent_result: state.parent_result,
        }
    }

    /// Moves the attempt out, and leaves one that counts nothing.
    pub(super) fn take(&mut self) -> TargetAttempt<'r> {
        TargetAttempt::resume(self.worker, self.route, self.progress, self.suspend())
    }

    /// Another attempt has answered the request.
    pub(super) fn lose(&mut self) {
        if let Some(observation) = &mut self.observation {
            observation.attempt.lose();
        }
    }

    /// Gives a target on trial less time: the request can be sent to another one after it.
    pub(crate) fn limit_trial(&mut self, now: Moment) {
        let rule = &self.route.payload;
        let trial = rule.cells().of(&self.target().cell).trial(&rule.stats.selector, now);
        self.longest = trial.unwrap_or(Duration::MAX);
    }

    /// How long one send may wait for its response head.
    #[inline]
    pub(super) fn per_try(&self) -> Duration {
        self.route.payload.policy.timeouts.per_try.min(self.longest)
    }

    /// The request is sent; its latency counts from here.
    pub(crate) fn sent(&mut self, at: Moment) {
        if let Some(observation) = &mut self.observation {
            observation.attempt.sent(at);
        }
    }

    /// There is no response yet. The target is expected to respond once it has the whole request
    /// body, or has stopped reading it. `elsewhere`: another task sends the body, and has to wake
    /// this one when the body is complete.
    pub(crate) fn expect_response(&mut self, elsewhere: bool, cx: &Context<'_>) {
        let Some(observation) = &mut self.observation else { return };
        let progress = self.progress;
        if elsewhere && !progress.is_complete() {
            progress.wake_on_change(cx);
        }
        let due = progress.is_complete() || !progress.waits_for_client();
        if due != observation.attempt.is_due() {
            let moved = || self.worker.clock.at(progress.moved().into_std());
            let since = due.then(|| moved().max(observation.attempt.last_sent()));
            observation.set_due(&self.route.payload, since);
        }
    }

    /// The request waits for another node, so the target owes no response until `expect_response`.
    pub(super) fn wait_for_node(&mut self) {
        if let Some(observation) = &mut self.observation {
            observation.set_due(&self.route.payload, None);
        }
    }

    /// Ends the attempt with this error. It counts against the target only if the plan blames that.
    pub(super) fn fail_without_response(&mut self, error: Failure, failure: &SendFailure) {
        let now = self.worker.clock.now();
        self.record_blockage(failure, now);

        let outcome = outcome::of_failure(error, failure.is_cut_short);
        let is_only_connection = failure.cause == Cause::StaleConnection
            && self
                .observation
                .as_mut()
                .is_some_and(|it| it.target_has_worked(&self.route.payload));
        let blame = if is_only_connection { Blame::Connection } else { failure.blame };

        match (blame, error) {
            // The health check keeps requests away.
            _ if failure.cause == Cause::CheckFails => {
                self.end(AttemptEnd::Aborted, RequestOutcome::Abandoned, now)
            }
            _ if matches!(failure.cause, Cause::LostRace(_))
                && self.target().cell.has_worked(now) =>
            {
                self.end(AttemptEnd::Aborted, RequestOutcome::Abandoned, now)
            }
            (Blame::Network, _) => {
                if failure.cause == Cause::ConnectTimeout {
                    *self.target().last_error.locked() = error.of_target();
                }
                self.end(label(outcome), RequestOutcome::Abandoned, now);
            }
            (Blame::Connection, _) => self.end(AttemptEnd::Failure, RequestOutcome::Abandoned, now),
            (Blame::Path, _) => self.end(AttemptEnd::ConnectError, RequestOutcome::Abandoned, now),
            (
                _,
                Failure::Overloaded | Failure::NoUpgrade | Failure::NoRelay | Failure::NoTarget,
            ) => {
                self.end(AttemptEnd::ConnectError, outcome, now);
            }
            _ => self.blame_target(error, outcome, now),
        }
    }

    /// Ends the attempt with a response that cannot be passed on.
    pub(super) fn reject_response(&mut self) {
        let outcome = RequestOutcome::Failed(Fault::NoResponse);
        self.blame_target(Failure::BadResponse, outcome, self.worker.clock.now());
    }

    fn blame_target(&mut self, error: Failure, outcome: RequestOutcome, now: Moment) {
        let is_passthrough = self.route.payload.policy.carried() == Some(Carried::Tls);
        *self.target().last_error.locked() = match error {
            Failure::BadResponse if is_passthrough => Some(TargetError::Handshake),
            _ => error.of_target(),
        };
        self.end(label(outcome), outcome, now);
    }

    /// Records for the node's reports whether the attempt has ended at the relays.
    fn record_blockage(&self, failure: &SendFailure, now: Moment) {
        let endpoint = &self.target().endpoint;
        let Some(region) = self.worker.relaying.elsewhere(&endpoint.address) else { return };
        let relays = self.worker.relaying.relays.load();
        let has_reachable_relay = relays.of_region(region).iter().any(|relay| relay.is_reachable());

        endpoint.learned.paths.set_blockage(match (failure.cause, failure.blame) {
            (Cause::NoPath, _) if has_reachable_relay => Some(Blockage::Refused(now)),
            (Cause::CheckFails, _) => None,
            (Cause::NoPath | Cause::RelaySilent, _) | (_, Blame::Path) => {
                Some(Blockage::Unreachable)
            }
            _ => None,
        });
    }

    /// This head was complete at this moment. Unless it shows an error, the body decides the outcome.
    pub(crate) fn respond(
        &mut self,
        exchange: &Exchange,
        head: &Response<HeaderPresence>,
        at: Moment,
    ) {
        let Some(observation) = self.observation.as_mut().filter(|_| !self.is_counted) else {
            return;
        };
        observation.witnessed(witness::of(exchange), head.status().is_success());
        match outcome::of_head(head.status(), head.headers(), grpc::is_call(&exchange.parts)) {
            RequestOutcome::Good => self.accept_head(at),
            RequestOutcome::Refused => self.finish(RequestOutcome::Refused, at),
            error => {
                *self.upstream().known.last_error.locked() = None;
                self.finish(error, at);
            }
        }
    }

    /// The response has begun well, and what follows decides the outcome.
    pub(super) fn accept_head(&mut self, at: Moment) {
        self.count(AttemptEnd::Success, at);
        let rule = &self.route.payload;
        if rule.policy.retry.attempts > 1 {
            rule.stats.budget.earn(&rule.policy.retry.budget, at);
        }
        if let Some(observation) = &mut self.observation {
            observation.respond(rule, at);
        }
    }

    /// The outcome is known with a response head that was complete at this moment.
    pub(crate) fn finish(&mut self, outcome: RequestOutcome, at: Moment) {
        if outcome == RequestOutcome::Good {
            self.accept_head(at);
        }
        self.end(label(outcome), outcome, at);
    }

    /// Hands the attempt over to the body or the tunnel that follows its response head.
    pub(crate) fn open_body(&mut self, exchange: &Exchange) -> OpenBody {
        let undecided = self.observation.take().map(|observation| {
            let (worker, upload) = (exchange.worker.clone(), self.progress.clone());
            let is_over_relay = matches!(self.path, TargetPath::Relay(_));
            Box::new(Undecided { observation, worker, upload, is_over_relay, waiting_since: None })
        });
        OpenBody::begin(self.route.clone(), self.index, undecided)
    }

    /// A parent has answered from its cache. That says nothing about the health or the latency of the
    /// target, and is no attempt in its counters.
    pub(crate) fn withdraw(&mut self, now: Moment) {
        if let Some(mut observation) = self.observation.take() {
            observation.set_due(&self.route.payload, None);
            observation.end(self.route, self.worker, RequestOutcome::Abandoned, now);
        }
    }

    /// Whether the response comes from the cache of a parent, and not from the target.
    pub(crate) fn is_from_parents_cache(&self) -> bool {
        matches!(self.parent_result, Some(ParentResult::Hit | ParentResult::Stale))
    }

    fn end(&mut self, end: AttemptEnd, outcome: RequestOutcome, now: Moment) {
        self.count(end, now);
        if let Some(mut observation) = self.observation.take() {
            observation.end(self.route, self.worker, outcome, now);
        }
    }

    /// The wait for the response head is over.
    fn count(&mut self, end: AttemptEnd, now: Moment) {
        if self.observation.is_none() || std::mem::replace(&mut self.is_counted, true) {
            return;
        }
        self.measure_from_last_byte(now);
        let rule = &self.route.payload;
        if !matches!(self.path, TargetPath::Relayed)
            && let Some(counted_at) = rule.counted_at(self.index)
        {
            rule.stats.counters.attempt(counted_at, end);
        }
    }

    /// Counts the latency from the last byte of the request body that was sent, where there is a
    /// body. A response that is faster than the network did not wait for that byte: it counts as
    /// having taken the time of the network.
    fn measure_from_last_byte(&mut self, now: Moment) {
        let Some(Observation { attempt, .. }) = &mut self.observation else { return };
        let last = if self.progress.is_complete() {
            self.progress.ended()
        } else {
            Some(self.worker.clock.at(self.progress.moved().into_std()))
        };
        if let Some(last) = last.filter(|last| *last > attempt.last_sent()) {
            let net = self.route.payload.upstreams[self.index].known.cell.net_ms().clamp(0.0, 6e4);
            attempt.sent(now - now.since(last).max(Duration::from_secs_f64(net / 1e3)));
        }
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
        if self.observation.is_some() {
            let now = self.worker.clock.now();
            self.end(AttemptEnd::Aborted, RequestOutcome::Abandoned, now);
        }
    }
}

/// The label in the metric of attempts.
fn label(outcome: RequestOutcome) -> AttemptEnd {
    match outcome {
        RequestOutcome::Good | RequestOutcome::Refused => AttemptEnd::Success,
        RequestOutcome::Abandoned => AttemptEnd::Aborted,
        RequestOutcome::Failed(Fault::Unreachable) => AttemptEnd::ConnectError,
        RequestOutcome::Failed(Fault::TimedOut | Fault::CutShort) => AttemptEnd::Timeout,
        RequestOutcome::Failed(_) => AttemptEnd::Failure,
    }
}
