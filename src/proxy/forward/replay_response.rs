//! Recognises a response that asks for a replay, whatever its status.
//!
//! Such a response is neither an error nor a latency sample, and no client may get it. It is replaced
//! by a stand-in that has only the instruction, on which `phases/replay.rs` acts. The stand-in passes
//! through the cache, so it is an unstorable redirect.

use http::header::{CACHE_CONTROL, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use tradewind_balancer::plan::PlanScope;
use tradewind_rules::filters::replay_header::{asks_for_replay, instructions};

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::context::SendContext;
use crate::forward::retry;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers;

/// A target's request for a replay, as found in its response.
pub(super) struct ReplayResponse {
    /// The name of the header that holds the instruction.
    name: HeaderName,
}

impl ReplayResponse {
    /// Returns `Some` if a target asks for a replay.
    #[inline]
    pub(super) fn of(
        response: &TargetResponse,
        context: SendContext<'_>,
    ) -> Option<ReplayResponse> {
        let name = replay_header(context)?;
        asks_for_replay(response.head.headers(), &name).then_some(ReplayResponse { name })
    }

    /// Ends the attempt whose `response` asks for a replay, and returns the stand-in.
    ///
    /// # Errors
    /// Fails for a mirrored request and a request to an auth service, which are not replayed.
    pub(super) fn stand_in(
        self,
        response: TargetResponse,
        exchange: &Exchange,
        attempt: &mut TargetAttempt<'_>,
    ) -> Result<Response<ProxyBody>, RequestFailure> {
        let TargetResponse { head, mut lease, at } = response;
        attempt.decline(at);
        lease.assume_unread_body();
        if attempt.progress.is_complete() && !head.status().is_informational() {
            retry::discard(lease);
        }
        if exchange.is_subrequest {
            return Err(RequestFailure::BadResponse);
        }

        let mut stand_in = Response::new(ProxyBody::empty());
        *stand_in.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        let headers = stand_in.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));

        // The JSON form goes into the header too, so that any sending node refuses it.
        let name = self.name;
        headers.extend(instructions(head.headers(), &name).map(|it| (name.clone(), it.clone())));
        Ok(stand_in)
    }
}

/// The name of the header that asks for a replay. A relay may not know the filter, so the sending
/// node tells it.
#[inline]
fn replay_header(context: SendContext<'_>) -> Option<HeaderName> {
    if context.scope == PlanScope::Target {
        let name = context.exchange.parts.headers.get(relay_headers::REPLAY)?;
        return HeaderName::from_bytes(name.as_bytes()).ok();
    }
    Some(context.attempt.route.payload.policy.replay_headers()?.response.clone())
}
