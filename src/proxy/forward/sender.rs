//! Carries out the steps of a request's plan, and holds the request's state between sends.
//!
//! A `Sender` is also the plan's `Environment` (`environment.rs`), through which the plan ends an attempt.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tradewind_model::moment::Moment;
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_routing::path_health::ForwardingPath;
use tradewind_routing::plan::{
    Binding, Blame, Environment, FailureCause, NextSend, Plan, PlanScope, PlanTiming, Purpose,
    RequestDelivery, SendFailure, StopReason,
};

use crate::exchange::Exchange;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::failed_send::error_of_cause;
use crate::forward::retry::RetryBody;
use crate::forward::selection::no_target;
use crate::forward::target_path::TargetPath;
use crate::forward::target_wait::TargetWait;
use crate::forward::{grpc_retry, retry};
use crate::routes::active::Upstream;
use crate::transport::failure::RequestFailure;
use crate::upstream::parents::Parent;

/// The response head of one send, or why there is none.
pub(super) type SendResult = Result<TargetResponse, SendFailure>;

/// A request on its way to a target.
pub(super) struct Sender<'r> {
    pub(super) exchange: &'r Exchange,
    pub(super) scope: PlanScope,
    pub(super) attempt: TargetAttempt<'r>,
    pub(super) body: RetryBody,
    /// The time spent waiting for targets and relays.
    pub(super) waited: Duration,
    /// The part of `waited` in which no target was available or an overloaded one accepted nothing.
    /// It does not count as the latency of the target that responds.
    pub(super) unavailable: Duration,
    /// When the request began to use its current path.
    pub(super) path_since: Instant,
    /// Since when the attempt has been waiting for its target to accept a connection.
    pub(super) unaccepted_since: Option<Instant>,
    /// The error of the last failed send, as a client would get it.
    pub(super) last_error: RequestFailure,
    /// The parent that could not connect to the target of this attempt.
    pub(super) cut_off_parent: Option<Arc<Parent>>,
    /// Another path to the target, which worked in a test while the path of the last send did not.
    /// Boxed because it is rarely set.
    pub(super) proven_path: Option<Box<ForwardingPath>>,
    /// The delivery state of the last failed attempt.
    last_delivery: RequestDelivery,
    pub(super) target_wait: TargetWait,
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
            waited: Duration::ZERO,
            unavailable: Duration::ZERO,
            path_since: exchange.begun(),
            unaccepted_since: None,
            last_error: RequestFailure::Internal,
            cut_off_parent: None,
            proven_path: None,
            last_delivery: RequestDelivery::Unsent,
            target_wait: TargetWait::default(),
            held: None,
        }
    }

    /// Sends the request once. Returns `Ok` only for a response that should go to the client.
    pub(super) async fn send(&mut self, next: NextSend, plan: &Plan<'_>) -> SendResult {
        match next.purpose {
            Purpose::First | Purpose::SamePath => {}
            Purpose::NextPath => self.leave_path(),
            Purpose::NextAttempt => self.begin_next_attempt(next.target, plan),
        }

        // Rare paths are boxed, which keeps the future of an ordinary request small.
        let connection = next.connection;
        let mut result = match next.path {
            Some(ForwardingPath::Direct) if self.has_fallback() => {
                Box::pin(self.send_beside_fallback(connection, plan)).await
            }
            Some(ForwardingPath::Direct) => self.transmit(connection, plan).await,
            Some(parent @ ForwardingPath::Parent(_)) => {
                Box::pin(self.send_to_parent(parent, connection, plan)).await
            }
            Some(relay) => Box::pin(self.send_to_relay(relay, connection, plan)).await,
            None => Err(SendFailure::no_path()),
        };

        if let Ok(response) = &mut result
            && let Some(failure) = self.review(response, plan)
        {
            self.hold(result?);
            return Err(failure);
        }
        result
    }

    pub(super) async fn wait(&mut self, pause: Duration) {
        tokio::time::sleep(pause).await;
        self.waited += pause;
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
        self.waited = held.waited;
        Ok(held.response)
    }

    /// Records why the request gets no further attempt, and returns its error.
    pub(super) fn give_up(&self, reason: StopReason, failure: SendFailure) -> GivenUp {
        if failure.cause != FailureCause::NoTarget {
            self.exchange.recorder.not_retried(reason);
        }
        GivenUp { error: self.error_of(&failure), failure }
    }

    /// Records a response, and returns a failure if the plan has to decide on a retry.
    #[inline]
    pub(super) fn review(
        &mut self,
        response: &mut TargetResponse,
        plan: &Plan<'_>,
    ) -> Option<SendFailure> {
        self.exchange.recorder.attempt_ended(Ok(response.head.status().as_u16()));

        if let Some(earlier) = self.held.take() {
            retry::discard(earlier.response.lease);
            if self.binding(self.attempt.index) != Binding::Free {
                // A diverted request is back at its own target.
                self.exchange.recorder.is_comparison.set(false);
            }
        }
        if let Some(parent) = self.cut_off_parent.take() {
            self.avoid_parent(
                &parent,
                "the parent cache cannot connect to the target, but another path works",
            );
        }

        self.failure_of_response(response, plan)
    }

    /// Ends the attempt with an error response, which is held in case no retry gets a response.
    pub(super) fn hold(&mut self, response: TargetResponse) {
        self.attempt.respond(self.exchange, &response.head, response.at);
        let held = HeldResponse { attempt: self.attempt.take(), response, waited: self.waited };
        self.held = Some(Box::new(held));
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
            && self.has_several_targets()
        {
            self.attempt.limit_trial(now);
        }
    }

    /// Counts the failure of the current attempt for its target and its relays.
    pub(super) fn end_attempt(&mut self, failure: &SendFailure) {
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
                self.note_expired_connection();
            }
            _ => {}
        }

        let error = self.error_of(failure);
        self.exchange.recorder.attempt_ended(Err(error));
        self.attempt.fail_without_response(error, failure);
    }

    /// Returns the request's timing for the plan. The deadline is measured from the request head,
    /// so that resending a body does not gain time for more attempts.
    pub(super) fn timing(&self) -> PlanTiming {
        let now = Instant::now();
        let deadline = self.exchange.head_deadline(self.exchange.begun());
        PlanTiming {
            now: self.exchange.worker.clock.at(now.into_std()),
            waited: self.waited,
            left: deadline.saturating_duration_since(now),
        }
    }

    /// Whether the request may be retried even if the next send reaches the target.
    #[inline]
    pub(super) fn is_repeatable(&self, plan: &Plan<'_>) -> bool {
        plan.retries().may_repeat() && self.body.has_copy()
    }

    pub(super) fn has_several_targets(&self) -> bool {
        self.attempt.route.payload.upstreams.iter().filter(|it| it.weight > 0).nth(1).is_some()
    }

    #[inline]
    pub(super) fn upstream(&self, target: usize) -> &'r Upstream {
        &self.attempt.route.payload.upstreams[target]
    }

    /// Describes a path to a target for the log.
    pub(super) fn describe(&self, target: usize, path: Option<ForwardingPath>) -> String {
        let node = match path {
            Some(ForwardingPath::Direct) => return "direct".to_owned(),
            Some(parent @ ForwardingPath::Parent(_)) => {
                self.find_parent(parent).map(|it| it.relay.clone())
            }
            Some(relay) => self.find_relay(target, relay),
            None => None,
        };
        node.map_or("no relay".to_owned(), |node| node.to_string())
    }

    /// Records that the client has stopped waiting for the current attempt.
    #[cold]
    fn note_departure(&mut self) {
        self.note_abandoned_connection();
        self.attempt.note_departure(self.exchange);
    }

    #[inline]
    fn has_fallback(&self) -> bool {
        self.attempt.target().endpoint.fallback.is_some() && self.scope != PlanScope::Target
    }

    fn begin_next_attempt(&mut self, target: usize, plan: &Plan<'_>) {
        if self.scope == PlanScope::Rule && self.last_delivery != RequestDelivery::Unsent {
            grpc_retry::count_attempt(self.exchange);
        }

        self.leave_path();
        self.cut_off_parent = None;

        let TargetAttempt { worker, route, progress, .. } = self.attempt;
        route.payload.stats.counters.count(RuleCounter::Retries);
        let now = worker.clock.now();
        if self.unaccepted_since.take().is_some()
            && self.scope == PlanScope::Rule
            && self.attempt.target().cell.is_overloaded(now)
        {
            self.unavailable = self.waited;
        }

        self.attempt = TargetAttempt::begin(worker, route, target, progress, now);
        self.announce_attempt(plan, now);
    }

    fn leave_path(&mut self) {
        self.proven_path = None;
        self.attempt.path = TargetPath::Direct;
        self.exchange.recorder.no_relay();
        // Restart the path's clock only if the request has already waited. Otherwise the next path
        // gets the request's whole time.
        if !self.waited.is_zero() {
            self.path_since = Instant::now();
        }
    }

    /// Returns the error for the client. The failure's cause takes precedence over `last_error`,
    /// because the plan may end an attempt with the failure of an earlier path.
    fn error_of(&self, failure: &SendFailure) -> RequestFailure {
        match (failure.cause, self.scope) {
            (FailureCause::NoTarget, PlanScope::Rule) => {
                no_target(self.attempt.route, self.exchange)
            }
            (FailureCause::NoTarget, _) => RequestFailure::NoTarget,
            (cause, _) => error_of_cause(cause).unwrap_or(self.last_error),
        }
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
