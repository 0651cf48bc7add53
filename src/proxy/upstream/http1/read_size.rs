//! How many bytes of a response body are read at once.
//!
//! Large reads save a sixth of the CPU time of a download, but a client that stalls keeps its last
//! piece in memory. Therefore only a few bodies of each thread get them, and only while their readers
//! keep up.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The first size. It doubles whenever a read fills the buffer.
const SMALLEST: usize = 8 << 10;
const USUAL_LIMIT: usize = 64 << 10;
const LARGE: usize = 256 << 10;
/// The prompt reads in a row after which a body is fast. Their megabyte is more than the socket
/// buffers of a client that reads nothing can take.
const FAST_READS: u32 = 16;
/// A read is prompt if it follows the previous one within this time.
const PROMPT: Duration = Duration::from_millis(100);
/// The most bodies of a thread that have large reads.
const MAX_FAST_BODIES: usize = 32;
/// Divides the thread's memory for receive windows to give that for large reads.
const MEMORY_DIVISOR: usize = 16;

thread_local! {
    /// How many more bodies of this thread may have large reads.
    static FREE_PLACES: Cell<usize> = const { Cell::new(MAX_FAST_BODIES) };
}

/// Lowers the number of fast bodies on a node with little memory. Call it when the thread starts.
pub(crate) fn limit_by_windows(window_bytes: u32) {
    FREE_PLACES.set((window_bytes as usize / MEMORY_DIVISOR / LARGE).min(MAX_FAST_BODIES));
}

/// The read size of one connection.
pub(super) struct ReadSize {
    bytes: usize,
    /// The number of prompt reads at the usual limit or above, and the time of the last one.
    streak: Option<(u32, Instant)>,
    place: Option<FastPlace>,
}

/// One of the thread's places for a fast body.
struct FastPlace;

impl ReadSize {
    pub(super) fn new() -> ReadSize {
        ReadSize { bytes: SMALLEST, streak: None, place: None }
    }

    /// The size of the next read.
    pub(super) fn next(&mut self, now: impl FnOnce() -> Instant) -> usize {
        if self.streak.is_some_and(|(_, last)| now() - last > PROMPT) {
            self.slow_down();
        }
        self.bytes
    }

    /// Records that a read has returned `length` bytes. It had less `room` than `next` has allowed
    /// if the body was about to end.
    pub(super) fn record(&mut self, length: usize, room: usize, now: impl FnOnce() -> Instant) {
        if self.bytes >= USUAL_LIMIT && length >= USUAL_LIMIT / 2 {
            let reads = self.streak.map_or(1, |(reads, _)| reads.saturating_add(1));
            self.streak = Some((reads, now()));
            if reads >= FAST_READS && self.place.is_none() {
                self.place = FastPlace::take();
            }
        }

        if length >= room {
            let limit = if self.place.is_some() { LARGE } else { USUAL_LIMIT };
            self.bytes = (self.bytes * 2).min(limit);
        } else if length < self.bytes / 2 {
            self.bytes = (self.bytes / 2).max(SMALLEST);
        }
    }

    /// Returns to the usual limit, because the reader has been slow or the body has ended.
    #[inline]
    pub(super) fn slow_down(&mut self) {
        if self.streak.take().is_some() {
            self.place = None;
            self.bytes = self.bytes.min(USUAL_LIMIT);
        }
    }
}

impl FastPlace {
    fn take() -> Option<FastPlace> {
        FREE_PLACES.set(FREE_PLACES.get().checked_sub(1)?);
        Some(FastPlace)
    }
}

impl Drop for FastPlace {
    fn drop(&mut self) {
        FREE_PLACES.set(FREE_PLACES.get() + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the buffer so many times, with this pause before each read. Returns the largest size.
    fn read(size: &mut ReadSize, now: &mut Instant, count: usize, pause: Duration) -> usize {
        let fill = |_| {
            *now += pause;
            let length = size.next(|| *now);
            size.record(length, length, || *now);
            length
        };
        (0..count).map(fill).max().unwrap()
    }

    #[test]
    fn reads_are_large_only_while_the_reader_keeps_up() {
        let (size, now) = (&mut ReadSize::new(), &mut Instant::now());

        assert_eq!(
            read(size, now, 16, Duration::ZERO),
            USUAL_LIMIT,
            "socket buffers take this much"
        );
        assert_eq!(read(size, now, 10, PROMPT), LARGE);
        assert_eq!(read(size, now, 100, PROMPT * 2), USUAL_LIMIT);
        assert_eq!(read(size, now, 20, PROMPT), LARGE);
    }

    #[test]
    fn end_of_a_body_does_not_shrink_the_reads_of_the_next() {
        let (size, now) = (&mut ReadSize::new(), &mut Instant::now());
        read(size, now, 4, Duration::ZERO);

        size.record(100, 100, || *now);
        assert_eq!(size.next(|| *now), USUAL_LIMIT);
    }

    #[test]
    fn stalled_readers_hold_a_limited_number_of_large_pieces() {
        let now = &mut Instant::now();
        let mut bodies = Vec::from_iter((0..100).map(|_| ReadSize::new()));

        let sizes = bodies.iter_mut().map(|size| read(size, now, 30, Duration::ZERO));
        assert_eq!(sizes.filter(|it| *it == LARGE).count(), MAX_FAST_BODIES);

        bodies[0].slow_down();
        assert_eq!(read(&mut bodies[99], now, 5, Duration::ZERO), LARGE);
        drop(bodies);
        assert_eq!(FREE_PLACES.get(), MAX_FAST_BODIES);
    }
}
