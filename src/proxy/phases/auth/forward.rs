//! Forward authentication: an auth service decides about each request, in a sub-request.

use std::pin::pin;
use std::sync::Arc;

use http::header::{CACHE_CONTROL, HeaderValue, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Response, StatusCode};
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::replay_header::asks_for_replay;
use tradewind_rules::filters::{AuthMethod, ForwardAuth, SignInUrl};

use super::approval::ApprovalKeys;
use super::identity::Identity;
use super::service_cookies;
use super::service_request::ServiceRequest;
use super::state::AuthState;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::forward::attempts;
use crate::phases::delegation;
use crate::routes::active::{ActiveRoute, RouteTraffic};
use crate::routes::auth_sources::RuleSources;
use crate::routes::sites::Routes;
use crate::transport::bodies::unused_body;
use crate::transport::failure::RequestFailure;

/// Asks the auth service, unless its approval is remembered. If the service's status is not 2xx,
/// the client receives that response or a redirect to the sign-in page.
pub(super) async fn check(
    state: &AuthState,
    sources: &RuleSources,
    settings: &ForwardAuth,
    exchange: &mut Exchange,
) -> Result<Identity, LocalReply> {
    let from = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let service = service(&exchange.worker.routes.load(), from, settings).cloned();
    let service = service.ok_or_else(|| unavailable(exchange))?;

    // Reuse a remembered approval, or else ask the service.
    let request = ServiceRequest::about(exchange)?;
    let asked_at = exchange.worker.clock.now();
    let keys = ApprovalKeys::of(state, settings, &service, &request, exchange);
    if let Some(identity) = keys.as_ref().and_then(|keys| keys.find(state, asked_at)) {
        return Ok(identity);
    }

    let response = ask_service(sources, settings, service, request, exchange).await?;
    if !response.status().is_success() {
        return Err(refusal(settings, response, exchange).await);
    }

    // Remember the approval, with the headers that it adds for the target.
    let (head, body) = response.into_parts();
    let identity = copied_headers(settings, &head.headers);
    if let Some(keys) = keys {
        let key = keys.for_approval(settings, &head.headers);
        let now = exchange.worker.clock.now();
        state.approvals.insert(key, identity.clone(), now, settings.remembered);
    }

    // Keep the service's cookies for the response to this client.
    exchange.auth_cookies.extend(service_cookies::selected(settings, &head.headers));
    discard(body).await;
    Ok(identity)
}

/// The rule of the auth service, if it exists, has targets, and is open to this filter of `from`.
pub(super) fn service<'r>(
    routes: &'r Routes,
    from: &ActiveRoute,
    settings: &ForwardAuth,
) -> Option<&'r Arc<ActiveRoute>> {
    let route = routes.route(&settings.rule).filter(|route| !route.payload.upstreams.is_empty());
    // Exclude TCP rules. A target such as a database would interpret the lines of the request as
    // commands.
    let route = route.filter(|route| !route.payload.policy.is_tcp());

    let is_this =
        |it: &AuthMethod| matches!(it, AuthMethod::Forward(own) if std::ptr::eq(own, settings));
    let owner = || from.owner(|policy| policy.filters.auth.all().any(is_this));
    route.filter(|route| delegation::may_use(route, owner))
}

/// Sends the request to the auth service. If that fails, the client's request is refused.
async fn ask_service(
    sources: &RuleSources,
    settings: &ForwardAuth,
    service: Arc<ActiveRoute>,
    request: ServiceRequest,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, RequestFailure> {
    let service_path =
        settings.path.parse::<PathAndQuery>().map_err(|_| RequestFailure::Internal)?;

    // The wait counts towards the limits of the client's rule, and the shares of the service's rule.
    exchange.recorder.enter_limit()?;
    let mut subrequest = request.into_subrequest(exchange, service);
    subrequest.outgoing.uri = service_path.into();
    subrequest.outgoing.host = rewritten_host(&subrequest)?;

    let response = if let Err(failure) = subrequest.take_shares() {
        Err(failure)
    } else {
        let call = pin!(attempts::forward(&mut subrequest));
        match sources.service_watch(&settings.rule) {
            Some(watch) => watch.observe(exchange.worker.clock, call).await,
            None => call.await,
        }
    };
    exchange.recorder.leave_limit();

    let status = response.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, Response::status);
    subrequest.recorder.respond(status);
    let response = response.map_err(|failure| match failure {
        RequestFailure::ShareUsed(_) => failure,
        _ => unavailable(exchange),
    })?;

    // A replay instruction is neither an approval nor a refusal that the client may see.
    if exchange.replay_headers().is_some_and(|it| asks_for_replay(response.headers(), &it.response))
    {
        return Err(unavailable(exchange));
    }
    Ok(response)
}

