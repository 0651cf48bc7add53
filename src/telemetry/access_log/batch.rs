//! The batches in which traffic threads hand finished requests to the writer of the access log.

use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::lock::Locked;

use crate::access_log::line::Lengths;
use crate::clock::Clock;
use crate::request_record::RequestRecord;

/// The records and texts of finished requests, in order of completion.
#[derive(Debug)]
pub(crate) struct LogBatch {
    pub(crate) lines: Vec<(RequestRecord, Lengths)>,
    /// The texts of all lines, one after the other.
    pub(crate) texts: Vec<u8>,
}

/// Tracks the batches that a `LogSender` has passed to the writer thread.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) clock: Clock,
    /// The number of batches that wait to be written.
    pub(crate) waiting: AtomicUsize,
    /// Emptied batches that can be reused.
    pub(crate) spare: Mutex<Vec<LogBatch>>,
}

impl LogBatch {
    /// Creates a batch with its full capacity, so that it never reallocates.
    pub(crate) fn new() -> LogBatch {
        LogBatch {
            lines: Vec::with_capacity(BATCH),
            texts: Vec::with_capacity(BATCH_TEXTS + LONGEST_TEXTS),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.lines.len() >= BATCH || self.texts.len() >= BATCH_TEXTS
    }
}

impl InFlight {
    /// Records that a batch has been written, and keeps it for reuse.
    pub(crate) fn written(&self, mut batch: LogBatch) {
        batch.lines.clear();
        batch.texts.clear();

        let mut spare = self.spare.locked();
        if spare.len() < SPARE_BATCHES {
            spare.push(batch);
        }
        self.waiting.fetch_sub(1, Relaxed);
    }
}

/// The number of lines at which a batch is full.
pub(crate) const BATCH: usize = 4_096;
/// The number of text bytes at which a batch is full. Most batches stay below it.
const BATCH_TEXTS: usize = BATCH * super::line::USUAL;
/// An upper bound on the text bytes of one line.
const LONGEST_TEXTS: usize = 8 << 10;
/// The maximum number of emptied batches that are kept for reuse.
const SPARE_BATCHES: usize = 2;
