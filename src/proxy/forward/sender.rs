//! Carries out the steps of a request's plan, and holds the request's state between sends.
//!
//! A `Sender` owns the state of every mechanism, and lends each one only what it may change. No
//! mechanism sees the `Sender` itself. `send` performs a single send, and `environment` makes the
//! `Sender` the plan's `Environment`, through which the plan ends an attempt.

mod environment;
mod send;

use std::time::Duration;

use tokio::time::Instant;
use tradewind_balancer::plan::{
    Binding, Blame, Environment, FailureCause, Plan, PlanScope, PlanTiming, RequestDelivery,
    SendFailure, StopReason,
};
use tradewind_model::moment::Moment;
use tradewind_model::reports::rule_counts::RuleCounter;

use crate::exchange::Exchange;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::connect::late_connection::ProvenPath;
use crate::forward::connect::overflow::Overflow;
use crate::forward::context::{self, SendContext};
use crate::forward::failed_send::{self, LastSendError, SendResult};
use crate::forward::paths::by_parent::CutOffParent;
use crate::forward::retry::RetryBody;
use crate::forward::target_path::TargetPath;
use crate::forward::target_wait::{self, TargetWait};
use crate::forward::wait_times::WaitTimes;
use crate::forward::{grpc_retry, retry};
use crate::transport::bodies::body::RequestBody;
use crate::transport::failure::RequestFailure;

/// A request on its way to a target.
pub(super) struct Sender<'r> {
    exchange: &'r Exchange,
    scope: PlanScope,
    attempt: TargetAttempt<'r>,
    body: RetryBody,
    wait_times: WaitTimes,
    overflow: Overflow,
    last_error: LastSendError,
    cut_off_parent: CutOffParent,
    proven_path: ProvenPath,
    /// The delivery state of the last failed attempt.
    last_delivery: RequestDelivery,
    target_wait: TargetWait,
    held: Option<Box<HeldResponse<'r>>>,
}

/// A request that has ended without any response.
#[derive(Clone, Copy)]
pub(super) struct GivenUp {
    /// The error to send to the client.
    pub(super) error: RequestFailure,
    pub(super) failure: SendFailure,
}

/// An error response, which the client gets unless a further attempt brings another response.
struct HeldResponse<'r> {
    attempt: TargetAttempt<'r>,
    response: TargetResponse,
    waited: Duration,
}

