//! Builds the `SendFailure` that the plan decides on: the cause, and how far the request got.

use tokio::time::Instant;
use tradewind_balancer::plan::{
    ConnectionReuse, FailureCause, Plan, PlanScope, Pushback, RequestDelivery, SendFailure,
};

use crate::exchange::{Exchange, grpc};
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::context::{SendContext, time_left};
use crate::forward::replay_response::ReplayResponse;
use crate::forward::retry::RetryBody;
use crate::forward::selection::no_target;
use crate::forward::target_path::TargetPath;
use crate::forward::{affected_clients, grpc_retry};
use crate::transport::bodies::body::BodyProgress;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;
use crate::upstream::pool::Lease;

/// The response head of one send, or why there is none.
pub(super) type SendResult = Result<TargetResponse, SendFailure>;

/// A send without a response, as a mechanism reports it. `LastSendError::record` completes it for the
/// plan.
pub(super) struct FailedSend {
    error: RequestFailure,
    failure: SendFailure,
}

/// The error of a request's last failed send, as a client would get it.
pub(super) struct LastSendError(RequestFailure);

impl FailedSend {
    /// `error` is the error for the client.
    pub(super) fn new(
        cause: FailureCause,
        delivery: RequestDelivery,
        error: RequestFailure,
    ) -> FailedSend {
        let failure = SendFailure {
            grpc_status: Some(grpc::status(error, false)),
            ..SendFailure::new(cause, delivery, error.status())
        };
        FailedSend { error, failure }
    }

    /// Changes what the plan learns, but not the error for the client.
    pub(super) fn map(self, change: impl FnOnce(SendFailure) -> SendFailure) -> FailedSend {
        FailedSend { failure: change(self.failure), ..self }
    }

    /// Builds the failure for a send that finds its body lost.
    pub(super) fn of_lost_body(attempt: &TargetAttempt<'_>) -> FailedSend {
        let error = error_of_exchange(&ExchangeError::Ended, attempt.progress);
        FailedSend::of_connection(&attempt.path, error, RequestDelivery::Unsent)
    }

    /// Builds the failure for an error on the connection to the next hop.
    ///
    /// A relay or parent reports failures of its target in a header, so a connection error is
    /// always attributed to that node itself.
    pub(super) fn of_connection(
        path: &TargetPath,
        error: RequestFailure,
        delivery: RequestDelivery,
    ) -> FailedSend {
        let cause = match path {
            TargetPath::Direct | TargetPath::Relayed => cause_at_target(error),
            TargetPath::Relay(node) | TargetPath::Parent(node) => match error {
                RequestFailure::ConnectTimeout => FailureCause::RelaySilent,
                RequestFailure::ConnectRefused
                | RequestFailure::TlsFailed
                | RequestFailure::TlsCertificate
                | RequestFailure::ConnectionEnded => FailureCause::RelayBroken,
                RequestFailure::Overloaded if node.is_detour() => FailureCause::DetourFull,
                _ => cause_at_target(error),
            },
        };
        FailedSend::new(cause, delivery, error)
    }

    /// Builds the failure for a send that has timed out.
    pub(super) fn of_timeout(
        lease: &Lease,
        delivery: RequestDelivery,
        attempt: &mut TargetAttempt<'_>,
    ) -> FailedSend {
        if matches!(attempt.path, TargetPath::Relay(_)) && lease.is_stuck() {
            attempt.wait_for_node();
            return FailedSend::new(
                FailureCause::RelaySilent,
                delivery,
                RequestFailure::ConnectTimeout,
            );
        }
        FailedSend::new(FailureCause::ResponseTimeout, delivery, RequestFailure::ResponseTimeout)
    }

    /// Records that no response has arrived in time, and builds the failure. The request has used
    /// its path since `path_since`.
    pub(super) fn of_missing_response(
        lease: &mut Lease,
        path_since: Instant,
        exchange: &Exchange,
        attempt: &mut TargetAttempt<'_>,
        body: &mut RetryBody,
        plan: &Plan<'_>,
    ) -> FailedSend {
        let progress = attempt.progress;
        let since = path_since.max(progress.moved());
        let is_cut_short = attempt.had_less_than(attempt.per_try(), since, exchange);
        body.take_back_if_call(lease, plan.retries());

        lease.record_timeout(is_cut_short);

        // Blame the client if it is still sending. The target's timeouts are paused then, so only
        // the overall deadline can have expired.
        if progress.waits_for_client() && !progress.is_complete() {
            return FailedSend::new(
                FailureCause::BadUpload,
                RequestDelivery::PossiblyDelivered,
                RequestFailure::SlowRequest,
            );
        }

        let failed = FailedSend::of_timeout(lease, RequestDelivery::PossiblyDelivered, attempt);
        let delivery = delivery_at_timeout(lease, exchange, &attempt.path, plan);
        failed.map(|failure| SendFailure { is_cut_short, delivery, ..failure })
    }

