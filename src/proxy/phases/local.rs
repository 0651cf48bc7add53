//! Responses that this node makes without a target.

use http::header::ALLOW;
use http::{Method, Response, request};
use rand::RngExt;
use tradewind_model::rule::Action;
use tradewind_rules::filters::vary_by_templates;
use tradewind_telemetry::request_record::RecordedOutcome;

use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::exchange::{Exchange, reply};
use crate::phases::url_template::Filler;
use crate::phases::{ready, redirect};
use crate::routes::active::RouteTraffic;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::max_forwards;

/// Answers an OPTIONS request that may not be forwarded any further (RFC 9110, section 7.6.2).
pub(crate) fn answer_last_hop(exchange: &Exchange) -> Result<(), LocalReply> {
    if is_last_hop(&exchange.parts) {
        let mut response = Response::new(ProxyBody::empty());
        response.headers_mut().insert(ALLOW, reply::ALLOWED);
        return Err(response.into());
    }
    Ok(())
}

/// Whether this is an OPTIONS request with `Max-Forwards: 0`.
pub(super) fn is_last_hop(parts: &request::Parts) -> bool {
    parts.method == Method::OPTIONS && max_forwards(&parts.headers) == Some(0)
}

/// Answers for a rule that redirects, has a fixed response or reports readiness.
pub(crate) fn answer_without_targets(exchange: &Exchange) -> Result<(), LocalReply> {
    let Some(route) = &exchange.route else { return Ok(()) };
    if route.forwards() {
        return Ok(());
    }

    Err(match &route.rule.action {
        Action::Redirect(rule) => {
            let url = exchange.url();
            let asked = exchange.match_input(&url);
            let input = &exchange.input;
            let filler = Filler { url: &url, asked: &asked, input, headers: exchange };
            let filled = filler.redirect(rule)?;
            let method = &exchange.parts.method;
            let mut response = redirect::respond(&filled, exchange.prefix, &url, method);

            let parts = rule.templates.iter().flat_map(|templates| templates.parts());
            vary_by_templates(response.headers_mut(), parts);
            response.into()
        }
        Action::Respond(respond) | Action::Maintenance(respond) => reply::fixed(respond).into(),
        Action::Ready(_) => ready::respond(exchange, route).into(),
        // These actions should not occur here: a rule that forwards has targets, pools or cells,
        // `route` has refused a site, and drains and pools match nothing.
        Action::Forward(_) | Action::Site | Action::Drain(_) | Action::Pool(_) => {
            RequestFailure::NoTarget.into()
        }
    })
}

/// Fails a random share of the requests, as configured by the `abort` filter.
#[inline]
pub(crate) fn abort(exchange: &Exchange) -> Result<(), RequestFailure> {
    match exchange.filters().and_then(|it| it.abort.applying(&exchange.input).next()) {
        Some(share) if exchange.worker.rng.borrow_mut().random_bool(*share) => {
            Err(RequestFailure::Aborted)
        }
        _ => Ok(()),
    }
}

/// Turns the reply of a phase into the result of the request.
pub(crate) fn deliver(
    exchange: &Exchange,
    reply: LocalReply,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let response = match reply {
        LocalReply::Response(response) => *response,
        LocalReply::Failure(failure) => return Err(failure),
    };

    // Do not answer an extended CONNECT with 2xx. The client would take that to mean that its
    // tunnel is open (RFC 8441, section 5).
    if exchange.upgrade.is_stream() && response.status().is_success() {
        return Err(RequestFailure::MethodRefused);
    }

    exchange.recorder.ends(RecordedOutcome::Local);
    Ok(response)
}
