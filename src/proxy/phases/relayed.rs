//! Serves as a relay: forwards another node's request unchanged to the target that the request
//! names.
//!
//! The sending node matches, filters, counts and retries the request, so none of that happens here.
//!
//! Invariants:
//! - Only a target in this node's `RelayRoutes` receives the request. For a cache miss,
//!   `cache/parent.rs` decides which targets are allowed.
//! - No request is relayed twice.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderValue, UPGRADE};
use http::uri::PathAndQuery;
use http::{Response, StatusCode, Uri, request};
use tokio::time::Instant;
use tradewind_balancer::sticky::ReplicaTag;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::CacheResult;

use crate::cache::Cache;
use crate::cache::bypass::Bypass;
use crate::cache::parent::ChildRequest;
use crate::cache::status::{CacheStatus, Forward};
use crate::compare;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::expiry::Expiry;
use crate::exchange::upgrade::{BYTES, UpgradeRequest};
use crate::exchange::{Exchange, OutgoingUrl, grpc, url};
use crate::forward::for_node;
use crate::forward::paths::parent_distances;
use crate::phases::{keep_alive, observe};
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers::RelayFailure;
use crate::transport::fields::{parent_headers, relay_headers};

/// Responds to a request from another node. An error response states whether the relay or the
/// target has failed.
pub(crate) async fn serve(cache: &Arc<Cache>, exchange: &mut Exchange) -> Response<ProxyBody> {
    // Answer the other node's own queries about health, distance and tests.
    if let Some(report) = health_report(exchange) {
        return report;
    }
    if exchange.parts.headers.contains_key(parent_headers::DISTANCE) {
        return Box::pin(distance_report(exchange)).await;
    }
    if exchange.parts.headers.contains_key(relay_headers::TEST) {
        let result = Box::pin(test_result(exchange)).await;
        return result.unwrap_or_else(|| failure_response(RelayFailure::Relay));
    }

    // Serve the relayed request, and turn a failure into an error response.
    let recorder = exchange.recorder.clone();
    recorder.describe(&exchange.parts, exchange.client_text(), None);
    recorder.relayed_from(exchange.client.node().map_or("", |node| &node.name));
    let mut response = respond(cache, exchange).await.unwrap_or_else(|failure| {
        recorder.fails(match failure {
            RelayFailure::Target { failure, .. } => failure,
            RelayFailure::Relay => RequestFailure::NoRelay,
            RelayFailure::Expired => RequestFailure::SlowRequest,
        });
        failure_response(failure)
    });

    // Confirm the expiry. Without that, a sender may reset its connection to stop a late write.
    if exchange.parts.headers.contains_key(relay_headers::EXPIRY) {
        response.headers_mut().insert(relay_headers::EXPIRY, HeaderValue::from_static("1"));
    }

    // Record the result.
    recorder.respond(response.status());
    if grpc::is_call(&exchange.parts) {
        recorder.answers_call(response.headers());
    }
    keep_alive::decide(exchange, &mut response, None, false);
    response
}

fn failure_response(failure: RelayFailure) -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::empty());
    *response.status_mut() = StatusCode::BAD_GATEWAY;
    response.headers_mut().insert(relay_headers::FAILURE, failure.value());
    response
}

/// Serves a request as a parent if it asks for that and the rule allows it, and otherwise as a relay.
async fn respond(
    cache: &Arc<Cache>,
    exchange: &mut Exchange,
) -> Result<Response<ProxyBody>, RelayFailure> {
    if !is_admitted(exchange) {
        return Err(RelayFailure::Relay);
    }

    // Relay a request that is not meant for this node's cache.
    let Some(request) = ChildRequest::of(exchange) else {
        let (route, target) = relayed_target(exchange).ok_or(RelayFailure::Relay)?;
        let is_connection = exchange.parts.headers.get(UPGRADE).is_some_and(|it| it == BYTES);
        if is_connection != route.payload.policy.passthrough.is_some() {
            return Err(RelayFailure::Relay);
        } else if is_connection {
            exchange.upgrade = UpgradeRequest::Bytes(Bytes::new());
        }

        prepare(exchange, &route);
        return pass_on(exchange, &route, target).await;
    };

    // Use the cache only if it has applied all of the child's purges.
    prepare(exchange, &request.route);
    if request.has_purges(exchange).await {
        exchange.body = None;
        return Box::pin(request.serve(cache, exchange)).await;
    }

    let mut response = pass_on(exchange, &request.route, request.target).await?;
    let status = CacheStatus::forwarded(CacheResult::Bypass, Forward::Bypass(Bypass::PurgesBehind));
    status.append_to(&exchange.worker.node, response.headers_mut());
    Ok(response)
}

/// Whether the certificate of the other node is still valid, and this node is not overloaded.
fn is_admitted(exchange: &Exchange) -> bool {
    let Exchange { worker, client, .. } = exchange;
    if !client.node().is_some_and(|node| (node.counts)()) {
        return false;
    }

    if worker.shedding.refuses(&worker.metrics.in_flight) {
        worker.metrics.shed.fetch_add(1, Relaxed);
        cuts::note(Cut::Overloaded);
        return false;
    }

    true
}