    /// Builds the failure for an exchange that broke off before its response head.
    pub(super) fn of_broken_exchange(
        broken: &ExchangeError,
        lease: &mut Lease,
        connection: ConnectionReuse,
        attempt: &mut TargetAttempt<'_>,
        body: &mut RetryBody,
        plan: &Plan<'_>,
    ) -> FailedSend {
        let progress = attempt.progress;
        let is_upload_well = progress.failure().is_none();
        let is_refused =
            is_upload_well && lease.http2().is_some_and(|stream| stream.is_refused(broken));
        let error = error_of_exchange(broken, progress);
        if broken.ends_connection() {
            lease.spoil();
        }

        // The request body is recovered where possible, so that the plan can send it again.
        let delivery = if let Some(unsent) = lease.take_unsent() {
            if let Some(unsent) = unsent.body {
                body.put_back(unsent);
            }
            RequestDelivery::Unsent
        } else if is_refused {
            body.take_back(lease, broken.is_above_goaway());
            RequestDelivery::Unsent
        } else {
            body.take_back_if_call(lease, plan.retries());
            RequestDelivery::PossiblyDelivered
        };

        // Report a stream that the peer refused without processing it.
        if is_refused {
            let error = if body.is_kept() { error } else { RequestFailure::Refused };
            return FailedSend::new(FailureCause::RefusedStream, delivery, error);
        }

        if matches!(broken, ExchangeError::Overused) && delivery != RequestDelivery::Unsent {
            attempt.excuse();
        }

        // Blame a relay that fails its probes, because retrying it on another connection would only
        // cost time.
        if error == RequestFailure::ConnectionEnded
            && attempt.path.node().is_some_and(|it| it.has_failed_probe())
        {
            attempt.wait_for_node();
            return FailedSend::of_connection(&attempt.path, error, delivery);
        }

        // Report an ordinary failure, unless a pooled connection was stale. The reset of a single
        // stream does not show that.
        let is_connection_lost = delivery == RequestDelivery::Unsent || broken.ends_connection();
        let was_kept = lease.reused && connection == ConnectionReuse::Any;
        if !was_kept || !is_connection_lost || !is_upload_well || broken.is_request_error() {
            return FailedSend::of_connection(&attempt.path, error, delivery);
        }

        // Let the pool learn the target's idle timeout from the close. A connection that merely
        // went silent reveals nothing about it.
        if !lease.is_stuck() {
            lease.closed_while_idle();
        }
        FailedSend::new(FailureCause::StaleConnection, delivery, error)
    }
}

impl LastSendError {
    #[inline]
    pub(super) fn new() -> LastSendError {
        LastSendError(RequestFailure::Internal)
    }

    /// Remembers the error of a failed send, and returns its failure for the plan.
    ///
    /// The result records whether the body is still available, so recover the body first.
    pub(super) fn record(&mut self, failed: FailedSend, body: &RetryBody) -> SendFailure {
        self.0 = failed.error;
        SendFailure { body: body.state(), ..failed.failure }
    }

    /// Remembers the error of a hedged attempt, which had a sender of its own.
    pub(super) fn adopt(&mut self, error: RequestFailure) {
        self.0 = error;
    }

    /// Returns the error for the client. The failure's cause takes precedence over the last error,
    /// because the plan may end an attempt with the failure of an earlier path.
    pub(super) fn for_client(
        &self,
        failure: &SendFailure,
        context: SendContext<'_>,
    ) -> RequestFailure {
        match (failure.cause, context.scope) {
            (FailureCause::NoTarget, PlanScope::Rule) => {
                no_target(context.attempt.route, context.exchange)
            }
            (FailureCause::NoTarget, _) => RequestFailure::NoTarget,
            (cause, _) => error_of_cause(cause).unwrap_or(self.0),
        }
    }
}

