//! Carries out the engine's purge effects.
//!
//! Batches of purges are applied to the cache on the driver's task, and only then reported as
//! applied. A batch that this node has issued also goes to a background task, which appends it to a
//! journal and then answers the waiting requests. After a restart, that task passes the journal
//! back to the engine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::purges::batch_proto::{decode_batch, encode_batch};
use tradewind_control::port::background;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::purge::{AppliedPurges, Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::{MAX_PAGE_BATCHES, PurgeBatch, PurgeUpdate};
use tradewind_platform::storage::journal::{JournalFile, RETRY_INTERVAL};
use tradewind_proxy::applied_purges::PurgeProgress;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_replication::effects::Input;
use tradewind_replication::purges::effects::{PurgeEffect, PurgeInput, PurgeRefused};
use tradewind_replication::purges::issuer::Receipt;
use tradewind_replication::purges::logs::{PurgeLogs, RETAINED_BYTES};
use tradewind_telemetry::clock::Clock;

use super::control_clients::ControlClients;
use super::follow::Follow;
use crate::message::{DriverMessage, PurgeReply};

/// The file of the batches that this node has issued, in its data directory.
const FILE_NAME: &str = "purges.log";
/// The limit on batches that wait for the disk: three seconds at the highest rate.
const MAX_UNSTORED_BATCHES: usize = 64;
/// How often the engine receives the wall-clock time.
const CLOCK_INTERVAL: Duration = Duration::from_secs(10);

/// The state with which the driver carries out purge effects.
pub(crate) struct PurgeEffects {
    cache: Arc<CacheStore>,
    progress: PurgeProgress,
    messages: mpsc::Sender<DriverMessage>,
    clock: Clock,
    unstored: mpsc::Sender<UnstoredBatch>,
    waiting: BTreeMap<u64, PurgeReply>,
    requests: u64,
}

/// A batch that has yet to be stored, and the requests to answer afterwards.
struct UnstoredBatch {
    batch: Arc<PurgeBatch>,
    /// A snapshot of all logs, which is stored instead if the journal has to be rewritten.
    logs: PurgeLogs,
    replies: Vec<PurgeReply>,
}

impl PurgeEffects {
    /// Creates the state and starts the journal's task, which ends when the returned value is
    /// dropped.
    pub(crate) fn start(
        data: &Path,
        cache: Arc<CacheStore>,
        progress: PurgeProgress,
        messages: mpsc::Sender<DriverMessage>,
        clock: Clock,
    ) -> PurgeEffects {
        let (unstored, batches) = mpsc::channel(MAX_UNSTORED_BATCHES);
        background::spawn(run_journal(data.join(FILE_NAME), batches, messages.clone(), clock));
        let waiting = BTreeMap::new();
        PurgeEffects { cache, progress, messages, clock, unstored, waiting, requests: 0 }
    }

    /// Registers a request for purges that this node issues itself, and returns the input for the
    /// engine.
    pub(super) fn issue(
        &mut self,
        purges: Vec<Purge>,
        is_awaited: bool,
        reply: PurgeReply,
    ) -> Input {
        self.requests += 1;
        self.waiting.insert(self.requests, reply);

        let wall = self.clock.wall();
        Input::Purges(PurgeInput::Issue { request: self.requests, purges, is_awaited, wall })
    }

    pub(super) fn run(
        &mut self,
        effect: PurgeEffect,
        logs: &PurgeLogs,
        clients: &ControlClients,
        follow: &mut Follow,
    ) {
        match effect {
            PurgeEffect::Apply { empty, batches, applied } => self.apply(empty, &batches, applied),
            PurgeEffect::Alone(is_alone) => {
                tracing::debug!(is_alone, "connectivity to purge sources changed");
                self.cache.set_alone(is_alone);
            }

            PurgeEffect::Pull { from, since } => {
                let peers = clients.peers.clone();
                let messages = self.messages.clone();
                tokio::spawn(async move {
                    let batches =
                        peers.purges(from, &since).await.ok().map(|update| update.batches);
                    let input = Input::Purges(PurgeInput::Pulled { from, batches });
                    // The driver may have ended already.
                    let _ = messages.send(DriverMessage::input(input)).await;
                });
            }
            PurgeEffect::SendToOrchestrator(batches) => {
                follow.send(FromNode::Purges(PurgeUpdate { batches, positions: None }));
            }

            PurgeEffect::Issued { batch, requests } => {
                let replies = requests.iter().filter_map(|request| self.waiting.remove(request));
                let unstored =
                    UnstoredBatch { batch, logs: logs.clone(), replies: replies.collect() };
                if let Err(error) = self.unstored.try_send(unstored) {
                    // The disk hangs. The requests are answered anyway, because the batch is
                    // already applied and spreading.
                    error.into_inner().answer(&Err(NotStored::unfinished()));
                }
            }
            PurgeEffect::Refused { request, why } => self.refuse(request, why),
        }
    }

    /// Applies batches to the cache, and then publishes the new positions. Purges reach the cache
    /// only through this function.
    fn apply(&self, empty: bool, batches: &[Arc<PurgeBatch>], applied: Arc<AppliedPurges>) {
        self.progress.announce(applied.clone());

        if empty {
            if self.cache.statistics().entries > 0 {
                tracing::warn!("cleared the cache because missed purges can no longer be fetched");
            }
            self.cache.empty();
        }

        let now = self.clock.now();
        for batch in batches.iter().filter(|batch| !batch.purges.is_empty()) {
            self.cache.apply(&batch.purges, now);
        }

        self.progress.publish(applied);
    }

    /// Empties the cache when this process stops receiving purges. After a hot restart it still
    /// finishes requests, and must not serve entries that its successor has confirmed as purged.
    pub(super) fn end(&self) {
        self.cache.empty();
    }

    fn refuse(&mut self, request: u64, why: PurgeRefused) {
        if let Some(reply) = self.waiting.remove(&request) {
            // The caller may have given up.
            let _ = reply.send(Err(why));
        }
    }
}

impl UnstoredBatch {
    fn answer(&mut self, stored: &Result<(), NotStored>) {
        let receipt = Receipt::from(&*self.batch);
        for reply in self.replies.drain(..) {
            // The caller may have given up.
            let _ = reply.send(Ok((receipt, stored.clone())));
        }
    }
}

/// Passes the stored batches to the engine, because other nodes may still lack them. Then stores
/// new batches, and regularly sends the engine the wall-clock time.
async fn run_journal(
    path: PathBuf,
    mut batches: mpsc::Receiver<UnstoredBatch>,
    messages: mpsc::Sender<DriverMessage>,
    clock: Clock,
) {
    // Read the journal, and pass its batches to the engine.
    let opening = tokio::task::spawn_blocking(move || {
        let mut stored = Vec::new();
        let take = |record: &[u8]| stored.extend(decode_batch(record).ok());
        let journal = JournalFile::open(path, 2 * RETAINED_BYTES as u64, take);
        (journal, stored)
    });
    let Ok((mut journal, stored)) = opening.await else { return };

    // Sending fails only after the driver has ended, which also ends `batches`.
    let send = |input| messages.send(DriverMessage::input(Input::Purges(input)));
    for page in stored.chunks(MAX_PAGE_BATCHES) {
        let _ = send(PurgeInput::Restored(page.to_vec())).await;
    }
    drop(stored);

    // Store each new batch, retry the last one if it has failed, and send the time in between.
    let mut failed = None;
    let mut ticks = tokio::time::interval(CLOCK_INTERVAL);
    loop {
        let unstored = tokio::select! {
            unstored = batches.recv() => unstored,
            () = tokio::time::sleep(RETRY_INTERVAL), if failed.is_some() => failed.take(),
            _ = ticks.tick() => {
                let _ = send(PurgeInput::Clock(clock.wall())).await;
                continue;
            }
        };
        let Some(unstored) = unstored else { return };

        let Ok(kept) = tokio::task::spawn_blocking(move || store(journal, unstored)).await else {
            return;
        };
        (journal, failed) = kept;
    }
}

/// Stores a batch and answers its requests. Returns the batch too if it has to be retried. A retry
/// rewrites the journal, so it covers all earlier failures.
fn store(
    mut journal: JournalFile,
    mut unstored: UnstoredBatch,
) -> (JournalFile, Option<UnstoredBatch>) {
    let start = PurgePositions::default();
    let all = unstored.logs.after(&start).map(|batch| encode_batch(batch));
    let stored = journal.append([encode_batch(&unstored.batch)], all);
    let stored = stored.map_err(|error| NotStored { why: format!("{FILE_NAME}: {error}") });

    unstored.answer(&stored);
    (journal, stored.is_err().then_some(unstored))
}
