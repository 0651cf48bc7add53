//! The response of a target as the client sees it: checked, without the fields of the other hop,
//! its body still on the way, or a tunnel where both sides agreed on one.

use std::rc::Rc;

use http::header::{HeaderName, SEC_WEBSOCKET_ACCEPT};
use http::{Response, StatusCode, Version, response};

use crate::model::moment::Moment;
use crate::proxy::exchange::body::response::{Ahead, OpenBody, ProxyBody, ResponseBody};
use crate::proxy::exchange::body::tunnel::Tunnel;
use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::error_page::ErrorPages;
use crate::proxy::exchange::grpc;
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::exchange::upgrade::UpgradeRequest;
use crate::proxy::forward::attempt::{TargetAttempt, TargetResponse};
use crate::proxy::forward::retry;
use crate::proxy::forward::returned_urls;
use crate::proxy::forward::way::Way;
use crate::proxy::transport::body::BodyTimeouts;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::headers::{self, Framing};
use crate::proxy::upstream::pool::Lease;
use crate::routing::outcome::Outcome;
use crate::telemetry::request_record;

/// Turns the response of a target into the one for the client. The recorder goes with its body.
pub(crate) fn for_client(
    mut attempt: TargetAttempt<'_>,
    response: TargetResponse,
    context: &RequestContext<'_>,
    recorder: &Rc<RequestRecorder>,
) -> Result<Response<ProxyBody>, Failure> {
    let TargetResponse { head, lease, at } = response;
    if head.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(attempt, head, lease, at, context, recorder);
    }
    let Some(framing) = headers::framing(head.status(), head.headers(), *head.body()) else {
        attempt.fail(Failure::BadResponse);
        return Err(Failure::BadResponse);
    };
    attempt.respond(context, &head, at);
    let (mut parts, presence) = head.into_parts();
    if context.upgrade.is_stream() && parts.status.is_success() {
        // A success would open the stream as a tunnel. The target need not support WebSocket (RFC
        // 9110, section 7.8), so this is no failure of its own.
        return Err(Failure::BadResponse);
    }
    // The hop to the client has its own version (RFC 9112, section 2.3).
    parts.version = Version::HTTP_11;
    let named = headers::named_by_connection(&parts.headers, presence);
    headers::for_client(&mut parts.headers, presence, &named, framing);
    if let Way::Relayed = attempt.way {
        // The other node knows what its client has asked for, and what the rule changes.
        let body = streamed(&attempt, named, (lease, None), context, recorder);
        return Ok(Response::from_parts(parts, body));
    }
    returned_urls::map(&mut parts.headers, presence, &attempt, context);
    let pages = ErrorPages {
        stage: &attempt.route.payload.policy.filters.errors,
        input: context.input,
        request: context.parts,
        request_id: context.request_id,
    };
    // The rest of an upload belongs to the connection that the response came over.
    if attempt.progress.is_complete()
        && let Some(page) = pages.replace_targets(parts.status, &mut parts.headers)
    {
        retry::discard(lease);
        recorder.ends(request_record::Outcome::Forwarded);
        return Ok(Response::from_parts(parts, page));
    }
    let ahead = attempt.route.payload.policy.buffering.response.map(|bytes| {
        let buffers = attempt.worker.shedding.buffers.clone();
        Ahead { bytes, buffers }
    });
    let body = streamed(&attempt, named, (lease, ahead), context, recorder);
    Ok(Response::from_parts(parts, body))
}

/// The body of a response as the target sends it, and how much of it is read ahead.
fn streamed(
    attempt: &TargetAttempt<'_>,
    named: Vec<HeaderName>,
    (lease, ahead): (Lease, Option<Ahead>),
    context: &RequestContext<'_>,
    recorder: &Rc<RequestRecorder>,
) -> ProxyBody {
    let open = OpenBody::begin(attempt.target());
    let (timeouts, progress) = (timeouts(attempt, context), attempt.progress.clone());
    let recorder = recorder.clone();
    let body = ResponseBody::new(timeouts, named, lease, open, recorder, progress, ahead);
    ProxyBody::Streamed(Box::new(body))
}

/// How a response counts for the target that it came from.
pub(crate) fn outcome(context: &RequestContext<'_>, head: &Response<HeaderPresence>) -> Outcome {
    let (status, headers) = (head.status(), head.headers());
    let call_failed = || grpc::is_call(context.parts) && grpc::is_failure(headers);
    if status.is_server_error() || call_failed() {
        Outcome::ServerFailure { retry_after: headers::retry_after(status, headers) }
    } else {
        Outcome::Success
    }
}

fn timeouts(attempt: &TargetAttempt<'_>, context: &RequestContext<'_>) -> BodyTimeouts {
    BodyTimeouts { idle: attempt.route.payload.policy.timeouts.idle, until: context.deadline }
}

/// The target speaks another protocol from here on, which is valid only where the client asked for
/// it.
fn switch_protocols(
    mut attempt: TargetAttempt<'_>,
    head: Response<HeaderPresence>,
    mut lease: Lease,
    at: Moment,
    context: &RequestContext<'_>,
    recorder: &Rc<RequestRecorder>,
) -> Result<Response<ProxyBody>, Failure> {
    let (mut parts, presence): (response::Parts, HeaderPresence) = head.into_parts();
    let agreed = context.upgrade.agreed(&context.parts.headers, &parts);
    // While the request body is not sent to its end, the target could not tell it from the bytes of
    // the tunnel: after this call such a connection cannot become a stream.
    lease.send_in_background();
    let (Some(chosen), Some(target)) = (agreed, lease.into_stream()) else {
        attempt.fail(Failure::BadResponse);
        return Err(Failure::BadResponse);
    };
    attempt.finish(Outcome::Success, at);
    let named = headers::named_by_connection(&parts.headers, presence);
    headers::for_client(&mut parts.headers, presence, &named, Framing::NONE);
    let open = OpenBody::begin(attempt.target());
    let tunnel = Tunnel::new(target, timeouts(&attempt, context), open, recorder.clone());
    if context.upgrade.is_stream() {
        parts.status = StatusCode::OK;
        parts.headers.remove(SEC_WEBSOCKET_ACCEPT);
        return Ok(Response::from_parts(parts, ProxyBody::Tunnel(Box::new(tunnel))));
    }
    UpgradeRequest::Connection(chosen).announce(|name, value| {
        parts.headers.insert(name, value);
    });
    context.client.tunnel.replace(Some(tunnel));
    Ok(Response::from_parts(parts, ProxyBody::empty()))
}
