//! The access log: one JSON line per request, written by a dedicated thread.
//!
//! Each traffic thread collects the records and texts of its finished requests in a batch. When the
//! batch is full or older than `ROUND`, it goes to the writer thread (`access_writer`), which
//! formats the lines. A killed process loses only these recent batches, and a clean shutdown
//! flushes them.
//!
//! If a batch is full while too many others are queued, new lines are dropped and counted, so that
//! no request waits. A request only copies a few texts, without a lock or a system call.

pub(super) mod batch;
pub mod json_text;
pub mod line;
mod selection;
pub mod tap;
pub(super) mod timestamps;
pub(super) mod writer;

use std::cell::{RefCell, RefMut};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tradewind_model::lock::Locked;

use self::batch::{InFlight, LogBatch};
use self::line::{LineTexts, LogTextFields};
pub use self::selection::LogSelection;
use self::tap::Tap;
use self::writer::{AccessLogWriter, WriterMessage};
use super::clock::Clock;
use super::request_record::RequestRecord;

/// The access log of this process.
#[derive(Debug)]
pub struct AccessLog {
    messages: Sender<WriterMessage>,
    dropped: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
    /// Whether the log has an output, such as a file or standard output.
    is_written: bool,
    pub selection: LogSelection,
    /// Passes lines to users who watch requests live.
    pub tap: Arc<Tap>,
}

/// Collects the log lines of one traffic thread. `keep` sends them to the writer thread
/// periodically, and dropping the sender sends the rest.
pub struct LogSender {
    batch: RefCell<LogBatch>,
    /// Wakes `keep` when the batch receives its first line.
    begun: Notify,
    in_flight: Arc<InFlight>,
    messages: Sender<WriterMessage>,
    dropped: Arc<AtomicU64>,
    is_written: bool,
    selection: LogSelection,
    tap: Arc<Tap>,
    /// Text buffers for reuse, as a stack, because the most recently used buffer is still in the
    /// CPU cache.
    #[expect(clippy::vec_box, reason = "each goes with a request, and comes back")]
    spare: RefCell<Vec<Box<LineTexts>>>,
}

impl AccessLog {
    /// Opens a log that writes to a file, or to standard output if `path` is `-`.
    pub fn open(path: &Path) -> io::Result<AccessLog> {
        if path == Path::new("-") {
            let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            AccessLog::to(None, Box::new(stdout))
        } else {
            AccessLog::to(Some(path.to_owned()), Box::new(writer::append(path)?))
        }
    }

    /// Creates a log without an output. Lines are only formatted while a user watches the requests.
    pub fn unwritten() -> io::Result<AccessLog> {
        Ok(AccessLog { is_written: false, ..AccessLog::to(None, Box::new(io::sink()))? })
    }

    fn to(path: Option<PathBuf>, output: Box<dyn Write + Send>) -> io::Result<AccessLog> {
        let (messages, received) = channel();
        let dropped = Arc::<AtomicU64>::default();
        let reopen = Arc::<AtomicBool>::default();
        let tap = Arc::<Tap>::default();

        let writer =
            AccessLogWriter::new(path, output, dropped.clone(), reopen.clone(), tap.clone());
        std::thread::Builder::new()
            .name("access-log".to_string())
            .spawn(move || writer.run(&received))?;

        Ok(AccessLog {
            messages,
            dropped,
            reopen,
            is_written: true,
            selection: LogSelection::default(),
            tap,
        })
    }

    /// Creates the sender for a traffic thread.
    pub fn log_sender(&self, clock: Clock) -> LogSender {
        LogSender {
            batch: RefCell::new(LogBatch::new()),
            begun: Notify::new(),
            in_flight: Arc::new(InFlight {
                clock,
                waiting: AtomicUsize::new(0),
                spare: Mutex::default(),
            }),
            messages: self.messages.clone(),
            dropped: self.dropped.clone(),
            is_written: self.is_written,
            selection: self.selection,
            tap: self.tap.clone(),
            spare: RefCell::default(),
        }
    }

