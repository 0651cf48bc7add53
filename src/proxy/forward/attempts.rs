//! Forwards the request of a client: takes its body, chooses the first target, and starts the
//! `Plan` that decides on paths and retries.

use std::rc::Rc;
use std::sync::Arc;

use http::{Response, Version};
use http_body::Body;
use tokio::time::Instant;
use tradewind_balancer::plan::{Plan, PlanScope};
use tradewind_model::moment::Moment;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::attempt::TargetAttempt;
use crate::forward::messages::response;
use crate::forward::replay_response::ReplayResponse;
use crate::forward::request_buffering::buffer_body;
use crate::forward::sender::{GivenUp, Sender};
use crate::forward::{hedge, plan_loop, queue, retry, target_wait};
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::body::{BodyProgress, BodyTimeouts, RequestBody};
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::bodies::unused_body;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;

/// Sends the request to the targets of its rule, and returns the response with a streaming body.
pub(crate) async fn forward(
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    exchange.take_shares()?;

    let progress = BodyProgress::new(exchange.worker.clock, exchange.begun());
    let mut body = take_body(exchange, &progress)?;
    let Exchange { worker, recorder, .. } = &*exchange;
    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;

    // Buffer the body before the request takes a slot in the rule's limit.
    let mut now = recorder.begun_at();
    let buffer_size = route.payload.policy.buffering.request;
    if !body.is_end_stream() && body.copy().is_none() && !recorder.is_limit_reached() {
        let size = buffer_size.or_else(|| queue::read_ahead(exchange, &body));
        // The future is boxed because most requests have no body.
        body = Box::pin(buffer_body(body, exchange, size)).await?;
        now = worker.clock.now();
    }
    if let Some(replaying) = &exchange.replaying {
        replaying.keep(&body, buffer_size.unwrap_or_default());
        now = worker.clock.now();
    }

    let mut admitted = Ok(());
    if let Some(limit) = route.payload.policy.limits.queue {
        // The future is boxed because few rules have a queue.
        admitted = Box::pin(queue::take_slot(exchange, limit, &progress)).await;
        now = exchange.worker.clock.now();
    }
    if let Err(full) = admitted.and_then(|()| exchange.recorder.enter_limit()) {
        exchange.recorder.leave_queue();
        return Err(read_unsent_body(body, exchange, full).await);
    }

    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let mut has_waited = false;
    let result = follow_plan(exchange, route, body, &progress, &mut has_waited, now).await;
    if has_waited {
        exchange.route = exchange.recorder.route().cloned();
    }
    result
}

/// Chooses the first target, and runs the request's plan. Sets `has_waited` if the request has waited
/// for a target, and so has used a newer route.
async fn follow_plan(
    exchange: &Exchange,
    route: &Arc<ActiveRoute>,
    body: RequestBody,
    progress: &Rc<BodyProgress>,
    has_waited: &mut bool,
    now: Moment,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let worker = &exchange.worker;
    let target = target_wait::first_target_unless_waiting(route, exchange, now);
    let is_hedged = route.payload.policy.retry.hedge == Some(true)
        && target.is_some()
        && hedge::applies(&route.payload, exchange, &body);

    // Set up the plan and the first attempt.
    let (retries, body) = retry::prepare(&route.payload, exchange, body);
    let mut plan = Plan::new(retries, PlanScope::Rule, target);
    let attempt = match target {
        Some(target) => TargetAttempt::begin(worker, route, target, progress, now),
        None => TargetAttempt::placeholder(worker, route, 0, progress),
    };
    let mut sender = Sender::new(exchange, PlanScope::Rule, attempt, body);
    if target.is_some() {
        sender.announce_attempt(&plan, now);
    }

    // Run the plan, with hedging if it applies.
    let result = if is_hedged {
        // The future is boxed because most rules do not hedge.
        Box::pin(hedge::run(exchange, &mut plan, &mut sender)).await
    } else {
        let first = plan.first(&sender);
        plan_loop::follow(&mut plan, &mut sender, first).await
    };
    *has_waited = sender.has_awaited_target();

    match result {
        Ok(response) if let Some(replay) = ReplayResponse::of(&response, sender.context()) => {
            replay.stand_in(response, exchange, sender.attempt_mut())
        }
        Ok(response) => {
            let mut times = sender.wait_times();
            if exchange.begun() != exchange.recorder.begun {
                // The time before a replay or in the queue is neither this target's latency nor the
                // node's overhead.
                times.add_unavailable(exchange.begun() - exchange.recorder.begun);
            }
            if !sender.context().attempt.is_from_parents_cache() {
                exchange.recorder.target_responded(
                    response.at,
                    times.waited(),
                    times.unavailable(),
                );
            }
            response::for_client(sender.attempt_mut(), response, exchange)
        }
        Err(GivenUp { error, .. }) => {
            exchange.recorder.leave_queue();
            let body = sender.take_body().ok_or(error)?;
            Err(Box::pin(read_unsent_body(body, exchange, error)).await)
        }
    }
}

/// Takes the client's body and attaches the copies that mirrors wait for. A mirrored or replayed
/// request gets its copy of the body instead.
#[inline]
fn take_body(
    exchange: &mut Exchange,
    progress: &Rc<BodyProgress>,
) -> Result<RequestBody, RequestFailure> {
    let body = exchange.body.take().unwrap_or(ClientBody::Empty);
    if let Some(copy) = exchange.mirrored.as_ref().and_then(|it| it.body.as_ref()) {
        return Ok(RequestBody::again(copy.clone(), progress));
    }
    if let Some(replaying) = &exchange.replaying
        && let Some(copy) = replaying.body()?
    {
        return Ok(RequestBody::again(copy.clone(), progress));
    }

    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let mut body = request_body(route, exchange, body, exchange.deadline, progress)?;
    if !exchange.body_copies.is_empty() {
        body.copy_to(std::mem::take(&mut exchange.body_copies));
    }
    Ok(body)
}

/// Wraps the client's body for forwarding, with the rule's size limit and timeouts.
pub(crate) fn request_body(
    route: &ActiveRoute,
    exchange: &Exchange,
    body: ClientBody,
    until: Option<Instant>,
    progress: &Rc<BodyProgress>,
) -> Result<RequestBody, RequestFailure> {
    let policy = &route.payload.policy;
    let mut dropped_trailers = Vec::new();
    if !body.is_end_stream() {
        exchange.client.activity.set_body_progress(progress.clone());
        exchange.recorder.upload.set(Some(progress.clone()));
        dropped_trailers = headers::named_by_connection(&exchange.parts.headers, exchange.presence);
        // A client must not be able to forge authentication headers by sending them as trailers.
        dropped_trailers.extend(policy.filters.authenticated_headers().cloned());
        dropped_trailers
            .extend(policy.replay_headers().into_iter().flat_map(|it| it.request()).cloned());
    }

    let timeouts = BodyTimeouts { idle: policy.timeouts.idle, until };
    RequestBody::new(
        body,
        dropped_trailers,
        timeouts,
        policy.body_limit(exchange.worker.bounds.body),
        progress.clone(),
    )
}

/// Drains an unsent body so that the client's connection can be reused, and returns `failure`.
async fn read_unsent_body(
    mut body: RequestBody,
    exchange: &Exchange,
    failure: RequestFailure,
) -> RequestFailure {
    if exchange.parts.version < Version::HTTP_2 && !body.is_end_stream() {
        Box::pin(unused_body::discard(&mut body, &exchange.parts.headers)).await;
    }
    failure
}
