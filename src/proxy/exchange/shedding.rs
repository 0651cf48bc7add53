//! Load shedding: requests are refused while too many are in flight or memory is short.
//!
//! A refusal (503 with Retry-After, and the connection closes) costs one request; running out of
//! memory costs all connections. Read by each request, written by the node's watch over its memory.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::Notify;
use tradewind_platform::telemetry::gauge::Gauge;

use crate::transport::buffers::Buffers;
use crate::transport::half_closed::{HalfClosed, Limit};
use crate::transport::stalls::Stalls;

/// Why a node refuses requests, and what its traffic threads share besides.
#[derive(Debug)]
pub struct Shedding {
    most_requests: i64,
    memory_is_short: AtomicBool,
    /// Notified when file descriptors run short: idle connections to targets are closed.
    pub(crate) room: Arc<Notify>,
    /// The memory for bodies that are received ahead.
    pub(crate) buffers: Arc<Buffers>,
    /// What ends first when memory is short.
    pub stalls: Arc<Stalls>,
    /// What ends first when the node is full.
    pub(crate) half_closed: Arc<HalfClosed>,
    /// Whether a successor has the ports, and needs most of the memory.
    pub is_handed_over: AtomicBool,
}

impl Shedding {
    /// Allows so many requests in flight at the whole node, and so much memory for buffered bodies.
    pub fn beyond(requests: u32, buffers: Buffers) -> Shedding {
        Shedding {
            most_requests: i64::from(requests),
            memory_is_short: AtomicBool::new(false),
            room: Arc::default(),
            stalls: Arc::default(),
            half_closed: Arc::default(),
            is_handed_over: AtomicBool::new(false),
            buffers: Arc::new(buffers),
        }
    }

    /// Sets whether memory is short; returns whether that changed.
    pub fn memory_is_short(&self, short: bool) -> bool {
        self.memory_is_short.swap(short, Relaxed) != short
    }

    /// Whether a request is refused; `under_way` counts it already. It may take the place of a
    /// half-closed tunnel instead.
    pub(crate) fn refuses(&self, under_way: &Gauge) -> bool {
        let memory_is_short = self.memory_is_short.load(Relaxed);
        if !memory_is_short && !under_way.exceeds(self.most_requests) {
            return false;
        }

        // A request may need much more memory than a silent tunnel frees.
        let has_made_room = self.half_closed.end_one(Limit::Node);
        memory_is_short || !has_made_room
    }
}

impl Default for Shedding {
    fn default() -> Shedding {
        Shedding::beyond(REQUESTS, Buffers::default())
    }
}

/// The default for requests in flight: at some 10 KiB each, a gigabyte.
pub const REQUESTS: u32 = 100_000;
