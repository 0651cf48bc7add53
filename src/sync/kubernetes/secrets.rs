//! Keeps the uploaded certificates of a prefix equal to the TLS Secrets that served objects name.
//!
//! The task watches only the metadata of Secrets. It reads the content of a Secret when an object
//! refers to it and its version has changed. Invariant: no certificate is removed because the API
//! server failed.

mod placeholder;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tradewind_client::failure::CommandFailure;
use tradewind_import::kubernetes::api::object::Secret;
use tradewind_import::kubernetes::{SecretName, TlsReference};
use tradewind_model::moment::WallTime;

use super::access;
use super::certificates::{CheckedSecrets, Content, content, plan, source};
use super::contents::ContentFetcher;
use super::resources::SECRETS;
use super::watch::ObjectChange;
use crate::api::Api;
use crate::health::SyncActivity;
use crate::prefix::SharedPrefix;

/// The capacity of the channel for changes of Secrets.
const MAX_QUEUED_CHANGES: usize = 256;
/// How often the uploads are compared even if no Secret changes, to restore certificates that were
/// removed by hand.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a failed update is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The Secrets that the served objects name.
#[derive(Clone, PartialEq)]
pub(super) struct References {
    pub(super) all: Vec<TlsReference>,
    /// Whether unreadable objects may refer to further Secrets. If so, no certificate is removed.
    pub(super) are_incomplete: bool,
    /// Whether hosts without a certificate get a self-signed one.
    pub(super) wants_placeholder: bool,
}

/// The task that uploads the certificates of TLS Secrets to the orchestrator (`--secrets`).
pub(super) struct SecretSync {
    api: Api,
    prefix: SharedPrefix,
    now: fn() -> WallTime,
    fetched: ContentFetcher,
    is_listed: bool,
    /// The contents of the referenced Secrets that exist.
    contents: BTreeMap<SecretName, Content>,
    checked: CheckedSecrets,
    /// The warnings of the last update, which are kept so that each warning is logged only once.
    logged: BTreeSet<String>,
}

impl SecretSync {
    pub(super) fn new(api: Api, prefix: SharedPrefix, now: fn() -> WallTime) -> SecretSync {
        SecretSync {
            api,
            prefix,
            now,
            fetched: ContentFetcher::default(),
            is_listed: false,
            contents: BTreeMap::default(),
            checked: CheckedSecrets::default(),
            logged: BTreeSet::default(),
        }
    }

    /// Keeps the uploads in sync with `references`, until its sender is dropped. Notifies `wake`
    /// whenever `checked` changes.
    pub(super) async fn run(
        mut self,
        mut references: watch::Receiver<Option<References>>,
        checked: watch::Sender<CheckedSecrets>,
        wake: mpsc::Sender<ObjectChange>,
    ) {
        let (sender, mut changes) = mpsc::channel(MAX_QUEUED_CHANGES);
        let mut watching = JoinSet::new();
        let health = self.prefix.health.clone();
        watching.spawn(super::watch::watch(self.api.clone(), SECRETS, sender, health));

        let mut next_comparison = Instant::now() + RESYNC_INTERVAL;
        loop {
            // Wait for new references, a change to a referenced Secret, or the next comparison.
            tokio::select! {
                changed = references.changed() => if changed.is_err() { return },
                Some(change) = changes.recv() => {
                    if !self.apply(change, references.borrow().as_ref()) {
                        continue;
                    }
                }
                () = sleep_until(next_comparison) => {}
            }

            while let Ok(change) = changes.try_recv() {
                self.apply(change, None);
            }

            // Update the uploads once both the references and the Secrets are known.
            let newest = references.borrow_and_update().clone();
            let mut pause = RESYNC_INTERVAL;
            if let Some(newest) = newest
                && self.is_listed
            {
                let has_succeeded = self.update(&newest).await;
                if !has_succeeded {
                    pause = RETRY_INTERVAL;
                }
            }
            next_comparison = Instant::now() + pause;

            // Pass a new result on to the main loop, which writes the statuses.
            if *checked.borrow() != self.checked {
                checked.send_replace(self.checked.clone());
                // Ignore a full channel, whose receiver is about to wake anyway.
                let _ = wake.try_send(ObjectChange::DutyDone);
            }
        }
    }

    /// Applies a change to the index of Secrets, and returns whether it may affect one of the
    /// `references`.
    fn apply(&mut self, change: ObjectChange, references: Option<&References>) -> bool {
        let mut named =
            references.iter().flat_map(|it| &it.all).map(|it| (&it.secret.0, &it.secret.1));
        let matters = change.key().is_none_or(|key| named.any(|it| it == (&key.1, &key.2)));

        self.is_listed |= matches!(change, ObjectChange::Listed(..));
        change.apply(&mut self.fetched.index);
        matters
    }

