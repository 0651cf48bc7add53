//! What an API server of Kubernetes has: routes, ingresses, and the ready endpoints of their
//! services.

mod acceptance;
pub(crate) mod access;
mod addresses;
mod certificates;
mod duties;
mod entrances;
mod kubeconfig;
mod secrets;
mod status;
mod status_writer;
mod translator;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::{Cluster, Gateways, translate};
use tradewind_import::translation::Translation;
use tradewind_model::moment::WallTime;
use tradewind_model::sync_source::SourceKind;

pub(crate) use self::addresses::{Address, Publish};
pub(crate) use self::duties::Duties;
use self::entrances::Entrances;
use self::status::{Outcome, patches};
use self::status_writer::StatusWriter;
use self::translator::Translator;
use self::watch::{Change, RESOURCES, watch};
use super::api::Api;
use super::health::Activity;
use super::prefix::{NotWritten, Prefix, Source};
use crate::console::failure::Failure;
use crate::console::output::time;

/// An API server, and the controller whose gateways and ingresses are followed.
pub(crate) struct Kubernetes {
    pub(crate) api: Api,
    controller: String,
    pub(crate) choices: Choices,
    pub(crate) duties: Duties,
}

impl Kubernetes {
    /// The server that a kubeconfig names, or the one of the cluster that this process runs in.
    pub(crate) fn find(kubeconfig: Option<&Path>, controller: &str) -> Result<Kubernetes, Failure> {
        Ok(Kubernetes {
            api: access::find(kubeconfig)?,
            controller: controller.to_owned(),
            choices: Choices::default(),
            duties: Duties::default(),
        })
    }

    /// What distinguishes this cluster from others.
    pub(crate) async fn source(&self) -> Result<Source, Failure> {
        let found = self.api.get("/api/v1/namespaces/kube-system").await;
        let namespace = found.map_err(|refused| {
            access::failure("the Kubernetes cluster cannot be read", &refused)
        })?;
        let identity = namespace["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        Ok(Source { kind: SourceKind::Kubernetes, name: identity.clone(), identity })
    }

    /// Keeps the rules equal to the objects, until the prefix belongs to somebody else.
    pub(crate) async fn follow(
        &self,
        prefix: &mut Prefix,
        ids: &str,
        now: fn() -> WallTime,
    ) -> Failure {
        let (sender, mut changes) = mpsc::channel(CHANGES);
        let mut tasks = JoinSet::new();
        let health = prefix.shared().health.clone();
        for resource in RESOURCES {
            tasks.spawn(watch(self.api.clone(), *resource, sender.clone(), health.clone()));
        }
        let (statuses, newest_patches) = tokio::sync::watch::channel(Vec::new());
        tasks.spawn(StatusWriter::new(self.api.clone()).run(newest_patches));
        let mut duties = self.duties.start(&self.api, prefix.shared(), &sender, now, &mut tasks);
        let mut entrances = Entrances::new(self.choices.clone());
        let controller = Some(self.controller.clone());
        let mut cluster = Cluster::for_controller(controller);
        let mut listed = BTreeSet::new();
        let mut translator = Translator::default();
        let (mut next_comparison, mut logged) = (RESYNC_INTERVAL, String::new());
        // Since when nodes are awaited.
        let mut pending = None;
        let mut has_started = false;
        loop {
            for change in next_batch(&mut changes, next_comparison).await {
                translator.note(&change, &cluster);
                change.apply(&mut cluster, &mut listed);
            }
            // Half of the objects would delete the rules of the others.
            if listed.len() < RESOURCES.len() {
                continue;
            }
            if !std::mem::replace(&mut has_started, true)
                && let Err(failure) = entrances.resolve(&cluster)
            {
                return failure;
            }
            let choices = entrances.update(&cluster);
            let outcome = translator.update(&cluster, choices, ids);
            next_comparison = match write_rules(prefix, outcome).await {
                Ok(is_in_force) => {
                    health.works(Activity::Updating);
                    outcome.secret_faults = duties.update(&cluster, choices);
                    let at = now().0;
                    pending = if is_in_force { None } else { pending.or(Some(at)) };
                    // Nodes usually have the rules in a moment, and no status reports so short a
                    // delay.
                    if pending.is_none_or(|since| at.saturating_sub(since) > PENDING_MS) {
                        statuses.send_replace(patches(&cluster, outcome, is_in_force, &time(at)));
                    }
                    if is_in_force { RESYNC_INTERVAL } else { POLL_INTERVAL }
                }
                Err(NotWritten::Refused(failure)) => return failure,
                Err(NotWritten::Failed(failure)) => {
                    health.fails(Activity::Updating, &failure);
                    let why = failure.summary();
                    if why != logged {
                        tracing::warn!(why, "rules cannot be written yet");
                        logged = why;
                    }
                    RETRY_INTERVAL
                }
            };
        }
    }
}

/// Waits up to `timeout` for a change, and returns it together with those that follow it closely.
async fn next_batch(changes: &mut mpsc::Receiver<Change>, timeout: Duration) -> Vec<Change> {
    let Ok(Some(first)) = tokio::time::timeout(timeout, changes.recv()).await else {
        return Vec::new();
    };
    let mut batch = vec![first];
    let deadline = Instant::now() + MAX_BATCH_DELAY;
    while Instant::now() < deadline
        && let Ok(Some(next)) = tokio::time::timeout(BATCH_WINDOW, changes.recv()).await
    {
        batch.push(next);
    }
    batch
}

fn outcome(cluster: &Cluster, choices: &Choices, ids: &str) -> Outcome {
    let mut all = Translation::new(choices.clone());
    let routes = translate(cluster, &mut all);
    Outcome {
        gateways: Gateways::of(cluster, choices),
        routes,
        import: all.finish(ids),
        secret_faults: None,
        refused: BTreeMap::new(),
    }
}

/// Writes the rules, and returns whether the nodes have them in force.
async fn write_rules(prefix: &mut Prefix, outcome: &mut Outcome) -> Result<bool, NotWritten> {
    prefix.keep(&outcome.import).await?;
    outcome.refused = prefix.refused_sources(&outcome.import);
    prefix.is_in_force().await.map_err(NotWritten::Failed)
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
            Change::SecretsChecked => {}
        }
    }
}

/// Changes that wait to be read.
const CHANGES: usize = 1_024;
/// Changes of one `kubectl apply` come within this time of each other.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// How long a change waits for further ones. A large cluster is never silent for `BATCH_WINDOW`.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(250);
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

#[cfg(test)]
#[path = "../tests/credentials.rs"]
mod credential_tests;

#[cfg(test)]
#[path = "../tests/duties.rs"]
mod duty_tests;

#[cfg(test)]
#[path = "../tests/statuses.rs"]
mod status_tests;
