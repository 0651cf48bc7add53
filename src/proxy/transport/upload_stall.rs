//! An upload that waits for its target to read. What its client sends meanwhile piles up in memory, so it
//! is listed with the stalled responses (`stalls`). Its deadlines are those of its exchange.

use std::cell::RefCell;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;

use super::cuts::{self, Cut};
use super::stalls::Listed;

/// The present stall of an upload, if it has one.
#[derive(Default)]
pub(crate) struct UploadStall(RefCell<Option<Box<Listed>>>);

impl UploadStall {
    /// Begins or continues a stall. Ready if the upload has to end, because the node needs its memory.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut listed = self.0.borrow_mut();
        ready!(listed.get_or_insert_with(|| Box::new(Listed::new(Instant::now()))).poll_ended(cx));
        cuts::note(Cut::Memory);
        Poll::Ready(())
    }

    /// Records that the upload no longer waits. Returns whether it did.
    pub(crate) fn clear(&self) -> bool {
        self.0.take().is_some()
    }
}
