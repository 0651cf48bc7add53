//! Authentication with a JWT as bearer token (RFC 6750). `key_set` verifies the token.

use std::time::{SystemTime, UNIX_EPOCH};

use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};

use super::identity::Identity;
use super::state::AuthState;
use crate::filters::TokenAuth;
use crate::proxy::exchange::Exchange;
use crate::proxy::transport::failure::Failure;

/// Verifies the token, and returns the claims that the rule copies.
pub(super) fn check(
    state: &AuthState,
    settings: &TokenAuth,
    exchange: &mut Exchange,
) -> Result<Identity, Failure> {
    let keys = state.keys().get(&settings.keys).cloned().ok_or(Failure::AuthUnavailable)?;
    let Some(token) = bearer_token(&exchange.parts.headers) else {
        return Err(exchange.unauthorized("Bearer"));
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let Some(claims) = keys.claims(token, settings, now) else {
        return Err(exchange.unauthorized("Bearer error=\"invalid_token\""));
    };
    let mut identity = Identity::new();
    for (claim, header) in &settings.copied {
        let text = match &claims[claim.as_str()] {
            serde_json::Value::Null => continue,
            serde_json::Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        if let Ok(value) = HeaderValue::from_str(&text) {
            identity.push((header.clone(), value));
        }
    }
    Ok(identity)
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
