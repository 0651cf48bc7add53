//! Converts a target's response into the response for the client.
//!
//! The head is validated and loses its hop-by-hop fields. The body is streamed, or becomes a tunnel
//! if both sides have agreed on an upgrade.

use http::header::{HeaderName, SEC_WEBSOCKET_ACCEPT, SET_COOKIE};
use http::{Response, StatusCode, Version, response};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::passthrough::Carried;
use tradewind_telemetry::request_record;

use crate::exchange::body::response::{Ahead, ProxyBody, ResponseBody};
use crate::exchange::body::tunnel::{TargetWatch, Tunnel};
use crate::exchange::upgrade::UpgradeRequest;
use crate::exchange::{Exchange, error_page};
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::messages::returned_urls;
use crate::forward::target_path::TargetPath;
use crate::forward::{affected_clients, grpc_retry, retry};
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;
use crate::transport::fields::headers::Framing;
use crate::upstream::pool::Lease;

/// Builds the client's response from the target's. The returned body holds the request's recorder.
pub(crate) fn for_client(
    attempt: &mut TargetAttempt<'_>,
    response: TargetResponse,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let TargetResponse { head, lease, at } = response;
    if head.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(attempt, head, lease, at, exchange);
    }

    // Validate the head, and record it for the target.
    let Some(framing) = headers::framing(head.status(), head.headers(), *head.body()) else {
        attempt.reject_response();
        return Err(RequestFailure::BadResponse);
    };
    attempt.respond(exchange, &head, at);

    let (mut parts, presence) = head.into_parts();
    if exchange.upgrade.is_stream() && parts.status.is_success() {
        // Do not forward a 2xx from a target that has ignored the Upgrade, because the client would
        // take its stream for a tunnel. The target is not blamed, as it may do so (RFC 9110,
        // section 7.8).
        return Err(RequestFailure::BadResponse);
    }

    // Drop what concerns only the hop to the target: its HTTP version (RFC 9112, section 2.3) and
    // its hop-by-hop fields.
    parts.version = Version::HTTP_11;
    let named = headers::named_by_connection(&parts.headers, presence);
    headers::for_client(&mut parts.headers, presence, &named, framing);
    if let TargetPath::Relayed = attempt.path {
        // The sending node adapts the response, because it knows the client's original request.
        let body = streamed(attempt, named, lease, None, exchange);
        return Ok(Response::from_parts(parts, body));
    }

    grpc_retry::state_attempts(exchange, &mut parts.headers);
    if affected_clients::replaces_session(exchange, presence) {
        parts.headers.remove(SET_COOKIE);
    }

    // Map URLs and apply error pages, except for a cache fetch. The cache stores what the target
    // has sent, and calls `adapt` for each client.
    if !exchange.is_fetch {
        let target = &attempt.target().endpoint.address;
        returned_urls::map(parts.status, &mut parts.headers, presence, target, exchange);

        // An unfinished upload still needs the response's connection, so the response is replaced
        // only after a complete upload.
        if attempt.progress.is_complete()
            && let Some(page) =
                error_page::replace_targets(exchange, parts.status, &mut parts.headers)
        {
            retry::discard(lease);
            exchange.recorder.ends(request_record::RecordedOutcome::Forwarded);
            return Ok(Response::from_parts(parts, page));
        }
    }

    // Stream the body, with buffering if the rule asks for it.
    let ahead = attempt.route.payload.policy.buffering.response.map(|bytes| {
        let buffers = attempt.worker.buffers_of(attempt.route).clone();
        Ahead { bytes, buffers }
    });
    let body = streamed(attempt, named, lease, ahead, exchange);
    Ok(Response::from_parts(parts, body))
}

