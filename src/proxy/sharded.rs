//! Splits shared state into shards, so that traffic threads seldom wait for the same lock.

use std::sync::{Mutex, MutexGuard};

use tradewind_model::lock::Locked;

/// The number of shards, which is twice the number of threads of a large machine.
pub(crate) const SHARDS: usize = 64;

/// A `T` for each shard.
#[derive(Debug)]
pub(crate) struct Sharded<T>(Box<[PaddedMutex<T>]>);

/// One shard. It is aligned to two cache lines to prevent false sharing, because processors fetch
/// cache lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct PaddedMutex<T>(Mutex<T>);

impl<T> Sharded<T> {
    /// Locks the shard that `byte` selects. The byte should be random or come from a hash.
    pub(crate) fn lock(&self, byte: u8) -> MutexGuard<'_, T> {
        self.0[usize::from(byte) % SHARDS].0.locked()
    }

    /// Locks each shard in turn.
    pub(crate) fn each(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.0.iter().map(|shard| shard.0.locked())
    }
}

impl<T: Default> Default for Sharded<T> {
    fn default() -> Sharded<T> {
        Sharded((0..SHARDS).map(|_| PaddedMutex::default()).collect())
    }
}
