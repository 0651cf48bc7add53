//! Whether a request may be sent again: by its method, the rule's `retry`, and the rule's budget.

use std::time::Duration;

use http::StatusCode;
use tradewind_model::backoff::Backoff;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Retry, RetryOn};

use super::failure::{BodyState, FailureCause, Pushback, RequestDelivery, SendFailure};
use super::step::StopReason;
use crate::budget::Budget;
use crate::path_health::ForwardingPath;

/// How often a request may be sent without using a retry, such as over other connections and
/// relays.
///
/// The limit covers the longest ordinary case: four relays and three detours are each tried nine
/// times while a new rule is on its way to them.
pub const MAX_FREE_SENDS: u32 = 64;

/// The longest pause before the first retry at a target that has just failed. Other proxies use the
/// same value, since a crashed target is not back sooner.
const FIRST_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// The settings of a rule that control retries.
#[derive(Clone, Copy, Debug)]
pub struct RetryRule<'r> {
    /// The rule's `retry.attempts`, `retry.on` and `retry.budget`.
    pub retry: &'r Retry,
    /// Whether neither the rule nor one of its sites has `retry.attempts`. The default is not a hard
    /// limit.
    pub has_default_attempts: bool,
    /// Whether neither the rule nor one of its sites has `retry.on`.
    pub has_default_on: bool,
    /// Whether the rule has the policy `first`, whose requests skip no target.
    pub has_fixed_order: bool,
    /// `retry.grpcStatuses` for a gRPC call, and empty for other requests.
    pub grpc_statuses: &'r [u16],
    /// The rule's `timeouts.connect`.
    pub connect_timeout: Duration,
    /// Whether the rule has `waitForTarget`.
    pub waits_for_target: bool,
    /// The retry budget that all requests of the rule share.
    pub budget: &'r Budget,
}

/// Whether a request may be repeated after a target may have processed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The request is never retried, like a POST.
    Write,
    /// The request is idempotent, like a PUT. It is repeated after a stale connection and after the
    /// failures in `retry.on`.
    Idempotent,
    /// The request is a GET, or has a method in `retry.methods`. It is retried like an idempotent
    /// request, and by default even if its connection breaks.
    Read,
}

/// The sends and retries that one request has left.
#[derive(Clone, Debug)]
pub struct Retries<'r> {
    pub(super) rule: RetryRule<'r>,
    kind: RequestKind,
    /// The retries that the request had at its start.
    granted: u32,
    left: u32,
    /// Whether a read may still get an attempt beyond `left`, to leave a failing locality.
    has_spare: bool,
    sends: u32,
}

impl<'r> Retries<'r> {
    /// Creates the counters for a new request, with all retries that the rule allows.
    #[inline]
    pub fn new(rule: RetryRule<'r>, kind: RequestKind) -> Retries<'r> {
        let granted = rule.retry.attempts.saturating_sub(1);
        Retries {
            rule,
            kind,
            granted,
            left: granted,
            has_spare: rule.has_default_attempts,
            sends: 0,
        }
    }

    /// Removes all retries, so that only sends that need no retry remain.
    #[must_use]
    pub fn used_up(self) -> Retries<'r> {
        Retries { granted: 0, left: 0, has_spare: false, ..self }
    }

