//! The results of authentication that all traffic threads remember.

use super::identity::Identity;
use super::password::checker::PasswordChecker;
use super::results::{AuthCache, KeyDigest};

#[derive(Debug)]
pub struct AuthState {
    pub(super) passwords: PasswordChecker,
    /// The approvals of auth services. They have their own cache, because they are far more
    /// numerous than passwords and must not evict them.
    pub(super) approvals: AuthCache<Identity>,
    /// The random key of the digests, which keeps credentials from being recovered from the cache.
    secret: [u8; 32],
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState {
            passwords: PasswordChecker::default(),
            approvals: AuthCache::default(),
            secret: rand::random(),
        }
    }
}

impl AuthState {
    pub(super) fn digest(&self) -> KeyDigest {
        KeyDigest::new(&self.secret)
    }
}
