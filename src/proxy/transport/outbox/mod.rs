//! Sends the small HTTP/1.1 messages of a busy thread one after the other.
//!
//! A write runs through much of the kernel's network stack, which displaces the proxy's code from
//! the processor's caches and branch predictors. Within [`collect`], a [`Socket`] therefore only
//! copies a small write. The outbox's task runs after the tasks that are ready, and sends all copies
//! with no other code in between. Nothing waits for a timer, or for a task that is not ready.

mod socket;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

use tokio::time::Instant;

use self::socket::SharedWriter;
pub(crate) use self::socket::Socket;

thread_local! {
    static OUTBOX: RefCell<Outbox> = RefCell::default();
    static IS_COLLECTING: Cell<bool> = const { Cell::new(false) };
}

#[derive(Default)]
struct Outbox {
    /// It is `None` on a thread that does not `run` the outbox.
    task: Option<Waker>,
    queued: Vec<SharedWriter>,
    /// The number of batches so far, and when the last one began to be sent.
    batches: u64,
    sent: Option<Instant>,
    /// The number of messages that have joined the next batch.
    members: u32,
    /// How many consecutive batches have had only one message.
    alone: u32,
    /// How many more messages bypass the outbox, because the thread has little to do.
    bypassing: u32,
}

/// Sends the batches of this thread. It never ends.
pub(crate) async fn run() {
    poll_fn(|cx| {
        OUTBOX.with_borrow_mut(|outbox| {
            outbox.task.get_or_insert_with(|| cx.waker().clone());
            outbox.batches += 1;
            outbox.sent = Some(Instant::now());
            outbox.queued.drain(..).for_each(|writer| writer.send());

            let was_alone = std::mem::take(&mut outbox.members) == 1;
            outbox.alone = if was_alone { outbox.alone + 1 } else { 0 };
            if outbox.alone == ALONE_MAX {
                outbox.alone = 0;
                outbox.bypassing = BYPASSING_MESSAGES;
            }
        });
        Poll::Pending
    })
    .await
}

/// Adds a message to the next batch. Returns false if it should be written at once instead, because
/// recent messages were alone in their batches.
pub(crate) fn join() -> bool {
    OUTBOX.with_borrow_mut(|outbox| {
        let Some(task) = &outbox.task else { return false };
        if outbox.bypassing > 0 {
            outbox.bypassing -= 1;
            return false;
        }

        if outbox.members == 0 {
            task.wake_by_ref();
        }
        outbox.members += 1;
        true
    })
}

/// Runs `write`, within which a socket queues small writes if a batch is due, and a flush does not
/// wait for them.
///
/// If the kernel does not take all queued bytes, the writing task is woken and must flush again. A
/// flush outside of `collect` sends them itself, so it must precede the end of the connection.
pub(crate) fn collect<R>(write: impl FnOnce() -> R) -> R {
    IS_COLLECTING.set(true);
    let result = write();
    IS_COLLECTING.set(false);
    result
}

/// Runs a `write` of so many bytes, which joins the batch if it is small and the thread is busy.
pub(crate) fn collect_small<R>(bytes: usize, write: impl FnOnce() -> R) -> R {
    if bytes <= MAX_MESSAGE_BYTES && join() { collect(write) } else { write() }
}

/// Waits for the batch that [`is_due`], and returns when it began to be sent.
pub(crate) async fn wait() -> Instant {
    let before = OUTBOX.with_borrow(|outbox| outbox.batches);
    poll_fn(|cx| {
        let sent = OUTBOX.with_borrow(|outbox| outbox.sent.filter(|_| outbox.batches != before));
        sent.map(Poll::Ready).unwrap_or_else(|| {
            // The outbox's task is ready already, so it runs first.
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    })
    .await
}

/// Whether a batch is about to be sent.
pub(crate) fn is_due() -> bool {
    OUTBOX.with_borrow(|outbox| outbox.members > 0)
}

fn add(writer: SharedWriter) {
    OUTBOX.with_borrow_mut(|outbox| outbox.queued.push(writer));
}

/// The size of the largest message that is worth a copy.
pub(crate) const MAX_MESSAGE_BYTES: usize = 8 << 10;
/// The number of consecutive batches with one message, after which messages bypass the outbox.
const ALONE_MAX: u32 = 4;
/// The number of messages that bypass the outbox before it is tried again.
const BYPASSING_MESSAGES: u32 = 128;
