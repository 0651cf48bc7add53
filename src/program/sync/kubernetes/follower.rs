//! The loop of `sync kubernetes`: it reads changes, writes the rules, and reports what became of the
//! objects.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::watch::{Sender, channel};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_import::choices::gateway_verdict::Verdict;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Object;
use tradewind_model::moment::WallTime;

use super::duties::RunningDuties;
use super::entrances::Entrances;
use super::events::{self, Events};
use super::objects::Objects;
use super::outcome::Outcome;
use super::patch::{Patch, are_applied};
use super::resources::{LISTENER_SETS, RESOURCES, SECRETS, TCP_ROUTES};
use super::status::patches;
use super::status_writer::StatusWriter;
use super::translator::Due;
use super::warnings::Warnings;
use super::watch::{Change, watch};
use super::{Kubernetes, access};
use crate::console::failure::Failure;
use crate::console::output::time;
use crate::sync::api::Api;
use crate::sync::health::Activity;
use crate::sync::prefix::{Compared, NotWritten, Prefix};

struct Follower {
    api: Api,
    objects: Objects,
    entrances: Entrances,
    knows_published: bool,
    /// That of the last translation.
    reliance: Reliance,
    duties: RunningDuties,
    statuses: Sender<Vec<Patch>>,
    /// They have a writer of their own, whose pauses after a refusal delay no other status.
    optional_statuses: Sender<Vec<Patch>>,
    events: Sender<Events>,
    /// Since when nodes are awaited.
    pending: Option<WallTime>,
    now: fn() -> WallTime,
}

/// What makes a translation rely on the published rules. When it changes, they are read again, so
/// that they include the routes that this process has added.
#[derive(Default, PartialEq)]
struct Reliance {
    lacks_nginx_config_map: bool,
    mixed_gateways: BTreeSet<String>,
    verdicts: BTreeMap<String, Verdict>,
}

