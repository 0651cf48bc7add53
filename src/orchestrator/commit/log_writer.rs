//! The driver's side of the log that orchestrators share: at most one request is under way.
//!
//! Sends requests and keeps the commands that wait for their answers, which come back to the driver
//! as commands. Decides nothing about rules.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tradewind_control::wire::log_proto::{LogId, encode_entry, join_entries};
use tradewind_engine::commits::log_entry::LogEntry;
use tradewind_model::ledger::key::PublicKey;

use super::deciding::{Newest, State, Turn};
use super::log_reading::LogReading;
use crate::command::{Command, Reply};
use crate::etcd::log::{LogError, LogPosition, Logged, News, SharedLog, State as LogState};
use crate::store::Store;

/// A group of commands that is decided and not stored.
pub(crate) struct Decided {
    pub(crate) commands: Vec<Command>,
    /// One for each command.
    pub(crate) replies: Vec<Reply>,
    pub(crate) after: State,
    pub(crate) turn: Turn,
}

/// The shared log, as far as this orchestrator has followed it.
pub(crate) struct Sharing {
    log: Arc<SharedLog>,
    key: PublicKey,
    pub(crate) position: LogPosition,
    runtime: Handle,
    commands: mpsc::Sender<Command>,
    attempt: Option<Attempt>,
    /// Why it takes no entries now.
    pub(crate) trouble: Option<String>,
    /// There is no log in etcd.
    pub(crate) is_gone: bool,
    /// Why it cannot be followed, and after how many readings of its state that is tried again.
    lost: Option<(String, u32)>,
    /// An orchestrator takes part whose entries do not name the one before.
    unnamed: bool,
    is_newest: bool,
    /// All entries were read at least once.
    pub(crate) is_complete: bool,
    /// The last entry that this orchestrator wrote.
    last_own: LogId,
    /// Bytes of the entries since it last wrote a base.
    bytes: usize,
}

/// What is under way.
enum Attempt {
    Write(LogId, Box<Decided>),
    /// Of newer entries, or of all.
    Read,
    /// What only the copy here has becomes an entry of the log that was read.
    Join(LogId, Box<(LogReading, LogEntry)>),
    /// A new log, and who waits for it.
    Begin(Vec<(Command, Reply)>),
}

impl Sharing {
    pub(crate) fn new(
        log: Arc<SharedLog>,
        key: PublicKey,
        position: LogPosition,
        runtime: Handle,
        commands: mpsc::Sender<Command>,
    ) -> Sharing {
        Sharing {
            log,
            key,
            position,
            runtime,
            commands,
            attempt: None,
            trouble: None,
            is_gone: position.log == LogPosition::nowhere().log,
            lost: None,
            unnamed: false,
            is_newest: false,
            is_complete: false,
            last_own: LogId::default(),
            bytes: 0,
        }
    }

