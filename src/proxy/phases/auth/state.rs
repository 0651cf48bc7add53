//! What traffic threads need to authenticate clients, and the results that they remember.
//!
//! Files and keys are read elsewhere; no traffic thread waits for a disk or for another server here.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

use super::identity::Identity;
use super::results::{Digest, Results};
use crate::filters::AuthMethod;
use crate::filters::kinds::passwords;
use crate::model::login::{KeySource, User};
use crate::model::moment::Moment;
use crate::proxy::phases::auth::key_set::KeySet;
use crate::proxy::routes::sites::Routes;

/// The state of authentication at a node.
#[derive(Debug)]
pub(crate) struct AuthState {
    files: ArcSwap<HashMap<String, Arc<Vec<User>>>>,
    keys: ArcSwap<HashMap<KeySource, Arc<KeySet>>>,
    /// Whether passwords were right.
    passwords: Results<bool>,
    /// The approvals of auth services. They are far more, and must not displace the passwords.
    pub(super) approvals: Results<Identity>,
    /// A random key: what is remembered of a password cannot be found out.
    secret: [u8; 32],
    /// Passwords that are checked at a time.
    checks: Arc<Semaphore>,
}

/// The files and key sources that the active rules authenticate with.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AuthSources {
    pub(crate) files: BTreeSet<String>,
    pub(crate) keys: BTreeSet<KeySource>,
}

/// Too many passwords are checked already.
pub(crate) struct TooMany;

impl Default for AuthState {
    fn default() -> AuthState {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        AuthState {
            files: ArcSwap::default(),
            keys: ArcSwap::default(),
            passwords: Results::default(),
            approvals: Results::default(),
            secret: rand::random(),
            checks: Arc::new(Semaphore::new((processors / 2).max(1))),
        }
    }
}

impl AuthState {
    /// Replaces what was read from files of the node.
    pub(crate) fn set_files(&self, files: HashMap<String, Arc<Vec<User>>>) {
        self.files.store(Arc::new(files));
    }

    /// The users in a file; `None` while it cannot be read.
    pub(crate) fn file(&self, name: &str) -> Option<Arc<Vec<User>>> {
        self.files.load().get(name).cloned()
    }

    /// Replaces the keys of issuers.
    pub(crate) fn set_keys(&self, keys: HashMap<KeySource, Arc<KeySet>>) {
        self.keys.store(Arc::new(keys));
    }

    pub(crate) fn keys(&self) -> Arc<HashMap<KeySource, Arc<KeySet>>> {
        self.keys.load_full()
    }

    /// Whether this is the password of `user`, who was looked up by `name`. The result is remembered
    /// for a short time.
    pub(super) async fn check_password(
        &self,
        user: Option<&User>,
        name: &str,
        password: String,
        now: Moment,
    ) -> Result<bool, TooMany> {
        // Nobody learns from the time whether there is such a user.
        let (hash, exists) = user.map_or((NOBODY, false), |user| (&user.hash, true));
        let mut digest = self.digest();
        digest.add(&(hash, name, &password));
        let key = digest.finish();
        if let Some(is_right) = self.passwords.get(&key, now) {
            return Ok(is_right);
        }
        if self.checks.available_permits() == 0 && Arc::strong_count(&self.checks) > WAITING {
            return Err(TooMany);
        }
        // The semaphore is never closed.
        let Ok(turn) = self.checks.clone().acquire_owned().await else { return Err(TooMany) };
        let hash = hash.to_owned();
        let checked = tokio::task::spawn_blocking(move || {
            let is_right = passwords::verify(&password, &hash);
            drop(turn);
            is_right
        });
        let is_right = checked.await.unwrap_or(false) && exists;
        let time = if is_right { RIGHT } else { WRONG };
        self.passwords.insert(key, is_right, now, time);
        Ok(is_right)
    }

    /// Begins the key of a remembered result.
    pub(super) fn digest(&self) -> Digest {
        Digest::new(&self.secret)
    }
}

impl AuthSources {
    /// Those of these rules.
    pub(crate) fn of(routes: &Routes) -> AuthSources {
        let mut sources = AuthSources::default();
        for route in routes.routes() {
            for method in route.payload.policy.filters.auth.all() {
                match method {
                    AuthMethod::Basic(basic) => sources.files.extend(basic.file.clone()),
                    AuthMethod::Token(token) => _ = sources.keys.insert(token.keys.clone()),
                    AuthMethod::Forward(_) => {}
                }
            }
        }
        sources
    }
}

/// How long a right password is not checked again, and a wrong one.
const RIGHT: Duration = Duration::from_secs(60);
const WRONG: Duration = Duration::from_secs(5);
/// Checks that wait for their turn; each takes up to a tenth of a second.
const WAITING: usize = 256;
/// The hash of a password that nobody has.
const NOBODY: &str = "$2b$10$kZ9kUjOq0S8yIUKBVwcwXuTjdvxbj2JqUMJlQmzA2yC8fWTDGAgLe";