    /// Brings the uploads in line with the Secrets, and reports the result. Returns whether the
    /// update succeeded.
    async fn update(&mut self, references: &References) -> bool {
        let mut warnings = BTreeSet::new();
        let unread = self.read_changed(&references.all).await;
        let failure = self.upload(references, &mut warnings).await.err();
        let failure = unread.or(failure);

        match &failure {
            None => self.prefix.health.record_success(SyncActivity::Uploading),
            Some(failure) => self.prefix.health.record_failure(SyncActivity::Uploading, failure),
        }

        warnings.extend(failure.as_ref().map(CommandFailure::summary));
        warnings.extend(self.checked.faults.values().cloned());
        for warning in warnings.difference(&self.logged) {
            tracing::warn!("{warning}");
        }
        self.logged = warnings;
        failure.is_none()
    }

    /// Fetches the referenced Secrets that have changed, and forgets the Secrets that are no longer
    /// referenced. Returns the error if a fetch has failed.
    async fn read_changed(&mut self, references: &[TlsReference]) -> Option<CommandFailure> {
        let mut named: BTreeSet<&SecretName> = references.iter().map(|it| &it.secret).collect();
        named.retain(|(namespace, name)| {
            self.fetched.index.get("Secret", namespace, name).is_some()
        });
        self.contents.retain(|secret, _| named.contains(secret));

        let mut needed = BTreeSet::new();
        for secret in named {
            let unread = || Err("read failed".to_owned());
            self.contents.entry(secret.clone()).or_insert_with(unread);
            needed.insert(("Secret".to_owned(), secret.0.clone(), secret.1.clone()));
        }

        for change in self.fetched.changes(&self.api, &needed).await {
            if let ObjectChange::Put(object) = change
                && let Some(secret) = object.typed::<Secret>()
            {
                let (_, namespace, name) = secret.key.clone();
                self.contents.insert((namespace, name), content(&secret.spec));
            }
        }

        Some(access::failure("failed to read a Secret", self.fetched.failure()?))
    }

    /// Uploads new certificates and then removes obsolete ones. In this order, a host whose Secret
    /// is renamed always has a certificate. A refused Secret does not block the others.
    async fn upload(
        &mut self,
        references: &References,
        warnings: &mut BTreeSet<String>,
    ) -> Result<(), CommandFailure> {
        let SharedPrefix { client, text: prefix, .. } = &self.prefix;
        let mut held = client.certificates().await?.uploads;
        if references.wants_placeholder
            && let Err(failure) = placeholder::ensure_uploaded(&self.prefix, &mut held).await
        {
            warnings.insert(format!(
                "failed to upload the placeholder certificate, so hosts without a \
                    certificate will refuse HTTPS: {}",
                failure.summary()
            ));
        }

        let mut plan = plan(&references.all, &self.contents, &held, prefix, (self.now)());
        if references.are_incomplete {
            plan.removals.clear();
        }

        // Upload the new and changed certificates.
        let mut result = Ok(());
        let mut refused_names = BTreeSet::new();
        for (secret, pair, names) in std::mem::take(&mut plan.uploads) {
            let source = source(prefix, secret, &references.all);
            match client.put_certificate(&pair.chain, &pair.key, &names, &source).await {
                Ok(changed) if changed.is_empty() => {}
                Ok(changed) => {
                    tracing::info!(source, names = changed.join(", "), "uploaded a certificate");
                }
                Err(failure) => {
                    plan.add_fault(secret, &failure.summary());
                    refused_names.extend(names);
                    // One team's invalid certificate is not a failure of this process.
                    if !failure.is_configuration() {
                        result = result.and(Err(failure));
                    }
                }
            }
        }

        // Remove the obsolete ones, except where the replacement was refused.
        for (source, mut names) in std::mem::take(&mut plan.removals) {
            names.retain(|name| !refused_names.contains(name));
            if names.is_empty() {
                continue;
            }

            let removed = client.remove_uploads(source, &names).await;
            if removed.is_ok() {
                tracing::info!(source, names = names.join(", "), "removed a certificate");
            }
            result = result.and(removed);
        }

        warnings.extend(plan.warnings);
        let references = references.all.iter().cloned().collect();
        self.checked = CheckedSecrets { references, faults: plan.faults };
        result
    }
}