impl Kubernetes {
    /// Keeps the rules equal to the objects, until the prefix belongs to somebody else.
    pub(crate) async fn follow(&self, prefix: &mut Prefix, now: fn() -> WallTime) -> Failure {
        let (sender, mut changes) = mpsc::channel(CHANGES);
        let mut tasks = JoinSet::new();
        let mut follower = self.start(prefix, &sender, now, &mut tasks);
        let mut next_comparison = Instant::now() + RESYNC_INTERVAL;
        let mut logged = String::new();
        loop {
            let batch = next_batch(&mut changes, next_comparison - Instant::now()).await;
            let is_time = next_comparison <= Instant::now();
            let due = batch.into_iter().map(|change| follower.apply(change)).max();
            let updated = match due {
                None | Some(Due::Nothing) if !is_time => continue,
                Some(Due::Endpoints) if !is_time => match follower.update_endpoints(prefix).await {
                    Ok(true) => continue,
                    Ok(false) => follower.update(prefix).await,
                    Err(error) => Err(error),
                },
                _ => follower.update(prefix).await,
            };
            let pause = match updated {
                Ok(pause) => pause,
                Err(NotWritten::Refused(failure)) => return failure,
                Err(NotWritten::Failed(failure)) => {
                    prefix.shared().health.fails(Activity::Updating, &failure);
                    let why = failure.summary();
                    if why != logged {
                        tracing::warn!(why, "rules cannot be written yet");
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
        prefix: &Prefix,
        changes: &mpsc::Sender<Change>,
        now: fn() -> WallTime,
        tasks: &mut JoinSet<()>,
    ) -> Follower {
        let mut watched = RESOURCES.to_vec();
        watched.extend(self.duties.serves_secrets.then_some(SECRETS));
        let has_services = self.choices.has_gateway_services;
        watched.extend(
            (has_services || !self.choices.mapped_listeners.is_empty()).then_some(TCP_ROUTES),
        );
        watched.extend(has_services.then_some(LISTENER_SETS));
        for resource in &watched {
            tasks.spawn(watch(
                self.api.clone(),
                *resource,
                changes.clone(),
                prefix.shared().health.clone(),
            ));
        }

        let [statuses, optional_statuses] = std::array::from_fn(|_| {
            let (patches, newest_patches) = channel(Vec::new());
            tasks.spawn(StatusWriter::new(self.api.clone()).run(newest_patches));
            patches
        });
        let (events, newest_events) = channel(Events::new());
        tasks.spawn(events::create(self.api.clone(), newest_events));

        let mut cluster = Cluster::for_controller(Some(self.controller.clone()));
        cluster.allows_external_names = self.allows_external_names;
        Follower {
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

impl Follower {
    fn apply(&mut self, change: Change) -> Due {
        let is_for_duties = change.key().is_some_and(|key| self.duties.depend_on(key));
        let is_expected = matches!(&change, Change::Put(object) if self.has_wanted_status(object));
        match self.objects.apply(change) {
            Due::Statuses if is_expected => Due::Nothing,
            due if is_for_duties => due.max(Due::Statuses),
            due => due,
        }
    }

    /// Whether the object has exactly the status that is being written to it. That of a Gateway is an input
    /// as well, and an EndpointSlice has none.
    fn has_wanted_status(&self, object: &Object) -> bool {
        let lists =
            [&self.statuses, &self.optional_statuses, &self.duties.patches].map(Sender::borrow);
        !matches!(&*object.key.0, "Gateway" | "EndpointSlice")
            && are_applied(lists.iter().flat_map(|list| list.iter()), object)
    }

    /// Writes the rules whose endpoints have changed. Returns whether nothing else remains to be done.
    async fn update_endpoints(&mut self, prefix: &mut Prefix) -> Result<bool, NotWritten> {
        let Some(outcome) = self.objects.refresh() else { return Ok(false) };
        Ok(write_rules(prefix, outcome).await? == Compared::Changed)
    }

    /// Writes the rules and the statuses, and returns when to compare them again.
    async fn update(&mut self, prefix: &mut Prefix) -> Result<Duration, NotWritten> {
        if !self.objects.are_listed() {
            return Ok(RESYNC_INTERVAL);
        }
        let health = prefix.shared().health.clone();
        if !self.knows_published || self.entrances.is_undecided() {
            self.objects.set_published(prefix.published().await.map_err(NotWritten::Failed)?);
            self.knows_published = true;
        }

        let mut choices = self.entrances.update(&self.objects.cluster);
        self.duties.add_verdicts(&self.objects.cluster, &mut choices);
        let unread = self.objects.fetch(&self.api, &choices).await;
        match &unread {
            None => health.works(Activity::Fetching),
            Some(refused) => health.fails(
                Activity::Fetching,
                &access::failure("a ConfigMap or Secret cannot be read", refused),
            ),
        }
        let Some((cluster, outcome)) = self.objects.translate(&choices, &prefix.shared().text)
        else {
            return Ok(RETRY_INTERVAL);
        };

        choices.verdicts.retain(|_, verdict| verdict.relies_on_published());
        let reliance = Reliance {
            lacks_nginx_config_map: outcome.import.input.lacks_nginx_config_map,
            mixed_gateways: choices.mixed_gateways,
            verdicts: choices.verdicts,
        };
        if reliance != self.reliance {
            self.reliance = reliance;
            self.knows_published = false;
            return Ok(Duration::ZERO);
        }

        health.rely_on(outcome.import.input.balancer);
        // First, so that nodes which have the rules in force have these certificates, too.
        outcome.secrets = self.duties.checked_secrets();
        if !prefix.was_compared_within(COMPARISON_LIFETIME) {
            outcome.unwritten = None;
        }
        write_rules(prefix, outcome).await?;
        let is_in_force = prefix.is_in_force().await.map_err(NotWritten::Failed)?;

        let now = (self.now)();
        self.duties.update(cluster, outcome, now);
        let warnings = Warnings::of(cluster, outcome);
        health.warn(Activity::Updating, warnings.for_check());
        health.works(Activity::Updating);
        self.events.send_replace(events::events(cluster, &warnings, now));
        self.pending = if is_in_force { None } else { self.pending.or(Some(now)) };
        // Nodes usually have the rules in a moment, and no status reports so short a delay.
        if self.pending.is_none_or(|since| now.0.saturating_sub(since.0) > PENDING_MS) {
            let all = patches(cluster, outcome, is_in_force, &time(now.0));
            let (optional, others) = all.into_iter().partition(Patch::is_optional);
            self.optional_statuses.send_replace(optional);
            self.statuses.send_replace(others);
        }
        Ok(match unread {
            _ if !is_in_force => POLL_INTERVAL,
            Some(_) => RETRY_INTERVAL,
            None => RESYNC_INTERVAL,
        })
    }
}

/// Waits up to `timeout` for a change, and returns it together with those that follow it closely.
pub(super) async fn next_batch(
    changes: &mut mpsc::Receiver<Change>,
    timeout: Duration,
) -> Vec<Change> {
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

async fn write_rules(prefix: &mut Prefix, outcome: &mut Outcome) -> Result<Compared, NotWritten> {
    let compared = prefix.keep_changed(&outcome.import, outcome.unwritten.take()).await?;
    outcome.unwritten = Some(BTreeSet::new());
    if compared == Compared::All {
        outcome.refused = prefix.refused_sources(&outcome.import);
    }
    Ok(compared)
}

/// Changes that wait to be read.
const CHANGES: usize = 1_024;
/// Changes of one `kubectl apply` come within this time of each other.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// How long a change waits for further ones. A large cluster is never silent for `BATCH_WINDOW`.
pub(super) const MAX_BATCH_DELAY: Duration = Duration::from_millis(250);
/// How often the rules are compared without a change: somebody may have edited them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// For so long after a comparison, only changed rules are written. It is below `RESYNC_INTERVAL`.
const COMPARISON_LIFETIME: Duration = Duration::from_secs(25);
/// How soon nodes are asked again whether they have the rules in force.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long statuses wait for nodes that do not have the rules in force yet.
const PENDING_MS: u64 = 2_000;
/// How soon a failed write is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
