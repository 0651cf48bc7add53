//! Authentication with a JWT (RFC 6750).

use std::time::{SystemTime, UNIX_EPOCH};

use http::StatusCode;
use http::header::HeaderValue;
use serde_json::Value;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::{ActiveLimit, TokenAuth};
use tradewind_rules::identity_items::Items;

use super::identity::Identity;
use super::token_source;
use crate::exchange::Exchange;
use crate::jwt::claims;
use crate::jwt::key_set::key_id;
use crate::routes::auth_sources::RuleSources;
use crate::transport::failure::RequestFailure;

/// Verifies the token, and returns the headers for the claims that the rule copies. Their items go
/// into the exchange.
pub(super) async fn check(
    sources: &RuleSources,
    settings: &TokenAuth,
    exchange: &mut Exchange,
) -> Result<Identity, RequestFailure> {
    let claims = verify(sources, settings, exchange).await;
    let claims = claims.map_err(|reason| refuse(reason, exchange))?;

    let needs_items = exchange.filters().is_some_and(|filters| {
        filters.delegation.is_some() || filters.limits.all().any(ActiveLimit::needs_identity)
    });

    let mut identity = Identity::new();
    for (name, header) in &settings.copied {
        let Some(claim) = claims::find(&claims, name).filter(|it| !it.is_null()) else { continue };

        // The value of an earlier method takes precedence, for the items as for the header.
        let mut earlier = exchange.added_headers.iter();
        if earlier.any(|(set, _)| is_read_as(header.as_str(), set.as_str())) {
            continue;
        }

        if needs_items {
            exchange.copied_claims.push((header.clone(), Items::of_claim(name, claim)));
        }
        let text = claim.as_str().map_or_else(|| claim.to_string(), str::to_owned);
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
