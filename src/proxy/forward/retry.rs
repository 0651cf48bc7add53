//! Whether a failed request is sent again: the policy of the rule, the request and the budget
//! decide.
//!
//! A request may be retried when no target has processed it, or when its body was kept and it is safe to
//! repeat: its method is idempotent (RFC 9110, section 9.2.2), or the rule says so. `next_attempt` decides
//! where it goes.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use http::{Method, Response, StatusCode, request};
use http_body::Body;
use rand::{Rng, RngExt};
use tradewind_model::moment::Moment;
use tradewind_model::rule::RetryOn;

use crate::exchange::grpc;
use crate::forward::attempt::FailedAttempt;
use crate::forward::grpc_retry;
use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::transport::body::{Progress, RequestBody};
use crate::transport::failure::Failure;
use crate::transport::replay::Replay;
use crate::upstream::http2::connection::Exchange as Stream;
use crate::upstream::pool::Lease;

/// The retries that a request has left.
pub(crate) struct Retries<'r> {
    pub(crate) route: &'r ActiveRoute,
    /// Retries that the rule still allows.
    left: u32,
    /// Targets that failed, each once.
    tried: Vec<usize>,
    /// The body, if it can be sent again; none where it is empty.
    body: Option<Option<Box<Replay>>>,
    /// The body of a call, as it was taken back from the last attempt.
    taken: Option<Box<RequestBody>>,
    /// Sending the request twice has the effect of sending it once.
    idempotent: bool,
    /// It is a GET, HEAD or OPTIONS without a body, or the rule names its method.
    is_read: bool,
    /// It is a gRPC call that may be repeated. Its body is kept while it is sent, because it may be a stream.
    pub(super) is_call: bool,
    /// A connection has broken. Other kept ones may be as stale, so they are not used.
    pub(super) needs_new_connection: bool,
    /// The attempt in progress repeats the request at the target of the last one.
    is_at_same_target: bool,
    /// What the failed connections to the replicas of one name have used of their allowance.
    pub(super) replica_failures: u8,
    /// The replica that has accepted a connection while that of the last attempt did not.
    pub(super) faster_replica: Option<usize>,
    /// Targets that were replaced because relays reported them as down.
    replaced: u16,
}

