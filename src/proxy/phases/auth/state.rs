//! The results of authentication that all traffic threads remember.

use super::identity::Identity;
use super::password::checker::PasswordChecker;
use super::results::{Digest, Results};

/// The state of authentication at a node.
#[derive(Debug)]
pub struct AuthState {
    pub(super) passwords: PasswordChecker,
    /// The approvals of auth services. They are far more, and must not displace the passwords.
    pub(super) approvals: Results<Identity>,
    /// A random key: what is remembered of a password cannot be found out.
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
    /// Begins the key of a remembered result.
    pub(super) fn digest(&self) -> Digest {
        Digest::new(&self.secret)
    }
}