/// Finds the rule and the target index that a request names. Returns `None` if this node does not
/// relay to that target.
fn relayed_target(exchange: &Exchange) -> Option<(Arc<ActiveRoute>, usize)> {
    let worker = &exchange.worker;
    let headers = &exchange.parts.headers;
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());

    let rule = text(relay_headers::RULE)?;
    let target = text(relay_headers::TARGET)?;
    let digest = text(relay_headers::SETTINGS).and_then(|text| u64::from_str_radix(text, 16).ok());
    worker.routes.load().relay_routes.as_ref()?.find(&RuleId::parse(rule)?, target, digest)
}

/// Answers a request for the health report. Such a request is neither logged nor counted.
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

/// Answers a request for this node's round-trip time to a target. Such a request is neither logged
/// nor counted.
async fn distance_report(exchange: &Exchange) -> Response<ProxyBody> {
    exchange.recorder.omit();
    let mut response = Response::new(ProxyBody::empty());
    if is_admitted(exchange)
        && let Some((route, target)) = for_node::own_target(exchange)
        && let endpoint = &route.payload.upstreams[target].known.endpoint
        && let Some(round_trip) = parent_distances::round_trip(&exchange.worker, endpoint).await
    {
        let micros = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        response.headers_mut().insert(parent_headers::DISTANCE, micros.into());
    }
    response
}

/// Answers a request to test a target. Such a request is neither logged nor counted.
async fn test_result(exchange: &mut Exchange) -> Option<Response<ProxyBody>> {
    exchange.recorder.omit();
    if !is_admitted(exchange) {
        return None;
    }

    let (route, target) = relayed_target(exchange)?;
    exchange.outgoing = outgoing_url(&exchange.parts);
    compare::relayed::answer(exchange, &route, target).await
}

/// Assigns the request to its rule. The other node has applied the rule's timeouts and its rewrite.
fn prepare(exchange: &mut Exchange, route: &Arc<ActiveRoute>) {
    exchange.set_route(route.clone());
    observe::begin_trace(exchange);

    (exchange.head_timeout, exchange.deadline) =
        deadlines(&exchange.parts.headers, exchange.begun());
    exchange.outgoing = outgoing_url(&exchange.parts);

    let headers = &exchange.parts.headers;
    exchange.hash_key = relay_headers::number(headers, &relay_headers::KEY);
    let tag = relay_headers::number(headers, &relay_headers::REPLICA);
    exchange.replica_tag.set(ReplicaTag(tag.unwrap_or(0)));
}

/// Sends a request to its target without the cache.
async fn pass_on(
    exchange: &mut Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
) -> Result<Response<ProxyBody>, RelayFailure> {
    let (body_deadline, hold) = check_expiry(exchange)?;
    if !hold.is_zero() {
        Box::pin(tokio::time::sleep(hold)).await;
    }

    let body = exchange.body.take().unwrap_or(ClientBody::Empty);
    let (mut response, waited) =
        for_node::send(exchange, route, target, body, body_deadline).await?;

    relay_headers::set_waited(response.headers_mut(), waited);
    Ok(response)
}

/// Refuses a write request that has arrived after the expiry that the sending node has set.
///
/// Otherwise returns the deadline for its body, if any, and how long to delay the request so that a
/// cancellation can still arrive.
fn check_expiry(exchange: &Exchange) -> Result<(Option<Instant>, Duration), RelayFailure> {
    let expiry = exchange.parts.headers.get(relay_headers::EXPIRY).and_then(Expiry::parse);
    let Some((expiry, clock)) = expiry.zip(exchange.client.sender_clock()) else {
        return Ok((None, Duration::ZERO));
    };

    let hold = clock.hold(expiry, exchange.begun());
    match clock.deadline(expiry, exchange.begun()) {
        Some(deadline) if deadline < exchange.begun() => Err(RelayFailure::Expired),
        Some(deadline) if expiry.includes_body => Ok((Some(deadline + DEADLINE_MARGIN), hold)),
        _ => Ok((None, hold)),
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

/// Reads the sending node's timeout for the response head, and its deadline for the whole response.
fn deadlines(headers: &HeaderMap, begun: Instant) -> (Duration, Option<Instant>) {
    let header = headers.get(relay_headers::DEADLINE).and_then(|value| value.to_str().ok());
    let mut timeouts = header.unwrap_or_default().split(' ').map(|text| {
        let millis = text.parse().unwrap_or(MAX_DEADLINE_MS).min(MAX_DEADLINE_MS);
        // The margin lets the sending node time out first, so that it knows the cause of the
        // failure.
        Duration::from_millis(millis) + DEADLINE_MARGIN
    });

    let head = timeouts.next().unwrap_or(Duration::from_millis(MAX_DEADLINE_MS));
    (head, timeouts.next().map(|left| begun + left))
}

/// The longest timeout that a sending node may ask for: one day.
const MAX_DEADLINE_MS: u64 = 24 * 3_600_000;
/// How much longer this node waits than the node that sent the request.
const DEADLINE_MARGIN: Duration = Duration::from_millis(500);
