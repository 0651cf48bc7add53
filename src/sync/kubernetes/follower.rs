//! The main loop of `sync kubernetes`: it receives changes of objects, writes the rules, and
//! updates statuses and Events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::watch::{Sender, channel};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::time;
use tradewind_import::choices::gateway_verdict::GatewayVerdict;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Object;
use tradewind_model::moment::WallTime;

use super::entrances::Entrances;
use super::events::{self, Events};
use super::objects::Objects;
use super::outcome::SyncOutcome;
use super::patch::{Patch, are_applied};
use super::resources::{LISTENER_SETS, RESOURCES, SECRETS, TCP_ROUTES};
use super::status::patches;
use super::status_writer::StatusWriter;
use super::tasks::RunningDuties;
use super::translator::Due;
use super::warnings::Warnings;
use super::watch::{ObjectChange, watch};
use super::{Kubernetes, access};
use crate::api::Api;
use crate::health::SyncActivity;
use crate::prefix::{ComparedRules, NotWritten, PrefixWriter};

struct ClusterFollower {
    api: Api,
    objects: Objects,
    entrances: Entrances,
    knows_published: bool,
    /// The reasons for which the last translation relied on the published rules.
    reliance: Reliance,
    duties: RunningDuties,
    statuses: Sender<Vec<Patch>>,
    /// Status patches that the API server may refuse. They have their own writer, so that its
    /// backoff delays no other status.
    optional_statuses: Sender<Vec<Patch>>,
    events: Sender<Events>,
    /// The time since which `sync` has been waiting for nodes to activate the rules.
    pending: Option<WallTime>,
    now: fn() -> WallTime,
}

/// The circumstances that make a translation depend on the published rules. When these
/// circumstances change, the published rules are read again, so that they include the routes that
/// this process has added.
#[derive(Default, PartialEq)]
struct Reliance {
    lacks_nginx_config_map: bool,
    closes_new_routes: bool,
    mixed_gateways: BTreeSet<String>,
    verdicts: BTreeMap<String, GatewayVerdict>,
}

impl Kubernetes {
    /// Keeps the rules in sync with the objects of the cluster. Returns when a write is refused for
    /// good, for example because the prefix belongs to another source.
    pub async fn follow(&self, prefix: &mut PrefixWriter, now: fn() -> WallTime) -> CommandFailure {
        let (sender, mut changes) = mpsc::channel(MAX_QUEUED_CHANGES);
        let mut tasks = JoinSet::new();
        let mut follower = self.start(prefix, &sender, now, &mut tasks);

        let mut next_comparison = Instant::now() + RESYNC_INTERVAL;
        let mut logged = String::new();
        loop {
            // Wait for a batch of changes, or for the next full comparison.
            let batch = next_batch(&mut changes, next_comparison - Instant::now()).await;
            let is_time = next_comparison <= Instant::now();
            let due = batch.into_iter().map(|change| follower.apply(change)).max();

            // Do the smallest update that the changes need.
            let updated = match due {
                None | Some(Due::Nothing) if !is_time => continue,
                Some(Due::Endpoints) if !is_time => match follower.update_endpoints(prefix).await {
                    Ok(true) => continue,
                    Ok(false) => follower.update(prefix).await,
                    Err(error) => Err(error),
                },
                _ => follower.update(prefix).await,
            };

            // Schedule the next comparison, which is soon after a failure.
            let pause = match updated {
                Ok(pause) => pause,
                Err(NotWritten::Refused(failure)) => return failure,
                Err(NotWritten::Failed(failure)) => {
                    prefix.shared().health.record_failure(SyncActivity::Updating, &failure);
                    let why = failure.summary();
                    if why != logged {
                        tracing::warn!(why, "failed to write rules; will retry");
                        logged = why;
                    }
                    RETRY_INTERVAL
                }
            };
            next_comparison = Instant::now() + pause;
        }
    }

