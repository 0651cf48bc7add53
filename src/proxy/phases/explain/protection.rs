//! Explains the phases that protect a rule: access rules, rate limits and authentication.

use http::StatusCode;
use http::header::{AUTHORIZATION, HeaderValue, LOCATION};
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::documents::explanation::StepResult;
use tradewind_rules::filters::{
    ActiveLimit, Allowance, AuthMethod, FilterSource, LimitClient, ReceivedRequest, TokenLocation,
    access_reason,
};

use super::explanation::{ExplainedStep, Flow, RequestVerdict, Trace};
use super::routed::{ExplainingNode, RoutedRequest};
use super::targets;
use crate::exchange::reply::LocalReply;
use crate::phases::auth::preview::{PendingVerification, preview};
use crate::phases::{access, rate_limit};
use crate::transport::failure::RequestFailure;

/// The verdict's action when authentication refuses a request.
const AUTHENTICATION: &str = "authentication";

/// Explains what a rule with `passthrough` or `tcp` does with a connection.
pub(super) fn check_passthrough(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let policy = &request.route.payload.policy;
    let Some(carried) = policy.carried() else { return Ok(()) };

    let step = |text: String| ExplainedStep::new(carried.filter(), Some(request.route), text);
    if let Some((site, filter)) = policy.closed_by(request.asked) {
        let text = format!(
            "closes the connection, because the {filter} of site `{site}` requires an HTTP request"
        );
        return Err(step(text)
            .refuses("access", RequestFailure::Closed)
            .with_next("tradewind check"));
    }

    let text = match carried {
        Carried::Tls => "passes the whole TLS connection through without inspecting its requests",
        Carried::Tcp => "forwards every connection on the port, regardless of protocol",
        Carried::TerminatedTls => "terminates TLS and forwards the whole connection",
    };
    trace.steps.push(step(text.to_owned()));
    Ok(())
}

/// Explains the `access` and `redirect` filters, and the preflights of `cors`.
pub(super) fn check_access(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let headers = request.received_headers();
    let filler = request.filler(&headers);
    for filter in request.filters().answer.sourced(&request.input) {
        let source = filter.source;
        // `cors` is listed with the response steps, unless it answers a preflight.
        let is_cors = request.described(source).phase == "cors";
        if is_cors && !filter.applies || !request.applies(&filter, trace) {
            continue;
        }

        let reason = access_reason(request.filter(source), request.asked);
        match access::reply_of(filter.does, request.prefix, &filler, &request.parts.method) {
            Some(reply) => return Err(verdict_of(request, source, &reply, reason)),
            None if is_cors => {}
            None => trace.steps.push(match reason {
                Some(reason) => request.step(source, format!("allows the request: {reason}")),
                None => request.step(source, "does not redirect, because the URL would not change"),
            }),
        }
    }

    Ok(())
}

fn verdict_of(
    request: &RoutedRequest<'_>,
    source: FilterSource,
    reply: &LocalReply,
    reason: Option<String>,
) -> Box<RequestVerdict> {
    let step = |text: String| request.step(source, text);
    match (reply, reason) {
        (LocalReply::Failure(RequestFailure::Closed), Some(reason)) => {
            step(format!("closes the connection: {reason}"))
                .refuses("close", RequestFailure::Closed)
        }
        (LocalReply::Failure(failure), Some(reason)) => {
            step(format!("refuses the request: {reason}")).refuses("access", *failure)
        }
        (LocalReply::Failure(failure), None) => {
            step(failure.detail().into()).refuses("access", *failure)
        }
        (LocalReply::Response(response), _) if response.headers().contains_key(LOCATION) => {
            step("redirects to".into()).redirects(response)
        }
        (LocalReply::Response(response), _) => step("responds to the preflight request".into())
            .responds("preflight", response.status()),
    }
}

