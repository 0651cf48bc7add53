//! The batches in which traffic threads hand finished requests to the writer of the access log.

use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::lock::Locked;

use super::access_line::{self, Lengths};
use super::clock::Clock;
use super::request_record::RequestRecord;

/// Records and texts of finished requests, in their order.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) lines: Vec<(RequestRecord, Lengths)>,
    /// The texts of all lines, one after the other.
    pub(super) texts: Vec<u8>,
}

/// The batches of a `LogSender` that the writer thread has.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) clock: Clock,
    /// How many wait to be written.
    pub(super) waiting: AtomicUsize,
    /// Written ones, empty again.
    pub(super) spare: Mutex<Vec<Batch>>,
}

impl Batch {
    /// With room for all that it will take, so that it is never moved.
    pub(super) fn new() -> Batch {
        Batch {
            lines: Vec::with_capacity(BATCH),
            texts: Vec::with_capacity(BATCH_TEXTS + LONGEST_TEXTS),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.lines.len() >= BATCH || self.texts.len() >= BATCH_TEXTS
    }
}

impl InFlight {
    /// The writer has written this batch.
    pub(super) fn written(&self, mut batch: Batch) {
        batch.lines.clear();
        batch.texts.clear();
        let mut spare = self.spare.locked();
        if spare.len() < SPARE_BATCHES {
            spare.push(batch);
        }
        self.waiting.fetch_sub(1, Relaxed);
    }
}

/// Lines of a full batch.
pub(super) const BATCH: usize = 4_096;
/// Bytes of texts of a full batch; most have fewer.
const BATCH_TEXTS: usize = BATCH * access_line::USUAL;
/// More bytes than the texts of one line have.
const LONGEST_TEXTS: usize = 8 << 10;
/// Written batches that are kept for the next lines.
const SPARE_BATCHES: usize = 2;
