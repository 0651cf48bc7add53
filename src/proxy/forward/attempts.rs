//! Sends a request to targets until one responds: selects a target, and another one after a failure
//! where `retry` allows that.

use std::rc::Rc;
use std::time::Duration;

use http::{Response, Version};
use http_body::Body;
use tradewind_model::moment::Moment;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::next_attempt::{LastAttempt, after_failure, next_target};
use crate::forward::retry::Retries;
use crate::forward::selection::{first_target, no_target};
use crate::forward::take_in::take_in;
use crate::forward::{grpc_retry, response, retry};
use crate::routes::active::ActiveRoute;
use crate::transport::body::{BodyTimeouts, Progress, RequestBody};
use crate::transport::client_body::ClientBody;
use crate::transport::failure::Failure;
use crate::transport::{headers, unused_body};

/// Sends the request to the targets of its rule, and returns the response with its body still on
/// the way.
pub(crate) async fn forward(exchange: &mut Exchange) -> Result<Response<ProxyBody>, Failure> {
    let progress = Progress::new(exchange.worker.clock, exchange.begun());
    let mut body = take_body(exchange, &progress)?;
    let Exchange { worker, recorder, .. } = &*exchange;
    let route = exchange.route.as_ref().ok_or(Failure::NoRoute)?;
    let mut now = recorder.begun_at();
    if !body.is_end_stream() && exchange.mirrored.is_none() && !recorder.is_limit_reached() {
        // Boxed, as most requests have no body.
        body = Box::pin(take_in(body, exchange, route.payload.policy.buffering.request)).await?;
        now = worker.clock.now();
    }
    if let Err(full) = recorder.enter_limit() {
        return Err(read_unsent_body(body, exchange, full).await);
    }
    let mut retries = Retries::begin(route, &exchange.parts, &body);
    let Some(mut target) = first_target(route, exchange, now) else {
        return Err(read_unsent_body(body, exchange, no_target(route)).await);
    };
    let (mut waited, mut refused) = (Duration::ZERO, RefusedResponse(None));
    loop {
        let mut attempt = TargetAttempt::begin(worker, route, target, &progress, now);
        prepare(&mut attempt, exchange, &retries, now);
        let result = if route.payload.policy.hedge == Some(true) {
            // Boxed, as most rules do not hedge.
            Box::pin(attempt.run_hedged(exchange, &mut retries, body, &mut waited)).await
        } else {
            attempt.run(exchange, &mut retries, body, &mut waited).await
        };
        match result {
            Ok(response) => {
                recorder.attempt_ended(Ok(response.head.status().as_u16()));
                let mut next = None;
                if retries.allows_response(&response.head) || attempt.may_improve_on_stale(&retries)
                {
                    attempt.respond(exchange, &response.head, worker.clock.now());
                    let last = LastAttempt::answered(attempt.index, &response.head, exchange);
                    next = next_target(exchange, &mut retries, last, &mut waited).await;
                }
                let Some(next) = next else {
                    retries.end(response.head.status(), response.at);
                    refused.replace(None);
                    attempt.record_response(exchange, response.at, waited);
                    return response::for_client(attempt, response, exchange);
                };
                grpc_retry::count_attempt(exchange);
                refused.replace(Some(Box::new((attempt, response, waited))));
                // Only a body that can be sent again gets here.
                let again = retries.body_again(&progress);
                (target, body) = (next, again.unwrap_or_else(|| RequestBody::empty(&progress)));
            }
            Err(failed) => {
                attempt.fail(failed.failure);
                let next =
                    after_failure(&attempt, &failed, exchange, &mut retries, &mut waited).await;
                if next.is_none()
                    && let Some((attempt, response, waited)) = refused.0.take().map(|last| *last)
                {
                    // It says more than that the next target had no time to respond.
                    recorder.answers(attempt.index);
                    attempt.record_response(exchange, response.at, waited);
                    return response::for_client(attempt, response, exchange);
                }
                let unsent = failed.body.or_else(|| retries.body_again(&progress));
                let Some(unsent) = unsent else { return Err(failed.failure) };
                let Some(next) = next else {
                    return Err(read_unsent_body(unsent, exchange, failed.failure).await);
                };
                (target, body) = (next, unsent);
            }
        }
        now = worker.clock.now();
    }
}

/// Records an attempt, and limits its time if it is a trial that a retry can follow.
#[inline(always)]
fn prepare(
    attempt: &mut TargetAttempt<'_>,
    exchange: &Exchange,
    retries: &Retries<'_>,
    now: Moment,
) {
    attempt.announce(exchange);
    if retries.allows_timeout(now) {
        attempt.limit_trial(now);
    }
}

/// The body of the client, with the copies that mirrors wait for; or else that of such a copy.
#[inline]
fn take_body(exchange: &mut Exchange, progress: &Rc<Progress>) -> Result<RequestBody, Failure> {
    let body = exchange.body.take().unwrap_or(ClientBody::Empty);
    if let Some(copy) = exchange.mirrored.as_ref().and_then(|it| it.body.as_ref()) {
        return Ok(RequestBody::again(copy.clone(), progress));
    }
    let route = exchange.route.as_ref().ok_or(Failure::NoRoute)?;
    let mut body = request_body(route, exchange, body, progress)?;
    if !exchange.body_copies.is_empty() {
        body.copy_to(std::mem::take(&mut exchange.body_copies));
    }
    Ok(body)
}

/// The body as it is read for targets, with its limits.
pub(crate) fn request_body(
    route: &ActiveRoute,
    exchange: &Exchange,
    body: ClientBody,
    progress: &Rc<Progress>,
) -> Result<RequestBody, Failure> {
    let policy = &route.payload.policy;
    let mut dropped_trailers = Vec::new();
    if !body.is_end_stream() {
        exchange.client.activity.reads(progress.clone());
        exchange.recorder.upload.set(Some(progress.clone()));
        dropped_trailers = headers::named_by_connection(&exchange.parts.headers, exchange.presence);
        // A client must not name its own user in a trailer either.
        for method in policy.filters.auth.all() {
            dropped_trailers.extend(method.headers().cloned());
        }
    }
    let timeouts = BodyTimeouts { idle: policy.timeouts.idle, until: exchange.deadline };
    RequestBody::new(
        body,
        dropped_trailers,
        timeouts,
        policy.room(exchange.worker.bounds.body),
        progress.clone(),
    )
}

/// A response that the rule does not accept as the last one, while another target is tried.
struct RefusedResponse<'a>(Option<Box<(TargetAttempt<'a>, TargetResponse, Duration)>>);

impl<'a> RefusedResponse<'a> {
    /// Keeps this one instead; the one before is not passed on.
    fn replace(&mut self, with: Option<Box<(TargetAttempt<'a>, TargetResponse, Duration)>>) {
        if let Some(before) = std::mem::replace(&mut self.0, with) {
            let (_, response, _) = *before;
            retry::discard(response.lease);
        }
    }
}

/// Reads a body that no target has got, so that the client's connection may be kept.
async fn read_unsent_body(mut body: RequestBody, exchange: &Exchange, failure: Failure) -> Failure {
    if exchange.parts.version < Version::HTTP_2 && !body.is_end_stream() {
        Box::pin(unused_body::discard(&mut body, &exchange.parts.headers)).await;
    }
    failure
}
