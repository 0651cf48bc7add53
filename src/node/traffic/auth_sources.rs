//! Reads what the active rules authenticate with: files of passwords and keys in the directory `logins` of the
//! data, and the keys of issuers.
//!
//! What was read stays in use while a file is damaged or an issuer does not answer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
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
use crate::proxy::phases::auth::key_set::KeySet;
use crate::proxy::phases::auth::state::{AuthSources, AuthState, read_users};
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
    /// What was wrong last with each of them.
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
        let (mut sources, mut seen) = (AuthSources::default(), 0);
        let mut fetched: HashMap<String, Moment> = HashMap::new();
        loop {
            let routes = self.routes.load_full();
            let place = Arc::as_ptr(&routes) as usize;
            if std::mem::replace(&mut seen, place) != place {
                sources = run_blocking(|| AuthSources::of(&routes));
            }
            drop(routes);
            if !sources.files.is_empty() {
                run_blocking(|| self.read_passwords(&sources));
            }
            if !sources.keys.is_empty() {
                self.read_keys(&sources, &client, &mut fetched).await;
            }
            tokio::select! {
                () = tokio::time::sleep(LOOK) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    fn read_passwords(&self, sources: &AuthSources) {
        let mut files: HashMap<String, Arc<Vec<User>>> = HashMap::new();
        for name in &sources.files {
            let before = self.logins.file(name);
            let read = std::fs::read_to_string(self.directory.join(name));
            let read = read.map_err(|error| error.to_string()).and_then(|text| read_users(&text));
            let users = match read {
                Ok(users) if before.as_ref().is_some_and(|before| **before == users) => before,
                Ok(users) => {
                    tracing::info!(file = name, users = users.len(), "read passwords");
                    Some(Arc::new(users))
                }
                Err(why) => {
                    self.complain(name, &why);
                    before
                }
            };
            files.extend(users.map(|users| (name.clone(), users)));
        }
        self.logins.set_files(files);
    }

    async fn read_keys(
        &self,
        sources: &AuthSources,
        client: &HttpClient,
        fetched: &mut HashMap<String, Moment>,
    ) {
        let (before, now) = (self.logins.keys(), self.clock.now());
        let mut keys = HashMap::new();
        for source in &sources.keys {
            let held = before.get(source).cloned();
            let pause = if held.is_some() { RENEWAL } else { RETRY };
            let name = match source {
                KeySource::File(name) | KeySource::Url(name) => name,
            };
            let is_due = fetched.get(name).is_none_or(|at| now.since(*at) >= pause);
            if !is_due {
                keys.extend(held.map(|held| (source.clone(), held)));
                continue;
            }
            fetched.insert(name.clone(), now);
            let read = match source {
                KeySource::File(name) => {
                    let path = self.directory.join(name);
                    run_blocking(|| std::fs::read(path)).map_err(|error| error.to_string())
                }
                KeySource::Url(url) => self.fetch(client, url).await,
            };
            let read = read.and_then(|text| KeySet::read(&text).map_err(str::to_owned));
            let new = match read {
                Ok(new) => Some(Arc::new(new)),
                Err(why) => {
                    self.complain(name, &why);
                    held
                }
            };
            keys.extend(new.map(|new| (source.clone(), new)));
        }
        self.logins.set_keys(keys);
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

    /// Logs what is wrong once.
    fn complain(&self, name: &str, why: &str) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.insert(name.to_owned(), why.to_owned()).as_deref() == Some(why) {
            return;
        }
        tracing::warn!(source = name, why, directory = %self.directory.display(),
            "cannot read what logins need; what was read before stays in use");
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
