//! The results of authentication that all traffic threads remember.

use super::identity::Identity;
use super::password::checker::PasswordChecker;
use super::results::{Digest, Results};

#[derive(Debug)]
pub struct AuthState {
    pub(super) passwords: PasswordChecker,
    /// The approvals of auth services. They have their own cache, because they are far more
    /// numerous than passwords and must not evict them.
    pub(super) approvals: Results<Identity>,
    /// The random key of the digests, which keeps credentials from being recovered from the cache.
    secret: [u8; 32],
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState {
            passwords: PasswordChecker::default(),
            approvals: Results::default(),
            secret: rand::random(),
        }
    }
}

impl AuthState {
    pub(super) fn digest(&self) -> Digest {
        Digest::new(&self.secret)
    }
}
