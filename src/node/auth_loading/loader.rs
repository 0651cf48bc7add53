//! Starts a task for each new source of authentication data, and ends them all with the node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};
use tradewind_model::login::KeySource;
use tradewind_proxy::routes::auth_sources::{AuthSources, NewSource};
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_proxy::upstream::tls::TargetTls;

use super::key_client::KeyClients;
use super::stored_keys::StoredKeys;
use super::{files, issuer};
use crate::disk;

/// How often stored keys that no rule uses are deleted. The first cleanup also waits this long,
/// because a starting node may not have its rules yet.
const CLEANUP_INTERVAL: Duration = Duration::from_hours(1);

/// Keeps the users and keys that rules authenticate with up to date.
pub(crate) struct AuthLoader {
    sources: Arc<AuthSources>,
    new_sources: mpsc::UnboundedReceiver<NewSource>,
    /// The directory of the password and key files that rules refer to.
    directory: PathBuf,
    stored: StoredKeys,
    clients: KeyClients,
}

impl AuthLoader {
    /// Creates a loader for the rules that are activated from now on. `data` is the node's data
    /// directory.
    pub(crate) fn new(
        sources: Arc<AuthSources>,
        data: &Path,
        policy: Arc<AddressPolicy>,
        tls: Arc<TargetTls>,
    ) -> AuthLoader {
        AuthLoader {
            new_sources: sources.subscribe(),
            sources,
            directory: data.join(disk::LOGINS),
            stored: StoredKeys::in_directory(data.join(disk::ISSUER_KEYS)),
            clients: KeyClients::new(policy, tls),
        }
    }

    /// Starts a task for each new source, until the node shuts down.
    pub(crate) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let mut tasks = JoinSet::new();
        let mut cleanups = interval_at(Instant::now() + CLEANUP_INTERVAL, CLEANUP_INTERVAL);

        loop {
            tokio::select! {
                Some(source) = self.new_sources.recv() => self.start(source, &mut tasks),
                Some(_) = tasks.join_next() => {}
                _ = cleanups.tick() => {
                    let stored = self.stored.clone();
                    let urls = self.sources.key_urls();
                    tasks.spawn_blocking(move || stored.keep_only(&urls));
                }
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    fn start(&mut self, source: NewSource, tasks: &mut JoinSet<()>) {
        match source {
            NewSource::Users(name, publisher) => {
                tasks.spawn(files::follow(self.directory.join(name), publisher, files::users));
            }
            NewSource::Keys(KeySource::File(name), publisher) => {
                tasks.spawn(files::follow(self.directory.join(name), publisher, files::keys));
            }
            NewSource::Keys(KeySource::Url(url), publisher) => {
                let client = self.clients.for_url(&url);
                let stored = self.stored.of_url(&url);
                let fetch = move || client.clone().fetch();
                tasks.spawn(issuer::follow(url, fetch, stored, publisher));
            }
        }
    }
}