/// Explains the `rateLimit` filters. A node also reports whether the client has currently reached a
/// limit.
pub(super) fn check_limits(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let address = request.asked.client.map(|address| address.to_canonical().to_string());
    let client = HeaderValue::from_bytes(address.unwrap_or_default().as_bytes());
    let received = ReceivedRequest {
        parts: request.parts,
        client: &client.unwrap_or(HeaderValue::from_static("")),
        scheme: request.url.scheme,
        input: &request.input,
        template_headers: &request.received_headers(),
    };

    for filter in request.filters().limits.sourced(&request.input) {
        if filter.does.needs_identity() || !request.applies(&filter, trace) {
            continue;
        }

        let limit = filter.does;
        let rate = request.described(filter.source).text;
        let client = limit.client(&received, None);
        let Some(failure) = request.node.and_then(|node| reached(limit, &client, node)) else {
            let text = format!("counts towards a rate limit of {rate}");
            trace.steps.push(request.step(filter.source, text));
            continue;
        };

        // The limit is reached, so refuse the request unless this is a dry run.
        let mut text = format!("the client has reached the rate limit of {rate}");
        if let RequestFailure::Limited(quota) = failure {
            text.push_str(&format!(" and must wait {} s", quota.wait));
        }
        let step = request.step(filter.source, text);
        if !limit.is_dry_run {
            return Err(step.refuses("rateLimit", failure));
        }
        trace.steps.push(step);
    }

    Ok(())
}

/// The failure of the client's next request, if the client has reached the limit at this node.
fn reached(
    limit: &ActiveLimit,
    client: &LimitClient,
    node: ExplainingNode<'_>,
) -> Option<RequestFailure> {
    match limit.allowance {
        Allowance::Rate(rate) => {
            let wait = node.limiter.wait_of((limit, rate), client, &node.clock)?;
            Some(RequestFailure::Limited(rate_limit::quota(rate, wait)))
        }
        Allowance::InFlight(most) => {
            (node.limiter.open_count(limit, client) >= most).then_some(RequestFailure::ClientFull)
        }
    }
}

/// Lists the `rateLimit` filters with `key.identity`. Whether they are reached is unknown, because
/// `explain` verifies no credentials.
pub(super) fn describe_identity_limits(request: &RoutedRequest<'_>, trace: &mut Trace) {
    for filter in request.filters().limits.sourced(&request.input) {
        if filter.does.needs_identity() && request.applies(&filter, trace) {
            let rate = request.described(filter.source).text;
            let step =
                request.step(filter.source, format!("counts towards a rate limit of {rate}"));
            trace.steps.push(step.with_result(StepResult::Depends));
        }
    }
}

