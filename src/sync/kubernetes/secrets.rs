//! Keeps the uploaded certificates of a prefix equal to the TLS Secrets that served objects name.
//!
//! It watches only the metadata of TLS Secrets, and reads the content of a Secret when an object names
//! it and its version has changed. Invariant: nothing is removed because the API server failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tradewind_import::kubernetes::{Object, SecretName, TlsReference};
use tradewind_model::moment::WallTime;

use super::access;
use super::certificates::{Content, SecretFaults, content, plan, source};
use super::watch::{Change, TLS_SECRETS};
use crate::console::failure::Failure;
use crate::sync::api::Api;
use crate::sync::health::Activity;
use crate::sync::prefix::SharedPrefix;

/// Changes of Secrets that wait to be read.
const CHANGES: usize = 256;
/// How often the uploads are compared without a change: somebody may have removed one.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How soon a failure is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The task of `--secrets`.
pub(super) struct SecretSync {
    api: Api,
    prefix: SharedPrefix,
    now: fn() -> WallTime,
    /// The `resourceVersion` of every TLS Secret; none until they were listed.
    versions: Option<BTreeMap<SecretName, Value>>,
    /// The Secrets that objects name, as far as they exist.
    contents: BTreeMap<SecretName, Content>,
    /// The version that the watch had reported when each of those was read.
    read_at: BTreeMap<SecretName, Value>,
    faults: SecretFaults,
    /// The warnings of the last comparison: each is logged once.
    logged: BTreeSet<String>,
}

impl SecretSync {
    pub(super) fn new(api: Api, prefix: SharedPrefix, now: fn() -> WallTime) -> SecretSync {
        let (contents, read_at, faults, logged) = Default::default();
        SecretSync { api, prefix, now, versions: None, contents, read_at, faults, logged }
    }

    /// Follows the `references` until their sender is dropped. A change of the `faults` is also
    /// signalled to `wake`.
    pub(super) async fn run(
        mut self,
        mut references: watch::Receiver<Option<Vec<TlsReference>>>,
        faults: watch::Sender<SecretFaults>,
        wake: mpsc::Sender<Change>,
    ) {
        let (sender, mut changes) = mpsc::channel(CHANGES);
        let mut watching = JoinSet::new();
        let health = self.prefix.health.clone();
        watching.spawn(super::watch::watch(self.api.for_metadata(), TLS_SECRETS, sender, health));
        let mut next_comparison = Instant::now() + RESYNC_INTERVAL;
        loop {
            tokio::select! {
                changed = references.changed() => if changed.is_err() { return },
                Some(change) = changes.recv() => self.apply(change),
                () = sleep_until(next_comparison) => {}
            }
            while let Ok(change) = changes.try_recv() {
                self.apply(change);
            }
            let newest = references.borrow_and_update().clone();
            let mut pause = RESYNC_INTERVAL;
            if let Some(newest) = newest
                && self.versions.is_some()
                && !self.update(&newest).await
            {
                pause = RETRY_INTERVAL;
            }
            next_comparison = Instant::now() + pause;
            if *faults.borrow() != self.faults {
                faults.send_replace(self.faults.clone());
                // A full channel wakes its receiver anyway.
                let _ = wake.try_send(Change::SecretsChecked);
            }
        }
    }

    fn apply(&mut self, change: Change) {
        let entry = |mut object: Object| {
            let version = object.body["metadata"]["resourceVersion"].take();
            ((object.key.1, object.key.2), version)
        };
        match change {
            Change::Listed(_, objects) => {
                self.versions = Some(objects.into_iter().map(entry).collect());
            }
            Change::Put(object) => {
                if let Some(versions) = &mut self.versions {
                    versions.extend([entry(object)]);
                }
            }
            Change::Removed((_, namespace, name)) => {
                if let Some(versions) = &mut self.versions {
                    versions.remove(&(namespace, name));
                }
            }
            Change::SecretsChecked => {}
        }
    }

