//! The purge logs of an orchestrator: its own log, which is new at each start, and those of others.
//!
//! One task signs the purges in batches and stores them. Streams read the published logs through a
//! cursor. Purges do not touch the ledger, so they also work while the orchestrator accepts no
//! writes or etcd is down.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::purges::batch_proto::{decode_batch, encode_batch};
use tradewind_control::messages::purges::request::PurgeRequest;
use tradewind_control::messages::purges::response::{PurgeError, Purged, limit_warnings};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::{Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::PurgeBatch;
use tradewind_monitor::purge_progress::Progress;
use tradewind_platform::storage::journal::{JournalFile, RETRY_INTERVAL};
use tradewind_replication::purges::effects::PurgeRefused;
use tradewind_replication::purges::issuer::{BatchSigner, Issuer, Receipt};
use tradewind_replication::purges::logs::{Inserted, PurgeLogs, RETAINED_BYTES};

use super::fleet::state::FleetState;
use super::identity::ClusterIdentity;
use super::indexes::cached_hosts::CachedHosts;
use super::records::LedgerRecords;

/// The file of the batches, in the data directory.
const FILE_NAME: &str = "purges.log";
const MAX_QUEUED_REQUESTS: usize = 1_024;
/// The initial interval at which a waiting caller checks whether the nodes have applied its purge.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often old logs are forgotten.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The purge logs, and the queue of the task that appends to this orchestrator's own log.
pub(crate) struct OrchestratorPurges {
    cluster: ErasedArc<ClusterIdentity>,
    logs: watch::Sender<PurgeLogs>,
    requests: mpsc::Sender<Submission>,
    cached_hosts: CachedHosts,
    started: Moment,
}

/// The task that collects purges into signed batches, and stores them.
pub(crate) struct PurgeWriter {
    purges: Arc<OrchestratorPurges>,
    requests: mpsc::Receiver<Submission>,
    issuer: Issuer<Reply>,
    /// The file in which batches are stored. It is `None` during a write, and stays so if that
    /// write panics.
    journal: Option<JournalFile>,
    /// The positions up to which the journal has stored the logs.
    stored: PurgePositions,
    has_failed: bool,
}

struct Submission {
    purges: Vec<Purge>,
    is_awaited: bool,
    reply: Reply,
}

/// Receives the position of the purges, and whether they were stored.
type Reply = oneshot::Sender<(Receipt, Result<(), NotStored>)>;

impl OrchestratorPurges {
    /// Reads the batches that earlier processes have stored. This blocks.
    pub(crate) fn open(
        data: &Path,
        cluster: ErasedArc<ClusterIdentity>,
    ) -> (Arc<OrchestratorPurges>, PurgeWriter) {
        let (sender, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let logs = watch::Sender::default();
        let cached_hosts = CachedHosts::default();
        let started = cluster.clock.now();
        let purges =
            Arc::new(OrchestratorPurges { cluster, logs, requests: sender, cached_hosts, started });

        let mut invalid = 0;
        let journal =
            JournalFile::open(data.join(FILE_NAME), 2 * RETAINED_BYTES as u64, |record| {
                invalid += purges.insert_trusted(decode_batch(record).ok());
            });
        warn_of_untrusted(invalid);

        let writer = PurgeWriter {
            stored: purges.logs().positions().clone(),
            purges: purges.clone(),
            requests,
            issuer: Issuer::new(rand::random()),
            journal: Some(journal),
            has_failed: false,
        };
        (purges, writer)
    }

    /// A snapshot of the logs.
    pub(crate) fn logs(&self) -> PurgeLogs {
        self.logs.borrow().clone()
    }

    /// A receiver that is notified of new batches.
    pub(crate) fn subscribe(&self) -> watch::Receiver<PurgeLogs> {
        self.logs.subscribe()
    }

    /// Issues purges that are already authorised, and waits for the nodes if the request asks for
    /// that. It waits even if the purges could not be stored.
    pub(crate) async fn issue(
        &self,
        request: PurgeRequest,
        records: &LedgerRecords,
        fleet: &FleetState,
    ) -> Result<Purged, PurgeError> {
        let (reply, issued) = oneshot::channel();
        let PurgeRequest { purges, wait } = request;
        let mut warnings = limit_warnings(&purges);
        let facts = records.facts();
        warnings.extend(self.cached_hosts.warning(&facts.caching, facts.position, &purges));

        let submission = Submission { purges, is_awaited: wait.is_some(), reply };
        self.requests.try_send(submission).map_err(|_| PurgeRefused::TooMany)?;
        let (receipt, stored) = issued.await.map_err(|_| PurgeRefused::TooMany)?;
        let progress = match wait {
            Some(wait) => Some(self.wait_for_nodes(receipt, wait, fleet).await),
            None => None,
        };

        stored?;
        Ok(Purged { receipt, progress, warnings })
    }

    /// Waits until all connected nodes have applied a batch, or until `wait` has passed.
    async fn wait_for_nodes(
        &self,
        receipt: Receipt,
        wait: Duration,
        fleet: &FleetState,
    ) -> Progress {
        let deadline = fleet.clock.now() + wait;
        let mut pause = POLL_INTERVAL;
        loop {
            let progress =
                Progress::of(&fleet.followers(), receipt, self.started, fleet.clock.now());
            if progress.is_complete() || fleet.clock.now() >= deadline {
                return progress;
            }

            tokio::time::sleep(pause).await;
            // Lengthen the pause, because each check reads all nodes. A single frozen node keeps
            // every caller polling until its deadline.
            pause = pause.mul_f64(1.2).min(POLL_INTERVAL * 25);
        }
    }

    /// Verifies and adds batches from a node or another orchestrator.
    pub(crate) fn receive(&self, batches: Vec<Arc<PurgeBatch>>) {
        warn_of_untrusted(self.insert_trusted(batches));
    }

    /// Adds the batches that a trusted key has signed. Returns the number of refused batches.
    fn insert_trusted(&self, batches: impl IntoIterator<Item = Arc<PurgeBatch>>) -> usize {
        let cluster = &self.cluster;
        let mut invalid = 0;
        for batch in batches {
            if !self.logs.borrow().lacks(&batch) {
                continue;
            }
            if batch.cluster != cluster.id || !batch.is_trusted(cluster.trust()) {
                invalid += 1;
                continue;
            }

            // Batches signed with a previous key are signed again, because a node that joined after
            // the rotation cannot verify them.
            let root = batch.certificate.as_ref().map_or(batch.key, |node| node.issuer);
            if root == cluster.keys.key.public() {
                self.insert(batch);
            } else {
                let unsigned = PurgeBatch { certificate: None, ..PurgeBatch::clone(&batch) };
                self.insert(Arc::new(unsigned.sign(&cluster.keys.key)));
            }
        }
        invalid
    }

    fn insert(&self, batch: Arc<PurgeBatch>) {
        self.logs.send_if_modified(|logs| logs.insert(batch) != Inserted::Known);
    }
}

impl PurgeWriter {
    /// Seals and stores submitted purges until the orchestrator stops.
    pub(crate) async fn run(mut self, stopping: CancellationToken) {
        let clock = self.purges.cluster.clock;
        let mut changed = self.purges.subscribe();
        let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);

        loop {
            // Wait for a submission, for a batch to become due or arrive, or for the next retry or
            // expiry.
            let due = self.issuer.deadline();
            let due_at = clock.instant(due.unwrap_or_default());
            tokio::select! {
                Some(submission) = self.requests.recv() => self.submit(submission),
                () = tokio::time::sleep_until(due_at.into()), if due.is_some() => {}
                _ = changed.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if self.has_failed => {}
                _ = expiry.tick() => {
                    // Streams are not woken, because an expiry gives them nothing to send.
                    self.purges.logs.send_if_modified(|logs| {
                        logs.expire(clock.wall());
                        false
                    });
                }
                () = stopping.cancelled() => return,
            }

            while let Ok(submission) = self.requests.try_recv() {
                self.submit(submission);
            }

            // Publish the next batch if it is due, store it, and only then reply.
            let sealed = self.seal();
            let stored = self.store().await;
            self.has_failed = stored.is_err();
            if let Some((receipt, replies)) = sealed {
                // Ignore errors, which only mean that a caller has given up.
                for reply in replies {
                    let _ = reply.send((receipt, stored.clone()));
                }
            }
        }
    }

    fn submit(&mut self, Submission { purges, is_awaited, reply }: Submission) {
        // If too many purges are waiting, this drops the reply channel. The caller takes that as
        // the refusal.
        drop(self.issuer.submit(purges, is_awaited, reply));
    }

    /// Signs and publishes the next batch if it is due. It may reach nodes before it reaches the
    /// disk. A crash in between is harmless, because the next process begins a new log instead of
    /// continuing this one.
    fn seal(&mut self) -> Option<(Receipt, Vec<Reply>)> {
        let ClusterIdentity { id, keys, clock, .. } = &*self.purges.cluster;
        let signer = BatchSigner { cluster: *id, key: &keys.key, certificate: None };
        let logs = self.purges.logs();
        let (batch, replies) = self.issuer.seal(signer, &logs, clock.now(), clock.wall())?;

        let receipt = Receipt::from(&*batch);
        self.purges.insert(batch);
        Some((receipt, replies))
    }

    /// Writes and syncs the batches that are not on disk yet. Purges still work if the disk fails,
    /// because nodes keep them too.
    async fn store(&mut self) -> Result<(), NotStored> {
        let logs = self.purges.logs();
        if !self.has_failed && logs.after(&self.stored).next().is_none() {
            return Ok(());
        }

        let mut journal = self.journal.take().ok_or_else(NotStored::unfinished)?;
        let stored = std::mem::replace(&mut self.stored, logs.positions().clone());
        let writing = tokio::task::spawn_blocking(move || {
            let start = PurgePositions::default();
            let after = |positions| logs.after(positions).map(|batch| encode_batch(batch));
            let written = journal.append(after(&stored), after(&start));
            (journal, written)
        });
        let (journal, written) = writing.await.map_err(|_| NotStored::unfinished())?;

        self.journal = Some(journal);
        written.map_err(|error| NotStored { why: format!("{FILE_NAME}: {error}") })
    }
}

fn warn_of_untrusted(batches: usize) {
    if batches > 0 {
        tracing::warn!(batches, "ignored purges that are not signed by a trusted key");
    }
}
