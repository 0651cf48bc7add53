//! Where a request goes after an attempt has failed. `retry` says whether it may be sent again.
//!
//! A retry goes to another target at once, and to the same one only if there is no other, after a pause.
//! After a kept connection has broken there is no pause. The request then also stays at its target if a
//! sticky cookie, a hash, `first` or a priority has chosen that, or if the rule would not retry it elsewhere.

use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::Instant;
use tradewind_model::rule::Balance;

use crate::exchange::Exchange;
use crate::forward::attempt::{FailedAttempt, TargetAttempt};
use crate::forward::grpc_retry;
use crate::forward::retry::Retries;
use crate::forward::selection::{pick_replica, pick_target};
use crate::transport::failure::Failure;

/// After so many replicas that refuse a connection, or two that do not answer, their name has failed.
const MAX_REPLICA_FAILURES: u8 = 16;

/// The target for another attempt after one without a response, if there is to be one.
pub(super) async fn after_failure(
    attempt: &TargetAttempt<'_>,
    failed: &FailedAttempt,
    exchange: &Exchange,
    retries: &mut Retries<'_>,
    waited: &mut Duration,
) -> Option<usize> {
    exchange.recorder.attempt_ended(Err(failed.failure));
    let pick =
        |tried: &[usize]| pick_target(attempt.route, exchange, tried, exchange.worker.clock.now());
    let mut next = replace_down_target(attempt, failed, exchange, retries)
        .or_else(|| after_connection_failure(attempt, failed, exchange, retries, pick));
    let is_named = retries.allows(failed);
    // A connection that is not accepted adds no load, so it is no timeout for the budget.
    let status =
        if failed.body.is_some() { StatusCode::BAD_GATEWAY } else { failed.failure.status() };
    if next.is_none() && (is_named || retries.repeats_by_default(failed.failure)) {
        let last = LastAttempt { target: attempt.index, status, may_return: is_named, pause: None };
        next = next_target(exchange, retries, last, waited).await;
    }
    if next.is_none() {
        retries.end(status, exchange.worker.clock.now());
    } else if failed.body.is_none() {
        grpc_retry::count_attempt(exchange);
    }
    next
}

/// The target for another attempt if only a connection has failed. `pick` chooses one besides those that
/// were tried.
pub(super) fn after_connection_failure(
    attempt: &TargetAttempt<'_>,
    failed: &FailedAttempt,
    exchange: &Exchange,
    retries: &mut Retries<'_>,
    pick: impl FnOnce(&[usize]) -> Option<usize>,
) -> Option<usize> {
    retries.refund(failed);
    if failed.body.is_some() {
        return other_replica(attempt, failed.failure, exchange, retries);
    }
    let (index, rule) = (attempt.index, &attempt.route.payload);
    let by_default = retries.repeats_by_default(failed.failure);
    let is_sticky = rule.bound_target(index, exchange.sticky, exchange.replica_tag) == Some(index);
    // A retry would leave the name, although only one of its replicas may have stopped.
    let has_siblings = rule.upstreams[index].has_siblings;
    let has_broken = failed.is_stale || by_default && (is_sticky || has_siblings);
    if !has_broken
        || !retries.may_repeat()
        || std::mem::replace(&mut retries.needs_new_connection, true)
    {
        return None;
    }
    let now = exchange.worker.clock.now();
    let mut is_bound =
        is_sticky || exchange.hash_key.is_some() || rule.policy.balance == Balance::First;
    let mut target = index;
    let stays = is_sticky || is_bound && failed.is_stale;
    if !stays && (by_default || retries.allows(failed)) {
        retries.failed_at(index);
        let sibling = pick_replica(attempt.route, exchange, index, retries.tried(), now);
        target = sibling
            .filter(|other| *other != index)
            .or_else(|| pick(retries.tried()))
            .unwrap_or(index);
        let level = |at: usize| rule.upstreams.steering().map(|steering| steering.placed[at]);
        if failed.is_stale && level(target) > level(index) {
            target = index;
            is_bound = true;
        }
    }
    if !retries.spend(StatusCode::BAD_GATEWAY, now) {
        return None;
    }
    let replicas = rule.upstreams.replicas_of(index);
    if replicas.contains(&target) {
        let has_other_target = replicas.len() < rule.upstreams.len();
        retries.repeat_at_same_target(
            has_other_target && (is_bound && failed.is_stale || target != index),
        );
    }
    Some(target)
}

