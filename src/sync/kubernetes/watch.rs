//! Lists and watches the objects of a kind, following "Efficient detection of changes" in the
//! Kubernetes documentation.
//!
//! A watch starts at the version of a list and uses bookmarks. When its version is too old, the
//! objects are listed again.

use std::time::Duration;

use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::{AnyObject, Key, ObjectList};

use super::access;
use super::backoff::ApiBackoff;
use super::resources::{Need, SECRETS, WatchedKind, is_fetched, plural};
use crate::api::{Api, ApiRequestError, ErrorBody, Lines};
use crate::docker::encoded;
use crate::health::{SyncActivity, SyncHealth};

/// A change to the objects of a cluster.
#[derive(Debug)]
pub(super) enum ObjectChange {
    /// The complete list of a kind, which replaces all known objects of that kind.
    Listed(&'static str, Vec<AnyObject>),
    /// The RBAC role does not allow listing this kind. The known objects stay valid.
    Forbidden(&'static str),
    Put(AnyObject),
    Removed(Key),
    /// No object has changed, but a status may need an update, because a Secret was checked or a
    /// Service was refused.
    DutyDone,
}

/// One event in the response stream of a watch.
#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum WatchEvent {
    #[serde(alias = "MODIFIED")]
    Added(Value),
    Deleted(Value),
    Bookmark(ObjectList),
    Error(ErrorBody),
}

/// The kinds of an API version.
#[derive(Deserialize)]
struct Discovery {
    resources: Vec<Discovered>,
}

#[derive(Deserialize)]
struct Discovered {
    kind: String,
}

impl ObjectChange {
    /// Returns the key of the changed object, if the change concerns a single object.
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            ObjectChange::Put(object) => Some(&object.key),
            ObjectChange::Removed(key) => Some(key),
            _ => None,
        }
    }

    pub(super) fn kind(&self) -> Option<&str> {
        match self {
            ObjectChange::Listed(kind, _) | ObjectChange::Forbidden(kind) => Some(kind),
            other => other.key().map(|key| key.0.as_str()),
        }
    }

    pub(super) fn apply(self, cluster: &mut Cluster) {
        match self {
            ObjectChange::Listed(kind, objects) => {
                cluster.replace(kind, objects);
                cluster.unreadable.remove(kind);
            }
            ObjectChange::Forbidden(kind) => drop(cluster.unreadable.insert(kind)),
            ObjectChange::Put(object) => cluster.put(object),
            ObjectChange::Removed(key) => cluster.remove(&key),
            ObjectChange::DutyDone => {}
        }
    }
}

/// Sends all changes of a resource, until the receiver is dropped.
pub(super) async fn watch(
    api: Api,
    resource: WatchedKind,
    changes: Sender<ObjectChange>,
    health: SyncHealth,
) {
    let WatchedKind { kind, need, .. } = resource;
    let api = if is_fetched(kind) { api.for_metadata() } else { api };
    let mut watcher =
        KindWatcher { api, resource, changes, health, path: String::new(), version: None };

    let mut backoff = ApiBackoff::default();
    let mut logged = String::new();
    let mut was_forbidden = false;
    while !watcher.changes.is_closed() {
        let followed = watcher.follow().await;
        let is_forbidden = followed.as_ref().is_err_and(ApiRequestError::is_forbidden);

        // Try again after the first 403, which may come from an API server that is still starting.
        let is_newly_forbidden = is_forbidden && !was_forbidden;
        was_forbidden = is_forbidden;
        if is_newly_forbidden {
            access::wait_until_started(&watcher.api).await;
            continue;
        }

        let Err(refused) = followed else {
            backoff = ApiBackoff::default();
            continue;
        };

        // Start again with a new list. After a 429, resume the watch instead, because a list would
        // add to the server's load.
        if refused.status != Some(StatusCode::TOO_MANY_REQUESTS) {
            watcher.version = None;
        }
        if refused.status == Some(StatusCode::GONE) {
            continue;
        }

        // Treat a kind that is not installed as empty, and check again later.
        if need == Need::IfInstalled && watcher.is_missing(&refused).await {
            watcher.send(ObjectChange::Listed(kind, Vec::new())).await;
            sleep(MISSING_KIND_INTERVAL).await;
            continue;
        }

        // Continue without an optional kind that is forbidden. This is reported as a failure only
        // for Secrets.
        let goes_on = need != Need::Always && is_forbidden;
        if goes_on {
            let _ = watcher.changes.send(ObjectChange::Forbidden(kind)).await;
        }
        if goes_on && kind != SECRETS.kind {
            watcher.health.record_success(SyncActivity::Listing(kind));
        } else {
            let what = format!("failed to list {kind} objects");
            watcher
                .health
                .record_failure(SyncActivity::Listing(kind), &access::failure(&what, &refused));
        }

        if refused.why != logged {
            tracing::warn!(kind, why = refused.why, "failed to watch objects");
            logged.clone_from(&refused.why);
        }
        sleep(backoff.after(&refused)).await;
    }
}

