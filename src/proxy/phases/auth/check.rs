//! Authenticates the client where the rule asks for it: before a target is contacted, and before an
//! upload is read.

use http::Response;
use http::header::WWW_AUTHENTICATE;

use super::state::AuthState;
use super::{basic, forward, jwt};
use crate::filters::AuthMethod;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::reply::Reply;

/// Ends the request unless every authentication method of its rule and its sites succeeds.
pub(crate) async fn authenticate(state: &AuthState, exchange: &mut Exchange) -> Result<(), Reply> {
    if exchange.filters().is_none_or(|filters| filters.auth.is_empty()) {
        return Ok(());
    }
    // Boxed, because most rules have no authentication.
    Box::pin(run_methods(state, exchange)).await
}

async fn run_methods(state: &AuthState, exchange: &mut Exchange) -> Result<(), Reply> {
    // The methods change the exchange, so they cannot be borrowed from it.
    let Some(route) = exchange.route.clone() else { return Ok(()) };
    let input = exchange.input.clone();
    for method in route.payload.policy.filters.auth.applying(&input) {
        match method {
            AuthMethod::Basic(settings) => basic::check(state, settings, exchange).await?,
            AuthMethod::Token(settings) => jwt::check(state, settings, exchange)?,
            AuthMethod::Forward(settings) => forward::check(state, settings, exchange).await?,
        }
    }
    Ok(())
}

/// Says in a 401 how the client can authenticate. This follows the filters, so none can remove it.
pub(crate) fn add_challenge(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    if let Some(challenge) = &exchange.challenge {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge.clone());
    }
}
