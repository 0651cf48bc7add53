//! Forwards the request of a client: takes its body, chooses the first target, and starts the
//! `Plan` that decides on paths and retries.

use std::rc::Rc;

use http::{Response, Version};
use http_body::Body;
use tokio::time::Instant;
use tradewind_model::moment::Moment;
use tradewind_routing::plan::{Plan, PlanScope};

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::attempt::TargetAttempt;
use crate::forward::selection::{first_target, no_target};
use crate::forward::sender::{GivenUp, Sender};
use crate::forward::take_in::buffer_body;
use crate::forward::target_wait::{self, TargetWait};
use crate::forward::{hedge, plan_loop, response, retry};
use crate::routes::active::ActiveRoute;
use crate::transport::body::{BodyProgress, BodyTimeouts, RequestBody};
use crate::transport::client_body::ClientBody;
use crate::transport::failure::RequestFailure;
use crate::transport::{headers, unused_body};

/// A request for which no attempt has produced a response.
struct Unserved {
    error: RequestFailure,
    unsent: Option<RequestBody>,
    may_wait: bool,
}

impl From<RequestFailure> for Unserved {
    fn from(error: RequestFailure) -> Unserved {
        Unserved { error, unsent: None, may_wait: false }
    }
}

/// Sends the request to the targets of its rule, and returns the response with a streaming body.
pub(crate) async fn forward(
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let progress = BodyProgress::new(exchange.worker.clock, exchange.begun());
    let mut body = take_body(exchange, &progress)?;
    let Exchange { worker, recorder, .. } = &*exchange;
    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;

    // Buffer the body before the request takes a slot in the rule's limit.
    let mut now = recorder.begun_at();
    if !body.is_end_stream() && exchange.mirrored.is_none() && !recorder.is_limit_reached() {
        // The future is boxed because most requests have no body.
        body =
            Box::pin(buffer_body(body, exchange, route.payload.policy.buffering.request)).await?;
        now = worker.clock.now();
    }

    if let Err(full) = recorder.enter_limit() {
        return Err(read_unsent_body(body, exchange, full).await);
    }

    // Try the targets. If none is available, wait for one and start over.
    let mut wait = TargetWait::default();
    loop {
        let Unserved { error, unsent, may_wait } =
            match follow_plan(exchange, body, &progress, &mut wait, now).await {
                Ok(response) => return Ok(response),
                Err(unserved) => unserved,
            };

        body = unsent.ok_or(error)?;
        if !may_wait || !Box::pin(wait.until_target(exchange, &progress)).await {
            return Err(read_unsent_body(body, exchange, error).await);
        }
        now = exchange.worker.clock.now();
    }
}

/// Chooses the first target, and runs the request's plan.
async fn follow_plan(
    exchange: &Exchange,
    body: RequestBody,
    progress: &Rc<BodyProgress>,
    wait: &mut TargetWait,
    now: Moment,
) -> Result<Response<ProxyBody>, Unserved> {
    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let target =
        if target_wait::is_certain(route) { None } else { first_target(route, exchange, now) };
    let Some(target) = target else {
        return Err(Unserved { error: no_target(route), unsent: Some(body), may_wait: true });
    };

    let is_hedged =
        route.payload.policy.hedge == Some(true) && hedge::applies(&route.payload, exchange, &body);

    // Set up the plan and the first attempt.
    let (retries, body) = retry::prepare(&route.payload, &exchange.parts, body);
    // Allow no retries if the request was already delivered before it waited for a target. It may
    // have crashed that target, and would do so again after every restart.
    let retries = if wait.was_delivered { retries.used_up() } else { retries };
    let mut plan = Plan::new(retries, PlanScope::Rule, target);
    let attempt = TargetAttempt::begin(&exchange.worker, route, target, progress, now);
    let mut sender = Sender::new(exchange, PlanScope::Rule, attempt, body);

    if let Some(ended) = wait.ended {
        sender.waited = ended - exchange.begun();
        sender.path_since = ended;
    }

    // Time spent waiting for any target to become available is not this target's latency.
    let unavailable = sender.waited;
    sender.announce_attempt(&plan, now);

    // Run the plan, with hedging if it applies.
    let result = if is_hedged && wait.ended.is_none() {
        // The future is boxed because most rules do not hedge.
        Box::pin(hedge::run(&mut plan, &mut sender)).await
    } else {
        let first = plan.first(&sender);
        plan_loop::follow(&mut plan, &mut sender, first).await
    };

    match result {
        Ok(response) => {
            if !sender.attempt.is_from_parents_cache() {
                exchange.recorder.target_responded(response.at, sender.waited, unavailable);
            }
            Ok(response::for_client(&mut sender.attempt, response, exchange)?)
        }
        Err(GivenUp { error, .. }) => {
            wait.was_delivered |= sender.was_delivered;
            Err(Unserved {
                error,
                unsent: sender.body.take(progress),
                may_wait: sender.awaits_target,
            })
        }
    }
}

/// Takes the client's body and attaches the copies that mirrors wait for. A mirrored request gets
/// its copy of the body instead.
#[inline]
fn take_body(
    exchange: &mut Exchange,
    progress: &Rc<BodyProgress>,
) -> Result<RequestBody, RequestFailure> {
    let body = exchange.body.take().unwrap_or(ClientBody::Empty);
    if let Some(copy) = exchange.mirrored.as_ref().and_then(|it| it.body.as_ref()) {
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
        for method in policy.filters.auth.all() {
            dropped_trailers.extend(method.headers().cloned());
        }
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
