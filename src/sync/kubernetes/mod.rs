//! What an API server of Kubernetes has: routes, ingresses, and the ready endpoints of their
//! services.

mod access;
mod status;
mod watch;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use self::status::patches;
use self::watch::{Change, RESOURCES, watch};
use super::api::Api;
use super::prefix::{NotWritten, Prefix, Source};
use crate::console::failure::Failure;
use crate::console::output::time;
use crate::import::choices::Choices;
use crate::import::kubernetes::{Cluster, translate};
use crate::import::translation::Translation;
use crate::model::moment::WallTime;

/// An API server, and the controller whose gateways and ingresses are followed.
pub(crate) struct Kubernetes {
    api: Api,
    controller: String,
    pub(crate) choices: Choices,
}

impl Kubernetes {
    /// The server that a kubeconfig names, or the one of the cluster that this process runs in.
    pub(crate) fn find(kubeconfig: Option<&Path>, controller: &str) -> Result<Kubernetes, Failure> {
        Ok(Kubernetes {
            api: access::find(kubeconfig)?,
            controller: controller.to_owned(),
            choices: Choices::default(),
        })
    }

    /// What distinguishes this cluster from others.
    pub(crate) async fn source(&self) -> Result<Source, Failure> {
        let found = self.api.get("/api/v1/namespaces/kube-system").await;
        let namespace = found.map_err(|refused| {
            Failure::failed("the API server of Kubernetes does not say which cluster this is")
                .evidence(refused.why)
                .next("give the account the role in docs/guides/kubernetes.md#permissions")
        })?;
        let identity = namespace["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let name = format!("the Kubernetes cluster {identity}");
        Ok(Source { kind: "kubernetes", identity, name })
    }

    /// Keeps the rules equal to the objects, until the prefix belongs to somebody else.
    pub(crate) async fn follow(
        &self,
        prefix: &mut Prefix,
        ids: &str,
        now: &(dyn Fn() -> WallTime + Sync),
    ) -> Failure {
        let (sender, mut changes) = mpsc::channel(CHANGES);
        let mut watches = JoinSet::new();
        for resource in RESOURCES {
            watches.spawn(watch(self.api.clone(), resource, sender.clone()));
        }
        let controller = Some(self.controller.clone());
        let mut cluster = Cluster::for_controller(controller);
        let mut listed = BTreeSet::new();
        let (mut next_comparison, mut logged) = (RESYNC_INTERVAL, String::new());
        // Since when nodes are awaited.
        let mut pending = None;
        loop {
            if let Ok(Some(first)) = tokio::time::timeout(next_comparison, changes.recv()).await {
                first.apply(&mut cluster, &mut listed);
                // What belongs together comes together.
                for _ in 0..MAX_BATCH {
                    match tokio::time::timeout(BATCH_WINDOW, changes.recv()).await {
                        Ok(Some(next)) => next.apply(&mut cluster, &mut listed),
                        _ => break,
                    }
                }
            }
            // Half of the objects would delete the rules of the others.
            if listed.len() < RESOURCES.len() {
                continue;
            }
            let at = now().0;
            let is_late = pending.is_some_and(|since| at.saturating_sub(since) > PENDING_MS);
            next_comparison = match self.write(&cluster, prefix, ids, (&time(at), is_late)).await {
                Ok(true) => {
                    pending = None;
                    RESYNC_INTERVAL
                }
                Ok(false) => {
                    pending.get_or_insert(at);
                    POLL_INTERVAL
                }
                Err(NotWritten::Refused(failure)) => return failure,
                Err(NotWritten::Failed(failure)) => {
                    let why = failure.summary();
                    if why != logged {
                        tracing::warn!(why, "rules or statuses cannot be written yet");
                        logged = why;
                    }
                    RETRY_INTERVAL
                }
            };
        }
    }

    /// Writes rules and statuses; false while nodes do not have the rules in force yet.
    async fn write(
        &self,
        cluster: &Cluster,
        prefix: &mut Prefix,
        ids: &str,
        (now, is_late): (&str, bool),
    ) -> Result<bool, NotWritten> {
        let mut all = Translation::new(self.choices.clone());
        let states = translate(cluster, &mut all);
        prefix.keep(&all.finish(ids)).await?;
        let is_in_force = prefix.is_in_force().await.map_err(NotWritten::Failed)?;
        // Mostly they have them in a moment: no status says otherwise for so short a time.
        if !is_in_force && !is_late {
            return Ok(false);
        }
        for patch in patches(cluster, &states, is_in_force, now) {
            if let Err(refused) = self.api.patch(&patch.path, &patch.change).await {
                // An object that was deleted meanwhile has no status.
                if refused.status != Some(http::StatusCode::NOT_FOUND) {
                    let what = "a status cannot be written";
                    return Err(NotWritten::Failed(Failure::failed(what).evidence(refused.why)));
                }
            }
        }
        Ok(is_in_force)
    }
}

impl Change {
    fn apply(self, cluster: &mut Cluster, listed: &mut BTreeSet<&'static str>) {
        match self {
            Change::Listed(kind, objects) => {
                cluster.replace(kind, objects);
                listed.insert(kind);
            }
            Change::Put(object) => cluster.put(object),
            Change::Removed(key) => cluster.remove(&key),
        }
    }
}

/// Changes that wait to be read.
const CHANGES: usize = 1_024;
/// Changes of one `kubectl apply` come within this time of each other.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// Changes that are awaited together, so that they cannot delay the rules for long.
const MAX_BATCH: usize = 1_000;
/// How often the rules are compared without a change: somebody may have edited them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// How soon nodes are asked again whether they have the rules in force.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long statuses wait for nodes that do not have the rules in force yet.
const PENDING_MS: u64 = 2_000;
/// How soon a failed write is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
#[path = "../tests/kubernetes.rs"]
mod tests;
