//! Lets the requests of a busy thread write one after the other.
//!
//! A write runs through much of the kernel's network stack, which displaces the proxy's code from
//! the processor's caches and branch predictors. A request therefore yields before its first write.
//! The other ready requests then run while the proxy's code is still cached, and their writes
//! follow each other. No request waits for a timer, or for a request that is not ready.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

/// The batch of writes of one traffic thread.
#[derive(Debug, Default)]
pub(crate) struct WriteBatch {
    /// Counts every yield and resumption, so that a request can detect whether another request ran
    /// in between.
    turns: Cell<u32>,
    /// How many consecutive requests have yielded without another request joining the batch.
    alone: Cell<u32>,
    /// How many more requests write without yielding, because the thread has little to do.
    skipped: Cell<u32>,
}

impl WriteBatch {
    /// Yields to the tasks that are ready, unless recent requests were alone in their batch.
    /// Returns whether it has yielded.
    pub(crate) async fn join(&self) -> bool {
        if let Some(skipped) = self.skipped.get().checked_sub(1) {
            self.skipped.set(skipped);
            return false;
        }

        let turn = self.next_turn();
        let mut has_yielded = false;
        // Yield by hand, because `tokio::task::yield_now` would also poll the sockets, which is a
        // system call.
        poll_fn(|cx| {
            if has_yielded {
                return Poll::Ready(());
            }

            has_yielded = true;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;

        let was_alone = self.next_turn() == turn.wrapping_add(1);
        self.alone.set(if was_alone { self.alone.get().saturating_add(1) } else { 0 });
        if self.alone.get() >= ALONE_MAX {
            self.skipped.set(SKIPPED_YIELDS);
        }
        true
    }

    fn next_turn(&self) -> u32 {
        self.turns.set(self.turns.get().wrapping_add(1));
        self.turns.get()
    }
}

/// The number of consecutive requests that were alone in their batch, after which the thread stops
/// yielding.
const ALONE_MAX: u32 = 4;
/// The number of requests that skip the yield on a quiet thread before one tries it again.
const SKIPPED_YIELDS: u32 = 32;

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use tokio::task::{JoinSet, LocalSet};

    use super::*;

    /// Runs so many requests that are ready at once. Returns their steps: `p` is the preparation of a
    /// request, and `w` its write.
    async fn steps(batch: &Rc<WriteBatch>, requests: usize) -> String {
        let (steps, mut tasks) = (Rc::new(RefCell::new(String::new())), JoinSet::new());
        let local = LocalSet::new();
        for _ in 0..requests {
            let (batch, steps) = (batch.clone(), steps.clone());
            let request = async move {
                steps.borrow_mut().push('p');
                batch.join().await;
                steps.borrow_mut().push('w');
            };
            tasks.spawn_local_on(request, &local);
        }
        local.run_until(tasks.join_all()).await;
        steps.take()
    }

    #[tokio::test]
    async fn concurrent_requests_batch_their_writes() {
        let batch = Rc::default();
        for _ in 0..100 {
            assert_eq!(steps(&batch, 3).await, "pppwww");
            // A single request between batches does not turn batching off.
            assert_eq!(steps(&batch, 1).await, "pw");
        }
    }

    #[tokio::test]
    async fn write_batching_backs_off_when_idle_and_resumes() {
        let batch = Rc::new(WriteBatch::default());
        let mut yields = 0;
        for _ in 0..1_000 {
            yields += u32::from(batch.join().await);
        }
        assert!((1..40).contains(&yields), "{yields}");
        steps(&batch, SKIPPED_YIELDS as usize + 2).await;
        assert_eq!(steps(&batch, 3).await, "pppwww");
    }
}