impl<'r> Retries<'r> {
    /// The first attempt, with this body, is about to be made.
    pub(crate) fn begin(
        route: &'r ActiveRoute,
        parts: &request::Parts,
        body: &RequestBody,
    ) -> Retries<'r> {
        let (policy, method) = (&route.payload.policy, &parts.method);
        let left = policy.retry.attempts.saturating_sub(1);
        let is_named = policy.retry_methods.iter().any(|name| name == method.as_str());
        let is_call = (is_named || !policy.grpc_statuses.is_empty()) && grpc::is_call(parts);
        let is_read = is_named
            || body.is_end_stream()
                && matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let idempotent = is_idempotent(method) || is_named || is_call;
        let body = if body.is_end_stream() {
            Some(None)
        } else if left > 0 {
            body.copy().map(|copy| Some(Box::new(copy)))
        } else {
            None
        };
        Retries { left, body, idempotent, is_read, is_call, ..Retries::none(route) }
    }

    /// No retries: another node decides on them.
    pub(crate) fn none(route: &'r ActiveRoute) -> Retries<'r> {
        Retries {
            route,
            left: 0,
            tried: Vec::new(),
            body: None,
            taken: None,
            idempotent: false,
            is_read: false,
            is_call: false,
            needs_new_connection: false,
            is_at_same_target: false,
            replica_failures: 0,
            faster_replica: None,
            replaced: 0,
        }
    }

    /// Whether this response is discarded for another attempt.
    pub(crate) fn allows_response<B>(&self, head: &Response<B>) -> bool {
        self.may_repeat() && self.names_response(head)
    }

    /// Whether another target would be tried if the next one did not respond in time.
    pub(crate) fn allows_timeout(&self, now: Moment) -> bool {
        let ActiveRule { policy, stats, upstreams, .. } = &self.route.payload;
        let left = || stats.budget.allows_timeout(&policy.retry.budget, now);
        let has_other = || upstreams.iter().filter(|it| it.weight > 0).nth(1).is_some();
        self.may_repeat() && self.names(Failure::ResponseTimeout.status()) && has_other() && left()
    }

    /// Whether another attempt follows this failure. A status that the rule names also stands for
    /// the failures that this proxy would respond to with it.
    pub(crate) fn allows(&self, failed: &FailedAttempt) -> bool {
        let on = &self.route.payload.policy.retry.on;
        let status = failed.failure.status();
        let named = on.contains(&RetryOn::ConnectFailure)
            || failed.refused && on.contains(&RetryOn::RefusedStream);
        let names_grpc = || self.names_grpc(grpc::status(failed.failure, false));
        let again = self.may_repeat() && status.is_server_error();
        self.left > 0 && failed.body.is_some() && named
            || again && (self.names(status) || names_grpc())
    }

    /// Whether a rule without `retry.on` sends the request again after this failure, as nginx does.
    pub(crate) fn repeats_by_default(&self, failure: Failure) -> bool {
        failure == Failure::ConnectionEnded
            && self.is_read
            && self.may_repeat()
            && self.route.payload.policy.has_default_retry_on
    }

    /// Takes the body of a call back from an exchange that has failed, if no more of it was sent than is kept.
    pub(super) fn take_body(&mut self, lease: &mut Lease) {
        if self.is_call && self.left > 0 && self.taken.is_none() {
            self.taken = lease.http2().and_then(Stream::take_body).map(Box::new);
        }
    }

    /// Whether the request may be sent again although a target may have processed it.
    pub(crate) fn may_repeat(&self) -> bool {
        self.left > 0 && self.idempotent && (self.body.is_some() || self.taken.is_some())
    }

    /// The body to send again, if there is none or it was kept.
    pub(crate) fn body_again(&mut self, progress: &Rc<Progress>) -> Option<RequestBody> {
        if let Some(taken) = self.taken.take() {
            return Some(*taken);
        }
        Some(match self.body.as_ref()? {
            None => RequestBody::empty(progress),
            Some(copy) => RequestBody::again(Replay::clone(copy), progress),
        })
    }

    /// Takes one retry after this status, if the budget that the requests of a rule share has any left.
    pub(crate) fn spend(&mut self, status: StatusCode, now: Moment) -> bool {
        let (budget, terms) =
            (&self.route.payload.stats.budget, &self.route.payload.policy.retry.budget);
        let granted = self.left > 0
            && (status != StatusCode::GATEWAY_TIMEOUT || budget.allows_timeout(terms, now))
            && budget.spend(terms, now);
        self.left = if granted { self.left - 1 } else { 0 };
        self.is_at_same_target = false;
        granted
    }

    /// The retry that was just taken goes to the same target. If it `is_free`, it uses up no attempt.
    pub(super) fn repeat_at_same_target(&mut self, is_free: bool) {
        self.left += u32::from(is_free);
        self.is_at_same_target = !is_free;
    }

    /// Returns the last retry if it has found its target gone, so that another target can be tried.
    pub(super) fn refund(&mut self, failed: &FailedAttempt) {
        self.left +=
            u32::from(std::mem::take(&mut self.is_at_same_target) && failed.body.is_some());
    }

    /// Whether the rule allows another attempt.
    pub(crate) fn has_attempt(&self) -> bool {
        self.left > 0
    }

    /// Counts an attempt that has been paid for elsewhere.
    pub(crate) fn count_attempt(&mut self) {
        self.left = self.left.saturating_sub(1);
    }

    /// The last attempt of the request has ended with this status.
    #[inline]
    pub(crate) fn end(&self, status: StatusCode, now: Moment) {
        // A request that had no retry to ask for says nothing about the use of retries.
        if status == StatusCode::GATEWAY_TIMEOUT && !self.tried.is_empty() {
            let ActiveRule { policy, stats, .. } = &self.route.payload;
            stats.budget.timed_out(&policy.retry.budget, now);
        }
    }

    /// Whether another target may replace one that is down: as often as the rule has targets.
    pub(crate) fn may_replace_target(&mut self) -> bool {
        self.replaced = self.replaced.saturating_add(1);
        usize::from(self.replaced) <= self.route.payload.upstreams.len()
    }

    /// This target failed. Few requests get here, so that most allocate nothing.
    pub(crate) fn failed_at(&mut self, target: usize) {
        if !self.tried.contains(&target) {
            self.tried.push(target);
        }
    }

    /// The targets that failed.
    pub(crate) fn tried(&self) -> &[usize] {
        &self.tried
    }

    /// How long to wait before the next attempt. A target that has just failed is left alone for a
    /// random time, of which the maximum doubles each time, so that requests which failed together
    /// do not come back together. Another target is tried at once.
    pub(crate) fn backoff(&self, target: usize, rng: &mut impl Rng) -> Duration {
        if !self.tried.contains(&target) {
            return Duration::ZERO;
        }
        let doublings = self.route.payload.policy.retry.attempts.saturating_sub(self.left + 1);
        let longest = FIRST_PAUSE.saturating_mul(1 << doublings.min(8)).min(LONGEST_PAUSE);
        longest.mul_f64(rng.random_range(0.0..1.0))
    }

    /// Whether `retry.on` or `retry.grpcStatuses` has the status of this response, and its server allows a retry.
    pub(super) fn names_response<B>(&self, head: &Response<B>) -> bool {
        if self.is_call && grpc_retry::is_forbidden(head.headers()) {
            return false;
        }
        let of_call = || grpc::status_of_head(head.status(), head.headers());
        self.names(head.status()) || self.is_call && of_call().is_some_and(|it| self.names_grpc(it))
    }

    fn names_grpc(&self, code: u16) -> bool {
        self.is_call && self.route.payload.policy.grpc_statuses.contains(&code)
    }

    /// Whether `retry.on` has this status.
    pub(crate) fn names(&self, status: StatusCode) -> bool {
        self.route.payload.policy.retry.on.contains(&RetryOn::Status(status.as_u16()))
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

/// RFC 9110, section 9.2.2.
fn is_idempotent(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS | Method::PUT | Method::DELETE)
}

/// The maximum of the first pause, as in other proxies: a crashed target is not back sooner.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// The maximum of any pause.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// Bytes that are read of a discarded response; a new connection costs less than more of them.
const DISCARDED: usize = 64 << 10;
/// How long reading them may take.
const DISCARDING: Duration = Duration::from_secs(1);
