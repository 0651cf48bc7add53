//! Detects when large transfers occupy a connection to a distant peer.
//!
//! TCP delivers in order, so a small response waits for every lost packet of a download ahead of
//! it. All downloads on a connection also share one congestion window. The pool therefore avoids
//! occupied connections.
//!
//! Quiet streams, paused downloads and transfers on a loss-free line never occupy a connection,
//! whatever their size.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use tokio::time::Instant;

use super::line_quality::LineQuality;

/// A body is large once it has transferred more than this many bytes.
const LARGE_BYTES: u64 = 64 << 10;
/// A body with at least this Content-Length is large from the start.
const LARGE_LENGTH: u64 = 256 << 10;
/// The rate, in bytes per second, above which large bodies occupy their connection, so that the
/// pool avoids it. A running transfer exceeds this rate even with a 300 ms round trip and 1 % loss.
const OCCUPYING_RATE: u64 = 32 << 10;
/// The capacity of the leaky bucket that measures large transfers, in bytes. A full bucket keeps
/// the connection occupied during a pause of up to three seconds.
const MAX_LEVEL: u64 = 4 * OCCUPYING_RATE;

/// The large transfers of one connection.
pub(crate) struct BulkLoad {
    is_distant: bool,
    line: RefCell<LineQuality>,
    transfers: Cell<usize>,
    /// The level of the leaky bucket at the time `updated`. The bytes of large bodies fill the
    /// bucket.
    level: Cell<u64>,
    updated: Cell<Instant>,
    on_occupied: OnceCell<Box<dyn Fn()>>,
}

/// Counts the bytes of one body, in either direction, until it is dropped.
pub(super) struct Transfer {
    load: Rc<BulkLoad>,
    bytes: u64,
}

impl BulkLoad {
    pub(super) fn new(is_distant: bool, line: LineQuality) -> Rc<BulkLoad> {
        Rc::new(BulkLoad {
            is_distant,
            line: RefCell::new(line),
            transfers: Cell::new(0),
            level: Cell::new(0),
            updated: Cell::new(Instant::now()),
            on_occupied: OnceCell::new(),
        })
    }

    /// Sets the function that is called whenever the connection becomes occupied.
    pub(crate) fn on_occupied(&self, notify: impl Fn() + 'static) {
        self.on_occupied.get_or_init(|| Box::new(notify));
    }

    /// How many large transfers occupy the connection.
    pub(crate) fn occupants(&self) -> usize {
        let transfers = self.transfers.get();
        if transfers > 0 && self.is_occupied_at(Instant::now()) { transfers } else { 0 }
    }

    fn add(&self, bytes: u64) {
        if !self.is_distant {
            return;
        }

        let now = Instant::now();
        let was_occupied = self.is_occupied_at(now);
        self.line.borrow_mut().sample(now);
        self.level.set((self.level_at(now) + bytes).min(MAX_LEVEL));
        self.updated.set(now);

        if !was_occupied
            && self.is_occupied_at(now)
            && let Some(notify) = self.on_occupied.get()
        {
            notify();
        }
    }

    fn is_occupied_at(&self, now: Instant) -> bool {
        !self.line.borrow().is_clear() && self.level_at(now) > OCCUPYING_RATE
    }

    fn level_at(&self, now: Instant) -> u64 {
        let leaked = (now - self.updated.get()).as_secs_f64() * OCCUPYING_RATE as f64;
        self.level.get().saturating_sub(leaked as u64)
    }
}

impl Transfer {
    pub(super) fn begin(load: &Rc<BulkLoad>, length: Option<u64>) -> Transfer {
        let mut transfer = Transfer { load: load.clone(), bytes: 0 };
        if length >= Some(LARGE_LENGTH) {
            transfer.moved(LARGE_LENGTH as usize);
        }
        transfer
    }

    pub(super) fn moved(&mut self, bytes: usize) {
        let was_large = self.is_large();
        self.bytes += bytes as u64;

        if self.is_large() {
            self.load.transfers.update(|count| count + usize::from(!was_large));
            self.load.add(bytes as u64);
        }
    }

    fn is_large(&self) -> bool {
        self.bytes > LARGE_BYTES
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if self.is_large() {
            self.load.transfers.update(|count| count - 1);
            self.load.level.update(|level| level.saturating_sub(self.bytes));
        }
    }
}
