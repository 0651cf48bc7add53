//! The driver's side of the log that orchestrators share: at most one request is under way.
//!
//! This module sends the requests, and holds the commands that wait for them. Each response reaches
//! the driver as a `DriverCommand::Log`. Nothing is decided about rules here.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tradewind_control::messages::log_proto::{LogId, encode_entry, join_entries};
use tradewind_model::ledger::key::PublicKey;
use tradewind_replication::commits::log_entry::LogEntry;

use super::deciding::{DecisionState, GroupEffects, Newest};
use super::log_reading::LogReading;
use crate::command::{CommandReply, DriverCommand};
use crate::etcd::log::{
    LogError, LogEvent, LogPosition, Logged, SharedLog, SharedLogState as LogState,
};
use crate::store::Store;

/// A group of commands that is decided, but not yet stored.
pub(crate) struct Decided {
    pub(crate) commands: Vec<DriverCommand>,
    /// One reply for each command.
    pub(crate) replies: Vec<CommandReply>,
    pub(crate) after: DecisionState,
    pub(crate) turn: GroupEffects,
}

/// The shared log, as far as this orchestrator has followed it.
pub(crate) struct Sharing {
    log: Arc<SharedLog>,
    key: PublicKey,
    pub(crate) position: LogPosition,
    runtime: Handle,
    commands: mpsc::Sender<DriverCommand>,
    attempt: Option<PendingLogRequest>,
    /// Why the log accepts no entries at present.
    pub(crate) error: Option<String>,
    /// Whether etcd has no log.
    pub(crate) is_gone: bool,
    /// Why the log cannot be applied, and how many polls of its state remain until the next
    /// attempt.
    lost: Option<(String, u32)>,
    is_newest: bool,
    /// Whether the log has been read to its end at least once.
    pub(crate) is_complete: bool,
    /// The last entry that this orchestrator wrote.
    last_own: LogId,
    /// The total size of the log entries seen since this orchestrator last wrote a snapshot (base).
    bytes: usize,
}

/// The request to the shared log that is in flight.
enum PendingLogRequest {
    Write(LogId, Box<Decided>),
    /// Reads the newer entries, or the whole log.
    Read,
    /// Appends the changes that only the local copy has to a replayed log.
    Join(LogId, Box<(LogReading, LogEntry)>),
    /// Begins a new log. These commands wait for the result.
    Begin(Vec<(DriverCommand, CommandReply)>),
}

impl Sharing {
    pub(crate) fn new(
        log: Arc<SharedLog>,
        key: PublicKey,
        position: LogPosition,
        runtime: Handle,
        commands: mpsc::Sender<DriverCommand>,
    ) -> Sharing {
        Sharing {
            log,
            key,
            position,
            runtime,
            commands,
            attempt: None,
            error: None,
            is_gone: position.log == LogPosition::nowhere().log,
            lost: None,
            is_newest: false,
            is_complete: false,
            last_own: LogId::default(),
            bytes: 0,
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.attempt.is_some()
    }

    /// Whether commands wait for the request in flight.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.attempt, Some(PendingLogRequest::Write(..) | PendingLogRequest::Begin(_)))
    }

    /// Whether the local state is the newest in the cluster. After a read has reached the end of
    /// the log, the next call returns `Yes`. Later calls do not, because others may have written
    /// since.
    pub(crate) fn newest(&mut self) -> Newest {
        match (std::mem::take(&mut self.is_newest), &self.error) {
            (true, _) => Newest::Yes,
            (false, None) => Newest::Perhaps,
            (false, Some(_)) => Newest::Unknown,
        }
    }

    /// Handles a poll of the log's state. Updates whether the log accepts entries, and reads
    /// entries that the watch has missed.
    pub(crate) fn handle_state(&mut self, state: &Result<LogState, LogError>) {
        let state = match state {
            Ok(state) => state,
            Err(error) => {
                self.error = Some(error.to_string());
                return;
            }
        };

        let Some((end, _)) = state.end else { return self.lose_log() };
        self.is_gone = false;
        self.error = self.lost.as_ref().map(|(why, _)| why.clone());

        // Check whether we are at the end of the log. The poll may predate our own last entry, in
        // which case a further read clears up the difference.
        let is_end = self.position.is_end(&end) && self.position.hash.is_some();
        self.is_complete |= is_end;
        if is_end || self.is_busy() {
            return;
        }

        match &mut self.lost {
            None => self.read(),
            Some((_, 0)) => self.read_whole(),
            Some((_, rest)) => *rest -= 1,
        }
    }

    /// Records that etcd has no log.
    pub(crate) fn lose_log(&mut self) {
        self.is_gone = true;
        self.lost = None;
        self.error = Some(LogError::Gone.to_string());
    }

    /// Records that the log cannot be applied. Returns whether the reason is new.
    pub(crate) fn lose_track(&mut self, why: &str) -> bool {
        let is_new = self.lost.as_ref().is_none_or(|(before, _)| before != why);
        self.lost = Some((why.to_owned(), POLLS_BETWEEN_REPLAYS));
        self.error = Some(why.to_owned());
        is_new
    }

    /// Records that all entries up to `end` were read.
    pub(crate) fn reached(&mut self, end: LogPosition) {
        self.position = end;
        self.is_newest = true;
        self.is_complete = true;

        if self.lost.is_some() {
            self.lost = None;
            self.error = None;
        }
    }