/// Converts a response into a failure if the plan has to decide on a retry.
///
/// This includes every 5xx status, so that the request's record can state why it was not
/// retried.
#[inline]
pub(super) fn failure_of_response(
    response: &mut TargetResponse,
    context: SendContext<'_>,
    body: &mut RetryBody,
    plan: &Plan<'_>,
) -> Option<SendFailure> {
    let head = &response.head;
    let status = head.status();
    let grpc_status =
        if body.is_call { grpc::status_of_head(status, head.headers()) } else { None };

    // Accept a response that gives no reason for a retry.
    let is_named = plan.retries().names(status, grpc_status);
    let is_inferior = context.attempt.parent_result == Some(ParentResult::Stale)
        || affected_clients::is_turned_away(
            &context.attempt.route.payload,
            context.exchange,
            status,
        );
    let may_improve =
        is_inferior && body.is_repeatable(plan.retries()) && context.has_several_targets();
    let is_acceptable = !status.is_server_error() && !is_named && !may_improve;
    if is_acceptable
        || context.scope != PlanScope::Rule
        || ReplayResponse::of(response, context).is_some()
    {
        return None;
    }

    // Recover the body of a gRPC call, unless the server forbids a retry.
    let pushback = if context.exchange.call.is_some() {
        grpc_retry::pushback(head.headers())
    } else {
        Pushback::None
    };
    if is_named && pushback != Pushback::Forbidden {
        body.take_back_if_call(&mut response.lease, plan.retries());
    }

    let cause =
        if may_improve { FailureCause::InferiorResponse } else { FailureCause::Status(pushback) };
    let failure = SendFailure::new(cause, RequestDelivery::Answered, status);
    Some(SendFailure { body: body.state(), grpc_status, ..failure })
}

/// Maps an error on the last hop to the target to its `FailureCause`.
pub(super) fn cause_at_target(error: RequestFailure) -> FailureCause {
    match error {
        RequestFailure::BadRequest(_) | RequestFailure::SlowRequest | RequestFailure::TooLarge => {
            FailureCause::BadUpload
        }
        RequestFailure::HeadRejected => FailureCause::HeadRejected,
        RequestFailure::Overloaded | RequestFailure::ShareUsed(_) | RequestFailure::Internal => {
            FailureCause::Overloaded
        }
        RequestFailure::ConnectRefused => FailureCause::ConnectRefused,
        RequestFailure::ConnectTimeout => FailureCause::ConnectTimeout,
        RequestFailure::NameUnknown => FailureCause::NameUnknown,
        RequestFailure::ConnectionEnded => FailureCause::Closed,
        RequestFailure::BadResponse | RequestFailure::HeadTooLarge => FailureCause::BadResponse,
        RequestFailure::ResponseTimeout => FailureCause::ResponseTimeout,
        _ => FailureCause::AddressUnusable,
    }
}

/// Returns the error for the client, if `cause` corresponds to exactly one.
pub(super) fn error_of_cause(cause: FailureCause) -> Option<RequestFailure> {
    match cause {
        FailureCause::NoPath => Some(RequestFailure::NoRelay),
        FailureCause::CheckFails => Some(RequestFailure::NoTarget),
        FailureCause::ConnectRefused => Some(RequestFailure::ConnectRefused),
        FailureCause::ConnectTimeout => Some(RequestFailure::ConnectTimeout),
        FailureCause::NameUnknown => Some(RequestFailure::NameUnknown),
        _ => None,
    }
}

/// Classifies a broken exchange. A failure of the client's upload takes precedence over errors of
/// the target.
fn error_of_exchange(broken: &ExchangeError, progress: &BodyProgress) -> RequestFailure {
    if let Some(failure) = progress.failure() {
        failure
    } else if broken.is_request_error() {
        RequestFailure::BadRequest("the request body is incomplete")
    } else if matches!(broken, ExchangeError::HeadTooLarge) {
        RequestFailure::HeadTooLarge
    } else if broken.is_malformed() {
        RequestFailure::BadResponse
    } else {
        RequestFailure::ConnectionEnded
    }
}

/// Determines how far a request that has timed out may have got. If a request with an unsafe
/// method may be retried, this tries to stop its delivery, so that it cannot arrive after its
/// retry.
fn delivery_at_timeout(
    lease: &Lease,
    exchange: &Exchange,
    path: &TargetPath,
    plan: &Plan<'_>,
) -> RequestDelivery {
    // A relay itself drops a request that arrives after its `Expiry`.
    let needs_recall = !matches!(path, TargetPath::Relay(_))
        && !exchange.is_safe()
        && !time_left(exchange, Instant::now()).is_zero()
        && plan.retries().may_repeat();

    if needs_recall && !lease.recall() {
        RequestDelivery::InTransit
    } else {
        RequestDelivery::PossiblyDelivered
    }
}
