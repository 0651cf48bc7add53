//! Invalidates this node's entries after a successful unsafe request (RFC 9111, section 4.4).

use http::header::{CONTENT_LOCATION, LOCATION};
use http::{Response, Uri};

use super::key;
use super::store::CacheStore;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::{Exchange, url};

/// Invalidates the request's URL, and the URLs in `Location` and `Content-Location` if they have
/// the same host.
pub(super) fn apply(store: &CacheStore, exchange: &Exchange, response: &Response<ProxyBody>) {
    if exchange.parts.method.is_safe() || response.status().as_u16() >= 400 {
        return;
    }
    let Some(filters) = exchange.filters() else { return };

    let host = exchange.url().authority.host;
    let invalidate = |uri: &Uri| {
        let Ok(path) = url::normal_path(uri.path()) else { return };
        // Any cache filter may have stored the URL, even if its `when` does not match this request.
        for settings in filters.cache.all().filter(|settings| !settings.off) {
            store.invalidate(&host, &path, key::kept_query(settings, uri).as_deref());
        }
    };

    invalidate(&exchange.parts.uri);
    for name in [LOCATION, CONTENT_LOCATION] {
        let uri = response.headers().get(name).and_then(|it| Uri::try_from(it.as_bytes()).ok());
        let is_own = |uri: &Uri| uri.host().is_none_or(|named| named.eq_ignore_ascii_case(&host));
        if let Some(uri) = uri.filter(is_own) {
            invalidate(&uri);
        }
    }
}