    /// Appends an entry, unless another orchestrator has appended one meanwhile.
    pub(crate) fn write(&mut self, decided: Decided, entry: &LogEntry) {
        let id = rand::random();
        self.last_own = id;
        self.attempt = Some(PendingLogRequest::Write(id, Box::new(decided)));
        self.propose(self.position, id, entry);
    }

    /// Appends the changes that only the local copy has to a replayed log.
    pub(crate) fn join(&mut self, reading: LogReading, entry: LogEntry) {
        let id = rand::random();
        self.propose(reading.position, id, &entry);
        self.attempt = Some(PendingLogRequest::Join(id, Box::new((reading, entry))));
    }

    fn propose(&self, position: LogPosition, id: LogId, entry: &LogEntry) {
        let log = self.log.clone();
        let key = self.key;
        let entry = encode_entry(entry).into();
        self.send(
            async move { LogEvent::Proposed(id, log.propose(position, key, (id, entry)).await) },
        );
    }

    /// Begins a new log with everything that the store has.
    pub(crate) fn begin(&mut self, waiting: Vec<(DriverCommand, CommandReply)>, store: Arc<Store>) {
        self.attempt = Some(PendingLogRequest::Begin(waiting));

        let log = self.log.clone();
        let key = self.key;
        self.send(async move {
            LogEvent::Begun(match read_store(store).await {
                Ok((_, entries)) => log.begin(key, Some(entries)).await,
                Err(error) => Err(error),
            })
        });
    }

    pub(crate) fn read(&mut self) {
        self.attempt = Some(PendingLogRequest::Read);
        let log = self.log.clone();
        let position = self.position;
        self.send(async move { LogEvent::Newer(log.newer(position).await) });
    }

    /// Reads the whole log, which is needed when no entry continues the local position.
    pub(crate) fn read_whole(&mut self) {
        self.attempt = Some(PendingLogRequest::Read);
        let log = self.log.clone();
        self.send(async move { LogEvent::Whole(log.whole().await) });
    }

    fn send(&self, request: impl Future<Output = LogEvent> + Send + 'static) {
        let commands = self.commands.clone();
        self.runtime.spawn(async move {
            // Sending fails only if the driver has stopped, and then the result is not needed.
            drop(commands.send(DriverCommand::Log(request.await)).await);
        });
    }

    /// Takes the pending group whose entry has this id.
    pub(crate) fn take_pending_write(&mut self, id: LogId) -> Option<Decided> {
        let own = |attempt: &mut PendingLogRequest| matches!(attempt, PendingLogRequest::Write(own, _) if *own == id);
        match self.attempt.take_if(own)? {
            PendingLogRequest::Write(_, decided) => Some(*decided),
            _ => None,
        }
    }

    /// Takes the replayed log and the entry of the pending `join` with this id.
    pub(crate) fn take_pending_join(&mut self, id: LogId) -> Option<(LogReading, LogEntry)> {
        let own = |attempt: &mut PendingLogRequest| matches!(attempt, PendingLogRequest::Join(own, _) if *own == id);
        match self.attempt.take_if(own)? {
            PendingLogRequest::Join(_, joining) => Some(*joining),
            _ => None,
        }
    }

    /// Takes the commands that wait for a new log.
    pub(crate) fn take_pending_begin(&mut self) -> Vec<(DriverCommand, CommandReply)> {
        match self.attempt.take() {
            Some(PendingLogRequest::Begin(waiting)) => waiting,
            _ => Vec::new(),
        }
    }

    /// Records that the pending read has ended, successfully or not.
    pub(crate) fn was_read(&mut self) {
        self.attempt = None;
    }

    /// Counts an entry towards the next snapshot (base) of the log. If a snapshot is due and the
    /// entry is our own, writes the snapshot in the background.
    pub(crate) fn count(&mut self, logged: &Logged, store: &Arc<Store>) {
        self.bytes += logged.entry.len();
        let is_due = logged.number.is_multiple_of(REBASE_ENTRIES) || self.bytes > REBASE_BYTES;
        if !is_due || logged.id != self.last_own {
            return;
        }

        self.bytes = 0;
        let log = self.log.clone();
        let store = store.clone();
        self.runtime.spawn(async move {
            if let Err(error) = rebase(log, store).await {
                tracing::warn!(%error, "failed to compact the log in etcd");
            }
        });
    }
}

async fn rebase(log: Arc<SharedLog>, store: Arc<Store>) -> Result<(), LogError> {
    match read_store(store).await? {
        (Some(position), entries) => log.rebase(position, entries.into()).await,
        (None, _) => Ok(()),
    }
}

/// Encodes the whole store as a snapshot (base) for the log, and returns it with the store's log
/// position.
async fn read_store(store: Arc<Store>) -> Result<(Option<LogPosition>, Vec<u8>), LogError> {
    let failed = |error: &dyn std::fmt::Display| LogError::Store(error.to_string());
    let read = tokio::task::spawn_blocking(move || store.entries()).await;
    let (position, entries) =
        read.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    Ok((position, join_entries(&entries)))
}

/// How often the state of the log is read.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls between two attempts to replay a log that could not be applied.
const POLLS_BETWEEN_REPLAYS: u32 = 30;
/// The number of log entries after which a new snapshot (base) is due.
const REBASE_ENTRIES: u64 = 4_096;
/// The total size of log entries after which a new snapshot (base) is due, whatever their number.
const REBASE_BYTES: usize = 64 << 20;
