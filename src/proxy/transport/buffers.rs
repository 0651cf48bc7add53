//! The memory for bodies that are received ahead, which all traffic threads share.
//!
//! Where it is used up, bodies flow as they would without buffering.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// What is left of the memory for buffered bodies.
#[derive(Debug)]
pub(crate) struct Buffers(AtomicUsize);

/// A part of it, until it is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    buffers: Arc<Buffers>,
    bytes: usize,
}

impl Buffers {
    /// So many bytes for all bodies together.
    pub(crate) fn of(bytes: usize) -> Buffers {
        Buffers(AtomicUsize::new(bytes))
    }

    /// Takes so many bytes, if they are left.
    pub(crate) fn hold(self: &Arc<Self>, bytes: usize) -> Option<Held> {
        self.0.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(bytes)).ok()?;
        Some(Held { buffers: self.clone(), bytes })
    }
}

impl Default for Buffers {
    fn default() -> Buffers {
        Buffers::of(DEFAULT)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.buffers.0.fetch_add(self.bytes, Relaxed);
    }
}

/// Where nothing says how much memory the node may use.
const DEFAULT: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_dropped_can_be_taken_again() {
        let buffers = Arc::new(Buffers::of(10));
        let first = buffers.hold(7);
        assert!(first.is_some() && buffers.hold(4).is_none());
        let second = buffers.hold(3);
        drop(first);
        assert!(second.is_some() && buffers.hold(8).is_none() && buffers.hold(7).is_some());
    }
}
