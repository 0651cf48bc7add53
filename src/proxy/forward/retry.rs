//! Prepares a request for retries by classifying its method and keeping its body. `balancer::plan`
//! decides whether to retry.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use http_body::Body;
use tradewind_balancer::plan::{BodyState, RequestKind, Retries, RetryRule};
use tradewind_model::rule::Balance;

use crate::exchange::{Exchange, grpc};
use crate::routes::active::ActiveRule;
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::bodies::replay::Replay;
use crate::upstream::pool::Lease;

/// The body of a request between its sends.
pub(super) struct RetryBody {
    /// The whole body, before the first send or after it was recovered from a failed send.
    unsent: Option<RequestBody>,
    spare: Spare,
    /// Whether the request is a retryable gRPC call. A call may stream, so its body is retained
    /// while it is sent.
    pub(super) is_call: bool,
}

/// The replacement for a body that has already been sent.
enum Spare {
    Nothing,
    Empty,
    Copy(Box<Replay>),
}

/// Returns the retries that the rule allows for this request, and the body prepared for them.
#[inline]
pub(super) fn prepare<'r>(
    rule: &'r ActiveRule,
    exchange: &Exchange,
    body: RequestBody,
) -> (Retries<'r>, RetryBody) {
    let parts = &exchange.parts;
    let policy = &rule.policy;
    let method = &parts.method;
    let is_empty = body.is_end_stream();
    let is_named = policy.retry.methods.iter().any(|name| name == method.as_str());
    let is_call = (is_named || !policy.retry.grpc_statuses.is_empty()) && grpc::is_call(parts);

    // Classify how safe a repeat is. RFC 9110, section 9.2.2, defines the idempotent methods.
    let kind = match *method {
        _ if exchange.is_replayed() => RequestKind::Write,
        _ if is_named => RequestKind::Read,
        Method::GET | Method::HEAD | Method::OPTIONS if is_empty => RequestKind::Read,
        Method::GET | Method::HEAD | Method::OPTIONS | Method::PUT | Method::DELETE => {
            RequestKind::Idempotent
        }
        _ if is_call => RequestKind::Idempotent,
        _ => RequestKind::Write,
    };

    let settings = RetryRule {
        retry: &policy.retry,
        has_default_attempts: policy.has_default_attempts,
        has_default_on: policy.has_default_retry_on,
        has_fixed_order: policy.balance == Balance::First,
        grpc_statuses: if is_call { &policy.retry.grpc_statuses } else { &[] },
        connect_timeout: policy.timeouts.connect,
        waits_for_target: !policy.forwarding.wait_for_target.is_zero(),
        budget: &rule.stats.budget,
    };
    let retries = Retries::new(settings, kind);

    // Keep a copy of the body if a retry may need it.
    let spare = if is_empty {
        Spare::Empty
    } else if retries.has_any()
        && let Some(copy) = body.copy()
    {
        Spare::Copy(Box::new(copy))
    } else {
        Spare::Nothing
    };
    (retries, RetryBody { unsent: Some(body), spare, is_call })
}

impl RetryBody {
    /// Returns the body for the next send, or `None` if the body is lost.
    #[inline]
    pub(super) fn take(&mut self, progress: &Rc<BodyProgress>) -> Option<RequestBody> {
        if let Some(unsent) = self.unsent.take() {
            return Some(unsent);
        }

        match &self.spare {
            Spare::Nothing => None,
            Spare::Empty => Some(RequestBody::empty(progress)),
            Spare::Copy(copy) => Some(RequestBody::again(Replay::clone(copy), progress)),
        }
    }

    pub(super) fn put_back(&mut self, unsent: RequestBody) {
        self.unsent = Some(unsent);
    }

    /// Recovers the body from a failed HTTP/2 exchange, unless too much was sent to replay it.
    pub(super) fn take_back(&mut self, lease: &mut Lease, is_unread: bool) {
        self.unsent = lease.http2().and_then(|stream| stream.take_body(is_unread));
    }

    /// Recovers the body of a possibly processed request, but only for a gRPC call with retries
    /// left.
    pub(super) fn take_back_if_call(&mut self, lease: &mut Lease, retries: &Retries<'_>) {
        if self.is_call && retries.has_any() {
            self.take_back(lease, false);
        }
    }

    /// Whether the body can be sent any number of times.
    #[inline]
    pub(super) fn has_copy(&self) -> bool {
        !matches!(self.spare, Spare::Nothing)
    }

    /// Whether the request may be retried even if the next send reaches the target.
    #[inline]
    pub(super) fn is_repeatable(&self, retries: &Retries<'_>) -> bool {
        retries.may_repeat() && self.has_copy()
    }

    /// Whether the body can be sent at least once more.
    pub(super) fn is_kept(&self) -> bool {
        self.unsent.is_some() || self.has_copy()
    }

    pub(super) fn state(&self) -> BodyState {
        if self.is_kept() { BodyState::Kept } else { BodyState::Lost }
    }
}

/// Drains a short, unwanted response in the background, so that its connection can be reused.
pub(crate) fn discard(mut lease: Lease) {
    tokio::task::spawn_local(async move {
        let mut room = MAX_DISCARDED_BYTES;
        let end = async {
            while let Some(frame) = poll_fn(|cx| lease.poll_frame(cx)).await {
                let length = frame.ok()?.data_ref().map_or(0, bytes::Bytes::len);
                room = room.checked_sub(length)?;
            }
            Some(())
        };

        if let Ok(Some(())) = tokio::time::timeout(DISCARD_TIMEOUT, end).await {
            lease.give_back();
        }
    });
}

/// The most bytes drained from a discarded response. Beyond this, a new connection is cheaper.
const MAX_DISCARDED_BYTES: usize = 64 << 10;
/// How long draining a discarded response may take.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
