//! What traffic threads need to authenticate clients, and the results that they remember.
//!
//! Files and keys are read elsewhere; no traffic thread waits for a disk or for another server here.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::header::{HeaderName, HeaderValue};
use tokio::sync::Semaphore;

use crate::filters::kinds::passwords::{self, read_line};
use crate::filters::{AuthMethod, BasicAuth};
use crate::model::login::{KeySource, User};
use crate::model::moment::Moment;
use crate::proxy::phases::auth::key_set::KeySet;
use crate::proxy::routes::sites::Routes;

/// The state of authentication at a node.
#[derive(Debug)]
pub(crate) struct AuthState {
    files: ArcSwap<HashMap<String, Arc<Vec<User>>>>,
    keys: ArcSwap<HashMap<KeySource, Arc<KeySet>>>,
    known: Mutex<HashMap<[u8; 32], (Moment, Known)>>,
    /// A random key: what is remembered of a password cannot be found out.
    secret: [u8; 32],
    /// Passwords that are checked at a time.
    checks: Arc<Semaphore>,
}

/// The result of a check.
#[derive(Clone, Debug)]
enum Known {
    Password(bool),
    /// Headers for the target; those without a value are removed.
    Headers(Arc<CopiedHeaders>),
}

pub(crate) type CopiedHeaders = Vec<(HeaderName, Option<HeaderValue>)>;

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
            known: Mutex::default(),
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

    /// What a file said when it was read last.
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

    /// Whether this is the password of a user; remembers the result for a short time.
    pub(crate) async fn check_password(
        &self,
        basic: &BasicAuth,
        (name, password): (String, String),
        now: Moment,
    ) -> Result<bool, TooMany> {
        let file = basic.file.as_ref().and_then(|file| self.files.load().get(file).cloned());
        let listed = file.iter().flat_map(|file| file.iter());
        let user = basic.users.iter().chain(listed).find(|user| user.name == name);
        // Nobody learns from the time whether there is such a user.
        let (hash, exists) = user.map_or((NOBODY, false), |user| (&user.hash, true));
        let key = self.key(&[hash.as_bytes(), name.as_bytes(), password.as_bytes()]);
        if let Some(Known::Password(is_right)) = self.known(&key, now) {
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
        self.remember(key, Known::Password(is_right), now + time);
        Ok(is_right)
    }

    /// What an auth service consented to before.
    pub(crate) fn consent(&self, key: &[u8; 32], now: Moment) -> Option<Arc<CopiedHeaders>> {
        match self.known(key, now)? {
            Known::Headers(headers) => Some(headers),
            Known::Password(_) => None,
        }
    }

    pub(crate) fn remember_consent(
        &self,
        key: [u8; 32],
        headers: Arc<CopiedHeaders>,
        until: Moment,
    ) {
        self.remember(key, Known::Headers(headers), until);
    }

    /// Names what is remembered of these texts.
    pub(crate) fn key(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.secret);
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        *hasher.finalize().as_bytes()
    }

    fn known(&self, key: &[u8; 32], now: Moment) -> Option<Known> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(key).filter(|(until, _)| *until > now).map(|(_, known)| known.clone())
    }

    fn remember(&self, key: [u8; 32], result: Known, until: Moment) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= KNOWN {
            let soonest = until - RIGHT;
            known.retain(|_, (until, _)| *until > soonest);
            if known.len() >= KNOWN {
                known.clear();
            }
        }
        known.insert(key, (until, result));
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

/// Reads a file of `htpasswd`: a user a line. An error names the line.
pub(crate) fn read_users(text: &str) -> Result<Vec<User>, String> {
    let lines = text.trim_start_matches('\u{feff}').lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    let read = |(number, line): (usize, &str)| {
        read_line(line).map_err(|flaw| format!("line {}: {}", number + 1, flaw.detail))
    };
    lines.map(read).collect()
}

/// How long a right password is not checked again, and a wrong one.
const RIGHT: Duration = Duration::from_secs(60);
const WRONG: Duration = Duration::from_secs(5);
/// Results that are remembered.
const KNOWN: usize = 16_384;
/// Checks that wait for their turn; each takes up to a tenth of a second.
const WAITING: usize = 256;
/// The hash of a password that nobody has.
const NOBODY: &str = "$2b$10$kZ9kUjOq0S8yIUKBVwcwXuTjdvxbj2JqUMJlQmzA2yC8fWTDGAgLe";
