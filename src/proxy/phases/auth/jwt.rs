//! Authentication with a JWT (RFC 6750).

use std::time::{SystemTime, UNIX_EPOCH};

use http::StatusCode;
use http::header::HeaderValue;
use serde_json::Value;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::TokenAuth;

use super::identity::Identity;
use super::token_source;
use crate::exchange::Exchange;
use crate::jwt::claims;
use crate::jwt::key_set::key_id;
use crate::routes::auth_sources::RuleSources;
use crate::transport::failure::RequestFailure;

/// Verifies the token, and returns the claims that the rule copies.
pub(super) async fn check(
    sources: &RuleSources,
    settings: &TokenAuth,
    exchange: &mut Exchange,
) -> Result<Identity, RequestFailure> {
    let claims = verify(sources, settings, exchange).await;
    let claims = claims.map_err(|reason| refuse(reason, exchange))?;

    let mut identity = Identity::new();
    for (claim, header) in &settings.copied {
        let text = match claims::find(&claims, claim) {
            None | Some(Value::Null) => continue,
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
            identity.push((header.clone(), value));
        }
    }

    Ok(identity)
}

/// Returns the claims of the request's token, if the rule accepts it.
async fn verify(
    sources: &RuleSources,
    settings: &TokenAuth,
    exchange: &Exchange,
) -> Result<Value, AuthFailure> {
    let token = token_source::find(&settings.source, &exchange.parts.headers);
    let token = token.map(String::from_utf8_lossy);

    let key_id = token.as_deref().and_then(key_id);
    let keys = sources.keys(&settings.keys, key_id.as_deref()).await;
    let keys = keys.ok_or(AuthFailure::KeysUnavailable)?;

    let token = token.ok_or(AuthFailure::NoCredentials)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    keys.claims(&token, settings, now)
}

/// Records a refusal, and chooses its status and challenge as in RFC 6750, section 3.1.
fn refuse(reason: AuthFailure, exchange: &mut Exchange) -> RequestFailure {
    exchange.recorder.auth_failed(reason);
    match reason {
        AuthFailure::KeysUnavailable => RequestFailure::AuthUnavailable,
        AuthFailure::NoCredentials => exchange.unauthorized("Bearer"),
        AuthFailure::InsufficientScope => {
            let challenge = HeaderValue::from_static("Bearer error=\"insufficient_scope\"");
            exchange.challenge = Some(challenge);
            RequestFailure::Denied(StatusCode::FORBIDDEN)
        }
        _ => exchange.unauthorized("Bearer error=\"invalid_token\""),
    }
}
