//! Locking without poisoning: a panic in one request must not fail all later ones.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// A mutex whose data stays usable after a panic.
pub trait Locked<T> {
    /// Locks the mutex, even if a thread has panicked while holding the lock.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Locked<T> for Mutex<T> {
    #[inline]
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poisoned_mutex_can_still_be_locked() {
        let mutex = Mutex::new(7);
        let failed = std::panic::catch_unwind(|| {
            let _held = mutex.locked();
            panic!("a fault");
        });
        assert!(failed.is_err() && mutex.is_poisoned());
        assert_eq!(*mutex.locked(), 7);
    }
}
