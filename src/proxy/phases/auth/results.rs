//! A cache of authentication results with limited lifetimes. Its keys are keyed digests, from which
//! no password or cookie can be recovered.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::sharded::{SHARDS, Sharded};

/// The maximum number of results in one cache.
const MAX_RESULTS: usize = 16_384;
const SHARD_RESULTS: usize = MAX_RESULTS / SHARDS;

/// A cache for one kind of authentication result. Each entry has an expiry time.
#[derive(Debug, Default)]
pub(super) struct AuthCache<T>(Sharded<HashMap<AuthCacheKey, (Moment, T)>>);

/// A digest of everything that a result depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct AuthCacheKey([u8; 32]);

/// Computes a cache key incrementally. Different sequences of parts produce different keys.
#[derive(Clone)]
pub(super) struct KeyDigest(blake3::Hasher);

impl<T: Clone> AuthCache<T> {
    /// The result under this key, unless it has expired.
    pub(super) fn get(&self, key: &AuthCacheKey, now: Moment) -> Option<T> {
        let results = self.0.lock(key.0[0]);
        results.get(key).filter(|(until, _)| *until > now).map(|(_, result)| result.clone())
    }

    /// Extends the lifetime of a result. Returns `false` if it is missing or has expired.
    pub(super) fn renew(&self, key: &AuthCacheKey, now: Moment, lifetime: Duration) -> bool {
        let mut results = self.0.lock(key.0[0]);
        let Some((until, _)) = results.get_mut(key).filter(|(until, _)| *until > now) else {
            return false;
        };

        *until = now + lifetime;
        true
    }

    pub(super) fn insert(&self, key: AuthCacheKey, result: T, now: Moment, lifetime: Duration) {
        let mut results = self.0.lock(key.0[0]);
        if results.len() >= SHARD_RESULTS {
            results.retain(|_, (until, _)| *until > now);
            // Clear a shard that is still nearly full, or the next insertions would soon scan it
            // again.
            if results.len() > SHARD_RESULTS / 4 * 3 {
                results.clear();
            }
        }

        results.insert(key, (now + lifetime, result));
    }
}

impl KeyDigest {
    /// Starts an empty digest. `secret` must be known only to this process.
    pub(super) fn new(secret: &[u8; 32]) -> KeyDigest {
        KeyDigest(blake3::Hasher::new_keyed(secret))
    }

    /// Adds a value. Adjacent values cannot run together, because `Hash` writes the lengths of
    /// lists and the ends of strings.
    pub(super) fn add(&mut self, value: &(impl Hash + ?Sized)) {
        value.hash(&mut HasherAdapter(&mut self.0));
    }

    pub(super) fn finish(&self) -> AuthCacheKey {
        AuthCacheKey(*self.0.finalize().as_bytes())
    }
}

/// Adapts a BLAKE3 hasher to the standard `Hasher` trait.
struct HasherAdapter<'h>(&'h mut blake3::Hasher);

impl Hasher for HasherAdapter<'_> {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = *self.0.finalize().as_bytes();
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn key(value: &impl Hash) -> AuthCacheKey {
        let mut digest = KeyDigest::new(&[7; 32]);
        digest.add(value);
        digest.finish()
    }

    #[test]
    fn auth_cache_key_preserves_field_boundaries() {
        assert_eq!(key(&("ab", "c")), key(&("ab", "c")));
        assert_ne!(key(&("ab", "c")), key(&("a", "bc")));
        assert_ne!(key(&(&b"ab"[..], &b"c"[..])), key(&(&b"a"[..], &b"bc"[..])));
    }

    #[test]
    fn cached_auth_result_expires() {
        let results = AuthCache::default();
        results.insert(key(&1), true, Moment::START, MINUTE);
        assert_eq!(results.get(&key(&1), Moment::START + MINUTE / 2), Some(true));
        assert_eq!(results.get(&key(&1), Moment::START + MINUTE), None);
        assert_eq!(results.get(&key(&2), Moment::START), None);
    }

    #[test]
    fn cached_auth_result_can_be_renewed_until_expiry() {
        let results = AuthCache::default();
        results.insert(key(&1), (), Moment::START, MINUTE);
        assert!(results.renew(&key(&1), Moment::START + MINUTE / 2, MINUTE));
        assert!(results.renew(&key(&1), Moment::START + MINUTE, MINUTE));
        assert!(!results.renew(&key(&1), Moment::START + MINUTE * 2, MINUTE));
    }

    #[test]
    fn full_auth_cache_evicts_expired_results_first() {
        let results = AuthCache::default();
        let later = Moment::START + MINUTE;
        results.insert(key(&"lasting"), true, Moment::START, MINUTE * 5);
        let mut same_shard =
            (0..).map(|number| key(&number)).filter(|it| it.0[0] == key(&"lasting").0[0]);
        for key in same_shard.by_ref().take(SHARD_RESULTS - 1) {
            results.insert(key, true, Moment::START, MINUTE);
        }
        results.insert(same_shard.next().unwrap(), true, later, MINUTE);
        assert_eq!(results.get(&key(&"lasting"), later), Some(true));
        for number in 0..MAX_RESULTS * 2 {
            results.insert(key(&number), true, later, MINUTE);
        }
        assert!(results.0.each().map(|shard| shard.len()).sum::<usize>() <= MAX_RESULTS);
    }
}