    fn start(
        &self,
        prefix: &PrefixWriter,
        changes: &mpsc::Sender<ObjectChange>,
        now: fn() -> WallTime,
        tasks: &mut JoinSet<()>,
    ) -> ClusterFollower {
        // Watch each kind of object that the flags need.
        let mut watched = RESOURCES.to_vec();
        let has_services = self.choices.has_gateway_services;
        if self.duties.serves_secrets {
            watched.push(SECRETS);
        }
        if has_services || !self.choices.mapped_listeners.is_empty() {
            watched.push(TCP_ROUTES);
        }
        if has_services {
            watched.push(LISTENER_SETS);
        }

        for resource in &watched {
            tasks.spawn(watch(
                self.api.clone(),
                *resource,
                changes.clone(),
                prefix.shared().health.clone(),
            ));
        }

        // Start the writers of statuses and Events.
        let [statuses, optional_statuses] = std::array::from_fn(|_| {
            let (patches, newest_patches) = channel(Vec::new());
            tasks.spawn(StatusWriter::new(self.api.clone()).run(newest_patches));
            patches
        });
        let (events, newest_events) = channel(Events::new());
        tasks.spawn(events::create(self.api.clone(), newest_events));

        let mut cluster = Cluster::for_controller(Some(self.controller.clone()));
        cluster.allows_external_names = self.allows_external_names;
        ClusterFollower {
            api: self.api.clone(),
            objects: Objects::new(cluster, &watched),
            entrances: Entrances::new(self.choices.clone()),
            knows_published: false,
            reliance: Reliance::default(),
            duties: self.duties.start(&self.api, prefix.shared(), changes, now, tasks),
            statuses,
            optional_statuses,
            events,
            pending: None,
            now,
        }
    }
}

impl ClusterFollower {
    fn apply(&mut self, change: ObjectChange) -> Due {
        let is_for_duties = change.key().is_some_and(|key| self.duties.depend_on(key));
        let is_expected =
            matches!(&change, ObjectChange::Put(object) if self.has_wanted_status(object));
        match self.objects.apply(change) {
            Due::Statuses if is_expected => Due::Nothing,
            due if is_for_duties => due.max(Due::Statuses),
            due => due,
        }
    }

    /// Whether the object has exactly the status that `sync` is writing to it. This is always false
    /// for a Gateway, whose status is also an input, and for an EndpointSlice, which has no status.
    fn has_wanted_status(&self, object: &Object) -> bool {
        let lists =
            [&self.statuses, &self.optional_statuses, &self.duties.patches].map(Sender::borrow);
        !matches!(&*object.key.0, "Gateway" | "EndpointSlice")
            && are_applied(lists.iter().flat_map(|list| list.iter()), object)
    }

    /// Writes the rules whose endpoints have changed. Returns whether nothing else remains to be done.
    async fn update_endpoints(&mut self, prefix: &mut PrefixWriter) -> Result<bool, NotWritten> {
        let Some(outcome) = self.objects.refresh() else { return Ok(false) };
        Ok(write_rules(prefix, outcome).await? == ComparedRules::Changed)
    }

