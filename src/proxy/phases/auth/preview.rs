//! Runs the part of an authentication method that precedes the verification of credentials, for
//! `explain`.
//!
//! Invariant: no password or token is verified, and no auth service is asked. Otherwise anyone with
//! read access to the cluster could try passwords through `explain`, bypassing access rules and
//! rate limits.

use std::sync::Arc;

use http::HeaderMap;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::AuthMethod;

use super::{basic, forward, identity, token_source};
use crate::routes::active::ActiveRoute;
use crate::routes::sites::Routes;

/// The verification that remains when a method does not refuse a request at once.
pub(crate) enum PendingVerification<'r> {
    Certificate,
    Password,
    Token,
    /// The decision of the auth service with this rule.
    Approval(&'r Arc<ActiveRoute>),
}

/// Runs `method`, one of those of `route`, up to the point at which it verifies credentials.
/// `lacks_source` means that its password file or its keys could not be loaded.
pub(crate) fn preview<'r>(
    method: &AuthMethod,
    route: &ActiveRoute,
    headers: &HeaderMap,
    routes: &'r Routes,
    lacks_source: bool,
) -> Result<PendingVerification<'r>, AuthFailure> {
    let mut headers = headers.clone();
    identity::remove_from_client(&route.payload.policy.filters, &mut headers);

    match method {
        AuthMethod::Certificate(_) => Ok(PendingVerification::Certificate),
        AuthMethod::Basic(settings) => basic::credentials(settings, lacks_source, &headers)
            .map(|_| PendingVerification::Password),
        AuthMethod::Token(_) if lacks_source => Err(AuthFailure::KeysUnavailable),
        AuthMethod::Token(settings) => {
            let token = token_source::find(&settings.source, &headers);
            token.map(|_| PendingVerification::Token).ok_or(AuthFailure::NoCredentials)
        }
        AuthMethod::Forward(settings) => {
            let service = forward::service(routes, route, settings);
            service.map(PendingVerification::Approval).ok_or(AuthFailure::ServiceUnavailable)
        }
    }
}
