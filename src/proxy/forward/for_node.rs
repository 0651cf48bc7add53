//! Forwards another node's request to the target named in it, when this node is a relay or parent.
//!
//! The sending node chooses the target and decides on retries. This node only chooses among the
//! replicas of that target.

use std::sync::Arc;
use std::time::Duration;

use http::header::SET_COOKIE;
use http::{HeaderName, Response};
use http_body::Body;
use tokio::time::Instant;
use tradewind_balancer::plan::{Blame, Plan, PlanScope};
use tradewind_model::ids::RuleId;

use crate::exchange::body::response::ProxyBody;
use crate::exchange::{Exchange, reply};
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::messages::response;
use crate::forward::replay_response::ReplayResponse;
use crate::forward::selection::first_replica;
use crate::forward::sender::{GivenUp, Sender};
use crate::forward::{attempts, plan_loop, retry};
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::bodies::replay;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers;
use crate::transport::fields::relay_headers::RelayFailure;

/// Returns this node's version of the rule that a relayed request names, and the index of the named
/// target.
pub(crate) fn own_target(exchange: &Exchange) -> Option<(Arc<ActiveRoute>, usize)> {
    let id = RuleId::parse(header_text(exchange, &relay_headers::RULE)?)?;
    let route = exchange.worker.routes.load().route(&id)?.clone();
    let target = named_target(exchange, &route)?;
    Some((route, target))
}

/// Returns the index of the target that a request names, if this node may use it without a relay.
pub(crate) fn named_target(exchange: &Exchange, route: &ActiveRoute) -> Option<usize> {
    let named = header_text(exchange, &relay_headers::TARGET)?;
    route.payload.upstreams.iter().position(|upstream| {
        let is_here =
            exchange.worker.relaying.remote_region(&upstream.known.endpoint.address).is_none();
        *upstream.known.text == *named && upstream.weight > 0 && is_here
    })
}

/// Sends the request, and returns the response and the time spent waiting for the target.
///
/// The request is retried only after a connection failure, and only if the target has not processed
/// it or the sending node allows a retry.
pub(crate) async fn send(
    exchange: &Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
    body: ClientBody,
    body_deadline: Option<Instant>,
) -> Result<(Response<ProxyBody>, Duration), RelayFailure> {
    exchange.take_shares().map_err(|_| RelayFailure::Relay)?;

    let worker = &exchange.worker;
    let own_failure = |failure| RelayFailure::Target { failure, unsent: false };
    let progress = BodyProgress::new(worker.clock, exchange.begun());
    let until = body_deadline.or(exchange.deadline);
    let body =
        attempts::request_body(route, exchange, body, until, &progress).map_err(own_failure)?;

    // Choose a replica, and set up a plan that stays within the target.
    let replica = first_replica(exchange, route, target, exchange.recorder.begun_at()).await;
    let may_wait = waits_here(route, &body);
    let (mut retries, body) = retry::prepare(&route.payload, exchange, body);
    if header_text(exchange, &relay_headers::REPEATABLE) != Some("1") {
        retries = retries.used_up();
    }
    if !may_wait {
        retries = retries.without_waiting();
    }

    let now = worker.clock.now();
    let mut plan = Plan::new(retries, PlanScope::Target, replica);
    let attempt = match replica {
        Some(replica) => TargetAttempt::begin(worker, route, replica, &progress, now),
        None => TargetAttempt::placeholder(worker, route, target, &progress),
    };
    let mut sender = Sender::new(exchange, PlanScope::Target, attempt, body);
    if replica.is_some() {
        sender.announce_attempt(&plan, now);
    }

    let first = plan.first(&sender);
    let result = plan_loop::follow(&mut plan, &mut sender, first).await;
    let times = sender.wait_times();
    let waited = times.waited().saturating_sub(times.unavailable());

    match result {
        Ok(answered) if let Some(replay) = ReplayResponse::of(&answered, sender.context()) => {
            let stand_in = replay.stand_in(answered, exchange, sender.attempt_mut());
            Ok((stand_in.map_err(own_failure)?, waited))
        }
        Ok(answered) => {
            Ok((respond(sender.attempt_mut(), answered, exchange).map_err(own_failure)?, waited))
        }
        // Respond as the target would over HTTP/1.1, so that the sending node blames neither the
        // target nor this relay.
        Err(GivenUp { error: error @ RequestFailure::HeadRejected, .. }) => {
            let accepts_json = reply::wants_json(&exchange.parts.headers);
            Ok((reply::failed(error, &worker.node, accepts_json), waited))
        }
        Err(given_up) => Err(report(given_up)),
    }
}

/// Whether this relay applies `waitForTarget` itself. It must do so if the sending node may not
/// have kept the body, and so could not send it again.
fn waits_here(route: &ActiveRoute, body: &RequestBody) -> bool {
    let policy = &route.payload.policy;
    if policy.forwarding.wait_for_target.is_zero() || policy.passthrough.is_some() {
        return false;
    }

    match body.size_hint().exact() {
        Some(length) => {
            length > policy.buffering.request.unwrap_or(0).max(replay::BYTES_MAX as u64)
        }
        // With a body of unknown length, wait only if the rule has a single target. Otherwise the
        // sending node can still take the barely started stream to another target.
        None => !body.is_end_stream() && route.payload.upstreams.by_name().count() == 1,
    }
}

/// Converts a failure into the report for the sending node.
fn report(GivenUp { error, failure }: GivenUp) -> RelayFailure {
    let unsent = failure.is_intact();
    if unsent && failure.blame == Blame::Node {
        return RelayFailure::Relay;
    }

    // Report `Overloaded` as a timeout. Here it means that the target has stopped reading an
    // upload, but the sending node would conclude that the request was never sent.
    let failure =
        if error == RequestFailure::Overloaded { RequestFailure::ResponseTimeout } else { error };
    RelayFailure::Target { failure, unsent }
}

/// Builds the response for the sending node, which needs the replica's tag for its sticky cookie.
fn respond(
    attempt: &mut TargetAttempt<'_>,
    answered: TargetResponse,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let sticky = attempt.route.payload.upstreams.sticky();
    let tag = sticky.map(|it| it.values.load().tag(attempt.index).0).filter(|tag| *tag > 0);

    let mut response = response::for_client(attempt, answered, exchange)?;
    relay_headers::remove_all(response.headers_mut());

    if exchange.recorder.is_comparison.get() && exchange.replica_tag.get().0 > 0 {
        // Drop the cookies of a replica that was used only as a test. They would replace the
        // client's session at its usual replica.
        response.headers_mut().remove(SET_COOKIE);
    } else {
        response.headers_mut().extend(tag.map(|tag| (relay_headers::REPLICA, tag.into())));
    }
    Ok(response)
}

fn header_text<'e>(exchange: &'e Exchange, name: &HeaderName) -> Option<&'e str> {
    exchange.parts.headers.get(name)?.to_str().ok()
}