    /// Writes the rules and the statuses, and returns the delay until the next update.
    async fn update(&mut self, prefix: &mut PrefixWriter) -> Result<Duration, NotWritten> {
        if !self.objects.are_listed() {
            return Ok(RESYNC_INTERVAL);
        }

        // Choose the Gateways and classes to serve, which depends on what is already published.
        // Without the labels of namespaces, so does every route at a listener with a selector.
        // While new routes are closed, a deleted route must stop counting as published.
        let health = prefix.shared().health.clone();
        let lacks_labels = self.objects.cluster.unreadable.contains("Namespace");
        let needs_fresh_rules = lacks_labels || self.reliance.closes_new_routes;
        if !self.knows_published || self.entrances.is_undecided() || needs_fresh_rules {
            self.objects.set_published(prefix.published().await.map_err(NotWritten::Failed)?);
            self.knows_published = true;
        }

        let mut choices = self.entrances.update(&self.objects.cluster);
        self.duties.add_verdicts(&self.objects.cluster, &mut choices);

        // Fetch the ConfigMaps and Secrets that they need, and translate the cluster.
        let unread = self.objects.fetch(&self.api, &choices).await;
        match &unread {
            None => health.record_success(SyncActivity::Fetching),
            Some(refused) => health.record_failure(
                SyncActivity::Fetching,
                &access::failure("failed to read a ConfigMap or Secret", refused),
            ),
        }

        let Some((cluster, outcome)) = self.objects.translate(&choices, &prefix.shared().text)
        else {
            return Ok(RETRY_INTERVAL);
        };

        // Start again with freshly read rules if the translation relies on them in a new way.
        choices.verdicts.retain(|_, verdict| verdict.relies_on_published());
        let reliance = Reliance {
            lacks_nginx_config_map: outcome.import.input.lacks_nginx_config_map,
            closes_new_routes: outcome.import.input.closes_new_routes,
            mixed_gateways: choices.mixed_gateways,
            verdicts: choices.verdicts,
        };
        if reliance != self.reliance {
            self.reliance = reliance;
            self.knows_published = false;
            return Ok(Duration::ZERO);
        }

        health.rely_on(outcome.import.input.balancer);

        // Note the uploaded Secrets, and only then write the rules. Nodes that have activated the
        // rules are then sure to have these certificates too.
        outcome.secrets = self.duties.checked_secrets();
        if !prefix.was_compared_within(COMPARISON_LIFETIME) {
            outcome.unwritten = None;
        }
        write_rules(prefix, outcome).await?;
        let is_active = prefix.is_active().await.map_err(NotWritten::Failed)?;

        // Update addresses, Services and certificates, and report the warnings.
        let now = (self.now)();
        self.duties.update(cluster, outcome, now);
        let warnings = Warnings::of(cluster, outcome);
        health.warn(SyncActivity::Updating, warnings.for_check());
        health.record_success(SyncActivity::Updating);
        self.events.send_replace(events::events(cluster, &warnings, now));

        // Write the statuses, but first give the nodes a moment to activate the rules. The usual
        // short delay should not appear in a status.
        self.pending = if is_active { None } else { self.pending.or(Some(now)) };
        if self.pending.is_none_or(|since| now.0.saturating_sub(since.0) > PENDING_MS) {
            let all = patches(cluster, outcome, is_active, &time(now.0));
            let (optional, others) = all.into_iter().partition(Patch::is_optional);
            self.optional_statuses.send_replace(optional);
            self.statuses.send_replace(others);
        }

        Ok(match unread {
            _ if !is_active => POLL_INTERVAL,
            Some(_) => RETRY_INTERVAL,
            None => RESYNC_INTERVAL,
        })
    }
}

/// Waits up to `timeout` for a change, and returns it in a batch with the changes that follow it
/// closely.
pub(super) async fn next_batch(
    changes: &mut mpsc::Receiver<ObjectChange>,
    timeout: Duration,
) -> Vec<ObjectChange> {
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

async fn write_rules(
    prefix: &mut PrefixWriter,
    outcome: &mut SyncOutcome,
) -> Result<ComparedRules, NotWritten> {
    let compared = prefix.keep_changed(&outcome.import, outcome.unwritten.take()).await?;
    outcome.unwritten = Some(BTreeSet::new());
    if compared == ComparedRules::All {
        outcome.refused = prefix.refused_sources(&outcome.import);
    }
    Ok(compared)
}

/// The capacity of the channel for changes of objects.
const MAX_QUEUED_CHANGES: usize = 1_024;
/// The pause that ends a batch. The changes of one `kubectl apply` arrive within this time of each
/// other.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// The longest time for which a batch is collected. Without it, a batch would not end in a large
/// cluster, which is never quiet for a whole `BATCH_WINDOW`.
pub(super) const MAX_BATCH_DELAY: Duration = Duration::from_millis(250);
/// How often all rules are compared even if no object changes, to undo manual edits.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// For how long after a full comparison only the changed rules are written. It is shorter than
/// `RESYNC_INTERVAL`, so that each periodic update compares all rules.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(25);
/// How often `sync` checks whether the nodes have activated the rules.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long status updates are delayed while nodes have not activated the rules.
const PENDING_MS: u64 = 2_000;
/// The delay before a failed write is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
