//! The thread that stores the node's state. It writes all pending changes in one transaction.
//!
//! A write costs O(changed rules) unless the disk fails. After a failure, the thread reopens and
//! reads the file before it retries, because the failed transaction may have reached the disk. A
//! write that the engine waits for (one with a ticket) is reported as failed at once. Other writes
//! are retried until they succeed.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use redb::{Database, Durability, WriteTransaction};
use tradewind_control::messages::ledger_proto::{encode_override, encode_record};
use tradewind_model::backoff::Backoff;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::delta::Changes;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::overrides::{Override, OverrideSet};
use tradewind_model::lock::Locked;
use tradewind_platform::storage::deferred;
use tradewind_platform::storage::format::{FORMAT_NAME, META};
use tradewind_replication::config::StoredState;
use tradewind_replication::effects::Ticket;

use super::data_directory::DataDirectory;
use super::file::{
    AUTHORED, DatabaseContent, FALLBACK, FORMAT, Files, OVERRIDES, OpenError, RECORDS, SET_ASIDE,
};
use super::{Fallbacks, LastError, Lending, PendingWrites, StoredPosition, encoding};

/// The state of the storing thread.
pub(super) struct DiskWriter {
    files: Files,
    data_directory: DataDirectory,
    /// The open database. It is `None` during a hot restart, and after a failure until it is
    /// reopened.
    store: Option<Database>,
    /// The content of the file after the last successful transaction.
    last: StoredState,
    /// The position of the ledger in `last`, for other threads.
    pub(super) position: StoredPosition,
    last_fallbacks: Fallbacks,
    /// The newest state that is not stored yet.
    state: Option<Box<StoredState>>,
    fallbacks: BTreeMap<RuleId, Option<(Version, Bytes)>>,
    last_error: LastError,
    retry_at: Instant,
    backoff: Backoff,
    /// Whether another process owns the directory because of a hot restart.
    lent: bool,
}

impl DiskWriter {
    pub(super) fn new(
        files: Files,
        mut data_directory: DataDirectory,
        store: Option<Database>,
        loaded: &DatabaseContent,
        last_error: LastError,
    ) -> DiskWriter {
        data_directory.opened(&files.path);
        DiskWriter {
            files,
            data_directory,
            store,
            last: loaded.state.clone(),
            position: Arc::new(position_of(&loaded.state).into()),
            last_fallbacks: loaded.fallback.clone(),
            state: None,
            fallbacks: BTreeMap::new(),
            last_error,
            retry_at: Instant::now(),
            backoff: Backoff::new(FIRST_RETRY, LONGEST_RETRY),
            lent: false,
        }
    }

    /// Processes requests until `Disk::end` is called or every `Disk` handle is dropped.
    pub(super) fn run(
        mut self,
        requests: &Mutex<PendingWrites>,
        wakes: &Receiver<()>,
        stored: &impl Fn(Ticket, bool),
    ) {
        loop {
            if wakes.recv_timeout(self.pause()) == Err(RecvTimeoutError::Disconnected) {
                return;
            }

            // Merge the new requests into what is still unstored.
            let mut pending = std::mem::take(&mut *requests.locked());
            self.state = pending.state.take().or(self.state.take());
            self.fallbacks.append(&mut pending.fallbacks);

            // Write, and report the result for each ticket.
            let ending = pending.end.is_some();
            let done = self.attempt(&pending.extra, ending);
            for ticket in pending.tickets {
                stored(ticket, done);
            }

            // While the disk works, also retry small files whose writes have failed.
            if self.store.is_some() {
                deferred::retry(&self.data_directory.directory);
            }

            // Release the database for a hot restart, or take it back.
            match pending.lending {
                Some(Lending::Lend(done)) => {
                    self.lent = true;
                    self.store = None;
                    // The receiver may have given up waiting.
                    let _ = done.send(());
                }
                Some(Lending::TakeBack) => {
                    self.lent = false;
                    self.retry_at = Instant::now();
                }
                None => {}
            }

            // Close the database before confirming the end.
            if ending {
                drop(self);
                if let Some(done) = pending.end {
                    // The receiver may have given up waiting.
                    let _ = done.send(());
                }
                return;
            }
        }
    }

    /// Records a failed write and schedules the next attempt.
    pub(super) fn failed(&mut self, why: String) {
        if self.last_error.load().is_none() {
            tracing::error!(
                %why,
                "failed to save the node's state; retrying (traffic is not affected, but a \
                 restart would load an older state)");
        }

        self.last_error.store(Some(Arc::new(why)));
        self.store = None;
        self.retry_at = Instant::now() + self.backoff.next_pause();
    }