    /// Lines dropped because the writer or the disk did not keep up.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Makes the writer reopen the file before the next line, for log rotation.
    pub fn reopen(&self) {
        self.reopen.store(true, Relaxed);
    }

    /// Waits until the writer has written all batches sent so far, but at most `FLUSH_TIMEOUT`.
    pub fn flush(&self) {
        let (done, written) = sync_channel(1);
        if self.messages.send(WriterMessage::Flush(done)).is_ok() {
            // A hanging disk must not keep the process from exiting.
            let _ = written.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

impl LogSender {
    /// Whether a new request needs a log line, because the log has an output or is being watched.
    pub fn is_read(&self) -> bool {
        self.is_written || self.tap.is_watched()
    }

    /// Copies the texts of a request into a buffer that the request keeps until it ends.
    pub fn copy(&self, texts: &LogTextFields<'_>) -> Box<LineTexts> {
        let spare = self.spare.borrow_mut().pop();
        let mut copied = spare.unwrap_or_else(|| Box::new(LineTexts::new()));
        copied.copy(texts);
        copied
    }

    /// Queues the line of a finished request. If the writer is behind, the line is dropped and
    /// counted.
    pub fn send(&self, record: &RequestRecord, texts: Box<LineTexts>) {
        let is_logged = record.is_logged && self.selection.includes(record);
        if (is_logged || self.tap.is_watched())
            && let Some(batch) = &mut self.batch_with_room()
        {
            batch.lines.push((RequestRecord { is_logged, ..*record }, texts.lengths));
            batch.texts.extend_from_slice(&texts.bytes);
        }

        let mut spare = self.spare.borrow_mut();
        if texts.bytes.capacity() <= 2 * line::USUAL && spare.len() < SPARE_TEXTS {
            spare.push(texts);
        }
    }

    fn batch_with_room(&self) -> Option<RefMut<'_, LogBatch>> {
        let mut batch = self.batch.borrow_mut();
        if batch.is_full() {
            if self.in_flight.waiting.load(Relaxed) >= BATCHES {
                self.dropped.fetch_add(1, Relaxed);
                return None;
            }
            self.pass_on(&mut batch);
        }

        if batch.lines.is_empty() {
            self.begun.notify_one();
        }
        Some(batch)
    }

    /// Sends the batch to the writer thread and begins another one.
    fn pass_on(&self, batch: &mut LogBatch) {
        self.in_flight.waiting.fetch_add(1, Relaxed);
        let spare = self.in_flight.spare.locked().pop();
        let full = std::mem::replace(batch, spare.unwrap_or_else(LogBatch::new));
        // Sending cannot fail, because the writer thread runs for as long as there is a sender.
        let _ = self.messages.send(WriterMessage::Batch(full, self.in_flight.clone()));
    }

    /// Sends each batch to the writer once its first line is `ROUND` old. Runs on the sender's own
    /// thread.
    pub async fn keep(self: Rc<Self>) {
        loop {
            self.begun.notified().await;
            tokio::time::sleep(ROUND).await;
            // Keep collecting while the writer is busy, because one large batch costs it less than
            // many small ones.
            while self.in_flight.waiting.load(Relaxed) > 0 {
                tokio::time::sleep(BUSY).await;
            }
            self.pass_on(&mut self.batch.borrow_mut());
        }
    }
}

impl Drop for LogSender {
    fn drop(&mut self) {
        self.pass_on(&mut self.batch.borrow_mut());
    }
}

/// How long a batch collects lines, unless it fills up earlier. Each wake-up of the writer thread
/// costs as much as a few hundred lines, including its effect on the CPU caches.
const ROUND: Duration = Duration::from_millis(400);
/// How often a traffic thread with a batch to send checks whether the writer is still busy.
const BUSY: Duration = Duration::from_millis(20);
/// The maximum number of batches per thread that wait for the writer.
const BATCHES: usize = 2;
/// The maximum number of text buffers that are kept for reuse.
const SPARE_TEXTS: usize = 64;
/// How long `flush` waits for the writer.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