    /// Ignores the rule's `waitForTarget`, because another node applies it.
    #[must_use]
    pub fn without_waiting(self) -> Retries<'r> {
        Retries { rule: RetryRule { waits_for_target: false, ..self.rule }, ..self }
    }

    /// Whether `retry.attempts` allows another attempt.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.left > 0
    }

    /// Whether the request may be sent again even if a target has processed it. The caller must
    /// check that the body was kept.
    #[inline]
    pub fn may_repeat(&self) -> bool {
        self.has_any() && self.kind != RequestKind::Write
    }

    /// Whether `retry.on` or `retry.grpcStatuses` names one of these statuses.
    #[inline]
    pub fn names(&self, status: StatusCode, grpc_status: Option<u16>) -> bool {
        self.rule.retry.on.contains(&RetryOn::Status(status.as_u16()))
            || grpc_status.is_some_and(|code| self.rule.grpc_statuses.contains(&code))
    }

    /// Whether a retry would follow if the next response did not come in time.
    #[inline]
    pub fn covers_timeout(&self, now: Moment) -> bool {
        self.may_repeat()
            && self.names(StatusCode::GATEWAY_TIMEOUT, None)
            && self.rule.budget.allows_timeout(&self.rule.retry.budget, now)
    }

    #[inline]
    pub(super) fn count_send(&mut self) {
        self.sends += 1;
    }

    pub(super) fn has_free_send(&self) -> bool {
        self.sends < MAX_FREE_SENDS
    }

    /// Whether the request can be sent again after this failure, with its whole body and without
    /// harm.
    pub(super) fn is_safe_after(&self, failure: &SendFailure) -> bool {
        failure.body == BodyState::Kept
            && failure.delivery != RequestDelivery::InTransit
            && (failure.delivery == RequestDelivery::Unsent || self.may_repeat())
    }

    /// Whether the request waits for a target after this failure, if it has no further attempt.
    pub(super) fn waits_after(&self, failure: &SendFailure) -> bool {
        let is_unavailable = failure.is_unreached()
            || matches!(
                failure.cause,
                FailureCause::CheckFails
                    | FailureCause::RefusedStream
                    | FailureCause::StaleConnection
            );
        self.rule.waits_for_target && is_unavailable && failure.is_intact() && self.has_free_send()
    }

    /// Restores the retries after a wait for a target.
    ///
    /// A request that `was_delivered` before gets none. It may have crashed its target, and would do so
    /// again after every restart.
    pub(super) fn renew(&mut self, was_delivered: bool) {
        self.left = if was_delivered { 0 } else { self.granted };
        self.has_spare &= !was_delivered;
    }

    /// Takes the spare attempt, if the request has no other left and may use it after this failure.
    pub(super) fn take_spare(&mut self, failure: &SendFailure) -> bool {
        let is_due = !self.has_any()
            && failure.delivery == RequestDelivery::PossiblyDelivered
            && failure.body == BodyState::Kept
            && self.is_retried_by_default(failure);
        is_due && std::mem::take(&mut self.has_spare)
    }

    /// Whether the request may try further targets after this failure, without using a retry.
    pub(super) fn allows_further_target(
        &self,
        failure: &SendFailure,
        path: Option<ForwardingPath>,
    ) -> bool {
        // A passthrough hello counts as unsent even if its target has received it. It gets only the
        // usual retry, and so does a request for which this node lacks resources.
        let is_unavailable = !matches!(
            failure.cause,
            FailureCause::BadResponse | FailureCause::ResponseTimeout | FailureCause::Overloaded
        );
        self.rule.has_default_attempts
            && is_unavailable
            && failure.is_intact()
            && self.is_retried_by_rule(failure, path)
    }

    /// Whether the attempt may continue with a send that does not count as a retry.
    pub(super) fn allows_free_send(&self, failure: &SendFailure) -> bool {
        self.is_safe_after(failure) && self.has_free_send()
    }

    /// Checks that the request and the rule allow a retry after this failure on this path.
    pub(super) fn check(
        &self,
        failure: &SendFailure,
        path: Option<ForwardingPath>,
    ) -> Result<(), StopReason> {
        if matches!(failure.cause, FailureCause::Status(_))
            && !self.names(failure.status, failure.grpc_status)
        {
            return Err(StopReason::NotInRetryOn);
        }

        // Never retry a write that may have arrived, or may still arrive.
        if failure.delivery != RequestDelivery::Unsent && self.kind == RequestKind::Write {
            return Err(StopReason::NotIdempotent);
        }
        if failure.delivery == RequestDelivery::InTransit {
            return Err(StopReason::InTransit);
        }

        if failure.cause == FailureCause::Status(Pushback::Forbidden) {
            return Err(StopReason::Pushback);
        }
        if !self.has_any() {
            return Err(StopReason::NoAttemptsLeft);
        }
        if failure.body == BodyState::Lost {
            return Err(StopReason::BodyNotKept);
        }

        // Check `retry.on` last, so that the reported reason is accurate. A stale connection is
        // replaced regardless of `retry.on`, unless one of the reasons above prevents it.
        if !self.is_retried_by_rule(failure, path) && !self.is_retried_by_default(failure) {
            return Err(StopReason::NotInRetryOn);
        }
        Ok(())
    }

    /// Whether the rule asks for a retry after this failure on this path.
    pub(super) fn is_retried_by_rule(
        &self,
        failure: &SendFailure,
        path: Option<ForwardingPath>,
    ) -> bool {
        let on = &self.rule.retry.on;
        if failure.delivery == RequestDelivery::Unsent {
            // Assume a refused stream on any indirect path, because a relay does not report whether
            // it was the connection or the stream that was refused.
            let may_be_refused_stream = failure.cause == FailureCause::RefusedStream
                || path.is_some_and(|it| it != ForwardingPath::Direct);
            if on.contains(&RetryOn::ConnectFailure)
                || may_be_refused_stream && on.contains(&RetryOn::RefusedStream)
            {
                return true;
            }
        }

        // A status in `retry.on` also covers the failures for which this node would respond with
        // that status.
        let has_status = self.names(failure.status, failure.grpc_status);
        self.kind != RequestKind::Write
            && (has_status || failure.cause == FailureCause::InferiorResponse)
    }

    /// Whether a rule without `retry.on` retries the request at another target, as nginx does.
    pub(super) fn is_retried_by_default(&self, failure: &SendFailure) -> bool {
        matches!(
            failure.cause,
            FailureCause::Closed | FailureCause::StaleConnection | FailureCause::RelayBroken
        ) && self.kind == RequestKind::Read
            && self.rule.has_default_on
    }

    /// Takes a retry after this failure from the rule's budget.
    pub(super) fn spend_budget(
        &self,
        failure: &SendFailure,
        now: Moment,
    ) -> Result<(), StopReason> {
        let RetryRule { retry, budget, .. } = self.rule;
        if failure.is_timeout_under_load() && !budget.allows_timeout(&retry.budget, now) {
            return Err(StopReason::NoBudgetLeft);
        }

        let is_granted = budget.spend(&retry.budget, now);
        if is_granted { Ok(()) } else { Err(StopReason::NoBudgetLeft) }
    }

    /// Uses up one of `retry.attempts`.
    pub(super) fn take(&mut self) {
        self.left = self.left.saturating_sub(1);
    }

    pub(super) fn refund(&mut self) {
        self.left += 1;
    }

    /// The pause before retrying a target that has just failed. Its upper limit doubles with each
    /// retry. It is random, so that requests which failed together do not return together.
    pub(super) fn backoff(&self, random: f64) -> Duration {
        let doublings = self.rule.retry.attempts.saturating_sub(self.left + 1);
        Backoff::new(FIRST_BACKOFF, MAX_BACKOFF).pause(doublings).mul_f64(random)
    }
}
