//! The sticky cookie: read before a target is chosen, and set for the target that responded.
//!
//! It is set after the cache, so that no stored response has it.

use http::Response;
use http::header::{HeaderValue, SET_COOKIE};
use tradewind_platform::telemetry::request_record::StickyResult;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::phases::auth::make_private;

/// Finds the target that the request's cookie names, if the rule has a sticky cookie.
pub(crate) fn read_cookie(exchange: &mut Exchange) {
    let Some(route) = &exchange.route else { return };
    if route.payload.upstreams.sticky().is_some() {
        exchange.sticky =
            route.payload.visit(&exchange.parts.headers, exchange.recorder.begun_at());
    }
}

/// Sets the cookie in a target's response, unless the visitor has it already.
pub(crate) fn set_cookie(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    let Some(route) = &exchange.route else { return };
    let Some(sticky) = route.payload.upstreams.sticky() else { return };
    let Some(target) = exchange.recorder.responding_target() else { return };
    let visit = exchange.sticky;
    let result = if visit.target == Some(target) {
        StickyResult::Kept
    } else if visit.has_cookie {
        StickyResult::Moved
    } else {
        StickyResult::New
    };
    exchange.recorder.sticky(result);
    let clock = exchange.worker.clock;
    let is_old = |max_age| visit.needs_renewal(max_age, clock.wall());
    if result == StickyResult::Kept && !sticky.settings.max_age.is_some_and(is_old) {
        return;
    }
    let is_https = exchange.scheme() == "https";
    let cookie = sticky.values.load().set_cookie(&sticky.settings, target, is_https, clock.wall());
    // The name and the path were validated with the rule.
    let Ok(cookie) = HeaderValue::try_from(cookie) else { return };
    response.headers_mut().append(SET_COOKIE, cookie);
    // A cache in front of this node would otherwise bind all visitors to one target.
    make_private(response.headers_mut());
}