    /// Makes the uploads equal to the Secrets, and reports the result. Returns whether all went well.
    async fn update(&mut self, references: &[TlsReference]) -> bool {
        let mut warnings = BTreeSet::new();
        let unread = self.read_changed(references).await;
        let failure = self.upload(references, &mut warnings).await.err();
        let failure = unread.or(failure);
        match &failure {
            None => self.prefix.health.works(Activity::Uploading),
            Some(failure) => self.prefix.health.fails(Activity::Uploading, failure),
        }
        warnings.extend(failure.as_ref().map(Failure::summary));
        warnings.extend(self.faults.values().cloned());
        for warning in warnings.difference(&self.logged) {
            tracing::warn!("{warning}");
        }
        self.logged = warnings;
        failure.is_none()
    }

    /// Reads the named Secrets that have changed, and forgets the others. Returns the first failure.
    async fn read_changed(&mut self, references: &[TlsReference]) -> Option<Failure> {
        let versions = self.versions.as_ref()?;
        let named = references.iter().filter_map(|it| versions.get_key_value(&it.secret));
        let named: BTreeMap<&SecretName, &Value> = named.collect();
        self.contents.retain(|secret, _| named.contains_key(secret));
        self.read_at.retain(|secret, version| named.get(secret) == Some(&&*version));
        let (mut failure, mut is_reachable) = (None, true);
        for (secret, version) in named {
            if self.read_at.contains_key(secret) {
                continue;
            }
            let unread = || Err("it could not be read".to_owned());
            self.contents.entry(secret.clone()).or_insert_with(unread);
            if !is_reachable {
                continue;
            }
            let (namespace, name) = secret;
            match self.api.get(&format!("/api/v1/namespaces/{namespace}/secrets/{name}")).await {
                Ok(object) => {
                    self.contents.insert(secret.clone(), content(&object));
                    self.read_at.insert(secret.clone(), version.clone());
                }
                // The watch is about to report that it was deleted.
                Err(refused) if refused.status == Some(StatusCode::NOT_FOUND) => {}
                Err(refused) => {
                    is_reachable = refused.status.is_some();
                    failure =
                        failure.or(Some(access::failure("a Secret cannot be read", &refused)));
                }
            }
        }
        failure
    }

    /// Uploads first and removes then, so that a host whose Secret is renamed always has a certificate.
    /// A Secret that is refused does not hold up the others.
    async fn upload(
        &mut self,
        references: &[TlsReference],
        warnings: &mut BTreeSet<String>,
    ) -> Result<(), Failure> {
        let SharedPrefix { client, text: prefix, .. } = &self.prefix;
        let held = client.certificates().await?.uploads;
        let mut plan = plan(references, &self.contents, &held, prefix, (self.now)());
        let mut result = Ok(());
        let mut refused_names = BTreeSet::new();
        for (secret, pair, names) in std::mem::take(&mut plan.uploads) {
            let source = source(prefix, secret);
            match client.put_certificate(&pair.chain, &pair.key, &names, &source).await {
                Ok(changed) if changed.is_empty() => {}
                Ok(changed) => {
                    tracing::info!(
                        source,
                        names = changed.join(", "),
                        "a certificate was uploaded"
                    );
                }
                Err(failure) => {
                    plan.add_fault(secret, &failure.summary());
                    refused_names.extend(names);
                    // One team's wrong certificate is no failure of this process.
                    if !failure.is_configuration() {
                        result = result.and(Err(failure));
                    }
                }
            }
        }
        for (source, mut names) in std::mem::take(&mut plan.removals) {
            names.retain(|name| !refused_names.contains(name));
            if names.is_empty() {
                continue;
            }
            let removed = client.remove_uploads(source, &names).await;
            if removed.is_ok() {
                tracing::info!(source, names = names.join(", "), "a certificate was removed");
            }
            result = result.and(removed);
        }
        warnings.extend(plan.warnings);
        self.faults = plan.faults;
        result
    }
}
