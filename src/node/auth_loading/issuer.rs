//! Refreshes the keys that a JWT issuer publishes at a URL.
//!
//! Keys stay in use until the issuer publishes other keys, even across long outages of the issuer
//! and restarts of the node. A key set without a usable key withdraws the previous keys.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::backoff::Backoff;
use tradewind_model::login::AuthFault;
use tradewind_proxy::jwt::key_set::{KeySet, KeySetError};
use tradewind_proxy::routes::source::Publisher;

use super::key_client::{FetchError, KeySetResponse};
use super::outcome::LoadOutcome;
use super::stored_keys::StoredCopy;

/// How long the first fetch may take before the keys stored on disk are used. Fresh keys are
/// preferred, because the issuer may have withdrawn a stored one.
pub(super) const STORED_KEYS_DELAY: Duration = Duration::from_secs(1);
/// The time between two fetches if the response has no `Cache-Control`.
const DEFAULT_REFRESH: Duration = Duration::from_mins(5);
/// The shortest refresh interval, which limits the load on the issuer.
const MIN_REFRESH: Duration = Duration::from_secs(10);
/// The longest refresh interval, which limits how long a withdrawn key is accepted.
const MAX_REFRESH: Duration = Duration::from_hours(1);
/// The pause after the first failed fetch. It doubles with each further failure.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// The longest pause between retries while the node has no keys.
const MAX_RETRY: Duration = Duration::from_secs(10);
/// The longest pause between retries while earlier keys are still in use.
const MAX_RETRY_WITH_KEYS: Duration = Duration::from_mins(1);

/// Publishes the keys that `fetch` returns, until no rule uses them.
pub(super) async fn follow<F: Future<Output = Result<KeySetResponse, FetchError>>>(
    url: String,
    fetch: impl Fn() -> F,
    stored: StoredCopy,
    mut publisher: Publisher<KeySet>,
) {
    let mut keys = stored.read().await.and_then(|body| KeySet::read(&body).ok()).map(Arc::new);
    let mut response = first_response(fetch(), keys.clone(), &publisher).await;
    let mut failures = 0;

    loop {
        // Publish the outcome of the last fetch, and choose the pause before the next one.
        let pause = match read(response) {
            Ok((fetched, read)) => {
                let outcome = match read {
                    Some(keys) => LoadOutcome::loaded(keys),
                    None => LoadOutcome::failed(AuthFault::NoKeys, KeySetError::NoUsableKey),
                };
                keys = outcome.content.clone();

                // The keys are stored before they are used, so that a restart finds them again.
                let storing = tokio::time::timeout(STORED_KEYS_DELAY, stored.write(fetched.body));
                let _ = storing.await;
                outcome.publish(&url, &publisher);

                failures = 0;
                let lifetime = fetched.lifetime.unwrap_or(DEFAULT_REFRESH);
                if keys.is_some() { lifetime.clamp(MIN_REFRESH, MAX_REFRESH) } else { MAX_RETRY }
            }
            Err(why) => {
                // Keep the earlier keys, report the fault, and back off.
                let (fault, longest) = match keys {
                    Some(_) => (AuthFault::StaleKeys, MAX_RETRY_WITH_KEYS),
                    None => (AuthFault::NoKeys, MAX_RETRY),
                };
                LoadOutcome { content: keys.clone(), fault: Some((fault, why)) }
                    .publish(&url, &publisher);

                let pause = Backoff::new(FIRST_RETRY, longest).pause(failures);
                failures = failures.saturating_add(1);
                pause
            }
        };

        // Jitter spreads the fetches of nodes that received the rule at the same moment.
        if !publisher.next_load(pause.mul_f64(rand::random_range(0.9..=1.0))).await {
            return;
        }
        response = fetch().await;
    }
}

/// Waits for the first response, and publishes the stored keys meanwhile if it is late.
async fn first_response<R>(
    fetching: impl Future<Output = R>,
    stored: Option<Arc<KeySet>>,
    publisher: &Publisher<KeySet>,
) -> R {
    let mut fetching = pin!(fetching);
    if let Ok(response) = tokio::time::timeout(STORED_KEYS_DELAY, &mut fetching).await {
        return response;
    }

    if stored.is_some() {
        publisher.publish(stored, None);
    }
    fetching.await
}

/// Parses a response as a key set. The keys are `None` if the set is valid but has no usable key.
fn read(
    response: Result<KeySetResponse, FetchError>,
) -> Result<(KeySetResponse, Option<KeySet>), String> {
    let fetched = response.map_err(|why| why.to_string())?;
    match KeySet::read(&fetched.body) {
        Ok(keys) => Ok((fetched, Some(keys))),
        Err(KeySetError::NoUsableKey) => Ok((fetched, None)),
        Err(why) => Err(why.to_string()),
    }
}
