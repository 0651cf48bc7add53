//! The size of the receive window of one stream, and the memory budget of a traffic thread.
//!
//! Every stream has `BASE_WINDOW`, so that no stream waits for another one. Anything above that is
//! reserved from the budget, and follows what the reader consumes within a round trip.
//!
//! Invariant: the bytes of a stream that are buffered or may still arrive are at most `BASE_WINDOW`
//! plus its reservation, and the reservations of a thread are at most its budget.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

/// The window of every stream, in bytes: 20 Mbit/s at a round trip of 100 ms.
pub(crate) const BASE_WINDOW: u32 = 256 << 10;
/// The bytes that all streams of a thread may reserve beyond their base windows. `limit_budget` can
/// lower this budget.
pub(super) const BUDGET: u32 = 128 << 20;
/// Divides the thread's window budget to give the part that any stream may draw on: one half.
/// Beyond that half, a stream may use one byte for each byte that it has forwarded.
///
/// A client that reads nothing looks fast until its socket buffers are full. Such clients can
/// exhaust the common half, but the rest remains for transfers that make progress.
pub(super) const COMMON_DIVISOR: u32 = 2;
/// Divides the thread's window budget to give the part that may be reserved before a body's first
/// byte.
///
/// One quarter is for bodies with an announced length. Another quarter is for bodies of unknown
/// length, such as long polls and quiet streams, which may never use their reservation.
pub(super) const ADVANCE_DIVISOR: u32 = 4;
/// Divides the thread's window budget to give the most that one client connection may reserve: a
/// quarter.
///
/// Each stream may take half of what is left of that quarter, so that a stalled upload leaves room
/// for others.
pub(super) const CLIENT_DIVISOR: u32 = 4;
/// The smallest increment that is worth a frame, in bytes.
const MIN_INCREMENT: u32 = 64 << 10;
/// The size of a window, as a multiple of the bytes that the reader consumes per round trip.
const GROWTH_FACTOR: u32 = 4;
/// The time after which even a small increment is sent, because peers reset a stream that they
/// cannot write to.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

thread_local! {
    /// The sum of the reservations of this thread, in bytes.
    static RESERVED: Cell<u32> = const { Cell::new(0) };
    /// The part of `RESERVED` that was reserved for bodies of an unknown length.
    static GUESSED: Cell<u32> = const { Cell::new(0) };
    /// The upper limit of `RESERVED`.
    static THREAD_BUDGET: Cell<u32> = const { Cell::new(BUDGET) };
}

/// Lowers the budget of this thread to its share of the node's memory.
pub(crate) fn limit_budget(bytes: u32) {
    THREAD_BUDGET.set(bytes.min(BUDGET));
}

/// The sum of the reservations of one client's connection, in bytes.
#[derive(Default)]
pub(super) struct ClientShare(Cell<u32>);

/// The receive window of one stream. Dropping it returns its reservation to the budget.
pub(super) struct ReceiveWindow {
    reserved: u32,
    /// The part of `reserved` that is included in `GUESSED`.
    guessed: u32,
    max_reserved: u32,
    /// The client's share of the budget. `None` on a connection that carries the requests of many
    /// clients.
    client: Option<Rc<ClientShare>>,
    /// Bytes that the peer was allowed to send and the reader has not consumed.
    granted: u32,
    /// Bytes consumed in total; saturates.
    consumed: u32,
    /// Bytes consumed since the last increment.
    unreturned: u32,
    /// When the last increment was granted.
    updated: Option<Instant>,
    rate: ConsumptionRate,
}

/// Measures the bytes that a reader consumes within a round trip.
#[derive(Default)]
struct ConsumptionRate {
    begun: Option<Instant>,
    current: u32,
    previous: u32,
}

impl ReceiveWindow {
    /// A window that may grow by `max_reserved` bytes.
    pub(super) fn new(max_reserved: u32, client: Option<Rc<ClientShare>>) -> ReceiveWindow {
        ReceiveWindow {
            reserved: 0,
            guessed: 0,
            max_reserved,
            client,
            granted: BASE_WINDOW,
            consumed: 0,
            unreturned: 0,
            updated: None,
            rate: ConsumptionRate::default(),
        }
    }

