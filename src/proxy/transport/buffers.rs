//! The memory budget for buffered bodies and for compression, which all traffic threads share.
//!
//! When the budget or a rule's share of it is used up, bodies are streamed without buffering.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::transport::share::{Claim, Share};

/// Access to the memory budget for buffered bodies.
#[derive(Debug)]
pub struct Buffers {
    left: Arc<AtomicUsize>,
    total: usize,
    /// The share to which reservations are charged. Without one, they may use the whole budget.
    share: Option<Arc<Share>>,
}

/// A reserved part of the `Buffers` budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct BufferReservation {
    buffers: Arc<Buffers>,
    bytes: usize,
    /// The part of `bytes` that was reserved while shares were counted.
    claim: Option<Claim>,
}

impl Buffers {
    /// Creates a budget of `bytes` for all bodies together.
    pub fn of(bytes: usize) -> Buffers {
        Buffers { left: Arc::new(AtomicUsize::new(bytes)), total: bytes, share: None }
    }

    /// The same budget for a new holder, which may use only its share.
    pub(crate) fn for_holder(&self) -> Buffers {
        Buffers { left: self.left.clone(), total: self.total, share: Some(Arc::default()) }
    }

    /// Reserves `bytes`, or returns `None` if too little is left.
    pub(crate) fn hold(self: &Arc<Self>, bytes: usize) -> Option<BufferReservation> {
        let mut held = self.empty_reservation();
        held.grow(bytes).then_some(held)
    }

    /// Reserves `bytes` for a use that may last hours. Returns `None` unless half of the budget
    /// stays free.
    pub(crate) fn hold_for_long(self: &Arc<Self>, bytes: usize) -> Option<BufferReservation> {
        let mut held = self.empty_reservation();
        held.grow_for_long(bytes).then_some(held)
    }

    fn empty_reservation(self: &Arc<Self>) -> BufferReservation {
        BufferReservation { buffers: self.clone(), bytes: 0, claim: None }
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
        self.grow_leaving(bytes, 0)
    }

    /// Reserves `bytes` more within the limit of `hold_for_long`.
    pub(crate) fn grow_for_long(&mut self, bytes: usize) -> bool {
        self.grow_leaving(bytes, self.buffers.total / 2)
    }

    /// Reserves `bytes` more, within the holder's share of the budget without `reserve`.
    fn grow_leaving(&mut self, bytes: usize, reserve: usize) -> bool {
        let Buffers { left, total, share } = &*self.buffers;
        let counted_share =
            |free| share.as_ref().filter(|_| Share::is_counted(free, total - reserve));
        let take = |left: usize| {
            let free = left.checked_sub(bytes)?.checked_sub(reserve)?;
            counted_share(free).is_none_or(|share| share.allows(free)).then_some(left - bytes)
        };
        let Ok(before) = left.try_update(Relaxed, Relaxed, take) else { return false };

        self.bytes += bytes;
        if let Some(share) = counted_share(before - bytes - reserve) {
            self.claim.get_or_insert_with(|| share.claim(0)).grow(bytes);
        }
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

    #[test]
    fn holder_leaves_room_for_others_in_short_and_long_uses() {
        let node = Buffers::of(36_000);
        let [files, shop] = [(); 2].map(|()| Arc::new(node.for_holder()));

        let paused = Vec::from_iter(std::iter::from_fn(|| files.hold_for_long(100)));
        assert_eq!(paused.len(), 170);
        assert!(shop.hold_for_long(1_000).is_some());
        assert!(shop.hold(18_000).is_some());
        drop(paused);

        let uploads = Vec::from_iter(std::iter::from_fn(|| files.hold(100)));
        assert_eq!(uploads.len(), 340);
        assert!(shop.hold(2_000).is_some());
    }
}
