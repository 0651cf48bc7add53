//! An upload that waits for its target to read. The client's data piles up in memory meanwhile, so
//! the upload is listed with the stalled responses (`stalls`). The deadlines of the exchange apply
//! to it.

use std::cell::RefCell;
use std::task::{Context, Poll, ready};

use tokio::time::Instant;

use super::cuts::{self, Cut};
use super::stalls::StallEntry;

/// The present stall of an upload, if it has one.
#[derive(Default)]
pub(crate) struct UploadStall(RefCell<Option<Box<StallEntry>>>);

impl UploadStall {
    /// Begins or continues a stall. Returns `Ready` if the upload has to end because the node needs
    /// its memory.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut listed = self.0.borrow_mut();
        ready!(
            listed.get_or_insert_with(|| Box::new(StallEntry::new(Instant::now()))).poll_ended(cx)
        );
        cuts::note(Cut::Memory);
        Poll::Ready(())
    }

    /// Ends the stall. Returns whether the upload was stalled.
    pub(crate) fn clear(&self) -> bool {
        self.0.take().is_some()
    }
}
