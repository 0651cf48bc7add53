//! The access log: one JSON line a request, written by a thread of its own.
//!
//! Each traffic thread collects the records and texts of its finished requests in a batch. A batch
//! that is full, or was begun `ROUND` ago, goes to the writer thread (`access_writer`), which makes
//! the lines: a process that is killed loses no more than that, and one that shuts down flushes.
//! While too many batches wait, a full batch takes no more: lines are dropped and counted, and no
//! request waits. Cost of a request: a few texts copied, without a lock and without a system call.

mod selection;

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

pub use self::selection::Selection;
use super::access_batch::{Batch, InFlight};
use super::access_line::{self, LineTexts, Texts};
use super::access_writer::{self, Writer, WriterMessage};
use super::clock::Clock;
use super::request_record::RequestRecord;
use super::tap::Tap;

/// The access log of this process.
#[derive(Debug)]
pub struct AccessLog {
    messages: Sender<WriterMessage>,
    dropped: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
    /// Whether there is a file or a stream for the lines.
    is_written: bool,
    pub selection: Selection,
    /// People who watch the requests.
    pub tap: Arc<Tap>,
}

/// Collects the lines of one traffic thread. `keep` passes them on in time, and dropping it passes
/// on the rest.
pub struct LogSender {
    batch: RefCell<Batch>,
    /// The batch has its first line.
    begun: Notify,
    in_flight: Arc<InFlight>,
    messages: Sender<WriterMessage>,
    dropped: Arc<AtomicU64>,
    is_written: bool,
    selection: Selection,
    tap: Arc<Tap>,
    /// For the next requests: the last ones used have their memory in the cache.
    #[expect(clippy::vec_box, reason = "each goes with a request, and comes back")]
    spare: RefCell<Vec<Box<LineTexts>>>,
}

impl AccessLog {
    /// Writes to a file, or to standard output for `-`.
    pub fn open(path: &Path) -> io::Result<AccessLog> {
        if path == Path::new("-") {
            let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            AccessLog::to(None, Box::new(stdout))
        } else {
            AccessLog::to(Some(path.to_owned()), Box::new(access_writer::append(path)?))
        }
    }

    /// Writes nothing: lines are made only while somebody watches the requests.
    pub fn unwritten() -> io::Result<AccessLog> {
        Ok(AccessLog { is_written: false, ..AccessLog::to(None, Box::new(io::sink()))? })
    }

    fn to(path: Option<PathBuf>, output: Box<dyn Write + Send>) -> io::Result<AccessLog> {
        let (messages, received) = channel();
        let (dropped, reopen) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let tap = Arc::<Tap>::default();
        let writer = Writer::new(path, output, dropped.clone(), reopen.clone(), tap.clone());
        std::thread::Builder::new()
            .name("access-log".to_string())
            .spawn(move || writer.run(&received))?;
        Ok(AccessLog {
            messages,
            dropped,
            reopen,
            is_written: true,
            selection: Selection::default(),
            tap,
        })
    }

    /// A sender for one more traffic thread.
    pub fn log_sender(&self, clock: Clock) -> LogSender {
        LogSender {
            batch: RefCell::new(Batch::new()),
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

    /// Opens the file again before the next line, after it was moved away.
    pub fn reopen(&self) {
        self.reopen.store(true, Relaxed);
    }

    /// Waits until everything passed on so far is written, or `FLUSH_PATIENCE` is over.
    pub fn flush(&self) {
        let (done, written) = sync_channel(1);
        if self.messages.send(WriterMessage::Flush(done)).is_ok() {
            // A disk that hangs must not keep the process.
            let _ = written.recv_timeout(FLUSH_PATIENCE);
        }
    }
}

impl LogSender {
    /// Whether anybody reads the line of a request that begins now.
    pub fn is_read(&self) -> bool {
        self.is_written || self.tap.is_watched()
    }

    /// Copies the texts of a request, for as long as it runs.
    pub fn copy(&self, texts: &Texts<'_>) -> Box<LineTexts> {
        let spare = self.spare.borrow_mut().pop();
        let mut copied = spare.unwrap_or_else(|| Box::new(LineTexts::new()));
        copied.copy(texts);
        copied
    }

    /// Adds the line of a finished request, or drops and counts it.
    pub fn send(&self, record: &RequestRecord, texts: Box<LineTexts>) {
        let is_logged = record.is_logged && self.selection.includes(record);
        if (is_logged || self.tap.is_watched())
            && let Some(batch) = &mut self.batch_with_room()
        {
            batch.lines.push((RequestRecord { is_logged, ..*record }, texts.lengths));
            batch.texts.extend_from_slice(&texts.bytes);
        }
        let mut spare = self.spare.borrow_mut();
        if texts.bytes.capacity() <= 2 * access_line::USUAL && spare.len() < SPARE_TEXTS {
            spare.push(texts);
        }
    }

    fn batch_with_room(&self) -> Option<RefMut<'_, Batch>> {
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
    fn pass_on(&self, batch: &mut Batch) {
        self.in_flight.waiting.fetch_add(1, Relaxed);
        let spare = self.in_flight.spare.locked().pop();
        let full = std::mem::replace(batch, spare.unwrap_or_else(Batch::new));
        // The writer thread runs for as long as there is a sender.
        let _ = self.messages.send(WriterMessage::Batch(full, self.in_flight.clone()));
    }

    /// Passes on each batch `ROUND` after its first line. Runs on the sender's own thread.
    pub async fn keep(self: Rc<Self>) {
        loop {
            self.begun.notified().await;
            tokio::time::sleep(ROUND).await;
            // One large batch costs the writer less than many small ones.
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

/// From the first line of a batch to the moment it is passed on, if it is not full before. Each
/// time the writer thread runs it costs as much as some hundred lines, with what it takes of the
/// caches.
const ROUND: Duration = Duration::from_millis(400);
/// Between two looks at a writer that was busy when a batch was due.
const BUSY: Duration = Duration::from_millis(20);
/// Batches of one thread that may wait for the writer.
const BATCHES: usize = 2;
/// Texts of finished requests that are kept for the next ones.
const SPARE_TEXTS: usize = 64;
/// How long the last lines may take.
const FLUSH_PATIENCE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
