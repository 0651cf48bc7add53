//! Authenticates the client if the rule requires it. This happens before a target is contacted and
//! before an upload is read.

use http::Response;
use http::header::{AUTHORIZATION, HeaderMap, WWW_AUTHENTICATE};
use tradewind_rules::filters::AuthMethod;

use super::state::AuthState;
use super::{
    basic, certificate, certificate_watch, forward, identity, jwt, service_cookies, shared_caches,
    token_source,
};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::phases::refusal;

/// Ends the request unless every authentication method of its rule and its sites succeeds.
pub(crate) async fn authenticate(
    state: &AuthState,
    exchange: &mut Exchange,
) -> Result<(), LocalReply> {
    if exchange.client.chain().is_some() {
        certificate_watch::register(exchange);
    }

    if exchange.filters().is_none_or(|it| it.auth.is_empty() && it.headers_of_host.is_empty()) {
        return Ok(());
    }
    // Box the future, so that it does not enlarge the futures of the many requests without
    // authentication.
    Box::pin(run_methods(state, exchange)).await
}

async fn run_methods(state: &AuthState, exchange: &mut Exchange) -> Result<(), LocalReply> {
    // Clone the rule and the input, because the checks below borrow the exchange mutably.
    let Some(route) = exchange.route.clone() else { return Ok(()) };
    let input = exchange.input.clone();
    let filters = &route.payload.policy.filters;
    let sources = &route.payload.policy.auth_sources;

    // Remove the identity headers that the client has sent, even if no method applies.
    identity::remove_from_client(filters, &mut exchange.parts.headers);
    let methods: Vec<&AuthMethod> = filters.auth.applying(&input).collect();
    if methods.is_empty() {
        identity::remove_tokens(filters, &mut exchange.parts.headers);
        return Ok(());
    }

    // Run each method, and collect the identity headers for the target.
    keep_first_authorization(&mut exchange.parts.headers);
    for method in &methods {
        let found = match method {
            AuthMethod::Certificate(settings) => {
                certificate::check(settings, exchange).map_err(LocalReply::from)
            }
            AuthMethod::Basic(settings) => {
                basic::check(state, sources, settings, exchange).await.map_err(LocalReply::from)
            }
            AuthMethod::Token(settings) => {
                jwt::check(state, sources, settings, exchange).await.map_err(LocalReply::from)
            }
            AuthMethod::Forward(settings) => {
                forward::check(state, sources, settings, exchange).await
            }
        };

        let found =
            found.inspect_err(|reply| refusal::record_authentication(exchange, method, reply))?;
        // The most specific filter comes first, so its values take precedence.
        identity::merge(&mut exchange.added_headers, found);
    }

    // Remove the credentials that the target must not receive. This comes last, because any method
    // may need to read them.
    identity::remove_tokens(filters, &mut exchange.parts.headers);
    for method in &methods {
        if let AuthMethod::Token(settings) = method {
            token_source::remove_unverified(&settings.source, &mut exchange.parts.headers);
        }
    }

    if withholds_authorization(&methods) {
        exchange.parts.headers.remove(AUTHORIZATION);
    }
    Ok(())
}

/// Removes all `Authorization` headers but the first. Only the first is checked, whereas a target
/// might use the last.
fn keep_first_authorization(headers: &mut HeaderMap) {
    if let Some(first) = headers.get(AUTHORIZATION).cloned() {
        headers.insert(AUTHORIZATION, first);
    }
}

/// Whether the client's `Authorization` is withheld from the target. It is withheld if an
/// authentication method replaces it, or if it holds a password that no `basicAuth` forwards.
fn withholds_authorization(methods: &[&AuthMethod]) -> bool {
    let mut is_password = false;
    let mut is_forwarded = false;
    for method in methods {
        if method.headers().any(|name| *name == AUTHORIZATION) {
            return true;
        }
        if let AuthMethod::Basic(settings) = method {
            is_password = true;
            is_forwarded |= settings.forwards;
        }
    }

    is_password && !is_forwarded
}

/// Adds `WWW-Authenticate` after a refusal, adds the cookies of auth services, and marks a
/// user-specific response as private. This runs after the filters, so that no filter can undo it.
pub(crate) fn add_response_headers(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    if let Some(challenge) = &exchange.challenge {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge.clone());
    }
    if !exchange.auth_cookies.is_empty() {
        service_cookies::add(&exchange.auth_cookies, response.headers_mut());
    }

    let identity = &exchange.added_headers;
    if !identity.is_empty() && shared_caches::varies_by(identity, response.headers())
        || needs_credentials(exchange) && shared_caches::is_unmarked(response)
    {
        shared_caches::make_private(response.headers_mut());
    }
}

/// Whether an authentication method that can make the response specific to one client applies.
#[inline]
fn needs_credentials(exchange: &Exchange) -> bool {
    let Some(filters) = exchange.filters() else { return false };
    !filters.auth.is_empty()
        && filters.auth.applying(&exchange.input).any(AuthMethod::is_credential)
}