    /// How long to wait for a request before the next attempt.
    fn pause(&self) -> Duration {
        let retries = self.store.is_none() && !self.lent;
        if retries { self.retry_at.saturating_duration_since(Instant::now()) } else { FILE_RETRY }
    }

    /// Stores everything that is pending; returns whether it is on the disk.
    fn attempt(&mut self, extra: &[Override], last_attempt: bool) -> bool {
        let early = self.store.is_none() && Instant::now() < self.retry_at;
        if self.lent || early && !last_attempt {
            return false;
        }

        // Skip the write if nothing is pending, as when one request wakes the thread twice.
        let idle = self.state.is_none() && self.fallbacks.is_empty() && extra.is_empty();
        if idle && self.store.is_some() {
            return true;
        }

        // The database library panics on broken invariants; treat that as a failed write.
        let result = catch_unwind(AssertUnwindSafe(|| self.write(extra)));
        self.position.store(position_of(&self.last));
        match result.unwrap_or_else(|_| Err("the database library panicked".to_string())) {
            Ok(()) => {
                if self.last_error.swap(None).is_some() {
                    tracing::info!("node state is being saved again after earlier failures");
                }
                self.backoff.reset();
                true
            }
            Err(why) => {
                self.failed(why);
                false
            }
        }
    }

    fn write(&mut self, extra: &[Override]) -> Result<(), String> {
        if self.store.is_some() && !self.data_directory.holds(&self.files.path) {
            tracing::error!(
                path = %self.files.path.display(),
                "the node's database was deleted or replaced while the node was running; \
                 rewriting the full state"
            );
            self.store = None;
        }

        // Write the transaction, and check that the file is still in place afterwards.
        let store = match self.store.take() {
            Some(store) => store,
            None => self.reopen()?,
        };
        let state = self.state.as_deref();
        self.transact(&store, state, extra).map_err(|error| error.to_string())?;
        if !self.data_directory.holds(&self.files.path) {
            return Err("the database was deleted or replaced during a write".to_string());
        }

        // Remember what is on the disk now, so that the next write stores only changes.
        self.store = Some(store);
        for (id, body) in std::mem::take(&mut self.fallbacks) {
            match body {
                Some(body) => self.last_fallbacks.insert(id, body),
                None => self.last_fallbacks.remove(&id),
            };
        }
        if let Some(state) = self.state.take() {
            self.last = *state;
            for own in extra {
                let own = Arc::new(own.clone());
                self.last.authored.insert((own.id.clone(), own.version), own.clone());
                self.last.overrides.merge(own);
            }
        }
        Ok(())
    }

    /// Reopens the file. It may be empty by now, so the whole last known state is written again.
    fn reopen(&mut self) -> Result<Database, String> {
        self.data_directory.restore()?;
        let (store, loaded) = self.files.open_or_replace().map_err(|e: OpenError| e.to_string())?;
        self.data_directory.opened(&self.files.path);

        if self.state.is_none() {
            self.state = Some(Box::new(self.last.clone()));
        }
        for (id, body) in &self.last_fallbacks {
            self.fallbacks.entry(id.clone()).or_insert_with(|| Some(body.clone()));
        }

        self.last = loaded.state;
        Ok(store)
    }

    fn transact(
        &self,
        store: &Database,
        state: Option<&StoredState>,
        extra: &[Override],
    ) -> Result<(), redb::Error> {
        let mut transaction = store.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;

        if let Some(state) = state {
            self.write_ledger(&transaction, state)?;
            self.write_set_aside(&transaction, state)?;
            self.write_overrides(&transaction, &state.overrides)?;
            self.write_authored(&transaction, state)?;
            write_meta(&transaction, state)?;
        }
        write_extra(&transaction, extra)?;
        self.write_fallbacks(&transaction)?;

        transaction.commit()?;
        Ok(())
    }

    fn write_fallbacks(&self, transaction: &WriteTransaction) -> Result<(), redb::Error> {
        let mut table = transaction.open_table(FALLBACK)?;
        for (id, body) in &self.fallbacks {
            match body {
                Some((version, data)) => {
                    let bytes = encoding::encode_fallback(*version, data);
                    table.insert(id.as_str(), bytes.as_slice())?;
                }
                None => {
                    table.remove(id.as_str())?;
                }
            }
        }
        Ok(())
    }

