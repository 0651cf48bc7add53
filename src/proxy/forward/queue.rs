//! Implements `limits.queue`, which holds requests at the node while their targets are full.
//!
//! A request waits before its first attempt, so a refused one has never been sent.

use std::time::Duration;

use tokio::time::Instant;

use crate::exchange::Exchange;
use crate::exchange::queue_place::{QueuePlace, has_room};
use crate::forward::target_wait::{WaitingGuard, wait_until, with_present_targets};
use crate::transport::bodies::body::BodyProgress;
use crate::transport::failure::RequestFailure;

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
        if wait_until(deadline(exchange, limit), exchange, progress, turn).await.is_none() {
            let is_served = place.is_tenant_served();
            return Err(if is_served {
                RequestFailure::FairShare
            } else {
                RequestFailure::QueueFull
            });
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

/// The end of the wait, which `timeouts.total` and a caller's `grpc-timeout` can bring forward.
fn deadline(exchange: &Exchange, limit: Duration) -> Instant {
    let of_caller = exchange.call.and_then(|call| exchange.begun().checked_add(call.timeout?));
    [exchange.deadline, of_caller].into_iter().flatten().fold(Instant::now() + limit, Instant::min)
}
