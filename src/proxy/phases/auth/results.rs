//! A cache of authentication results with limited lifetimes. Its keys are keyed digests, from which
//! no password or cookie can be recovered.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::sharded::{SHARDS, Sharded};

/// The memory of one cache, in bytes.
const MAX_BYTES: usize = 16 << 20;
const SHARD_BYTES: usize = MAX_BYTES / SHARDS;

/// A cache for one kind of authentication result. Each entry has an expiry time.
#[derive(Debug, Default)]
pub(super) struct AuthCache<T>(Sharded<Shard<T>>);

#[derive(Debug, Default)]
struct Shard<T> {
    results: HashMap<AuthCacheKey, (Moment, T)>,
    // Invariant: the sum of `entry_bytes` over `results`, and at most `SHARD_BYTES`.
    bytes: usize,
}

/// A result that an `AuthCache` can hold.
pub(super) trait AuthResult: Clone {
    /// The memory that the result has allocated.
    fn heap_bytes(&self) -> usize;
}

/// A digest of everything that a result depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct AuthCacheKey([u8; 32]);

/// Computes a cache key incrementally. Different sequences of parts produce different keys.
#[derive(Clone)]
pub(super) struct KeyDigest(blake3::Hasher);

impl<T: AuthResult> AuthCache<T> {
    /// The result under this key, unless it has expired.
    pub(super) fn get(&self, key: &AuthCacheKey, now: Moment) -> Option<T> {
        let shard = self.0.lock(key.0[0]);
        shard.results.get(key).filter(|(until, _)| *until > now).map(|(_, result)| result.clone())
    }

    /// Extends the lifetime of a result. Returns `false` if it is missing or has expired.
    pub(super) fn renew(&self, key: &AuthCacheKey, now: Moment, lifetime: Duration) -> bool {
        let mut shard = self.0.lock(key.0[0]);
        let Some((until, _)) = shard.results.get_mut(key).filter(|(until, _)| *until > now) else {
            return false;
        };

        *until = now + lifetime;
        true
    }

    /// Stores a result, unless it would take more than a quarter of its shard.
    pub(super) fn insert(&self, key: AuthCacheKey, result: T, now: Moment, lifetime: Duration) {
        let mut shard = self.0.lock(key.0[0]);
        if let Some((_, replaced)) = shard.results.remove(&key) {
            shard.bytes -= entry_bytes(&replaced);
        }

        let bytes = entry_bytes(&result);
        if bytes > SHARD_BYTES / 4 {
            return;
        }

        if shard.bytes + bytes > SHARD_BYTES {
            shard.sweep(now);
            // Make room in a shard that is still nearly full, or the next insertions would soon scan
            // it again.
            if shard.bytes > SHARD_BYTES / 4 * 3 {
                shard.evict_largest(SHARD_BYTES / 2);
            }
        }

        shard.bytes += bytes;
        shard.results.insert(key, (now + lifetime, result));
    }

    /// Frees the results that have expired.
    pub(super) fn sweep(&self, now: Moment) {
        for mut shard in self.0.each() {
            shard.sweep(now);
        }
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.0.each().map(|shard| shard.bytes).sum()
    }
}

impl<T: AuthResult> Shard<T> {
    fn sweep(&mut self, now: Moment) {
        for (_, (_, expired)) in self.results.extract_if(|_, (until, _)| *until <= now) {
            self.bytes -= entry_bytes(&expired);
        }
        self.results.shrink_to_fit();
    }

    /// Shrinks the shard to `max_bytes`. Starting with the largest results keeps a rule with large
    /// approvals from displacing those of other rules.
    fn evict_largest(&mut self, max_bytes: usize) {
        let mut sizes = Vec::from_iter(
            self.results.iter().map(|(key, (_, result))| (entry_bytes(result), *key)),
        );
        sizes.sort_unstable_by_key(|(bytes, _)| *bytes);

        while self.bytes > max_bytes
            && let Some((bytes, key)) = sizes.pop()
        {
            self.results.remove(&key);
            self.bytes -= bytes;
        }
        self.results.shrink_to_fit();
    }
}

/// The outcome of a password check, for which only the presence of the key matters.
impl AuthResult for () {
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// The memory of a stored result. Its slot counts three times, because a hash table that has just
/// grown is less than half full.
fn entry_bytes<T: AuthResult>(result: &T) -> usize {
    3 * size_of::<(AuthCacheKey, (Moment, T))>() + result.heap_bytes()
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

    /// A result of this size.
    impl AuthResult for usize {
        fn heap_bytes(&self) -> usize {
            *self
        }
    }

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
    fn flood_of_large_results_keeps_small_ones() {
        let results = AuthCache::default();
        for number in 0..4_000 {
            let bytes: usize = if number < 1_000 { 500 } else { 12_000 };
            results.insert(key(&number), bytes, Moment::START, MINUTE);
        }

        assert!((0..1_000).all(|number| results.get(&key(&number), Moment::START).is_some()));
        assert!(results.bytes() <= MAX_BYTES);
    }

    #[test]
    fn cached_auth_result_expires() {
        let results = AuthCache::default();
        results.insert(key(&1), 7_usize, Moment::START, MINUTE);
        assert_eq!(results.get(&key(&1), Moment::START + MINUTE / 2), Some(7));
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
        let (results, size) = (AuthCache::default(), 1_000_usize);
        let later = Moment::START + MINUTE;
        results.insert(key(&"lasting"), size, Moment::START, MINUTE * 5);
        let mut same_shard =
            (0..).map(|number| key(&number)).filter(|it| it.0[0] == key(&"lasting").0[0]);
        for key in same_shard.by_ref().take(SHARD_BYTES / entry_bytes(&size) - 1) {
            results.insert(key, size, Moment::START, MINUTE);
        }

        results.insert(same_shard.next().unwrap(), size, later, MINUTE);

        assert_eq!(results.get(&key(&"lasting"), later), Some(size));
        assert_eq!(results.bytes(), 2 * entry_bytes(&size));
    }

    #[test]
    fn auth_cache_is_limited_by_bytes() {
        let (results, size) = (AuthCache::default(), 8_000_usize);

        for number in 0..8_000 {
            results.insert(key(&number), size, Moment::START, MINUTE);
            assert!(results.get(&key(&number), Moment::START).is_some());
        }

        let count: usize = results.0.each().map(|shard| shard.results.len()).sum();
        assert!(count * size <= MAX_BYTES, "{count}");
        assert_eq!(results.bytes(), count * entry_bytes(&size));
    }

    #[test]
    fn oversized_result_is_not_stored_and_removes_its_predecessor() {
        let results = AuthCache::default();
        let largest = SHARD_BYTES / 4 - entry_bytes(&0_usize);
        results.insert(key(&1), largest, Moment::START, MINUTE);
        assert_eq!(results.get(&key(&1), Moment::START), Some(largest));

        results.insert(key(&1), largest + 1, Moment::START, MINUTE);

        assert_eq!(results.get(&key(&1), Moment::START), None);
        assert_eq!(results.bytes(), 0);
    }
}