    fn write_ledger(
        &self,
        transaction: &WriteTransaction,
        state: &StoredState,
    ) -> Result<(), redb::Error> {
        // A ledger that the node discarded as corrupt stays on the disk until a new one replaces
        // it.
        let Some(ledger) = &state.ledger else { return Ok(()) };

        // Find the changes since the stored ledger. If that has another cluster or epoch, their
        // positions are not comparable, so the whole ledger is written.
        let last = self.last.ledger.as_ref().filter(|last| {
            last.head().cluster == ledger.head().cluster && last.head().epoch == ledger.head().epoch
        });
        let changes = ledger.changes_since(last.map(|last| last.position()));
        let Changes::Delta(delta) = changes else { return Ok(()) };

        if delta.is_replace() {
            transaction.delete_table(RECORDS)?;
        }
        let mut table = transaction.open_table(RECORDS)?;
        for record in &delta.records {
            table.insert(record.id.as_str(), encode_record(record).as_slice())?;
        }

        // Delete the retired records that the ledger has forgotten, because the delta does not list
        // them. The ledger forgets records only when its `floor` rises.
        if let Some(last) = last
            && !delta.is_replace()
            && last.head().floor < ledger.head().floor
        {
            for record in last.records().filter(|record| ledger.record(&record.id).is_none()) {
                table.remove(record.id.as_str())?;
            }
        }
        Ok(())
    }

    fn write_set_aside(
        &self,
        transaction: &WriteTransaction,
        state: &StoredState,
    ) -> Result<(), redb::Error> {
        let head = |state: &StoredState| state.set_aside.as_ref().map(|ledger| *ledger.signed());
        if head(state) == head(&self.last) {
            return Ok(());
        }

        transaction.delete_table(SET_ASIDE)?;
        let Some(ledger) = &state.set_aside else { return Ok(()) };
        let mut table = transaction.open_table(SET_ASIDE)?;
        for record in ledger.records() {
            table.insert(record.id.as_str(), encode_record(record).as_slice())?;
        }
        Ok(())
    }

    fn write_overrides(
        &self,
        transaction: &WriteTransaction,
        overrides: &OverrideSet,
    ) -> Result<(), redb::Error> {
        if overrides.summary() == self.last.overrides.summary() {
            return Ok(());
        }

        let mut table = transaction.open_table(OVERRIDES)?;
        for removed in self.last.overrides.iter().filter(|held| overrides.of(&held.id).is_none()) {
            table.remove(removed.id.as_str())?;
        }

        for held in overrides.iter() {
            let known = self.last.overrides.of(&held.id);
            if known.is_none_or(|known| !Arc::ptr_eq(known, held)) {
                table.insert(held.id.as_str(), encode_override(held).as_slice())?;
            }
        }
        Ok(())
    }

    fn write_authored(
        &self,
        transaction: &WriteTransaction,
        state: &StoredState,
    ) -> Result<(), redb::Error> {
        let mut table = transaction.open_table(AUTHORED)?;
        for (id, version) in self.last.authored.keys() {
            if !state.authored.contains_key(&(id.clone(), *version)) {
                table.remove(authored_name(id, *version).as_str())?;
            }
        }

        for ((id, version), own) in &state.authored {
            if !self.last.authored.contains_key(&(id.clone(), *version)) {
                let name = authored_name(id, *version);
                table.insert(name.as_str(), encode_override(own).as_slice())?;
            }
        }
        Ok(())
    }
}

fn position_of(state: &StoredState) -> Option<Arc<Position>> {
    state.ledger.as_ref().map(|ledger| Arc::new(ledger.position()))
}

fn write_meta(transaction: &WriteTransaction, state: &StoredState) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    meta.insert(FORMAT_NAME, [FORMAT].as_slice())?;
    for (name, value) in encoding::meta_of(state) {
        match value {
            Some(value) => meta.insert(name, value.as_slice())?,
            None => meta.remove(name)?,
        };
    }
    Ok(())
}

/// Stores overrides that take effect only after they are on the disk.
fn write_extra(transaction: &WriteTransaction, extra: &[Override]) -> Result<(), redb::Error> {
    let mut overrides = transaction.open_table(OVERRIDES)?;
    let mut authored = transaction.open_table(AUTHORED)?;
    for own in extra {
        let bytes = encode_override(own);
        overrides.insert(own.id.as_str(), bytes.as_slice())?;
        authored.insert(authored_name(&own.id, own.version).as_str(), bytes.as_slice())?;
    }
    Ok(())
}

fn authored_name(id: &RuleId, version: Version) -> String {
    format!("{id}@{}", version.get())
}

/// The delay after the first failure. It doubles with each further failure, because every attempt
/// reads the whole file.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// How often an idle writer retries the small files whose writes were deferred.
const FILE_RETRY: Duration = Duration::from_secs(2);
/// The longest delay between retries, so that the node recovers soon after the disk does.
const LONGEST_RETRY: Duration = Duration::from_secs(8);
