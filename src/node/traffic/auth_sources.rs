//! Reads what the active rules authenticate with: files of passwords and keys in the directory `logins` of the
//! data, and the keys of issuers.
//!
//! A file applies as it is now: a user or key that was removed is never kept because the rest of the
//! file is damaged or the file is gone. Fetched keys stay in use while their issuer does not answer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::Request;
use tokio::sync::watch;

use crate::http_client::client::{HttpClient, Options};
use crate::http_client::dialer::{AddressFilter, Destination, Dialer};
use crate::model::login::{KeySource, User};
use crate::model::moment::Moment;
use crate::node::blocking::run_blocking;
use crate::proxy::phases::auth::key_set::{KeySet, KeySetError};
use crate::proxy::phases::auth::state::{AuthSources, AuthState};
use crate::proxy::phases::auth::users_file;
use crate::proxy::routes::sites::Routes;
use crate::proxy::upstream::resolve::AddressPolicy;
use crate::telemetry::clock::Clock;

/// Keeps users and keys up to date.
pub(crate) struct AuthReader {
    pub(crate) directory: PathBuf,
    pub(crate) logins: Arc<AuthState>,
    pub(crate) routes: Arc<ArcSwap<Routes>>,
    pub(crate) policy: Arc<AddressPolicy>,
    pub(crate) clock: Clock,
    /// The problem that was logged last for each file or URL, for as long as it has one.
    pub(crate) told: Mutex<HashMap<String, String>>,
}

