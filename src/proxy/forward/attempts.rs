//! Sends a request to targets until one responds: selects a target, and another one after a failure
//! where `retry` allows that.

use std::rc::Rc;
use std::time::Duration;

use http::{Response, Version};
use http_body::Body;
use tokio::time::Instant;

use crate::model::moment::Moment;
use crate::model::rule::Balance;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::forward::attempt::{TargetAttempt, TargetResponse};
use crate::proxy::forward::response;
use crate::proxy::forward::retry::{self, Retries};
use crate::proxy::forward::witness;
use crate::proxy::phases::keep_alive;
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::transport::body::{BodyTimeouts, Progress, RequestBody};
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::headers;
use crate::routing::cell::Standing;
use crate::routing::pick::{self, Candidate, Criteria, Picked};

impl Worker {
    /// The response for the client, its body still on the way.
    pub(crate) async fn forward(
        &self,
        route: &ActiveRoute,
        context: &RequestContext<'_>,
        recorder: &Rc<RequestRecorder>,
        body: ClientBody,
    ) -> Result<Response<ProxyBody>, Failure> {
        let bodiless = body.is_end_stream();
        let progress = Progress::new(self.clock, context.begun);
        let mut body = self.request_body(route, context, recorder, body, &progress)?;
        let mut now = recorder.begun_at();
        if !bodiless && !recorder.is_limit_reached() {
            // Boxed, as most requests have no body.
            let buffering = route.payload.policy.buffering.request;
            body = Box::pin(self.take_in(body, context, buffering)).await?;
            now = self.clock.now();
        }
        if let Err(full) = recorder.enter_limit() {
            return Err(read_unsent_body(body, context, full).await);
        }
        let mut retries = Retries::begin(route, &context.parts.method, &body, now);
        let Some(mut target) = self.first_target(route, context, now) else {
            return Err(read_unsent_body(body, context, Failure::NoTarget).await);
        };
        let (mut waited, mut refused) = (Duration::ZERO, RefusedResponse(None));
        loop {
            recorder.attempt(target);
            let mut attempt = TargetAttempt::begin(self, route, target, &progress, now);
            if retries.allows_timeout(now) {
                attempt.limit_trial(now);
            }
            match attempt.exchange(context, recorder, &mut retries, body, &mut waited).await {
                Ok(response) => {
                    let status = response.head.status();
                    recorder.attempt_ended(Ok(status.as_u16()));
                    let mut next = None;
                    if retries.allows_status(status) {
                        attempt.respond(context, &response.head, self.clock.now());
                        next = self.next_target(context, &mut retries, target, &mut waited).await;
                    }
                    let Some(next) = next else {
                        refused.replace(None);
                        recorder.target_responded(response.at, waited);
                        return response::for_client(attempt, response, context, recorder);
                    };
                    refused.replace(Some(Box::new((attempt, response, waited))));
                    // Only a body that can be sent again gets here.
                    let again = retries.body_again(&progress);
                    (target, body) = (next, again.unwrap_or_else(|| RequestBody::empty(&progress)));
                }
                Err(failed) => {
                    let failure = failed.failure;
                    recorder.attempt_ended(Err(failure));
                    attempt.fail(failure);
                    let mut next = None;
                    if retries.allows(&failed) {
                        next = self.next_target(context, &mut retries, target, &mut waited).await;
                    }
                    if next.is_none()
                        && let Some((attempt, response, waited)) =
                            refused.0.take().map(|last| *last)
                    {
                        // It says more than that the next target had no time to respond.
                        recorder.answers(attempt.index);
                        recorder.target_responded(response.at, waited);
                        return response::for_client(attempt, response, context, recorder);
                    }
                    let unsent = failed.body.or_else(|| retries.body_again(&progress));
                    let Some(unsent) = unsent else { return Err(failure) };
                    let Some(next) = next else {
                        return Err(read_unsent_body(unsent, context, failure).await);
                    };
                    (target, body) = (next, unsent);
                }
            }
            now = self.clock.now();
        }
    }

