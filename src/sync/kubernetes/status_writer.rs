//! Sends patches of statuses in a task of its own, so that they never delay rules.
//!
//! Invariant: a status that another process keeps undoing is written only `MAX_REPEATS` times in
//! `REPEAT_INTERVAL`.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::access;
use super::backoff::ApiBackoff;
use super::patch::Patch;
use crate::api::{Api, ApiRequestError};
use crate::health::{SyncActivity, SyncHealth};

/// Writes statuses, and remembers the recent writes.
pub(super) struct StatusWriter {
    api: Api,
    /// The last write to each object, keyed by the object's UID and path.
    recent: BTreeMap<(String, String), StatusWrite>,
    /// Where failures are reported as `SyncActivity::Publishing`.
    health: Option<SyncHealth>,
}

struct StatusWrite {
    /// The `resourceVersion` that was patched.
    version: Option<String>,
    /// The written status, without its `lastTransitionTime` fields.
    content: Value,
    /// How often the same content was written in a row.
    count: u32,
    at: Instant,
}

impl StatusWriter {
    pub(super) fn new(api: Api) -> StatusWriter {
        StatusWriter { api, recent: BTreeMap::new(), health: None }
    }

    /// A writer whose failures `tradewind check` reports.
    pub(super) fn reporting_to(self, health: SyncHealth) -> StatusWriter {
        StatusWriter { health: Some(health), ..self }
    }

    /// Sends the newest patches whenever there are some, until the sender is dropped.
    pub(super) async fn run(mut self, mut newest: Receiver<Vec<Patch>>) {
        let mut logged = String::new();
        let mut backoff = ApiBackoff::default();

        while newest.changed().await.is_ok() {
            let patches = newest.borrow_and_update().clone();
            let written = self.write(&patches).await;

            match (&self.health, &written) {
                (None, _) => {}
                (Some(health), Ok(())) => health.record_success(SyncActivity::Publishing),
                (Some(health), Err(refused)) => {
                    let failure = access::failure("failed to publish an address", refused);
                    health.record_failure(SyncActivity::Publishing, &failure);
                }
            }

            if let Err(refused) = written {
                if refused.why != logged {
                    tracing::warn!(
                        why = refused.why,
                        "failed to update an object's status; will retry"
                    );
                    logged.clone_from(&refused.why);
                }
                tokio::time::sleep(backoff.after(&refused)).await;
                newest.mark_changed();
            } else {
                backoff = ApiBackoff::default();
            }
        }
    }

    /// Tries every patch, and returns the first failure.
    pub(super) async fn write(&mut self, patches: &[Patch]) -> Result<(), ApiRequestError> {
        self.recent.retain(|_, write| write.at.elapsed() < REPEAT_INTERVAL);

        let mut result = Ok(());
        for patch in patches {
            match self.write_one(patch).await {
                Err(refused) if refused.affects_all() => return Err(refused),
                written => result = result.and(written),
            }
        }
        result
    }

    async fn write_one(&mut self, patch: &Patch) -> Result<(), ApiRequestError> {
        let key = (patch.uid.clone(), patch.path.clone());
        let version = patch.version.clone();
        let content = without_times(&patch.status);
        let last = self.recent.get(&key);

        // Skip a version that was already patched. The watch has yet to deliver the result.
        if last.is_some_and(|last| last.version == version) {
            return Ok(());
        }

        // Stop repeating a status that another process keeps undoing.
        let count = last.filter(|last| last.content == content).map_or(0, |last| last.count) + 1;
        if count > MAX_REPEATS {
            return Ok(());
        }

        let change = json!({ "metadata": { "resourceVersion": version }, "status": patch.status });
        match self.api.patch(&patch.path, &change).await {
            Ok(_) => {}
            // The object was changed or deleted meanwhile. Its watch event leads to a new patch.
            Err(ApiRequestError {
                status: Some(StatusCode::CONFLICT | StatusCode::NOT_FOUND),
                ..
            }) => {
                if count == 1 {
                    self.recent.remove(&key);
                }
                return Ok(());
            }
            Err(refused) => return Err(refused),
        }

        if count == MAX_REPEATS {
            let what = "another process reverted this status update; if several fleets sync from \
                        this cluster, give each a different --controller";
            tracing::warn!(path = patch.path, "{what}");
        }
        self.recent.insert(key, StatusWrite { version, content, count, at: Instant::now() });
        Ok(())
    }
}

fn without_times(status: &Value) -> Value {
    match status {
        Value::Array(items) => items.iter().map(without_times).collect(),
        Value::Object(entries) => {
            let kept = entries.iter().filter(|(key, _)| *key != "lastTransitionTime");
            Value::Object(kept.map(|(key, value)| (key.clone(), without_times(value))).collect())
        }
        other => other.clone(),
    }
}

/// How often the same status may be written to an object within `REPEAT_INTERVAL`. Some repeats are
/// normal, because another replica may have written the changes in between.
const MAX_REPEATS: u32 = 4;
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
