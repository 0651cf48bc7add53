//! Fetches the key set of an issuer, and reads from the response how long it is fresh.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AGE, CACHE_CONTROL, LOCATION, USER_AGENT};
use http::uri::Authority;
use http::{HeaderMap, Request, StatusCode, Uri};
use tokio::sync::Semaphore;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions, HttpError};
use tradewind_platform::http_client::dialer::{DialDestination, HttpDialer};
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_proxy::upstream::tls::TargetTls;

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_KEY_SET_BYTES: usize = 1 << 20;
/// The limit on concurrent requests to one server, which may have a key set for each of thousands
/// of tenants.
const MAX_FETCHES_PER_SERVER: usize = 32;
/// The `User-Agent` of a fetch. Web application firewalls refuse requests without one.
const AGENT: &str = concat!("tradewind/", env!("CARGO_PKG_VERSION"));

/// Creates the `KeyClient` for each URL.
pub(super) struct KeyClients {
    policy: Arc<AddressPolicy>,
    tls: Arc<TargetTls>,
    servers: HashMap<Option<Authority>, Weak<Semaphore>>,
}

/// Fetches the key set at one URL.
pub(super) struct KeyClient {
    url: String,
    policy: Arc<AddressPolicy>,
    tls: Arc<TargetTls>,
    /// Limits concurrent fetches. All URLs of one server share this semaphore.
    fetches: Arc<Semaphore>,
}

/// A successful response from an issuer.
pub(super) struct KeySetResponse {
    pub(super) body: Bytes,
    /// How long the response is fresh, if `Cache-Control` specifies it.
    pub(super) lifetime: Option<Duration>,
}

/// Why a key set could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
    /// A redirect to another origin. The location omits the query, because a sign-in page's query
    /// differs each time and may hold a secret.
    #[error("the server redirected to another origin: {0}")]
    Redirect(String),
    #[error("the server returned {0}")]
    Status(StatusCode),
}

impl KeyClients {
    pub(super) fn new(policy: Arc<AddressPolicy>, tls: Arc<TargetTls>) -> KeyClients {
        KeyClients { policy, tls, servers: HashMap::new() }
    }

    pub(super) fn for_url(&mut self, url: &str) -> Arc<KeyClient> {
        if self.servers.len() == self.servers.capacity() {
            self.servers.retain(|_, fetches| fetches.strong_count() > 0);
        }

        let server = url.parse::<Uri>().ok().and_then(|url| url.authority().cloned());
        let known = self.servers.entry(server).or_default();
        let fetches =
            known.upgrade().unwrap_or_else(|| Semaphore::new(MAX_FETCHES_PER_SERVER).into());
        *known = Arc::downgrade(&fetches);

        let policy = self.policy.clone();
        let tls = self.tls.clone();
        Arc::new(KeyClient { url: url.to_owned(), policy, tls, fetches })
    }
}

impl KeyClient {
    pub(super) async fn fetch(self: Arc<Self>) -> Result<KeySetResponse, FetchError> {
        let _turn = self.fetches.acquire().await;

        // Build a new client each time, because the files of `--target-ca` may have changed.
        let dialer = HttpDialer::with_tls(self.tls.issuer_config());
        let dialer =
            HttpDialer { destination: DialDestination::Filtered(self.policy.clone()), ..dialer };
        let options =
            HttpClientOptions { follows_redirects: true, ..HttpClientOptions::new(FETCH_TIMEOUT) };

        let request = Request::get(&self.url)
            .header(ACCEPT, "application/json, application/jwk-set+json")
            .header(USER_AGENT, AGENT)
            .body(Bytes::new())?;
        let response = HttpClient::new(dialer, options).fetch(request, MAX_KEY_SET_BYTES).await?;
        let (head, body) = response.into_parts();
        if head.status.is_success() {
            return Ok(KeySetResponse { body, lifetime: lifetime(&head.headers) });
        }

        let location = head.headers.get(LOCATION).and_then(|location| location.to_str().ok());
        match location.and_then(|location| location.split('?').next()) {
            Some(location) if head.status.is_redirection() => {
                Err(FetchError::Redirect(location.to_owned()))
            }
            _ => Err(FetchError::Status(head.status)),
        }
    }
}

/// The remaining freshness of a response (RFC 9111, section 4.2). The strictest directive applies.
/// `no-cache` and `max-age=0` are ignored: Keycloak and others send them with keys that last for months.
fn lifetime(headers: &HeaderMap) -> Option<Duration> {
    let seconds = |text: &str| text.trim().trim_matches('"').parse::<u64>().ok();
    let values = headers.get_all(CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    let max_age = |it: &str| seconds(it.trim().to_ascii_lowercase().strip_prefix("max-age=")?);
    let limits = values.flat_map(|value| value.split(',')).filter_map(max_age).filter(|it| *it > 0);

    let age = headers.get(AGE).and_then(|age| seconds(age.to_str().ok()?));
    Some(Duration::from_secs(limits.min()?.saturating_sub(age.unwrap_or(0))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_set_lifetime_is_max_age_minus_age() {
        for (directives, age, expected) in [
            ("public, max-age=19845, must-revalidate, no-transform", "45", Some(19_800)),
            ("Max-Age=\"60\"", "", Some(60)),
            ("max-age=60", "100", Some(0)),
            ("max-age=60, no-cache", "", Some(60)),
            ("no-cache", "", None),
            ("no-cache, no-store, max-age=0, must-revalidate", "", None),
            ("no-cache=\"set-cookie\", max-age=60", "", Some(60)),
            ("private, max-age=soon", "5", None),
        ] {
            let fields = [(CACHE_CONTROL, directives), (AGE, age)];
            let headers =
                HeaderMap::from_iter(fields.map(|(name, it)| (name, it.parse().unwrap())));
            assert_eq!(lifetime(&headers), expected.map(Duration::from_secs), "{directives}");
        }
    }
}
