//! Tracks one attempt at one target for its counters and latency. A `Sender` does the sending.
//!
//! Every attempt is counted once, when the wait for its response head ends. It has one outcome,
//! which may depend on the response body. A dropped attempt is treated as cancelled by the client.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Context;
use std::time::Duration;

use http::Response;
use tradewind_balancer::path_health::Blockage;
use tradewind_balancer::plan::{Blame, FailureCause, SendFailure};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::rule::Scheme;
use tradewind_model::rule::passthrough::Carried;
use tradewind_telemetry::request_metrics::AttemptEnd;

use crate::compare::{TestQuestion, Tester};
use crate::exchange::body::open::{OpenBody, Undecided};
use crate::exchange::observation::AttemptObservation;
use crate::exchange::worker::Worker;
use crate::exchange::{Exchange, grpc, outcome};
use crate::forward::affected_clients;
use crate::forward::target_path::TargetPath;
use crate::routes::active::{ActiveRoute, KnownTarget, Upstream};
use crate::transport::bodies::body::BodyProgress;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::parent_headers::ParentResult;
use crate::upstream::pool::{Endpoint, Lease};

/// An attempt at a target. Dropping an unfinished attempt records it as cancelled.
pub(crate) struct TargetAttempt<'r> {
    pub(crate) worker: &'r Worker,
    pub(crate) route: &'r Arc<ActiveRoute>,
    /// The index of the target in the rule's upstreams.
    pub(crate) index: usize,
    /// The pending observation of the target. `None` once the outcome is known or has been left to
    /// the response body.
    observation: Option<AttemptObservation>,
    /// Whether the attempt has been added to the rule's counters.
    is_counted: bool,
    /// How much of the request body was sent.
    pub(crate) progress: &'r Rc<BodyProgress>,
    /// An upper bound on the rule's connect and response timeouts for this attempt.
    pub(crate) longest: Duration,
    pub(crate) path: TargetPath,
    /// Whether the request has a retry left, which a relay may use.
    pub(crate) is_repeatable: bool,
    /// The parent's cache result, if a parent has delivered the response.
    pub(crate) parent_result: Option<ParentResult>,
}

