//! Authentication with a JWT (RFC 6750).

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::StatusCode;
use http::header::HeaderValue;
use serde_json::Value;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::{ActiveLimit, TokenAuth};
use tradewind_rules::identity_items::Items;

use super::identity::Identity;
use super::results::AuthResult;
use super::state::AuthState;
use super::token_source;
use crate::exchange::Exchange;
use crate::jwt::claims;
use crate::jwt::key_set::{KeySet, key_id};
use crate::routes::auth_sources::RuleSources;
use crate::transport::failure::RequestFailure;

/// How long a verified token is remembered. This only frees memory, because its claims are checked
/// on every request.
const TOKEN_LIFETIME: Duration = Duration::from_mins(5);

/// Verifies the token, and returns the headers for the claims that the rule copies. Their items go
/// into the exchange.
pub(super) async fn check(
    state: &AuthState,
    sources: &RuleSources,
    settings: &TokenAuth,
    exchange: &mut Exchange,
) -> Result<Identity, RequestFailure> {
    let claims = verify(state, sources, settings, exchange).await;
    let claims = claims.map_err(|reason| refuse(reason, exchange))?;

    let needs_items = exchange.filters().is_some_and(|filters| {
        filters.delegation.is_some()
            || !filters.tenant.is_empty()
            || filters.limits.all().any(ActiveLimit::needs_identity)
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
///
/// A client repeats its token for minutes, so its signature is verified only once for each key set.
async fn verify(
    state: &AuthState,
    sources: &RuleSources,
    settings: &TokenAuth,
    exchange: &Exchange,
) -> Result<Arc<Value>, AuthFailure> {
    let keys = sources.keys(&settings.keys, None).await.ok_or(AuthFailure::KeysUnavailable)?;
    let token = token_source::find(&settings.source, &exchange.parts.headers);
    let token = token.ok_or(AuthFailure::NoCredentials)?;

    let clock = exchange.worker.clock;
    let cache_key = |keys: &KeySet| {
        let mut digest = state.digest();
        digest.add(&(&keys.hash, token));
        digest.finish()
    };
    let mut key = cache_key(&keys);
    if let Some(claims) = state.tokens.get(&key, clock.now()) {
        claims::check(&claims, settings, seconds_since_1970())?;
        return Ok(claims);
    }

    // The token may name a key that the issuer has just added.
    let text = String::from_utf8_lossy(token);
    let newest = sources.keys(&settings.keys, key_id(&text).as_deref()).await;
    let newest = newest.ok_or(AuthFailure::KeysUnavailable)?;
    if newest.hash != keys.hash {
        key = cache_key(&newest);
    }

    let claims = Arc::new(newest.claims(&text, settings, seconds_since_1970())?);
    state.tokens.insert(key, claims.clone(), clock.now(), TOKEN_LIFETIME);
    Ok(claims)
}

fn seconds_since_1970() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The claims of a verified token.
impl AuthResult for Arc<Value> {
    fn heap_bytes(&self) -> usize {
        size_of::<Value>() + heap_bytes(self)
    }
}

/// An upper bound of the memory that a JSON value has allocated.
fn heap_bytes(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.capacity(),
        Value::Array(items) => {
            items.capacity() * size_of::<Value>() + items.iter().map(heap_bytes).sum::<usize>()
        }
        Value::Object(fields) => {
            // A node of the map has room for eleven fields, and holds at least five unless it is the root.
            let nodes = fields.len().div_ceil(5) * 12 * size_of::<(String, Value)>();
            nodes + fields.iter().map(|(name, it)| name.capacity() + heap_bytes(it)).sum::<usize>()
        }
    }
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
