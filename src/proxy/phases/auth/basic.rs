//! Basic authentication (RFC 7617).

use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::BasicAuth;
use tradewind_rules::filters::kinds::passwords;

use super::identity::Identity;
use super::password::checker::UserList;
use super::state::AuthState;
use crate::exchange::Exchange;
use crate::routes::auth_sources::RuleSources;
use crate::transport::failure::RequestFailure;

/// Checks the password, and returns the user's name if the rule has a header for it.
pub(super) async fn check(
    state: &AuthState,
    sources: &RuleSources,
    settings: &BasicAuth,
    exchange: &mut Exchange,
) -> Result<Identity, RequestFailure> {
    let name = verify(state, sources, settings, exchange).await;
    let name = name.map_err(|reason| refuse(reason, settings, exchange))?;
    let header = settings.user_header.clone().zip(HeaderValue::from_bytes(name.as_bytes()).ok());
    Ok(header.into_iter().collect())
}

/// Verifies the password and returns the user's name. While the password file cannot be read, only
/// the users in the rule itself can be checked.
async fn verify(
    state: &AuthState,
    sources: &RuleSources,
    settings: &BasicAuth,
    exchange: &Exchange,
) -> Result<String, AuthFailure> {
    let in_file = match &settings.file {
        Some(name) => sources.users(name).await,
        None => None,
    };
    let lacks_file = settings.file.is_some() && in_file.is_none();

    let (name, password) = credentials(settings, lacks_file, &exchange.parts.headers)?;
    let users = UserList { in_rule: settings.users.clone(), in_file };
    match state.passwords.check(users, &name, password, exchange).await {
        Ok(()) => Ok(name),
        Err(AuthFailure::UnknownUser | AuthFailure::WrongPassword) if lacks_file => {
            Err(AuthFailure::UsersUnavailable)
        }
        Err(reason) => Err(reason),
    }
}

/// Extracts the user name and the password from `Authorization`.
pub(super) fn credentials(
    settings: &BasicAuth,
    lacks_file: bool,
    headers: &HeaderMap,
) -> Result<(String, String), AuthFailure> {
    if lacks_file && settings.users.is_empty() {
        return Err(AuthFailure::UsersUnavailable);
    }

    let sent = headers.get(AUTHORIZATION).ok_or(AuthFailure::NoCredentials)?;
    let (name, password) =
        passwords::credentials(sent.as_bytes()).ok_or(AuthFailure::MalformedCredentials)?;

    // Treat empty credentials as missing. Some clients send them before they prompt their user.
    if name.is_empty() && password.is_empty() {
        return Err(AuthFailure::NoCredentials);
    }
    Ok((name, password))
}

fn refuse(reason: AuthFailure, settings: &BasicAuth, exchange: &mut Exchange) -> RequestFailure {
    exchange.recorder.auth_failed(reason);
    match reason {
        AuthFailure::UsersUnavailable => RequestFailure::AuthUnavailable,
        AuthFailure::TooManyChecks => RequestFailure::Overloaded,
        _ => {
            exchange.unauthorized(&format!("Basic realm=\"{}\", charset=\"UTF-8\"", settings.realm))
        }
    }
}
