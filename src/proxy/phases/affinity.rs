//! The key by which a rule with a hash policy selects its target.

use http::header::HeaderValue;
use tradewind_model::hash;
use tradewind_model::rule::{Balance, HashKey};
use tradewind_rules::filters::cookie;

use crate::exchange::Exchange;

/// Sets the request's hash key, unless the rule has no hash policy or the request lacks the cookie
/// or header.
pub(crate) fn set_hash_key(exchange: &mut Exchange) {
    let Some(route) = &exchange.route else { return };
    let Balance::Hash(key) = &route.payload.policy.balance else { return };

    let headers = &exchange.parts.headers;
    exchange.hash_key = match key {
        HashKey::ClientIp => Some(hash::identity(exchange.client_text().as_bytes())),
        HashKey::Cookie(name) => cookie(headers, name).map(hash::identity),
        HashKey::Header(name) => {
            // Authentication has removed the client's values of the headers that it can set.
            let request = exchange.received();
            let mut values: Vec<&[u8]> = request.authenticated(name).collect();
            if values.is_empty() {
                values.extend(headers.get_all(name).iter().map(HeaderValue::as_bytes));
            }
            (!values.is_empty()).then(|| hash::identity(&values.join(&b", "[..])))
        }
    };
}
