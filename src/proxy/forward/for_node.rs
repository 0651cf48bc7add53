//! Sends the request of another node to the one target that it names, as a relay or as a parent.
//!
//! The other node has chosen the target, and tries again where that is right.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, Response};
use tradewind_model::ids::RuleId;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::attempt::TargetAttempt;
use crate::forward::retry::Retries;
use crate::forward::way::Way;
use crate::forward::{attempts, response};
use crate::routes::active::ActiveRoute;
use crate::transport::body::Progress;
use crate::transport::client_body::ClientBody;
use crate::transport::failure::Failure;
use crate::transport::relay_headers;
use crate::transport::relay_headers::RelayFailure;

/// The rule that a request names as it is active at this node, and the place of the named target in it.
pub(crate) fn own_target(exchange: &Exchange) -> Option<(Arc<ActiveRoute>, usize)> {
    let id = RuleId::parse(text(exchange, &relay_headers::RULE)?)?;
    let route = exchange.worker.routes.load().route(&id)?.clone();
    let target = named_target(exchange, &route)?;
    Some((route, target))
}

/// The place of the target that a request names, if the rule lets this node use it without a relay.
pub(crate) fn named_target(exchange: &Exchange, route: &ActiveRoute) -> Option<usize> {
    let named = text(exchange, &relay_headers::TARGET)?;
    route.payload.upstreams.iter().position(|upstream| {
        let is_here =
            exchange.worker.relaying.elsewhere(&upstream.known.endpoint.address).is_none();
        *upstream.known.text == *named && upstream.weight > 0 && is_here
    })
}

/// Sends the request; a second time only if a kept connection has broken and the sender allows it.
/// Returns the response, and how long the target was waited for.
pub(crate) async fn send(
    exchange: &Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
    body: ClientBody,
) -> Result<(Response<ProxyBody>, Duration), RelayFailure> {
    if route.payload.upstreams[target].is_down() {
        return Err(RelayFailure::Target { failure: Failure::NoTarget, unsent: true });
    }
    let Exchange { worker, recorder, .. } = exchange;
    let own = |failure| RelayFailure::Target { failure, unsent: false };
    let progress = Progress::new(worker.clock, recorder.begun);
    let body = attempts::request_body(route, exchange, body, &progress).map_err(own)?;
    let now = recorder.begun_at();
    let mut retries = if text(exchange, &relay_headers::REPEATABLE) == Some("1") {
        Retries::begin(route, &exchange.parts.method, &body)
    } else {
        Retries::none(route)
    };
    recorder.attempt(target);
    let mut attempt = TargetAttempt::begin(worker, route, target, &progress, now);
    attempt.way = Way::Relayed;
    let mut waited = Duration::ZERO;
    match attempt.send(exchange, &mut retries, body, &mut waited).await {
        Ok(answered) => {
            recorder.attempt_ended(Ok(answered.head.status().as_u16()));
            let mut response = response::for_client(attempt, answered, exchange).map_err(own)?;
            relay_headers::remove_all(response.headers_mut());
            Ok((response, waited))
        }
        Err(failed) => {
            let (failure, unsent) = (failed.failure, failed.body.is_some());
            recorder.attempt_ended(Err(failure));
            attempt.fail(failure);
            let is_own = matches!(failure, Failure::Overloaded | Failure::Internal);
            let failure = RelayFailure::Target { failure, unsent };
            Err(if is_own && unsent { RelayFailure::Relay } else { failure })
        }
    }
}

fn text<'e>(exchange: &'e Exchange, name: &HeaderName) -> Option<&'e str> {
    exchange.parts.headers.get(name)?.to_str().ok()
}
