//! Serves a request that another node relays: passes it on as it came, to the target that it names.
//!
//! The other node has matched, filtered and counted it, and tries again where that is right: so nothing of
//! that happens here. Invariants: only a target in this node's `RelayRoutes` gets the request, and no
//! request is relayed twice.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{HeaderMap, HeaderValue};
use http::uri::PathAndQuery;
use http::{Response, StatusCode, Uri, request};
use tokio::time::Instant;

use crate::model::ids::RuleId;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::OutgoingUrl;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::url;
use crate::proxy::forward::attempt::TargetAttempt;
use crate::proxy::forward::attempts;
use crate::proxy::forward::response;
use crate::proxy::forward::retry::Retries;
use crate::proxy::forward::way::Way;
use crate::proxy::phases::{keep_alive, observe};
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::transport::body::Progress;
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::relay_headers::{self, RelayFailure};
use crate::telemetry::request_record::Outcome;

/// Responds to a request of another node. A failure says whether it is the relay's or the target's.
pub(crate) async fn serve(exchange: &mut Exchange) -> Response<ProxyBody> {
    if let Some(report) = health_report(exchange) {
        return report;
    }
    let recorder = exchange.recorder.clone();
    recorder.describe(&exchange.parts, exchange.client_text(), None);
    recorder.relayed_from(exchange.client.node().map_or("", |node| &node.name));
    let result = match relayed_target(exchange) {
        Some((route, target)) => pass_on(exchange, &route, target).await,
        None => Err(RelayFailure::Relay),
    };
    let mut response = result.unwrap_or_else(|failure| {
        recorder.ends(Outcome::Failed);
        let mut response = Response::new(ProxyBody::empty());
        *response.status_mut() = StatusCode::BAD_GATEWAY;
        response.headers_mut().insert(relay_headers::FAILURE, failure.value());
        response
    });
    recorder.respond(response.status());
    keep_alive::decide(exchange, &mut response, None, false);
    response
}

/// The target that a request is for; none where this node does not pass it on.
fn relayed_target(exchange: &Exchange) -> Option<(Arc<ActiveRoute>, usize)> {
    let Exchange { worker, client, .. } = exchange;
    let headers = &exchange.parts.headers;
    if !client.node().is_some_and(|node| (node.counts)()) {
        return None;
    }
    if worker.shedding.refuses(&worker.metrics.in_flight) {
        worker.metrics.shed.fetch_add(1, Relaxed);
        return None;
    }
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let (rule, target) = (text(relay_headers::RULE)?, text(relay_headers::TARGET)?);
    let digest = text(relay_headers::SETTINGS).and_then(|text| u64::from_str_radix(text, 16).ok());
    worker.routes.load().relay_routes.as_ref()?.find(&RuleId::parse(rule)?, target, digest)
}

/// The response to a request for the health report, which is neither logged nor counted.
fn health_report(exchange: &Exchange) -> Option<Response<ProxyBody>> {
    if !exchange.parts.headers.contains_key(relay_headers::HEALTH) {
        return None;
    }
    let node = exchange.client.node().filter(|node| (node.counts)())?;
    let report = exchange.worker.routes.load().relay_routes.as_ref()?.failing.report();
    exchange.recorder.relayed_from(&node.name);
    let mut response = Response::new(ProxyBody::full(report.encode()));
    response.headers_mut().insert(relay_headers::HEALTH, HeaderValue::from_static("1"));
    Some(response)
}

/// Sends a request to a target; a second time only if a kept connection has broken and the sender allows it.
async fn pass_on(
    exchange: &mut Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
) -> Result<Response<ProxyBody>, RelayFailure> {
    exchange.set_route(route.clone());
    if route.payload.upstreams[target].is_down() {
        return Err(RelayFailure::Target { failure: Failure::NoTarget, unsent: true });
    }
    observe::begin_trace(exchange);
    // The other node has applied the rule's timeouts and its rewrite.
    (exchange.head_timeout, exchange.deadline) =
        deadlines(&exchange.parts.headers, exchange.begun());
    exchange.outgoing = outgoing_url(&exchange.parts);
    let body = exchange.body.take().unwrap_or(ClientBody::Empty);
    let exchange = &*exchange;
    let Exchange { worker, recorder, .. } = exchange;
    let own = |failure| RelayFailure::Target { failure, unsent: false };
    let progress = Progress::new(worker.clock, recorder.begun);
    let body = attempts::request_body(route, exchange, body, &progress).map_err(own)?;
    let now = recorder.begun_at();
    let mut retries =
        if exchange.parts.headers.get(relay_headers::REPEATABLE).is_some_and(|it| it == "1") {
            Retries::begin(route, &exchange.parts.method, &body, now)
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
            let headers = response.headers_mut();
            relay_headers::remove_all(headers);
            let waited = format!("{:.1}", waited.as_secs_f64() * 1e3);
            headers.extend(HeaderValue::try_from(waited).map(|it| (relay_headers::WAITED, it)));
            Ok(response)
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

/// The URL as the other node has written it for the target.
fn outgoing_url(parts: &request::Parts) -> OutgoingUrl {
    let host = url::authority(&parts.uri, &parts.headers, parts.version);
    let path = parts.uri.path_and_query().cloned();
    OutgoingUrl {
        uri: Uri::from(path.unwrap_or(PathAndQuery::from_static("/"))),
        host: host.ok().and_then(|host| host.field()),
        removed_prefix: None,
    }
}

/// How long the other node waits for the head of a response, and until when for all of it.
fn deadlines(headers: &HeaderMap, begun: Instant) -> (Duration, Option<Instant>) {
    let said = headers.get(relay_headers::DEADLINE).and_then(|value| value.to_str().ok());
    let mut said = said.unwrap_or_default().split(' ').map(|text| {
        let millis = text.parse().unwrap_or(MAX_DEADLINE_MS).min(MAX_DEADLINE_MS);
        // The other node stops first, so that it knows why.
        Duration::from_millis(millis) + DEADLINE_MARGIN
    });
    let head = said.next().unwrap_or(Duration::from_millis(MAX_DEADLINE_MS));
    (head, said.next().map(|left| begun + left))
}

/// Milliseconds that a node may wait at the most: a day.
const MAX_DEADLINE_MS: u64 = 24 * 3_600_000;
/// How much longer this node waits than the node that sent the request.
const DEADLINE_MARGIN: Duration = Duration::from_millis(500);