/// Adapts a cached response from `target` for this client, by mapping its URLs and applying error
/// pages. Returns whether the body was replaced.
pub(crate) fn adapt(
    exchange: &Exchange,
    target: &TargetAddress,
    response: &mut Response<ProxyBody>,
) -> bool {
    let status = response.status();
    let headers = response.headers_mut();
    let presence = HeaderPresence::of(headers);
    returned_urls::map(status, headers, presence, target, exchange);

    let Some(page) = error_page::replace_targets(exchange, status, headers) else { return false };
    exchange.recorder.ends(request_record::RecordedOutcome::Forwarded);
    *response.body_mut() = page;
    true
}

/// Builds the body that streams from the target. `ahead` limits how much of it is buffered.
fn streamed(
    attempt: &mut TargetAttempt<'_>,
    named: Vec<HeaderName>,
    lease: Lease,
    ahead: Option<Ahead>,
    exchange: &Exchange,
) -> ProxyBody {
    let open = attempt.open_body(exchange);
    let timeouts = timeouts(attempt, exchange);
    let progress = attempt.progress.clone();
    let recorder = exchange.recorder.clone();
    let body = ResponseBody::new(timeouts, named, lease, open, recorder, progress, ahead);
    ProxyBody::Streamed(Box::new(body))
}

fn timeouts(attempt: &TargetAttempt<'_>, exchange: &Exchange) -> BodyTimeouts {
    BodyTimeouts { idle: attempt.route.payload.policy.timeouts.idle, until: exchange.deadline }
}

/// Turns a 101 response into a tunnel. Fails unless the client has asked for that protocol.
fn switch_protocols(
    attempt: &mut TargetAttempt<'_>,
    head: Response<HeaderPresence>,
    mut lease: Lease,
    at: Moment,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let (mut parts, presence): (response::Parts, HeaderPresence) = head.into_parts();
    let agreed = exchange.upgrade.agreed(&exchange.parts.headers, &parts);

    // Take over the target's connection. The first call makes `into_stream` fail if the request
    // body is unfinished, because the target could not tell its rest from tunnel bytes.
    lease.send_in_background();
    let stream = lease.into_stream();
    let Some((chosen, target)) = agreed.zip(stream) else {
        attempt.reject_response();
        return Err(RequestFailure::BadResponse);
    };

    let is_relayed = matches!(attempt.path, TargetPath::Relayed);
    let carried = match attempt.route.payload.policy.carried() {
        // The sending node has already terminated TLS.
        Some(Carried::TerminatedTls) if is_relayed => Some(Carried::Tcp),
        carried => carried,
    };

    // Record how far the attempt has come.
    if carried == Some(Carried::Tls) && is_relayed {
        // The hello has yet to come through the tunnel.
        attempt.wait_for_node();
    } else if carried == Some(Carried::Tls) {
        // The tunnel decides the outcome by inspecting the target's answer to the hello.
        attempt.accept_head(at);
    } else {
        // Count a success now, because how a tunnel ends does not reflect its target's health.
        attempt.finish(RequestOutcome::Good, at);
    }

    let named = headers::named_by_connection(&parts.headers, presence);
    headers::for_client(&mut parts.headers, presence, &named, Framing::NONE);

    // Build the tunnel.
    let open = attempt.open_body(exchange);
    let mut tunnel =
        Tunnel::new(target, timeouts(attempt, exchange), open, exchange.recorder.clone());
    tunnel.carried = carried;
    tunnel.client = exchange.recorder.tunnel_client(exchange.client_address());
    tunnel.target_watch =
        TargetWatch::begin(&exchange.worker, attempt.route, attempt.index, is_relayed);

    // Confirm the upgrade: with a 200 over HTTP/2 or HTTP/3, and otherwise with the 101.
    if exchange.upgrade.is_stream() {
        parts.status = StatusCode::OK;
        parts.headers.remove(SEC_WEBSOCKET_ACCEPT);
        return Ok(Response::from_parts(parts, ProxyBody::Tunnel(Box::new(tunnel))));
    }

    UpgradeRequest::Connection(chosen).announce(|name, value| {
        parts.headers.insert(name, value);
    });
    exchange.client.tunnel.set(Some(Box::new(tunnel)));
    Ok(Response::from_parts(parts, ProxyBody::empty()))
}