struct KindWatcher {
    api: Api,
    resource: WatchedKind,
    changes: Sender<ObjectChange>,
    health: SyncHealth,
    /// The path that lists the kind, in the API version that was used last.
    path: String,
    /// The `resourceVersion` at which the watch resumes, or `None` if a new list is needed.
    version: Option<String>,
}

impl KindWatcher {
    /// Follows the changes until the server ends the watch.
    async fn follow(&mut self) -> Result<(), ApiRequestError> {
        if self.version.is_none() {
            self.list().await?;
        }

        let path = format!(
            "{}?watch=1&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}",
            self.path,
            WATCH_TIMEOUT.as_secs(),
            encoded(self.version.as_deref().unwrap_or_default())
        );
        let opened = timeout(RESPONSE_TIMEOUT, self.api.lines(&path)).await;
        let events =
            opened.map_err(|_| ApiRequestError::lost("timed out waiting for the API server"))??;

        self.health.record_success(SyncActivity::Listing(self.resource.kind));
        self.read_events(events).await?;
        sleep(REOPEN_INTERVAL).await;
        Ok(())
    }

    /// Forwards the events of a watch. A stream that ends, breaks or times out is not an error, so
    /// the watch resumes at the last version.
    async fn read_events(&mut self, mut events: Lines) -> Result<(), ApiRequestError> {
        while let Ok(Ok(Some(event))) =
            timeout(WATCH_TIMEOUT + RESPONSE_TIMEOUT, events.next()).await
        {
            let (body, is_deleted) = match event {
                WatchEvent::Added(body) => (body, false),
                WatchEvent::Deleted(body) => (body, true),
                WatchEvent::Bookmark(mark) => {
                    self.version = Some(mark.metadata.resource_version);
                    continue;
                }
                WatchEvent::Error(ErrorBody { code, message }) => {
                    let status = StatusCode::from_u16(code).ok();
                    return Err(ApiRequestError { status, ..ApiRequestError::lost(message) });
                }
            };

            let Some(object) = self.object(body) else { continue };
            self.version = object.metadata.resource_version.clone().or(self.version.take());
            let change = if is_deleted {
                ObjectChange::Removed(object.key.clone())
            } else {
                ObjectChange::Put(object)
            };
            self.send(change).await;
        }
        Ok(())
    }

    /// Lists the objects in the first API version that the server has.
    async fn list(&mut self) -> Result<(), ApiRequestError> {
        let mut listed = Ok(());
        for version in self.resource.versions {
            self.path = format!("{version}/{}", plural(self.resource.kind));
            listed = self.read_pages().await;
            if !matches!(listed, Err(ApiRequestError { status: Some(StatusCode::NOT_FOUND), .. })) {
                break;
            }
        }
        listed
    }

    async fn read_pages(&mut self) -> Result<(), ApiRequestError> {
        let mut objects = Vec::new();
        let mut next = String::new();
        loop {
            let path = format!("{}?limit={PAGE_SIZE}&continue={}", self.path, encoded(&next));
            let page: ObjectList = self.api.get(&path).await?;
            objects.extend(page.items.into_iter().flatten().filter_map(|item| self.object(item)));

            next = page.metadata.r#continue;
            if next.is_empty() {
                self.version = Some(page.metadata.resource_version);
                self.send(ObjectChange::Listed(self.resource.kind, objects)).await;
                return Ok(());
            }
        }
    }

    /// Whether the kind is not installed in the cluster. A 403 does not reveal this, because the
    /// server checks permissions first. The discovery API, which every account may read, is used in
    /// that case.
    async fn is_missing(&self, refused: &ApiRequestError) -> bool {
        if !refused.is_forbidden() {
            return refused.status == Some(StatusCode::NOT_FOUND);
        }

        for version in self.resource.versions {
            let may_have_it = match self.api.get(version).await {
                Ok(Discovery { resources }) => {
                    resources.iter().any(|it| it.kind == self.resource.kind)
                }
                Err(refused) => refused.status != Some(StatusCode::NOT_FOUND),
            };
            if may_have_it {
                return false;
            }
        }
        true
    }

    fn object(&self, body: Value) -> Option<AnyObject> {
        let object = AnyObject::of_kind(self.resource.kind, body)?;
        Some(if is_fetched(self.resource.kind) { object.outline() } else { object })
    }

    async fn send(&self, change: ObjectChange) {
        self.health.record_success(SyncActivity::Listing(self.resource.kind));
        // Ignore a dropped receiver. The task then ends after the current watch.
        let _ = self.changes.send(change).await;
    }
}

/// The number of objects in one page of a list.
const PAGE_SIZE: usize = 500;
/// How long a watch lasts. A frozen server is detected after this time plus twice
/// `RESPONSE_TIMEOUT`.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the server may take to begin a watch, and to end it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a watch is reopened. It limits the request rate if a server ends watches
/// immediately.
const REOPEN_INTERVAL: Duration = Duration::from_millis(200);
/// How often `sync` checks whether a missing kind has been installed.
const MISSING_KIND_INTERVAL: Duration = Duration::from_mins(1);
