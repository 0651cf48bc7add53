//! Lists and watches the objects of a kind, as the API server's documentation describes it
//! ("Efficient detection of changes"): from the version of a list, with bookmarks, and anew when
//! that version is too old.

use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};
use tradewind_import::kubernetes::{Cluster, Key, Object, list};

use super::access;
use super::backoff::Backoff;
use super::resources::{Need, Resource, SECRETS, is_fetched, plural};
use crate::sync::api::{Api, Lines, Refused};
use crate::sync::docker::encoded;
use crate::sync::health::{Activity, Health};

/// What has become of the objects of a kind.
#[derive(Debug)]
pub(super) enum Change {
    /// These, and no others.
    Listed(&'static str, Vec<Object>),
    /// The role does not allow listing them. Those that are known stay valid.
    Forbidden(&'static str),
    Put(Object),
    Removed(Key),
    /// No object has changed, but a status may have to: a Secret has become usable or unusable.
    SecretsChecked,
}

impl Change {
    pub(super) fn kind(&self) -> Option<&str> {
        match self {
            Change::Listed(kind, _) | Change::Forbidden(kind) => Some(kind),
            Change::Put(Object { key, .. }) | Change::Removed(key) => Some(&key.0),
            Change::SecretsChecked => None,
        }
    }

    pub(super) fn apply(self, cluster: &mut Cluster) {
        match self {
            Change::Listed(kind, objects) => {
                cluster.replace(kind, objects);
                cluster.unreadable.remove(kind);
            }
            Change::Forbidden(kind) => drop(cluster.unreadable.insert(kind)),
            Change::Put(object) => cluster.put(object),
            Change::Removed(key) => cluster.remove(&key),
            Change::SecretsChecked => {}
        }
    }
}

/// Sends all changes of a resource, until the receiver is dropped.
pub(super) async fn watch(api: Api, resource: Resource, changes: Sender<Change>, health: Health) {
    let Resource { kind, need, .. } = resource;
    let api = if is_fetched(kind) { api.for_metadata() } else { api };
    let mut watcher =
        Watcher { api, resource, changes, health, path: String::new(), version: None };
    let mut backoff = Backoff::default();
    let mut logged = String::new();
    while !watcher.changes.is_closed() {
        let Err(refused) = watcher.follow().await else {
            backoff = Backoff::default();
            continue;
        };
        // A new list would add to the load of the server.
        if refused.status != Some(StatusCode::TOO_MANY_REQUESTS) {
            watcher.version = None;
        }
        if refused.status == Some(StatusCode::GONE) {
            continue;
        }
        if need == Need::IfInstalled && watcher.is_missing(&refused).await {
            watcher.send(Change::Listed(kind, Vec::new())).await;
            sleep(MISSING_KIND_INTERVAL).await;
            continue;
        }
        let goes_on = need != Need::Always && refused.status == Some(StatusCode::FORBIDDEN);
        if goes_on {
            let _ = watcher.changes.send(Change::Forbidden(kind)).await;
        }
        if goes_on && kind != SECRETS.kind {
            watcher.health.works(Activity::Listing(kind));
        } else {
            let what = format!("objects of the kind {kind} cannot be listed");
            watcher.health.fails(Activity::Listing(kind), &access::failure(&what, &refused));
        }
        if refused.why != logged {
            tracing::warn!(kind, why = refused.why, "objects cannot be watched");
            logged.clone_from(&refused.why);
        }
        sleep(backoff.after(&refused)).await;
    }
}

struct Watcher {
    api: Api,
    resource: Resource,
    changes: Sender<Change>,
    health: Health,
    /// The path of all objects, in the API version that was last listed.
    path: String,
    /// The version from which the watch goes on; none if a list is needed.
    version: Option<String>,
}

impl Watcher {
    /// Follows the changes until the server ends the watch.
    async fn follow(&mut self) -> Result<(), Refused> {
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
        let events = opened.map_err(|_| Refused::lost("the API server does not respond"))??;
        self.health.works(Activity::Listing(self.resource.kind));
        self.read_events(events).await?;
        sleep(REOPEN_INTERVAL).await;
        Ok(())
    }

    /// A watch that ends, breaks or stays silent for too long goes on from the same version.
    async fn read_events(&mut self, mut events: Lines) -> Result<(), Refused> {
        while let Ok(Ok(Some(mut event))) =
            timeout(WATCH_TIMEOUT + RESPONSE_TIMEOUT, events.next()).await
        {
            let object = event["object"].take();
            if event["type"] == json!("ERROR") {
                let code = object["code"].as_u64().and_then(|code| u16::try_from(code).ok());
                let status = code.and_then(|code| StatusCode::from_u16(code).ok());
                let why = object["message"].as_str().unwrap_or("the watch has failed").to_owned();
                return Err(Refused { status, ..Refused::lost(why) });
            }
            if let Some(newer) = object["metadata"]["resourceVersion"].as_str() {
                self.version = Some(newer.to_owned());
            }
            match (event["type"].as_str(), self.object(object)) {
                (Some("ADDED" | "MODIFIED"), Some(object)) => self.send(Change::Put(object)).await,
                (Some("DELETED"), Some(object)) => self.send(Change::Removed(object.key)).await,
                _ => {}
            }
        }
        Ok(())
    }

    /// Lists the objects in the first API version that the server has.
    async fn list(&mut self) -> Result<(), Refused> {
        let mut listed = Ok(());
        for version in self.resource.versions {
            self.path = format!("{version}/{}", plural(self.resource.kind));
            listed = self.read_pages().await;
            if !matches!(listed, Err(Refused { status: Some(StatusCode::NOT_FOUND), .. })) {
                break;
            }
        }
        listed
    }

    async fn read_pages(&mut self) -> Result<(), Refused> {
        let (mut objects, mut next) = (Vec::new(), String::new());
        loop {
            let path = format!("{}?limit={PAGE}&continue={}", self.path, encoded(&next));
            let mut page = self.api.get(&path).await?;
            if let Value::Array(items) = page["items"].take() {
                objects.extend(items.into_iter().filter_map(|item| self.object(item)));
            }
            let text = |key: &str| page["metadata"][key].as_str().unwrap_or_default().to_owned();
            next = text("continue");
            if next.is_empty() {
                self.version = Some(text("resourceVersion"));
                self.send(Change::Listed(self.resource.kind, objects)).await;
                return Ok(());
            }
        }
    }

    /// Whether the cluster does not have the kind. The server checks permissions before it looks
    /// for a kind, but everybody may read which kinds an API version has.
    async fn is_missing(&self, refused: &Refused) -> bool {
        if refused.status != Some(StatusCode::FORBIDDEN) {
            return refused.status == Some(StatusCode::NOT_FOUND);
        }
        for version in self.resource.versions {
            let may_have_it = match self.api.get(version).await {
                Ok(kinds) => {
                    list(&kinds["resources"]).iter().any(|it| it["kind"] == self.resource.kind)
                }
                Err(refused) => refused.status != Some(StatusCode::NOT_FOUND),
            };
            if may_have_it {
                return false;
            }
        }
        true
    }

    fn object(&self, mut body: Value) -> Option<Object> {
        if is_fetched(self.resource.kind) {
            // kubectl copies the contents into an annotation.
            let metadata = body.get_mut("metadata")?.as_object_mut()?;
            metadata.retain(|key, _| key != "annotations" && key != "managedFields");
        }
        Object::of_kind(self.resource.kind, body)
    }

    async fn send(&self, change: Change) {
        self.health.works(Activity::Listing(self.resource.kind));
        // Without a receiver, the task ends after this watch.
        let _ = self.changes.send(change).await;
    }
}

/// Objects in one answer.
const PAGE: usize = 500;
/// How long a watch lasts. A frozen server is noticed after this and twice `RESPONSE_TIMEOUT`.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the server may take to begin a watch, and to end it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits the requests to a server that ends watches at once.
const REOPEN_INTERVAL: Duration = Duration::from_millis(200);
/// How often a missing kind is looked for.
const MISSING_KIND_INTERVAL: Duration = Duration::from_secs(60);