/// Explains the authentication methods, as far as that is possible without verifying credentials.
pub(super) fn authenticate(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let forged = request.parts.headers.keys().filter(|name| request.filters().reserves(name));
    for name in forged {
        trace.notes.push(format!(
            "the client's header {name} is removed, because authentication sets it on this host"
        ));
    }

    let methods = &request.filters().auth;
    for filter in methods.sourced(&request.input) {
        if !request.applies(&filter, trace) {
            continue;
        }

        // Run the method up to the point at which it would verify credentials.
        let method = filter.does;
        let sources = &request.route.payload.policy.auth_sources;
        let lacks_source = request.node.is_some() && sources.lacks_source_of(method);
        let step = |text: String| request.step(filter.source, text);
        let pending =
            preview(method, request.route, &request.parts.headers, request.routes, lacks_source);

        // Describe the remaining verification, and the assumption that it succeeds.
        let (text, assumption) = match pending.map_err(|why| refusal(method, why, step))? {
            PendingVerification::Certificate if matches!(method, AuthMethod::Certificate(it) if it.is_optional) => {
                (
                    "verifies the client certificate, if one is presented".into(),
                    "the client presents a valid certificate or no certificate".into(),
                )
            }
            PendingVerification::Certificate if request.url.scheme == "http" => {
                let step = step(
                    "requires a client certificate, which is not possible over plain HTTP".into(),
                );
                let verdict = step.refuses(AUTHENTICATION, RequestFailure::CertificateRefused);
                return Err(verdict.with_next("run `explain` with an https:// URL instead"));
            }
            PendingVerification::Certificate => (
                "requires a client certificate, which `explain` does not verify".into(),
                "the client has a valid certificate".into(),
            ),
            PendingVerification::Password if lacks_source => (
                "this node cannot read the password file, so only users listed in the rule can \
                 authenticate"
                    .into(),
                "the password is correct".into(),
            ),
            PendingVerification::Password => (
                "requires a valid password, which `explain` does not verify".into(),
                "the password is correct".into(),
            ),
            PendingVerification::Token => (
                "requires a valid token, which `explain` does not verify".into(),
                "the token is valid".into(),
            ),
            PendingVerification::Approval(service) => {
                let id = &service.id;
                let known = request.node.map(|node| targets::targets(service, node.clock.now()));
                if known.is_some_and(|known| !targets::is_any_available(&known)) {
                    let text = format!("auth service `{id}` has no available target");
                    return Err(unavailable(step(text)));
                }

                let text =
                    format!("calls the auth service `{id}` and returns any denial to the client");
                (text, format!("the auth service `{id}` allows the request"))
            }
        };

        trace.steps.push(step(text).with_result(StepResult::Depends));
        trace.assume(assumption);
    }

    Ok(())
}

fn refusal(
    method: &AuthMethod,
    why: AuthFailure,
    step: impl Fn(String) -> ExplainedStep,
) -> Box<RequestVerdict> {
    let (text, example) = match (method, why) {
        (AuthMethod::Basic(basic), AuthFailure::UsersUnavailable) => {
            let file = basic.file.as_deref().unwrap_or_default();
            return unavailable(step(format!("this node cannot read the password file `{file}`")));
        }
        (AuthMethod::Token(_), AuthFailure::KeysUnavailable) => {
            return unavailable(step("this node has no keys for the token's issuer".into()));
        }
        (AuthMethod::Forward(forward), _) => {
            let text = format!("the auth service `{}` does not refer to a rule with targets", forward.rule);
            return unavailable(step(text));
        }
        (AuthMethod::Basic(_), AuthFailure::NoCredentials) => {
            ("needs a password".to_owned(), ANY_PASSWORD.to_owned())
        }
        (AuthMethod::Basic(_) | AuthMethod::Certificate(_), _) => (
            "requires a password, but the `authorization` header does not contain Basic credentials"
                .to_owned(),
            ANY_PASSWORD.to_owned(),
        ),
        (AuthMethod::Token(token), _) => token_needed(&token.source),
    };

    let next = format!("to see the steps after authentication, add the header `{example}`");
    step(text)
        .refuses(AUTHENTICATION, RequestFailure::Denied(StatusCode::UNAUTHORIZED))
        .with_next(next)
}

/// An example header with well-formed Basic credentials (`x:x`).
const ANY_PASSWORD: &str = "authorization: Basic eDp4";

/// Returns a description of where the token is expected, and an example header that carries one.
fn token_needed(source: &TokenLocation) -> (String, String) {
    let header = source.header.as_ref().map(|name| format!("the header `{name}`"));
    let cookie = source.cookie.as_ref().map(|name| format!("the cookie `{name}`"));
    let locations: Vec<String> = header.into_iter().chain(cookie).collect();

    let example = match (&source.header, &source.cookie) {
        (None, Some(cookie)) => format!("cookie: {cookie}=x"),
        (header, _) => format!("{}: Bearer x", header.as_ref().unwrap_or(&AUTHORIZATION)),
    };
    (format!("needs a token (JWT) in {}", locations.join(" or ")), example)
}

fn unavailable(step: ExplainedStep) -> Box<RequestVerdict> {
    step.refuses(AUTHENTICATION, RequestFailure::AuthUnavailable).with_next("tradewind check")
}