impl AuthReader {
    /// Reads until the node ends.
    pub(crate) async fn run(self, mut ended: watch::Receiver<bool>) {
        let destination = Destination::Filtered(self.policy.clone());
        let dialer = match Dialer::external(None) {
            Ok(dialer) => Dialer { destination, ..dialer },
            Err(why) => return tracing::error!(%why, "passwords and keys are not read"),
        };
        let options = Options { follows_redirects: true, ..Options::new(FETCH_TIMEOUT) };
        let client = HttpClient::new(dialer, options);
        let mut sources = AuthSources::default();
        // Keeps the address of these routes from being used for later ones.
        let mut seen = Weak::new();
        let mut fetched: HashMap<String, Moment> = HashMap::new();
        loop {
            let routes = self.routes.load_full();
            let had_sources = sources != AuthSources::default();
            if !std::ptr::eq(seen.as_ptr(), Arc::as_ptr(&routes)) {
                seen = Arc::downgrade(&routes);
                sources = run_blocking(|| AuthSources::of(&routes));
            }
            drop(routes);
            // What no rule uses any more is forgotten, so that a later rule gets no old content.
            if had_sources || sources != AuthSources::default() {
                run_blocking(|| self.read_passwords(&sources));
                self.read_keys(&sources, &client, &mut fetched).await;
            }
            tokio::select! {
                () = tokio::time::sleep(LOOK) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    fn read_passwords(&self, sources: &AuthSources) {
        let read = |name: &String| Some((name.clone(), self.read_password_file(name)?));
        self.logins.set_files(sources.files.iter().filter_map(read).collect());
    }

    fn read_password_file(&self, name: &str) -> Option<Arc<Vec<User>>> {
        let content = std::fs::read(self.directory.join(name));
        let content = content.inspect_err(|why| self.warn(name, why, UNREADABLE_FILE)).ok()?;
        let (users, faults) = users_file::read(&content);
        if faults.is_empty() {
            self.forget_warning(name);
        } else {
            let mut why = faults[..faults.len().min(MAX_LOGGED_LINES)].join("; ");
            if faults.len() > MAX_LOGGED_LINES {
                why = format!("{why}; and {} more", faults.len() - MAX_LOGGED_LINES);
            }
            self.warn(name, &why, BAD_LINES);
        }
        if self.logins.file(name).is_none_or(|before| *before != users) {
            tracing::info!(file = name, users = users.len(), "read passwords");
        }
        Some(Arc::new(users))
    }

    async fn read_keys(
        &self,
        sources: &AuthSources,
        client: &HttpClient,
        fetched: &mut HashMap<String, Moment>,
    ) {
        let (before, now) = (self.logins.keys(), self.clock.now());
        fetched.retain(|url, _| sources.keys.contains(&KeySource::Url(url.clone())));
        let mut keys = HashMap::new();
        for source in &sources.keys {
            let current = match source {
                KeySource::File(name) => run_blocking(|| self.read_key_file(name)),
                KeySource::Url(url) => {
                    let held = before.get(source).cloned();
                    let pause = if held.is_some() { RENEWAL } else { RETRY };
                    if fetched.get(url).is_some_and(|at| now.since(*at) < pause) {
                        held
                    } else {
                        fetched.insert(url.clone(), now);
                        self.renew_keys(client, url, held).await
                    }
                }
            };
            keys.extend(current.map(|current| (source.clone(), current)));
        }
        self.logins.set_keys(keys);
    }

    fn read_key_file(&self, name: &str) -> Option<Arc<KeySet>> {
        let content = std::fs::read(self.directory.join(name));
        let content = content.inspect_err(|why| self.warn(name, why, UNREADABLE_FILE)).ok()?;
        let keys = KeySet::read(&content).inspect_err(|why| self.warn(name, why, NO_KEYS)).ok()?;
        self.forget_warning(name);
        Some(Arc::new(keys))
    }

    /// The keys that the issuer publishes now; `held` where its response is no key set.
    async fn renew_keys(
        &self,
        client: &HttpClient,
        url: &str,
        held: Option<Arc<KeySet>>,
    ) -> Option<Arc<KeySet>> {
        let why = match self.fetch(client, url).await.map(|content| KeySet::read(&content)) {
            Ok(Ok(keys)) => {
                self.forget_warning(url);
                return Some(Arc::new(keys));
            }
            Ok(Err(why @ KeySetError::NoUsableKey)) => {
                self.warn(url, &why, NO_KEYS);
                return None;
            }
            Ok(Err(why @ KeySetError::Malformed)) => why.to_string(),
            Err(why) => why,
        };
        self.warn(url, &why, if held.is_some() { KEYS_NOT_RENEWED } else { NO_KEYS });
        held
    }

    async fn fetch(&self, client: &HttpClient, url: &str) -> Result<Vec<u8>, String> {
        let request = Request::get(url).header("accept", "application/json");
        let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
        let response = client.fetch(request, KEY_BYTES).await;
        let response = response.map_err(|error| error.to_string())?;
        match response.status().is_success() {
            true => Ok(response.into_body().to_vec()),
            false => Err(format!("it responded {}", response.status())),
        }
    }

    /// Logs the problem of a file or URL, once for as long as it stays the same.
    fn warn(&self, source: &str, why: &impl ToString, message: &str) {
        let why = why.to_string();
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.insert(source.to_owned(), why.clone()).as_ref() != Some(&why) {
            tracing::warn!(source, why, directory = %self.directory.display(), "{message}");
        }
    }

    fn forget_warning(&self, source: &str) {
        self.told.lock().unwrap_or_else(PoisonError::into_inner).remove(source);
    }
}

/// Keys are fetched only from addresses that a target may have, also after a redirect.
impl AddressFilter for AddressPolicy {
    fn allows(&self, address: SocketAddr) -> bool {
        AddressPolicy::allows(self, address)
    }
}

/// From one look at files and rules to the next.
const LOOK: Duration = Duration::from_secs(2);
/// From one request for known keys to the next, and for keys that are missing.
const RENEWAL: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const KEY_BYTES: usize = 1 << 20;
/// The most bad lines of a password file that one warning names.
const MAX_LOGGED_LINES: usize = 10;

const UNREADABLE_FILE: &str =
    "cannot read a file for authentication; requests that need it get a 503 until it is readable";
const BAD_LINES: &str =
    "lines of a password file are ignored; make new ones with `tradewind password NAME`";
const NO_KEYS: &str =
    "cannot load the keys of a jwt filter; its requests get a 503 until they load";
const KEYS_NOT_RENEWED: &str = "cannot renew the keys of a jwt filter; the former keys stay in use";