    /// Whether a request is under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.attempt.is_some()
    }

    /// Whether somebody waits for what is under way.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.attempt, Some(Attempt::Write(..) | Attempt::Begin(_)))
    }

    /// Whether decisions are made on the newest state; only once after all entries were read.
    pub(crate) fn newest(&mut self) -> Newest {
        match (std::mem::take(&mut self.is_newest), &self.trouble) {
            (true, _) => Newest::Yes,
            (false, None) => Newest::Perhaps,
            (false, Some(_)) => Newest::Unknown,
        }
    }

    /// How far the log goes, or why it does not answer: decides whether it takes entries, and reads
    /// what a watch has not brought.
    pub(crate) fn heard(&mut self, state: &Result<LogState, LogError>) {
        let state = match state {
            Ok(state) => state,
            Err(error) => return self.trouble = Some(error.to_string()),
        };
        self.unnamed = state.members.iter().any(|member| !member.names_previous);
        let Some((end, _)) = state.end else { return self.lose_log() };
        self.is_gone = false;
        self.trouble = self.lost.as_ref().map(|(why, _)| why.clone());
        // An end that was read a moment ago may lack our last entry; further reads will show it.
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

    /// There is no log.
    pub(crate) fn lose_log(&mut self) {
        (self.is_gone, self.lost) = (true, None);
        self.trouble = Some(LogError::Gone.to_string());
    }

    /// The log cannot be followed; whether that is news.
    pub(crate) fn lose_track(&mut self, why: &str) -> bool {
        let is_new = self.lost.as_ref().is_none_or(|(before, _)| before != why);
        self.lost = Some((why.to_owned(), RETRY));
        self.trouble = Some(why.to_owned());
        is_new
    }

    /// All entries up to this position were read.
    pub(crate) fn reached(&mut self, end: LogPosition) {
        (self.position, self.is_newest, self.is_complete) = (end, true, true);
        if self.lost.take().is_some() {
            self.trouble = None;
        }
    }

    /// The position after an entry that a watch has brought, if it continues what is here.
    pub(crate) fn after(&self, next: &Logged) -> Option<LogPosition> {
        self.position.after(next, self.unnamed)
    }

    /// Adds an entry, if nobody else has added one meanwhile.
    pub(crate) fn write(&mut self, decided: Decided, entry: &LogEntry) {
        let id = rand::random();
        self.last_own = id;
        self.attempt = Some(Attempt::Write(id, Box::new(decided)));
        self.propose(self.position, id, entry);
    }

    /// Adds what only the copy here has to a log that was read.
    pub(crate) fn join(&mut self, reading: LogReading, entry: LogEntry) {
        let id = rand::random();
        self.propose(reading.position, id, &entry);
        self.attempt = Some(Attempt::Join(id, Box::new((reading, entry))));
    }

    fn propose(&self, position: LogPosition, id: LogId, entry: &LogEntry) {
        let (log, key, entry) = (self.log.clone(), self.key, encode_entry(entry).into());
        self.send(async move { News::Proposed(id, log.propose(position, key, (id, entry)).await) });
    }

    /// Begins a new log with everything that the store has.
    pub(crate) fn begin(&mut self, waiting: Vec<(Command, Reply)>, store: Arc<Store>) {
        self.attempt = Some(Attempt::Begin(waiting));
        let (log, key) = (self.log.clone(), self.key);
        self.send(async move {
            News::Begun(match read_store(store).await {
                Ok((_, entries)) => log.begin(key, Some(entries)).await,
                Err(error) => Err(error),
            })
        });
    }

    /// Reads newer entries.
    pub(crate) fn read(&mut self) {
        self.attempt = Some(Attempt::Read);
        let (log, position) = (self.log.clone(), self.position);
        self.send(async move { News::Newer(log.newer(position).await) });
    }

    /// Reads everything, because no entry leads on from the own position.
    pub(crate) fn read_whole(&mut self) {
        self.attempt = Some(Attempt::Read);
        let log = self.log.clone();
        self.send(async move { News::Whole(log.whole().await) });
    }

    fn send(&self, request: impl Future<Output = News> + Send + 'static) {
        let commands = self.commands.clone();
        self.runtime.spawn(async move {
            // Without a driver nobody waits.
            drop(commands.send(Command::Log(request.await)).await);
        });
    }

    /// What waits for the entry with this id.
    pub(crate) fn written(&mut self, id: LogId) -> Option<Decided> {
        let own = |attempt: &mut Attempt| matches!(attempt, Attempt::Write(own, _) if *own == id);
        match self.attempt.take_if(own)? {
            Attempt::Write(_, decided) => Some(*decided),
            _ => None,
        }
    }

    /// The log that was read, and the entry that was to join the copy with it.
    pub(crate) fn joined(&mut self, id: LogId) -> Option<(LogReading, LogEntry)> {
        let own = |attempt: &mut Attempt| matches!(attempt, Attempt::Join(own, _) if *own == id);
        match self.attempt.take_if(own)? {
            Attempt::Join(_, joining) => Some(*joining),
            _ => None,
        }
    }

    /// Who waits for a new log.
    pub(crate) fn begun(&mut self) -> Vec<(Command, Reply)> {
        match self.attempt.take() {
            Some(Attempt::Begin(waiting)) => waiting,
            _ => Vec::new(),
        }
    }

    /// What was to be read has come, or could not be read.
    pub(crate) fn was_read(&mut self) {
        self.attempt = None;
    }

    /// An entry was seen. From time to time its writer makes a new base.
    pub(crate) fn count(&mut self, logged: &Logged, store: &Arc<Store>) {
        self.bytes += logged.entry.len();
        let is_due = logged.number.is_multiple_of(ENTRIES) || self.bytes > BYTES;
        if !is_due || logged.id != self.last_own {
            return;
        }
        self.bytes = 0;
        let (log, store) = (self.log.clone(), store.clone());
        self.runtime.spawn(async move {
            if let Err(error) = rebase(log, store).await {
                tracing::warn!(%error, "the log in etcd could not be shortened");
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

/// Everything in a store as the base of a log.
async fn read_store(store: Arc<Store>) -> Result<(Option<LogPosition>, Vec<u8>), LogError> {
    let failed = |error: &dyn std::fmt::Display| LogError::Store(error.to_string());
    let read = tokio::task::spawn_blocking(move || store.entries()).await;
    let (position, entries) =
        read.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    Ok((position, join_entries(&entries)))
}

/// How often the state of the log is read.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Readings of its state between two attempts to follow a log that could not be followed.
const RETRY: u32 = 30;
/// Entries after which a new base is due.
const ENTRIES: u64 = 4_096;
/// Bytes of entries after which it is due earlier.
const BYTES: usize = 64 << 20;
