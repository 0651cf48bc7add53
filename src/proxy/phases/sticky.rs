//! Reads the sticky cookie before target selection, and sets it for the target that responded.
//!
//! The cookie is set after the cache, so that no stored response contains it.

use std::sync::Arc;

use http::Response;
use http::header::{HeaderValue, SET_COOKIE};
use tradewind_balancer::sticky::ReplicaTag;
use tradewind_telemetry::request_record::StickyResult;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::phases::auth::make_private;

/// Finds the target that the request's cookie names, if the rule has a sticky cookie.
pub(crate) fn read_cookie(exchange: &mut Exchange) {
    let Some(route) = &exchange.route else { return };
    if route.payload.upstreams.sticky().is_some() {
        exchange.read_sticky_cookies(route, exchange.recorder.begun_at());
    }
}

/// Sets the cookie in a target's response, unless the client has it already.
pub(crate) fn set_cookie(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    let Some(route) = &exchange.route else { return };
    let Some(sticky) = route.payload.upstreams.sticky() else { return };
    let target = exchange.recorder.responding_target().filter(|_| !exchange.is_replayed());
    let Some(target) = target else { return };
    // Set no cookie if the response came through another route, in which the index `target` may
    // mean a different target. That can happen to a cache fetch that has waited. The next response
    // will bind the client.
    if exchange.recorder.route().is_some_and(|used| !Arc::ptr_eq(used, route)) {
        return;
    }

    let rule = &route.payload;
    let visit = exchange.sticky.get();
    let values = sticky.values.load();
    let clock = exchange.worker.clock;
    let named_tag = exchange.replica_tag.get();
    let bound = visit.target.and_then(|named| rule.bound_target(named, visit, named_tag));

    // Keep the client at its usual target if this one was only tried for a comparison, or has
    // returned a server error.
    let is_no_better = exchange.recorder.is_comparison.get() || response.status().is_server_error();
    if is_no_better && bound.is_some_and(|own| own != target && rule.keeps_client(own, clock.now()))
    {
        // Drop this target's cookies, which would replace the client's session.
        response.headers_mut().remove(SET_COOKIE);
        return exchange.recorder.sticky(StickyResult::Kept);
    }

    // Identify the responding replica, and record whether the client has moved.
    let is_same_name =
        visit.target.is_some_and(|at| rule.upstreams.replicas_of(at).contains(&target));
    let tag = match response.extensions().get().copied().unwrap_or_else(|| values.tag(target)) {
        ReplicaTag(0) if is_same_name => named_tag,
        tag => tag,
    };

    let result = if is_same_name && (named_tag == tag || named_tag == ReplicaTag(0)) {
        StickyResult::Kept
    } else if visit.has_cookie {
        StickyResult::Moved
    } else {
        StickyResult::New
    };
    exchange.recorder.sticky(result);

    // Set the cookie, unless the client's cookie is still correct and needs no renewal.
    let is_old = |max_age| visit.needs_renewal(max_age, clock.wall());
    if is_same_name && named_tag == tag && !sticky.settings.max_age.is_some_and(is_old) {
        return;
    }

    let is_https = exchange.scheme() == "https";
    let cookie = values.set_cookie(&sticky.settings, target, tag, is_https, clock.wall());
    // This cannot fail, because the cookie's name and path were validated with the rule.
    let Ok(cookie) = HeaderValue::from_bytes(cookie.as_bytes()) else { return };
    response.headers_mut().append(SET_COOKIE, cookie);

    // Keep the cookie out of shared caches, which would bind all clients to one target.
    make_private(response.headers_mut());
}