    /// Opens the window for a body that may be large, as far as the budget allows. Returns the increment for
    /// the peer, which may be zero.
    pub(super) fn open_on_guess(&mut self) -> u32 {
        let increment = self.open(u32::MAX, THREAD_BUDGET.get() / ADVANCE_DIVISOR);
        self.set_guessed(self.reserved);
        increment
    }

    /// Opens the window in advance for a body of `length` bytes, as far as the budget allows. This
    /// saves the round trips in which the window would grow. Returns the increment for the peer,
    /// which may be zero.
    pub(super) fn open_for_length(&mut self, length: u32) -> u32 {
        self.set_guessed(0);
        let mut budget = THREAD_BUDGET.get() / ADVANCE_DIVISOR + GUESSED.get();
        if self.client.is_some() {
            // Most clients are too slow to use a large window, so each takes only half of the
            // remaining budget.
            budget = budget.midpoint(RESERVED.get());
        }
        self.open(length, budget)
    }

    fn open(&mut self, wanted: u32, budget: u32) -> u32 {
        let increment = self.reserve(wanted.max(self.granted), budget) - self.granted;
        self.granted += increment;
        increment
    }

    /// Records that the reader has consumed bytes. Returns the increment for the peer, which may be
    /// zero.
    pub(super) fn consume(&mut self, bytes: u32, round_trip: Duration, now: Instant) -> u32 {
        // Ignore bytes beyond the granted window, so that a peer gains nothing by exceeding it.
        let bytes = bytes.min(self.granted);
        self.granted -= bytes;
        self.unreturned += bytes;
        self.consumed = self.consumed.saturating_add(bytes);

        let wanted = self.rate.record(bytes, round_trip, now).saturating_mul(GROWTH_FACTOR);
        // Even while the window shrinks, grant half of the consumed bytes again, so that the peer
        // sees progress.
        let smallest = self.granted + self.unreturned / 2;
        let whole = THREAD_BUDGET.get();
        let budget = (whole / COMMON_DIVISOR).saturating_add(self.consumed).min(whole);
        let size = self.reserve(wanted.max(smallest), budget);

        let increment = size - self.granted;
        let is_due = now - *self.updated.get_or_insert(now) >= UPDATE_INTERVAL;
        if increment < MIN_INCREMENT.max(size / 16) && !is_due {
            return 0;
        }

        self.granted = size;
        self.unreturned = 0;
        self.updated = Some(now);
        increment
    }

    /// Adjusts the reservation for a window of the `wanted` size, and returns the size that is
    /// possible. The reservation grows only while the thread's total is below `budget`.
    fn reserve(&mut self, wanted: u32, budget: u32) -> u32 {
        let mut available = budget.saturating_sub(RESERVED.get() - self.reserved);
        if let Some(client) = &self.client {
            let share = THREAD_BUDGET.get() / CLIENT_DIVISOR;
            available = available.min(share.saturating_sub(client.0.get() - self.reserved) / 2);
        }

        let most = available.max(self.reserved).min(self.max_reserved);
        self.set_reserved(wanted.saturating_sub(BASE_WINDOW).min(most));
        BASE_WINDOW + self.reserved
    }

    fn set_reserved(&mut self, reserved: u32) {
        RESERVED.set(RESERVED.get() - self.reserved + reserved);
        if let Some(client) = &self.client {
            client.0.set(client.0.get() - self.reserved + reserved);
        }

        self.reserved = reserved;
        if self.guessed > reserved {
            self.set_guessed(reserved);
        }
    }

    fn set_guessed(&mut self, guessed: u32) {
        GUESSED.set(GUESSED.get() - self.guessed + guessed);
        self.guessed = guessed;
    }
}

impl Drop for ReceiveWindow {
    fn drop(&mut self) {
        self.set_reserved(0);
    }
}

impl ConsumptionRate {
    /// Records consumed bytes. Returns the larger of the totals for the current and the previous
    /// round trip.
    fn record(&mut self, bytes: u32, round_trip: Duration, now: Instant) -> u32 {
        let elapsed = now - *self.begun.get_or_insert(now);
        if elapsed > round_trip {
            let scaled = u128::from(self.current) * round_trip.as_nanos() / elapsed.as_nanos();
            self.previous = u32::try_from(scaled).unwrap_or(u32::MAX);
            self.current = 0;
            self.begun = Some(now);
        }

        self.current = self.current.saturating_add(bytes);
        self.current.max(self.previous)
    }
}
