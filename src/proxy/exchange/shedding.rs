//! Load shedding: requests are refused while too many are in flight or memory is short.
//!
//! A refusal (a 503 with `Retry-After` that closes the connection) costs one request, whereas
//! running out of memory costs all connections. Every request reads this state, and the node's
//! memory monitor writes it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};

use tokio::sync::Notify;
use tradewind_telemetry::gauge::Gauge;

use crate::transport::buffers::Buffers;
use crate::transport::displaceable::{Displaceable, Limit};
use crate::transport::share::Share;
use crate::transport::stalls::Stalls;

/// The load shedding state that all traffic threads share.
#[derive(Debug)]
pub struct Shedding {
    most_requests: i64,
    /// The number of requests in flight up to which no shares are counted.
    uncounted_requests: AtomicI64,
    /// How many more requests fit into the memory.
    requests_in_free_memory: AtomicUsize,
    memory_is_short: AtomicBool,
    /// Notified when file descriptors run short: idle connections to targets are closed.
    pub(crate) room: Arc<Notify>,
    /// The memory budget for buffered bodies.
    pub(crate) buffers: Arc<Buffers>,
    /// The stalled responses, which are ended first when memory is short.
    pub stalls: Arc<Stalls>,
    /// The requests and tunnels that are ended first when the node is full.
    pub(crate) displaceable: Arc<Displaceable>,
    /// Whether a new process has taken over the ports, and needs most of the memory.
    pub is_replaced: AtomicBool,
}

impl Shedding {
    /// Sheds load beyond `requests` in flight at the whole node. `buffers` is the memory budget for
    /// buffered bodies.
    pub fn beyond(requests: u32, buffers: Buffers) -> Shedding {
        Shedding {
            most_requests: i64::from(requests),
            uncounted_requests: AtomicI64::new(Share::uncounted(requests as usize) as i64),
            requests_in_free_memory: AtomicUsize::new(usize::MAX),
            memory_is_short: AtomicBool::new(false),
            room: Arc::default(),
            stalls: Arc::default(),
            displaceable: Arc::default(),
            is_replaced: AtomicBool::new(false),
            buffers: Arc::new(buffers),
        }
    }

    /// Sets whether memory is short; returns whether that changed.
    pub fn memory_is_short(&self, short: bool) -> bool {
        self.memory_is_short.swap(short, Relaxed) != short
    }

    /// Records that the process uses `used` bytes, and that memory is short from `most` on. The memory in
    /// between is shared among rules, because it usually runs out long before `--max-requests`.
    pub fn set_memory(&self, used: u64, most: u64) {
        let is_counted = used > most / 2;
        let uncounted = if is_counted { 0 } else { Share::uncounted(self.most_requests as usize) };
        self.uncounted_requests.store(uncounted as i64, Relaxed);

        let free = most.saturating_sub(used).max(most / MIN_FREE_MEMORY_DIVISOR);
        self.requests_in_free_memory
            .store(usize::try_from(free / REQUEST_BYTES).unwrap_or(usize::MAX), Relaxed);
    }

    /// Whether so many requests are in flight that each rule's share of them is counted.
    #[inline]
    pub(crate) fn counts_shares(&self, under_way: &Gauge) -> bool {
        under_way.exceeds(self.uncounted_requests.load(Relaxed))
    }

    /// How many more requests the node may take.
    pub(crate) fn remaining_requests(&self, under_way: &Gauge) -> usize {
        let by_count = usize::try_from(self.most_requests - under_way.get()).unwrap_or(0);
        by_count.min(self.requests_in_free_memory.load(Relaxed))
    }

    /// The value of `--max-requests`.
    pub(crate) fn most_requests(&self) -> usize {
        self.most_requests as usize
    }

    /// Whether a new request must be refused. `under_way` already includes the request. At the
    /// limit, a displaceable request or tunnel is ended to make room if possible.
    pub(crate) fn refuses(&self, under_way: &Gauge) -> bool {
        let memory_is_short = self.memory_is_short.load(Relaxed);
        if !memory_is_short && !under_way.exceeds(self.most_requests) {
            return false;
        }

        // If memory is short, refuse even after making room, because a request may need much more
        // than was freed.
        let has_made_room = self.displaceable.end_one(Limit::Node);
        memory_is_short || !has_made_room
    }
}

impl Default for Shedding {
    fn default() -> Shedding {
        Shedding::beyond(DEFAULT_MAX_REQUESTS, Buffers::default())
    }
}

/// The default limit for requests in flight. At about 10 KiB each, they take a gigabyte.
pub const DEFAULT_MAX_REQUESTS: u32 = 100_000;

/// The memory to set aside for a request with both its connections, and a copy of a small body.
const REQUEST_BYTES: u64 = 64 << 10;
/// The part of the memory that always counts as free. If something other than requests fills the
/// memory, a rule can still hold requests worth an eighth of it.
const MIN_FREE_MEMORY_DIVISOR: u64 = 64;
