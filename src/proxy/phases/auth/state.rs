//! The results of authentication that all traffic threads remember.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tradewind_platform::ticks;
use tradewind_telemetry::clock::Clock;

use super::identity::Identity;
use super::password::checker::PasswordChecker;
use super::results::{AuthCache, KeyDigest};

/// How often expired results are freed. They are unusable at once, so a sweep only frees memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct AuthState {
    pub(super) passwords: PasswordChecker,
    /// The approvals of auth services. They have their own cache, because they are far more
    /// numerous than passwords and must not evict them.
    pub(super) approvals: AuthCache<Identity>,
    /// The claims of valid JWTs, by key set and token.
    pub(super) tokens: AuthCache<Arc<Value>>,
    /// The random key of the digests, which keeps credentials from being recovered from the cache.
    secret: [u8; 32],
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState {
            passwords: PasswordChecker::default(),
            approvals: AuthCache::default(),
            tokens: AuthCache::default(),
            secret: rand::random(),
        }
    }
}

impl AuthState {
    /// Frees expired results periodically, until the sender of `last_served` is dropped.
    pub async fn run_upkeep(self: Arc<Self>, clock: Clock, mut last_served: watch::Receiver<()>) {
        loop {
            tokio::select! {
                () = ticks::sleep(SWEEP_INTERVAL) => {}
                _ = last_served.changed() => return,
            }

            self.approvals.sweep(clock.now());
            self.tokens.sweep(clock.now());
            self.passwords.sweep(clock.now());
        }
    }

    pub(super) fn digest(&self) -> KeyDigest {
        KeyDigest::new(&self.secret)
    }
}

#[cfg(test)]
mod tests {
    use http::header::{AUTHORIZATION, HeaderValue};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn approval_is_freed_after_expiry_without_requests() {
        let (state, clock) = (Arc::<AuthState>::default(), Clock::new());
        let (served, last_served) = watch::channel(());
        let task = tokio::spawn(state.clone().run_upkeep(clock, last_served));
        let identity = vec![(AUTHORIZATION, HeaderValue::from_bytes(&[b'x'; 4_000]).unwrap())];
        let mut digest = state.digest();
        let lasting = digest.finish();
        state.approvals.insert(lasting, identity.clone(), clock.now(), Duration::from_mins(5));
        let lasting_bytes = state.approvals.bytes();
        digest.add("expired");
        state.approvals.insert(digest.finish(), identity, clock.now(), Duration::ZERO);
        assert!(state.approvals.bytes() > lasting_bytes + 4_000);

        tokio::time::sleep(2 * SWEEP_INTERVAL).await;

        assert_eq!(state.approvals.bytes(), lasting_bytes);
        assert!(state.approvals.get(&lasting, clock.now()).is_some());
        drop(served);
        task.await.unwrap();
    }
}