/// The state of a `TargetAttempt` that is changing owners. The new owner must resume it at once.
pub(super) struct SuspendedAttempt {
    index: usize,
    observation: Option<AttemptObservation>,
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
        progress: &'r Rc<BodyProgress>,
        now: Moment,
    ) -> TargetAttempt<'r> {
        let mut attempt = TargetAttempt::placeholder(worker, route, index, progress);
        attempt.observation = Some(AttemptObservation::begin(&route.payload, index, now));
        attempt
    }

    /// Stands in for the attempt of a request that has no target yet. It records nothing.
    #[inline]
    pub(super) fn placeholder(
        worker: &'r Worker,
        route: &'r Arc<ActiveRoute>,
        index: usize,
        progress: &'r Rc<BodyProgress>,
    ) -> TargetAttempt<'r> {
        TargetAttempt {
            worker,
            route,
            index,
            observation: None,
            is_counted: false,
            progress,
            longest: Duration::MAX,
            path: TargetPath::Direct,
            is_repeatable: false,
            parent_result: None,
        }
    }

    /// Whether the target was chosen to refresh its latency estimate, although another one looks
    /// faster.
    pub(super) fn is_exploration(&self) -> bool {
        let cell = &self.route.payload.upstreams[self.index].known.cell;
        self.observation
            .as_ref()
            .is_some_and(|observation| cell.is_explored_by(&observation.attempt))
    }

    /// Adds the attempt to the request's record. If the target seems to hang, starts testing it
    /// against other targets in the background.
    #[inline]
    pub(super) fn announce(&mut self, exchange: &Exchange) {
        exchange.recorder.attempt(self.index);

        let watched = self.observation.as_mut().filter(|it| it.attempt.is_watched());
        let Some(observation) = watched else { return };
        if exchange.sticky.get().target.is_some() {
            observation.attempt.bind();
        }

        if observation.ask_for(self.route, exchange.parts.uri.path()) {
            Tester::new(exchange, self.route, TestQuestion::Answers)
                .compare_in_background(self.index);
        }
    }

    /// Takes the state out of this attempt, so that dropping the attempt records nothing.
    pub(super) fn suspend(&mut self) -> SuspendedAttempt {
        let TargetAttempt { index, is_counted, longest, parent_result, .. } = *self;
        let observation = self.observation.take();
        let path = std::mem::replace(&mut self.path, TargetPath::Direct);
        SuspendedAttempt { index, observation, is_counted, longest, path, parent_result }
    }

    pub(super) fn resume(
        worker: &'r Worker,
        route: &'r Arc<ActiveRoute>,
        progress: &'r Rc<BodyProgress>,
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

    /// Moves the attempt out, leaving a placeholder that records nothing.
    pub(super) fn take(&mut self) -> TargetAttempt<'r> {
        TargetAttempt::resume(self.worker, self.route, self.progress, self.suspend())
    }

    /// Records that another attempt has answered the request first.
    pub(super) fn lose(&mut self) {
        if let Some(observation) = &mut self.observation {
            observation.attempt.lose();
        }
    }

    /// Shortens the timeouts if the target is on trial, because it was ejected or slow. This leaves
    /// time for a retry at another target.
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

    /// Records when the request was sent. Latency is measured from that moment.
    pub(crate) fn sent(&mut self, at: Moment) {
        if let Some(observation) = &mut self.observation {
            observation.attempt.sent(at);
        }
    }

    /// Updates whether the attempt is waiting for the target rather than for the client. That is so
    /// once the target has received the whole request body or has stopped reading it.
    ///
    /// Set `elsewhere` if another task sends the body and must wake this task on completion.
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

    /// Records that the request is waiting for another node. The wait is not attributed to the
    /// target until the next call of `expect_response`.
    pub(super) fn wait_for_node(&mut self) {
        if let Some(observation) = &mut self.observation {
            observation.set_due(&self.route.payload, None);
        }
    }

    /// Ends the attempt with `error`. The target is penalised only if the plan blames the target.
    pub(super) fn fail_without_response(&mut self, error: RequestFailure, failure: &SendFailure) {
        let now = self.worker.clock.now();
        self.record_blockage(failure, now);

        let outcome = outcome::of_failure(error, failure.is_cut_short);

        // Blame a stale connection alone if the target has answered other requests meanwhile.
        let is_only_connection = failure.cause == FailureCause::StaleConnection
            && self
                .observation
                .as_mut()
                .is_some_and(|it| it.target_has_worked(&self.route.payload));
        let blame = if is_only_connection { Blame::Connection } else { failure.blame };

        // End the attempt. The outcome `Abandoned` spares the target.
        match (blame, error) {
            // Add no penalty, because the failing health check already keeps requests away from the
            // target.
            _ if failure.cause == FailureCause::CheckFails => {
                self.end(AttemptEnd::Aborted, RequestOutcome::Abandoned, now)
            }
            _ if matches!(failure.cause, FailureCause::LostRace(_))
                && self.target().cell.has_worked(now) =>
            {
                self.end(AttemptEnd::Aborted, RequestOutcome::Abandoned, now)
            }
            (Blame::Network, _) => {
                if failure.cause == FailureCause::ConnectTimeout {
                    self.target().last_error.set(error.of_target(), now);
                }
                self.end(label(outcome), RequestOutcome::Abandoned, now);
            }
            (Blame::Connection, _) => self.end(AttemptEnd::Failure, RequestOutcome::Abandoned, now),
            (Blame::Path, _) => self.end(AttemptEnd::ConnectError, RequestOutcome::Abandoned, now),
            (
                _,
                RequestFailure::Overloaded
                | RequestFailure::NoUpgrade
                | RequestFailure::NoRelay
                | RequestFailure::NoTarget,
            ) => {
                self.end(AttemptEnd::ConnectError, outcome, now);
            }
            _ => self.blame_target(error, outcome, now),
        }
    }

    /// Whether the attempt has begun, and has neither a response head nor an outcome.
    #[inline]
    pub(super) fn is_unanswered(&self) -> bool {
        self.observation.is_some() && !self.is_counted
    }

    /// Records that the client has stopped waiting for the response.
    pub(super) fn note_departure(&mut self, exchange: &Exchange) {
        if let Some(observation) = &mut self.observation {
            let request = (affected_clients::of(exchange), affected_clients::traits_of(exchange));
            observation.note_departure(&self.route.payload, request, self.worker.clock.now());
        }
    }

    /// Ends the attempt with a failure that does not affect the target's health.
    pub(super) fn excuse(&mut self) {
        self.end(AttemptEnd::Failure, RequestOutcome::Abandoned, self.worker.clock.now());
    }

    /// Ends the attempt with a response that cannot be passed on.
    pub(super) fn reject_response(&mut self) {
        let outcome = RequestOutcome::Failed(AttemptFault::NoResponse);
        self.blame_target(RequestFailure::BadResponse, outcome, self.worker.clock.now());
    }

    fn blame_target(&mut self, error: RequestFailure, outcome: RequestOutcome, now: Moment) {
        let is_passthrough = self.route.payload.policy.carried() == Some(Carried::Tls);
        let of_target = match error {
            RequestFailure::BadResponse if is_passthrough => Some(TargetError::Handshake),
            _ => error.of_target(),
        };
        self.target().last_error.set(of_target, now);
        self.end(label(outcome), outcome, now);
    }

    /// Records whether the attempt failed to get past the relays, for the node's reports.
    fn record_blockage(&self, failure: &SendFailure, now: Moment) {
        let endpoint = &self.target().endpoint;
        let Some(region) = self.worker.relaying.remote_region(&endpoint.address) else { return };
        let relays = self.worker.relaying.relays.load();
        let has_reachable_relay = relays.of_region(region).iter().any(|relay| relay.is_reachable());

        endpoint.learned.paths.set_blockage(match (failure.cause, failure.blame) {
            (FailureCause::NoPath, _) if has_reachable_relay => Some(Blockage::Refused(now)),
            (FailureCause::CheckFails, _) => None,
            (FailureCause::NoPath | FailureCause::RelaySilent, _) | (_, Blame::Path) => {
                Some(Blockage::Unreachable)
            }
            _ => None,
        });
    }

    /// Records a response head that was complete at `at`. An error ends the attempt; otherwise the
    /// body decides the outcome.
    pub(crate) fn respond(
        &mut self,
        exchange: &Exchange,
        head: &Response<HeaderPresence>,
        at: Moment,
    ) {
        if self.is_counted {
            return;
        }
        let Some(observation) = &mut self.observation else { return };

        observation.record_client(affected_clients::of(exchange), head.status().is_success());
        match outcome::of_head(head.status(), head.headers(), grpc::is_call(&exchange.parts)) {
            RequestOutcome::Good => {
                let rule = &self.route.payload;
                if rule.stats.doubts.load(Relaxed)
                    && head.status().is_success()
                    && affected_clients::vouches_for_others(rule, exchange, *head.body())
                {
                    observation.note_success(rule, affected_clients::traits_of(exchange), at);
                }
                self.accept_head(at);
            }
            RequestOutcome::Refused => self.finish(RequestOutcome::Refused, at),
            error => {
                self.upstream().known.last_error.outdate();
                self.finish(error, at);
            }
        }
    }

    /// Records a successful response head. The body or tunnel that follows decides the outcome.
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

    /// Ends the attempt with a known outcome. `at` is when the response head was complete.
    pub(crate) fn finish(&mut self, outcome: RequestOutcome, at: Moment) {
        if outcome == RequestOutcome::Good {
            self.accept_head(at);
        }
        self.end(label(outcome), outcome, at);
    }

    /// Hands the attempt over to the body or the tunnel that follows its response head.
    pub(crate) fn open_body(&mut self, exchange: &Exchange) -> OpenBody {
        let undecided = self.observation.take().map(|observation| {
            let worker = exchange.worker.clone();
            let upload = self.progress.clone();
            let is_over_relay = matches!(self.path, TargetPath::Relay(_));
            Box::new(Undecided { observation, worker, upload, is_over_relay, waiting_since: None })
        });
        OpenBody::begin(self.route.clone(), self.index, undecided)
    }

    /// Ends the attempt without counting it, because a parent has answered from its cache. A cache
    /// hit reveals nothing about the target's health or latency.
    pub(crate) fn withdraw(&mut self, now: Moment) {
        if let Some(mut observation) = self.observation.take() {
            observation.set_due(&self.route.payload, None);
            observation.end(self.route, self.worker, RequestOutcome::Abandoned, now);
        }
    }

    /// Ends the attempt with a response that asks for a replay. It shows that the target works, but
    /// is not a latency sample.
    pub(super) fn decline(&mut self, at: Moment) {
        if let Some(observation) = &mut self.observation {
            observation.decline(&self.route.payload, at);
        }
        self.end(AttemptEnd::Success, RequestOutcome::Abandoned, at);
    }

    /// Records that a parent has fetched the response, and how long it `waited` for the target.
    pub(super) fn fetched_by_parent(&mut self, waited: Option<Duration>) {
        if let Some(observation) = &mut self.observation {
            observation.attempt.measured_elsewhere(waited);
        }
    }

    pub(crate) fn is_from_parents_cache(&self) -> bool {
        self.parent_result.is_some_and(|result| result != ParentResult::Miss)
    }

    fn end(&mut self, end: AttemptEnd, outcome: RequestOutcome, now: Moment) {
        self.count(end, now);
        if let Some(mut observation) = self.observation.take() {
            observation.end(self.route, self.worker, outcome, now);
        }
    }

    /// Counts the attempt when the wait for its response head ends. Further calls do nothing.
    fn count(&mut self, end: AttemptEnd, now: Moment) {
        if self.observation.is_none() || self.is_counted {
            return;
        }
        self.is_counted = true;

        self.measure_from_last_byte(now);

        let rule = &self.route.payload;
        if !matches!(self.path, TargetPath::Relayed)
            && let Some(counted_at) = rule.counted_at(self.index)
        {
            rule.stats.counters.attempt(counted_at, end);
        }
    }

    /// Restarts the latency measurement at the last byte sent of the request body, if there is one.
    ///
    /// A response that arrives in less than the network's round trip did not wait for that byte, so
    /// its latency is recorded as one round trip.
    fn measure_from_last_byte(&mut self, now: Moment) {
        let Some(AttemptObservation { attempt, .. }) = &mut self.observation else { return };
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

    /// Whether the connection to the target is to become a tunnel. This is never so for h2c
    /// targets, because HTTP/2 has no Upgrade.
    pub(crate) fn carries_tunnel(&self, exchange: &Exchange) -> bool {
        exchange.upgrade.is_tunnel() && self.target().endpoint.address.scheme != Scheme::H2c
    }

    /// The endpoint to which this node connects: the target, a relay or a parent.
    #[inline]
    pub(super) fn next_hop(&self) -> &Endpoint {
        match &self.path {
            TargetPath::Relay(node) | TargetPath::Parent(node) => &node.endpoint,
            TargetPath::Direct | TargetPath::Relayed => &self.target().endpoint,
        }
    }

    /// Whether this node connects to the target itself.
    #[inline]
    pub(super) fn is_last_hop(&self) -> bool {
        matches!(self.path, TargetPath::Direct | TargetPath::Relayed)
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.route.payload.upstreams[self.index]
    }

    pub(crate) fn target(&self) -> &Arc<KnownTarget> {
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

/// Maps an outcome to its label in the attempts metric.
fn label(outcome: RequestOutcome) -> AttemptEnd {
    match outcome {
        RequestOutcome::Good | RequestOutcome::Refused => AttemptEnd::Success,
        RequestOutcome::Abandoned => AttemptEnd::Aborted,
        RequestOutcome::Failed(AttemptFault::Unreachable) => AttemptEnd::ConnectError,
        RequestOutcome::Failed(AttemptFault::TimedOut | AttemptFault::CutShort) => {
            AttemptEnd::Timeout
        }
        RequestOutcome::Failed(_) => AttemptEnd::Failure,
    }
}