/// Another replica in place of one that has not received the request. This uses no retry, as the name is
/// one target to its rule. If there is none, all of them count as tried.
fn other_replica(
    attempt: &TargetAttempt<'_>,
    failure: Failure,
    exchange: &Exchange,
    retries: &mut Retries<'_>,
) -> Option<usize> {
    if !attempt.upstream().has_siblings {
        return None;
    }
    retries.failed_at(attempt.index);
    if let Some(faster) = retries.faster_replica.take() {
        return Some(faster);
    }
    retries.replica_failures += match failure {
        Failure::ConnectTimeout if !attempt.cut_short => MAX_REPLICA_FAILURES / 2,
        Failure::ConnectTimeout | Failure::NameUnknown | Failure::Overloaded => {
            MAX_REPLICA_FAILURES
        }
        _ => 1,
    };
    let now = exchange.worker.clock.now();
    if retries.replica_failures < MAX_REPLICA_FAILURES
        && let Some(next) =
            pick_replica(attempt.route, exchange, attempt.index, retries.tried(), now)
        && !retries.tried().contains(&next)
    {
        return Some(next);
    }
    retries.replica_failures = 0;
    attempt.route.payload.upstreams.replicas_of(attempt.index).for_each(|at| retries.failed_at(at));
    None
}

/// The target in place of one that its relays have just reported as down. This uses no retry.
fn replace_down_target(
    attempt: &TargetAttempt<'_>,
    failed: &FailedAttempt,
    exchange: &Exchange,
    retries: &mut Retries<'_>,
) -> Option<usize> {
    let is_unsent = attempt.is_reported_down(failed.failure) && failed.body.is_some();
    if !is_unsent || !retries.may_replace_target() {
        return None;
    }
    pick_target(attempt.route, exchange, retries.tried(), exchange.worker.clock.now())
}

/// The target for another attempt, after the pause that this takes; none where no time, no
/// budget or no target is left.
pub(super) async fn next_target(
    exchange: &Exchange,
    retries: &mut Retries<'_>,
    last: LastAttempt,
    waited: &mut Duration,
) -> Option<usize> {
    retries.failed_at(last.target);
    let target =
        pick_target(retries.route, exchange, retries.tried(), exchange.worker.clock.now())?;
    if !last.may_return && retries.tried().contains(&target) {
        return None;
    }
    let pause = last
        .pause
        .unwrap_or_else(|| retries.backoff(target, &mut *exchange.worker.rng.borrow_mut()));
    // Without time left, the next target would be blamed for the slowness of the last one.
    let latest = exchange.begun() + exchange.head_timeout;
    let latest = exchange.deadline.map_or(latest, |until| until.min(latest));
    if Instant::now() + pause >= latest || !retries.spend(last.status, exchange.worker.clock.now())
    {
        return None;
    }
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
        *waited += pause;
    }
    Some(target)
}

/// The attempt before a retry.
pub(super) struct LastAttempt {
    pub(super) target: usize,
    pub(super) status: StatusCode,
    /// Whether the retry may go to a target that has had the request, if there is no other.
    pub(super) may_return: bool,
    /// The pause that the target has asked for.
    pub(super) pause: Option<Duration>,
}

impl LastAttempt {
    /// An attempt whose response the rule does not accept.
    pub(super) fn answered<B>(
        target: usize,
        head: &Response<B>,
        exchange: &Exchange,
    ) -> LastAttempt {
        let pause = grpc_retry::pushback(exchange, head.headers());
        LastAttempt { target, status: head.status(), may_return: true, pause }
    }
}
