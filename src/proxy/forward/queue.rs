//! Implements `limits.queue`, which holds requests at the node while their targets are full.
//!
//! A request waits before its first attempt, so a refused one has never been sent.

use std::time::Duration;

use http::Version;
use http_body::Body;
use tokio::time::Instant;

use crate::exchange::Exchange;
use crate::exchange::queue_place::{QueuePlace, has_room};
use crate::forward::target_wait::{WaitingGuard, wait_until, with_present_targets};
use crate::routes::active::{ActiveRule, Upstream};
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::failure::RequestFailure;

/// The largest send buffer of a Linux socket, by default. A client cannot finish writing a much
/// larger body unless the node reads it.
const READ_AHEAD_BYTES: u64 = 4 << 20;

/// How much of its body a request buffers because it is about to wait.
///
/// An HTTP/1 client that gives up closes its connection, and that close is stuck behind the unread
/// part of the body. The request would then be delivered although its client has seen a failure. A
/// body without a length is not read, because its client may be waiting for a response.
pub(super) fn read_ahead(exchange: &Exchange, body: &RequestBody) -> Option<u64> {
    let hides_close =
        exchange.parts.version < Version::HTTP_2 && body.size_hint().exact().is_some();
    (hides_close && !has_room(&exchange.worker, exchange.route.as_ref()?))
        .then_some(READ_AHEAD_BYTES)
}

/// Gets the request a slot at the targets of its rule, and waits for up to `limit` for one. After a
/// wait, the request has the rule's current targets.
pub(super) async fn take_slot(
    exchange: &mut Exchange,
    limit: Duration,
    progress: &BodyProgress,
) -> Result<(), RequestFailure> {
    let Exchange { worker, recorder, .. } = &*exchange;
    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    if exchange.mirrored.is_some() && !has_room(worker, route) {
        return Err(RequestFailure::QueueFull);
    }

    let (place, mut turn) = QueuePlace::take(worker, route, recorder.tenant().cloned());
    let has_waited = turn.is_empty();
    if has_waited {
        let _counted = WaitingGuard::count(&route.payload.stats.waiting);
        let _timed = recorder.time_queue();
        exchange.client.activity.has_awaited_target.set(true);

        let turn = async { (&mut turn).await.or(Err(RequestFailure::QueueFull)) };
        let deadline = deadline(exchange, limit);
        let admitted = wait_until(deadline, exchange, progress, turn).await;
        if admitted.is_none() || Instant::now() >= deadline {
            return Err(refusal(&place, &route.payload));
        }
    }

    recorder.keep_slot(place);
    if has_waited {
        // The request has passed the filters of its own version of the rule, so it keeps that
        // version's targets if the filters have changed.
        let present = with_present_targets(worker, route).and_then(|it| exchange.start_over(it));
        exchange.route = present.or(Some(route)).cloned();
        exchange.restart_timeouts();
    }
    Ok(())
}

/// Why a request has got no slot. Its tenant is not to blame if the targets fail anyway.
fn refusal(place: &QueuePlace, rule: &ActiveRule) -> RequestFailure {
    let cells = rule.cells();
    let works = |it: &Upstream| it.weight > 0 && it.is_working(&cells);

    if place.is_tenant_served() && rule.upstreams.iter().any(works) {
        RequestFailure::FairShare
    } else {
        RequestFailure::QueueFull
    }
}

/// The end of the wait, which `timeouts.total` and a caller's `grpc-timeout` can bring forward.
fn deadline(exchange: &Exchange, limit: Duration) -> Instant {
    let of_caller = exchange.call.and_then(|call| exchange.begun().checked_add(call.timeout?));
    [exchange.deadline, of_caller].into_iter().flatten().fold(Instant::now() + limit, Instant::min)
}
