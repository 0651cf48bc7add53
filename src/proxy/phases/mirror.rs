//! Sends copies of a request to the targets of other rules, each in a task of its own.
//!
//! Invariant: the request never waits for a copy. A copy that would exceed a limit is counted and dropped.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use http::header::{CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING};
use http_body::Body;
use http_body_util::BodyExt;
use rand::RngExt;
use tokio::time::timeout;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_rules::filters::Mirror;
use tradewind_telemetry::counters::mirror::{MirrorResult, RunningCopy};

use crate::exchange::{Exchange, Mirrored, outcome};
use crate::forward::attempts;
use crate::forward::messages::outgoing_head::outgoing_fields;
use crate::phases::{affinity, delegation, rewrite};
use crate::routes::active::{ActiveRoute, RouteTraffic};
use crate::routes::sites::Routes;
use crate::transport::bodies::body_copy::{BodyCopy, CopiedBody};

/// The maximum number of concurrent copies that a rule receives from one node, unless the rule has
/// `limits.maxInFlight`.
const COPIES_PER_RULE: u32 = 256;
/// The maximum number of concurrent copies at a node. Each copy occupies a connection.
const COPIES_PER_NODE: usize = 2_048;
/// The time limit of a mirrored request. It has no client that could disconnect, so nothing else
/// would stop an endless response.
const COPY_TIMEOUT: Duration = Duration::from_mins(1);

/// A copy that has not been sent yet.
struct RequestCopy {
    exchange: Exchange,
    fields: HeaderMap,
    body: Option<CopiedBody>,
}

/// Starts the copies that the filters of the request ask for.
#[inline]
pub(crate) fn send_copies(exchange: &mut Exchange) {
    if let Some(route) = &exchange.route
        && !route.payload.policy.filters.mirrors.is_empty()
        && !exchange.upgrade.is_tunnel()
    {
        start(&route.clone(), exchange);
    }
}

fn start(route: &ActiveRoute, exchange: &mut Exchange) {
    let input = exchange.input.clone();
    for mirror in route.payload.policy.filters.mirrors.applying(&input) {
        // Skip a mirror that points at this rule. A rule can inherit such a mirror from its site.
        if mirror.rule == route.matched().id {
            continue;
        }
        if !exchange.worker.rng.borrow_mut().random_bool(mirror.share) {
            continue;
        }

        let running = exchange.worker.metrics.mirrors.begin(&mirror.rule);
        match RequestCopy::of(exchange, mirror, &running) {
            Err(result) => running.end(result),
            Ok(copy) => drop(tokio::task::spawn_local(async move {
                let mut result = MirrorResult::Body;
                // On a timeout, the last value of `result` is reported.
                let _ = timeout(COPY_TIMEOUT, copy.send(&mut result)).await;
                running.end(result);
            })),
        }
    }
}

/// The rule that receives the copies of a `mirror` of `from`, if it exists, forwards HTTP requests
/// and is open to that filter. A cell never is, because it would get the requests of other cells.
pub(super) fn receiver<'r>(
    routes: &'r Routes,
    from: &ActiveRoute,
    mirror: &Mirror,
) -> Option<&'r Arc<ActiveRoute>> {
    let route = routes.route(&mirror.rule)?;
    let is_cell =
        || from.payload.policy.filters.delegation.as_ref().is_some_and(|it| it.has_cell(&route.id));
    let owner =
        || from.owner(|policy| policy.filters.mirrors.all().any(|it| std::ptr::eq(it, mirror)));

    let takes_requests = route.forwards() && route.payload.policy.passthrough.is_none();
    (takes_requests && !is_cell() && delegation::may_use(route, owner)).then_some(route)
}

impl RequestCopy {
    fn of(
        original: &mut Exchange,
        mirror: &Mirror,
        running: &RunningCopy,
    ) -> Result<RequestCopy, MirrorResult> {
        // Find the receiving rule, and check that it has room for another copy.
        let from = original.route.as_ref().ok_or(MirrorResult::NoRule)?;
        let route = receiver(&original.worker.routes.load(), from, mirror).cloned();
        let route = route.ok_or(MirrorResult::NoRule)?;
        let limit = route.payload.policy.limits.max_in_flight.unwrap_or(COPIES_PER_RULE);
        if running.at_rule() > limit as usize || running.at_node() > COPIES_PER_NODE {
            return Err(MirrorResult::Busy);
        }

        let mut parts = original.parts.clone();
        parts.headers.remove(EXPECT);

        // Copy the body if the mirror takes bodies. Otherwise send the request without it.
        let mut body = None;
        match (original.body.as_ref().filter(|it| !it.is_end_stream()), mirror.max_body) {
            (None, _) => {}
            (Some(_), None) => {
                parts.headers.remove(CONTENT_LENGTH);
                parts.headers.remove(TRANSFER_ENCODING);
            }
            (Some(original_body), Some(limit)) => {
                let buffers = original.worker.buffers_of(&route);
                let (copy, copied) = BodyCopy::of(original_body, limit, buffers)?;
                original.body_copies.push(copy);
                body = Some(copied);
            }
        }

        let mut fields = outgoing_fields(original);
        fields.remove(HOST);
        fields.remove(EXPECT);
        Ok(RequestCopy { exchange: original.for_mirror(parts, route), fields, body })
    }

    /// Sends the copy and updates `result` as it progresses. Reads the whole response, so that the
    /// connection can be reused.
    async fn send(self, result: &mut MirrorResult) -> Option<()> {
        let RequestCopy { mut exchange, fields, body: awaited } = self;

        // Wait until the original request's body has been copied.
        let mut body = None;
        if let Some(awaited) = awaited {
            match awaited.await.ok()? {
                Ok(copied) => body = Some(copied),
                Err(failure) => {
                    *result = failure;
                    return None;
                }
            }

            // A new exchange restarts the timeouts, so that a slow upload does not shorten the
            // target's time.
            exchange = exchange.for_mirror(exchange.parts.clone(), exchange.route.clone()?);
        }

        *result = MirrorResult::Unanswered;
        exchange.mirrored = Some(Rc::new(Mirrored { fields, body }));

        // Apply the receiving rule's rewrite and hash key.
        if exchange.filters()?.rewrite.applying(&exchange.input).next().is_some() {
            rewrite::apply(&mut exchange).ok()?;
        } else if exchange.route.as_ref()?.payload.policy.forwarding.sends_target_host {
            exchange.outgoing.host = None;
        }
        affinity::set_hash_key(&mut exchange);

        // Send the copy, and classify the response by its head.
        let (head, mut body) = attempts::forward(&mut exchange).await.ok()?.into_parts();
        exchange.recorder.respond(head.status);
        *result = result_of(outcome::of_head(head.status, &head.headers, exchange.call.is_some()));

        // Drain the body. For gRPC, the trailers hold the final result.
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else {
                *result = MirrorResult::Failed;
                return None;
            };
            if let (Some(trailers), Some(_)) = (frame.trailers_ref(), exchange.call) {
                *result = result_of(outcome::of_grpc_status(trailers));
            }
        }

        Some(())
    }
}

fn result_of(outcome: RequestOutcome) -> MirrorResult {
    match outcome {
        RequestOutcome::Good => MirrorResult::Good,
        RequestOutcome::Refused => MirrorResult::Refused,
        RequestOutcome::Failed(_) | RequestOutcome::Abandoned => MirrorResult::Failed,
    }
}