impl<'r> Sender<'r> {
    #[inline]
    pub(super) fn new(
        exchange: &'r Exchange,
        scope: PlanScope,
        attempt: TargetAttempt<'r>,
        body: RetryBody,
    ) -> Sender<'r> {
        Sender {
            exchange,
            scope,
            attempt,
            body,
            wait_times: WaitTimes::new(exchange.begun()),
            overflow: Overflow::default(),
            last_error: LastSendError::new(),
            cut_off_parent: CutOffParent::default(),
            proven_path: ProvenPath::default(),
            last_delivery: RequestDelivery::Unsent,
            target_wait: TargetWait::default(),
            held: None,
        }
    }

    pub(super) async fn wait(&mut self, pause: Duration) {
        tokio::time::sleep(pause).await;
        self.wait_times.add(pause);
    }

    /// Waits until a target seems available, and chooses one for the next attempt. The result is
    /// `None` if the target has gone again meanwhile.
    ///
    /// # Errors
    /// Gives up with `failure` if waiting is not allowed or times out.
    pub(super) async fn await_target(
        &mut self,
        failure: SendFailure,
    ) -> Result<Option<usize>, GivenUp> {
        self.overflow.stop_waiting();
        let waited = self.target_wait.wait(self.exchange, self.scope, &mut self.attempt).await;
        waited.ok_or_else(|| self.give_up(StopReason::NoOtherTarget, failure))?;

        self.wait_times.note_unavailable_since(self.exchange.begun());
        Ok(target_wait::target_after_wait(self.context()).await)
    }

    /// Ends the request. A held response from an earlier attempt takes precedence over the last
    /// failure, because it is more informative.
    pub(super) fn stop(
        &mut self,
        reason: StopReason,
        failure: SendFailure,
    ) -> Result<TargetResponse, GivenUp> {
        let given_up = self.give_up(reason, failure);
        let Some(held) = self.held.take() else { return Err(given_up) };

        self.exchange.recorder.answers(held.attempt.index);
        self.attempt = held.attempt;
        self.wait_times.rewind(held.waited);
        Ok(held.response)
    }

    /// Records the start of the current attempt. Shortens its timeouts if the target is on trial
    /// and a retry is possible.
    #[inline]
    pub(super) fn announce_attempt(&mut self, plan: &Plan<'_>, now: Moment) {
        self.attempt.announce(self.exchange);
        if self.scope == PlanScope::Target {
            self.attempt.path = TargetPath::Relayed;
        } else if plan.retries().covers_timeout(now)
            && self.body.has_copy()
            && self.context().has_several_targets()
        {
            self.attempt.limit_trial(now);
        }
    }

    /// Records that this sender carries a hedged copy, which has `started` later than its request.
    pub(super) fn start_as_copy(&mut self, started: Instant) {
        self.wait_times = WaitTimes::of_copy(self.exchange.begun(), started);
    }

    /// Continues with an `attempt` that another sender has made, and for which the request has
    /// `waited` that long. Like `send`, returns `Ok` only for a response that should go to the client.
    pub(super) fn adopt(
        &mut self,
        attempt: TargetAttempt<'r>,
        result: Result<TargetResponse, GivenUp>,
        waited: Duration,
        plan: &Plan<'_>,
    ) -> SendResult {
        self.wait_times.add(waited);
        self.attempt = attempt;

        match result {
            Ok(mut response) => {
                let Some(failure) = self.review(&mut response, plan) else { return Ok(response) };
                self.hold(response);
                Err(failure)
            }
            Err(GivenUp { error, failure }) => {
                self.last_error.adopt(error);
                Err(failure)
            }
        }
    }

    /// Returns the request's timing for the plan.
    pub(super) fn timing(&self) -> PlanTiming {
        let now = Instant::now();
        PlanTiming {
            now: self.exchange.worker.clock.at(now.into_std()),
            waited: self.wait_times.waited(),
            left: context::time_left(self.exchange, now),
        }
    }

    #[inline]
    pub(super) fn context(&self) -> SendContext<'_> {
        SendContext::new(self.exchange, self.scope, &self.attempt)
    }

    #[inline]
    pub(super) fn wait_times(&self) -> WaitTimes {
        self.wait_times
    }

    /// Whether the request has waited for a target, and has then gone on.
    #[inline]
    pub(super) fn has_awaited_target(&self) -> bool {
        self.target_wait.has_ended()
    }

    /// Lends the current attempt to a hedging race before the plan begins, or to the response after
    /// the plan has ended.
    #[inline]
    pub(super) fn attempt_mut(&mut self) -> &mut TargetAttempt<'r> {
        &mut self.attempt
    }

    /// Takes the body of a request that has been given up, unless the body is lost.
    pub(super) fn take_body(&mut self) -> Option<RequestBody> {
        self.body.take(self.attempt.progress)
    }

    /// Records why the request gets no further attempt, and returns its error.
    fn give_up(&self, reason: StopReason, failure: SendFailure) -> GivenUp {
        if failure.cause != FailureCause::NoTarget {
            self.exchange.recorder.not_retried(reason);
        }
        GivenUp { error: self.last_error.for_client(&failure, self.context()), failure }
    }

    /// Records a response, and returns a failure if the plan has to decide on a retry.
    #[inline]
    fn review(&mut self, response: &mut TargetResponse, plan: &Plan<'_>) -> Option<SendFailure> {
        self.exchange.recorder.attempt_ended(Ok(response.head.status().as_u16()));

        if let Some(earlier) = self.held.take() {
            retry::discard(earlier.response.lease);
            if self.binding(self.attempt.index) != Binding::Free {
                // A diverted request is back at its own target.
                self.exchange.recorder.is_comparison.set(false);
            }
        }
        self.cut_off_parent.blame(&self.attempt);

        let context = SendContext::new(self.exchange, self.scope, &self.attempt);
        failed_send::failure_of_response(response, context, &mut self.body, plan)
    }

    /// Ends the attempt with an error response, which is held in case no retry gets a response.
    fn hold(&mut self, response: TargetResponse) {
        self.attempt.respond(self.exchange, &response.head, response.at);
        let waited = self.wait_times.waited();
        let held = HeldResponse { attempt: self.attempt.take(), response, waited };
        self.held = Some(Box::new(held));
    }

    /// Counts the failure of the current attempt for its target and its relays.
    fn end_attempt(&mut self, failure: &SendFailure) {
        self.last_delivery = failure.delivery;
        if failure.delivery == RequestDelivery::Answered {
            return;
        }

        match failure.cause {
            // A gRPC client does not leave, but sets a deadline.
            FailureCause::ResponseTimeout if failure.is_cut_short => self.note_departure(),
            FailureCause::ConnectTimeout
                if !failure.is_cut_short && failure.blame != Blame::Path =>
            {
                self.overflow.note_expired_connection(self.context());
            }
            _ => {}
        }

        let error = self.last_error.for_client(failure, self.context());
        self.exchange.recorder.attempt_ended(Err(error));
        self.attempt.fail_without_response(error, failure);
    }

    /// Records that the client has stopped waiting for the current attempt.
    #[cold]
    fn note_departure(&mut self) {
        self.overflow.note_abandoned_connection(self.context());
        self.attempt.note_departure(self.exchange);
    }

    fn begin_next_attempt(&mut self, target: usize, plan: &Plan<'_>) {
        if self.scope == PlanScope::Rule && self.last_delivery != RequestDelivery::Unsent {
            grpc_retry::count_attempt(self.exchange);
        }

        self.leave_path();
        self.cut_off_parent.forget();

        let TargetAttempt { worker, route, progress, .. } = self.attempt;
        route.payload.stats.counters.count(RuleCounter::Retries);
        let now = worker.clock.now();
        if self.overflow.stop_waiting()
            && self.scope == PlanScope::Rule
            && self.attempt.target().cell.is_overloaded(now)
        {
            self.wait_times.note_unavailable();
        }

        self.attempt = TargetAttempt::begin(worker, route, target, progress, now);
        self.announce_attempt(plan, now);
    }

    fn leave_path(&mut self) {
        self.proven_path.forget();
        self.attempt.path = TargetPath::Direct;
        self.exchange.recorder.no_relay();
        self.wait_times.leave_path();
    }
}

impl Drop for Sender<'_> {
    /// A sender is dropped in the middle of an attempt if its client disconnects.
    #[inline]
    fn drop(&mut self) {
        if self.attempt.is_unanswered() {
            self.note_departure();
        }
    }
}
