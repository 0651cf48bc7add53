//! Fetches the ConfigMaps and Secrets that are needed, whenever their metadata shows a new version.
//!
//! Invariant: an object that was read is not forgotten because the API server fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use tokio::time::{Instant, timeout};
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::{AnyObject, Key};

use super::backoff::ApiBackoff;
use super::resources::object_path;
use super::watch::ObjectChange;
use crate::api::{Api, ApiRequestError};

/// The timeout for reading one object. It is short, because updates of pod addresses wait for these
/// reads.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ContentFetcher {
    /// The metadata of all objects, which the caller keeps up to date.
    pub(super) index: Cluster,
    /// The version that the index had when each object was read.
    read_at: BTreeMap<Key, Option<String>>,
    /// Why an object was not read, and when the next attempt is due.
    failure: Option<(ApiRequestError, Instant)>,
    backoff: ApiBackoff,
}

impl ContentFetcher {
    pub(super) fn failure(&self) -> Option<&ApiRequestError> {
        self.failure.as_ref().map(|(refused, _)| refused)
    }

    /// Fetches the `needed` objects that are new or have changed. Returns them together with
    /// removals for the objects that are deleted or no longer needed.
    pub(super) async fn changes(&mut self, api: &Api, needed: &BTreeSet<Key>) -> Vec<ObjectChange> {
        // Look up the current versions, and drop the objects that are gone or no longer needed.
        let existing = needed
            .iter()
            .filter_map(|(kind, namespace, name)| self.index.get(kind, namespace, name));
        let versions: BTreeMap<&Key, &Option<String>> =
            existing.map(|it| (&it.key, &it.metadata.resource_version)).collect();

        let gone = self.read_at.keys().filter(|key| !versions.contains_key(key));
        let mut changes: Vec<ObjectChange> = gone.cloned().map(ObjectChange::Removed).collect();
        self.read_at.retain(|key, _| versions.contains_key(key));

        // After a failure, read nothing until the backoff has passed.
        if self.failure.as_ref().is_some_and(|(_, due)| Instant::now() < *due) {
            return changes;
        }

        // Read the objects whose version has changed.
        let mut failure: Option<ApiRequestError> = None;
        for (key, version) in versions {
            if self.read_at.get(key) == Some(version)
                || failure.as_ref().is_some_and(ApiRequestError::affects_all)
            {
                continue;
            }

            let read = timeout(READ_TIMEOUT, api.get(&object_path(key))).await;
            match read.unwrap_or_else(|_| {
                Err(ApiRequestError::lost("timed out waiting for the API server"))
            }) {
                Ok(body) => {
                    changes.extend(AnyObject::of_kind(&key.0, body).map(ObjectChange::Put));
                    self.read_at.insert(key.clone(), version.clone());
                }
                // Ignore a deleted object, whose deletion the watch is about to report.
                Err(refused) if refused.status == Some(StatusCode::NOT_FOUND) => {}
                Err(refused) => failure = Some(refused),
            }
        }

        // Reset the backoff, or schedule the next attempt.
        if failure.is_none() {
            self.backoff = ApiBackoff::default();
        }
        self.failure = failure.map(|it| (it.clone(), Instant::now() + self.backoff.after(&it)));
        changes
    }
}
