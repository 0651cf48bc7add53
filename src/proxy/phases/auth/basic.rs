//! Basic authentication (RFC 7617).

use http::header::{AUTHORIZATION, HeaderValue};

use super::identity::Identity;
use super::state::AuthState;
use crate::filters::BasicAuth;
use crate::filters::kinds::passwords;
use crate::proxy::exchange::Exchange;
use crate::proxy::transport::failure::Failure;

/// Checks the password, and returns the user's name if the rule has a header for it.
///
/// While the password file cannot be read, only the users in the rule itself can be checked.
pub(super) async fn check(
    state: &AuthState,
    settings: &BasicAuth,
    exchange: &mut Exchange,
) -> Result<Identity, Failure> {
    let file = settings.file.as_ref().and_then(|name| state.file(name));
    let lacks_file = settings.file.is_some() && file.is_none();
    if lacks_file && settings.users.is_empty() {
        return Err(Failure::AuthUnavailable);
    }
    let challenge = || format!("Basic realm=\"{}\", charset=\"UTF-8\"", settings.realm);
    let sent = exchange.parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
    let Some((name, password)) = sent.and_then(passwords::credentials) else {
        return Err(exchange.unauthorized(&challenge()));
    };
    let listed = file.as_deref().map_or(&[][..], Vec::as_slice);
    let user = settings.users.iter().chain(listed).find(|user| user.name == name);
    let checked = state.check_password(user, &name, password, exchange.worker.clock.now());
    if checked.await.map_err(|_| Failure::Overloaded)? {
        let header = settings.user_header.clone().zip(HeaderValue::from_str(&name).ok());
        return Ok(header.into_iter().collect());
    }
    if lacks_file {
        return Err(Failure::AuthUnavailable);
    }
    Err(exchange.unauthorized(&challenge()))
}
