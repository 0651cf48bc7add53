//! A gauge that all traffic threads change without writing the same cache line.
//!
//! The gauge works like Linux's `percpu_counter`. Each thread collects its changes in a part of its
//! own, and moves them to a shared part once they are large. The shared part is therefore always
//! close to the true value, and is enough to show that the gauge is far below a limit.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicUsize};

/// The number of per-thread parts. With more threads, several threads share a part.
const THREADS: usize = 64;
/// A thread moves its collected changes to the gauge's shared part once they reach this amount, up
/// or down.
const BATCH: i64 = 64;

/// A number that rises and falls.
#[derive(Debug)]
pub struct Gauge {
    shared: GaugeShard,
    threads: Box<[GaugeShard; THREADS]>,
}

/// One part of a gauge's value. It is aligned to two cache lines, because processors fetch them in
/// pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct GaugeShard(AtomicI64);

static NEXT_THREAD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD: usize = NEXT_THREAD.fetch_add(1, Relaxed);
}

impl Gauge {
    /// Adds a change, which may be negative.
    #[inline]
    pub fn add(&self, change: i64) {
        let own = &self.threads[THREAD.with(|number| number % THREADS)].0;
        if (own.fetch_add(change, Relaxed) + change).abs() >= BATCH {
            self.shared.0.fetch_add(own.swap(0, Relaxed), Relaxed);
        }
    }

    pub fn get(&self) -> i64 {
        self.threads.iter().chain([&self.shared]).map(|part| part.0.load(Relaxed)).sum()
    }

    /// Whether the value is above `limit`. The per-thread parts are only read near the limit.
    #[inline]
    pub fn exceeds(&self, limit: i64) -> bool {
        self.shared.0.load(Relaxed) + THREADS as i64 * BATCH > limit && self.get() > limit
    }
}

impl Default for Gauge {
    fn default() -> Gauge {
        let threads = Box::new(std::array::from_fn(|_| GaugeShard::default()));
        Gauge { shared: GaugeShard::default(), threads }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauge_is_exact_under_concurrent_updates() {
        for (threads, each) in [(1, 3), (1, 10_000), (100, BATCH - 1), (7, 1_000)] {
            let gauge = Gauge::default();
            std::thread::scope(|scope| {
                for _ in 0..threads {
                    scope.spawn(|| (0..each).for_each(|_| gauge.add(1)));
                }
            });
            let sum = threads * each;
            assert_eq!(gauge.get(), sum);
            assert!(gauge.exceeds(sum - 1) && !gauge.exceeds(sum), "{threads} times {each}");
            (0..sum).for_each(|_| gauge.add(-1));
            assert_eq!(gauge.get(), 0);
        }
    }
}