    /// The body as it is read for targets, with its limits.
    pub(crate) fn request_body(
        &self,
        route: &ActiveRoute,
        context: &RequestContext<'_>,
        recorder: &RequestRecorder,
        body: ClientBody,
        progress: &Rc<Progress>,
    ) -> Result<RequestBody, Failure> {
        if !body.is_end_stream() {
            context.client.activity.reads(progress.clone());
            recorder.upload.set(Some(progress.clone()));
        }
        let named = headers::named_by_connection(&context.parts.headers, context.presence);
        let policy = &route.payload.policy;
        let timeouts = BodyTimeouts { idle: policy.timeouts.idle, until: context.deadline };
        RequestBody::new(body, named, timeouts, policy.room(self.bounds.body), progress.clone())
    }

    fn first_target(
        &self,
        route: &ActiveRoute,
        context: &RequestContext<'_>,
        now: Moment,
    ) -> Option<usize> {
        if let Some(logged_in) = logged_in_at(route, context, now) {
            return Some(logged_in);
        }
        let chosen = self.pick(route, context.hash_key, &[], now)?;
        let Some(avoided) = witness::compare_elsewhere(route, context, chosen) else {
            return Some(chosen);
        };
        self.pick(route, context.hash_key, &avoided, now).or(Some(chosen))
    }

    /// The target for another attempt, after the pause that this takes; none where no time, no
    /// budget or no target is left.
    async fn next_target(
        &self,
        context: &RequestContext<'_>,
        retries: &mut Retries<'_>,
        failed: usize,
        waited: &mut Duration,
    ) -> Option<usize> {
        retries.failed_at(failed);
        let route = retries.route;
        let target = self.pick(route, context.hash_key, retries.tried(), self.clock.now())?;
        let pause = retries.backoff(target, &mut *self.rng.borrow_mut());
        // Without time left, the next target would be blamed for the slowness of the last one.
        let latest = context.begun + context.head_timeout;
        let latest = context.deadline.map_or(latest, |until| until.min(latest));
        if Instant::now() + pause >= latest || !retries.spend(self.clock.now()) {
            return None;
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
            *waited += pause;
        }
        Some(target)
    }

    fn pick(
        &self,
        route: &ActiveRoute,
        key: Option<u64>,
        tried: &[usize],
        now: Moment,
    ) -> Option<usize> {
        let rule = &route.payload;
        let upstreams = &rule.upstreams;
        let of = |at: usize| upstreams[at].candidate();
        let rng = &mut *self.rng.borrow_mut();
        let last = upstreams.len().checked_sub(1)?;
        let how = Criteria { balance: &rule.policy.balance, outlier: &rule.policy.outlier, key };
        let selector = &rule.stats.selector;
        let mut among = |candidates: &[Candidate<'_>]| {
            let picked = pick::pick(how, candidates, selector, now, rng, tried);
            if let (Balance::Latency, Picked::Target(chosen)) = (how.balance, picked) {
                for index in pick::unmeasured(candidates, chosen, selector, now) {
                    self.measure_distance(&upstreams[index]);
                }
            }
            picked
        };
        let picked = if last == 0 {
            pick::pick(how, &[of(0)], selector, now, rng, tried)
        } else if upstreams.len() <= ON_STACK {
            let few: [Candidate<'_>; ON_STACK] = std::array::from_fn(|at| of(at.min(last)));
            among(&few[..=last])
        } else {
            among(&(0..=last).map(of).collect::<Vec<_>>())
        };
        match picked {
            Picked::Target(index) => Some(index),
            Picked::NoneReady(_) => None,
        }
    }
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

/// The target to which the client has a connection that it may be logged in on: at another one it
/// would have to begin anew.
fn logged_in_at(route: &ActiveRoute, context: &RequestContext<'_>, now: Moment) -> Option<usize> {
    let logins = context.client.known_logins()?;
    route.payload.upstreams.iter().position(|upstream| {
        let known = &upstream.known;
        let in_service = upstream.weight > 0
            && !upstream.is_down()
            && known.cell.standing(now) != Standing::Ejected;
        in_service && logins.include(&known.endpoint)
    })
}

/// Reads a body that no target has got, so that the client's connection may be kept.
async fn read_unsent_body(
    mut body: RequestBody,
    context: &RequestContext<'_>,
    failure: Failure,
) -> Failure {
    if context.parts.version < Version::HTTP_2 && !body.is_end_stream() {
        Box::pin(keep_alive::read_to_end(&mut body, &context.parts.headers)).await;
    }
    failure
}

/// Up to so many candidates are laid out on the stack.
const ON_STACK: usize = 32;
