//! The memory budget for buffered bodies and for compression, which all traffic threads share.
//!
//! When the budget is used up, bodies are streamed without buffering.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The memory budget for buffered bodies.
#[derive(Debug)]
pub struct Buffers {
    left: AtomicUsize,
    total: usize,
}

/// A reserved part of the `Buffers` budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct BufferReservation {
    buffers: Arc<Buffers>,
    bytes: usize,
}

impl Buffers {
    /// Creates a budget of `bytes` for all bodies together.
    pub fn of(bytes: usize) -> Buffers {
        Buffers { left: AtomicUsize::new(bytes), total: bytes }
    }

    /// Reserves `bytes`, or returns `None` if too little is left.
    pub(crate) fn hold(self: &Arc<Self>, bytes: usize) -> Option<BufferReservation> {
        self.hold_leaving(bytes, 0)
    }

    /// Reserves `bytes` for a use that may last hours. Returns `None` unless half of the budget
    /// stays free.
    pub(crate) fn hold_for_long(self: &Arc<Self>, bytes: usize) -> Option<BufferReservation> {
        self.hold_leaving(bytes, self.total / 2)
    }

    fn hold_leaving(self: &Arc<Self>, bytes: usize, reserve: usize) -> Option<BufferReservation> {
        let take = |left: usize| left.checked_sub(bytes).filter(|left| *left >= reserve);
        self.left.try_update(Relaxed, Relaxed, take).ok()?;
        Some(BufferReservation { buffers: self.clone(), bytes })
    }
}

impl Default for Buffers {
    fn default() -> Buffers {
        Buffers::of(DEFAULT_BUDGET_BYTES)
    }
}

impl BufferReservation {
    /// Reserves `bytes` more. Returns false if too little is left.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        self.join(self.buffers.hold(bytes))
    }

    /// Reserves `bytes` more within the limit of `hold_for_long`. A caller with many reservations
    /// (`has_many`) may use only three quarters of that limit.
    pub(crate) fn grow_for_long(&mut self, bytes: usize, has_many: bool) -> bool {
        let total = self.buffers.total;
        let reserve = total / 2 + if has_many { total / 8 } else { 0 };
        self.join(self.buffers.hold_leaving(bytes, reserve))
    }

    fn join(&mut self, more: Option<BufferReservation>) -> bool {
        let Some(mut more) = more else { return false };
        self.bytes += std::mem::take(&mut more.bytes);
        true
    }
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        self.buffers.left.fetch_add(self.bytes, Relaxed);
    }
}

/// The budget of a node whose memory limit is unknown.
const DEFAULT_BUDGET_BYTES: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_reservation_frees_its_bytes() {
        let buffers = Arc::new(Buffers::of(10));
        let first = buffers.hold(7);
        assert!(first.is_some() && buffers.hold(4).is_none());
        let second = buffers.hold(3);
        drop(first);
        assert!(second.is_some() && buffers.hold(8).is_none() && buffers.hold(7).is_some());
    }
}
