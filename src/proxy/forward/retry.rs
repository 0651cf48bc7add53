//! What a retry needs of a request: whether its method allows one, and its body. `routing::plan` decides.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use http::{Method, request};
use http_body::Body;
use tradewind_routing::plan::{BodyState, RequestKind, Retries, RetryRule};

use crate::exchange::grpc;
use crate::routes::active::ActiveRule;
use crate::transport::body::{Progress, RequestBody};
use crate::transport::replay::Replay;
use crate::upstream::http2::exchange::Exchange as Stream;
use crate::upstream::pool::Lease;

/// The body of a request between its sends.
pub(super) struct RetryBody {
    /// The whole body, before the first send and after a send has given it back.
    unsent: Option<RequestBody>,
    spare: Spare,
    /// Whether this is a gRPC call that may be repeated. It may be a stream, so it is kept while it is sent.
    pub(super) is_call: bool,
}

/// What can replace a body that was sent.
enum Spare {
    Nothing,
    Empty,
    Copy(Box<Replay>),
}

/// The retries that a rule allows this request, and its body as they need it.
#[inline]
pub(super) fn prepare<'r>(
    rule: &'r ActiveRule,
    parts: &request::Parts,
    body: RequestBody,
) -> (Retries<'r>, RetryBody) {
    let policy = &rule.policy;
    let method = &parts.method;
    let is_empty = body.is_end_stream();
    let is_named = policy.retry_methods.iter().any(|name| name == method.as_str());
    let is_call = (is_named || !policy.grpc_statuses.is_empty()) && grpc::is_call(parts);

    // RFC 9110, section 9.2.2.
    let kind = match *method {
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
        has_default_on: policy.has_default_retry_on,
        grpc_statuses: if is_call { &policy.grpc_statuses } else { &[] },
        connect_timeout: policy.timeouts.connect,
        waits_for_target: !policy.forwarding.wait_for_target.is_zero(),
        budget: &rule.stats.budget,
    };
    let retries = Retries::new(settings, kind);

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
    /// The body for the next send, if it is kept.
    #[inline]
    pub(super) fn take(&mut self, progress: &Rc<Progress>) -> Option<RequestBody> {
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

    /// Takes the body back from a failed HTTP/2 exchange, if no more of it was sent than that keeps.
    pub(super) fn take_back(&mut self, lease: &mut Lease) {
        self.unsent = lease.http2().and_then(Stream::take_body);
    }

    /// Like `take_back`, for a request that may have been processed.
    pub(super) fn take_back_if_call(&mut self, lease: &mut Lease, retries: &Retries<'_>) {
        if self.is_call && retries.has_any() {
            self.take_back(lease);
        }
    }

    /// Whether the body can be sent any number of times.
    #[inline]
    pub(super) fn has_copy(&self) -> bool {
        !matches!(self.spare, Spare::Nothing)
    }

    /// Whether the body can be sent at least once more.
    pub(super) fn is_kept(&self) -> bool {
        self.unsent.is_some() || self.has_copy()
    }

    pub(super) fn state(&self) -> BodyState {
        if self.is_kept() { BodyState::Kept } else { BodyState::Lost }
    }
}

/// Reads the rest of a response that is not passed on, if it is short, so that its connection can
/// be used again.
pub(crate) fn discard(mut lease: Lease) {
    tokio::task::spawn_local(async move {
        let mut room = DISCARDED;
        let end = async {
            while let Some(frame) = poll_fn(|cx| lease.poll_frame(cx)).await {
                let length = frame.ok()?.data_ref().map_or(0, bytes::Bytes::len);
                room = room.checked_sub(length)?;
            }
            Some(())
        };
        if let Ok(Some(())) = tokio::time::timeout(DISCARDING, end).await {
            lease.give_back();
        }
    });
}

/// Bytes that are read of a discarded response; a new connection costs less than more of them.
const DISCARDED: usize = 64 << 10;
/// How long reading them may take.
const DISCARDING: Duration = Duration::from_secs(1);