/// Returns the `rewrite.host` of the auth service's rule.
///
/// A `hostTemplate` is ignored, because it would let the client choose the virtual host that
/// decides. A default page with the status 200 would then let every client in.
fn rewritten_host(subrequest: &Exchange) -> Result<Option<HeaderValue>, RequestFailure> {
    let rewrite = subrequest.filters().and_then(|it| it.rewrite.applying(&subrequest.input).next());
    let host = rewrite.and_then(|rewrite| rewrite.host.as_deref());
    host.map(str::as_bytes)
        .map(HeaderValue::from_bytes)
        .transpose()
        .map_err(|_| RequestFailure::Internal)
}

fn unavailable(exchange: &Exchange) -> RequestFailure {
    exchange.recorder.auth_failed(AuthFailure::ServiceUnavailable);
    RequestFailure::AuthUnavailable
}

/// Adapts the service's refusal to the client's request. The service has answered a GET, whereas
/// the client may have sent a HEAD or a gRPC call.
async fn refusal(
    settings: &ForwardAuth,
    response: Response<ProxyBody>,
    exchange: &mut Exchange,
) -> LocalReply {
    let reason = if response.status().is_server_error() {
        AuthFailure::ServiceUnavailable
    } else {
        AuthFailure::ServiceRefused
    };
    exchange.recorder.auth_failed(reason);

    // Give a gRPC caller a gRPC error, unless the service has sent one itself.
    let (head, body) = response.into_parts();
    if exchange.call.is_some() && !head.headers.contains_key("grpc-status") {
        discard(body).await;
        exchange.challenge = head.headers.get(WWW_AUTHENTICATE).cloned();
        return grpc_failure(head.status).into();
    }

    // Redirect an unauthenticated client to the sign-in page.
    if let Some(page) = &settings.sign_in
        && head.status == StatusCode::UNAUTHORIZED
        && exchange.call.is_none()
    {
        discard(body).await;
        return sign_in(page, &head.headers, exchange);
    }

    // Otherwise pass the service's response on.
    if exchange.parts.method == Method::HEAD {
        discard(body).await;
        return Response::from_parts(head, ProxyBody::empty()).into();
    }
    Response::from_parts(head, body).into()
}

/// Builds the redirect to the sign-in page. It keeps the cookies that the auth service has set in
/// its refusal, because they may end a session.
fn sign_in(page: &SignInUrl, refusal: &HeaderMap, exchange: &Exchange) -> LocalReply {
    let url = exchange.url();
    let uri = url.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let location = page.fill(exchange.parts.method.as_str(), url.scheme, url.authority.whole, uri);
    let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) else {
        return RequestFailure::Internal.into();
    };

    let mut response = Response::new(ProxyBody::empty());
    *response.status_mut() = StatusCode::FOUND;
    let headers = response.headers_mut();
    headers.insert(LOCATION, location);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.extend(refusal.get_all(SET_COOKIE).iter().map(|cookie| (SET_COOKIE, cookie.clone())));
    response.into()
}

/// Maps the status of a refusal to a failure for a gRPC caller, which can neither follow a redirect
/// nor show a page.
fn grpc_failure(status: StatusCode) -> RequestFailure {
    if status.is_redirection() {
        RequestFailure::Denied(StatusCode::UNAUTHORIZED)
    } else if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        RequestFailure::AuthUnavailable
    } else {
        RequestFailure::Denied(status)
    }
}

/// The headers of the service's response that are forwarded to the target.
fn copied_headers(settings: &ForwardAuth, response: &HeaderMap) -> Identity {
    let mut identity = Identity::new();
    for name in &settings.copied {
        // The bytes are copied, because a cached clone would keep the connection's whole buffer in
        // memory.
        let values = response.get_all(name).iter();
        let copies = values.filter_map(|value| HeaderValue::from_bytes(value.as_bytes()).ok());
        identity.extend(copies.map(|value| (name.clone(), value)));
    }
    identity
}

/// Drains a body if it is short and arrives at once, so that its connection can be reused.
async fn discard(mut body: ProxyBody) {
    unused_body::discard(&mut body, &HeaderMap::new()).await;
}
