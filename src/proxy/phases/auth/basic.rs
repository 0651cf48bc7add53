//! Basic authentication (RFC 7617).

use http::header::{AUTHORIZATION, HeaderValue};

use super::state::AuthState;
use crate::filters::BasicAuth;
use crate::filters::kinds::passwords;
use crate::proxy::exchange::Exchange;
use crate::proxy::transport::failure::Failure;

/// Checks the password, and gives the target the user's name if the rule has a header for it.
pub(super) async fn check(
    state: &AuthState,
    settings: &BasicAuth,
    exchange: &mut Exchange,
) -> Result<(), Failure> {
    if let Some(header) = &settings.user_header {
        exchange.parts.headers.remove(header);
    }
    let challenge = || format!("Basic realm=\"{}\", charset=\"UTF-8\"", settings.realm);
    let sent = exchange.parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
    let Some((name, password)) = sent.and_then(passwords::credentials) else {
        return Err(exchange.unauthorized(&challenge()));
    };
    let user = HeaderValue::from_str(&name).ok();
    let checked = state.check_password(settings, (name, password), exchange.worker.clock.now());
    if !checked.await.map_err(|_| Failure::Overloaded)? {
        return Err(exchange.unauthorized(&challenge()));
    }
    if !settings.forwards {
        exchange.parts.headers.remove(AUTHORIZATION);
    }
    exchange.added_headers.extend(settings.user_header.clone().zip(user));
    Ok(())
}
