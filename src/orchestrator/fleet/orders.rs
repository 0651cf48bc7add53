//! Sends orders to individual nodes over their streams, such as the order to leave service.
//!
//! This module tracks the open streams, and does not interpret the orders. Invariant: an entry is
//! removed when its stream ends.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::mpsc;
use tradewind_model::lock::Locked;
use tradewind_monitor::fleet::followers::StreamId;

type Frames = mpsc::Sender<Vec<Bytes>>;

/// The open streams over which nodes can receive orders.
#[derive(Default)]
pub(crate) struct Orders {
    streams: Mutex<BTreeMap<StreamId, Frames>>,
}

impl Orders {
    pub(crate) fn open(&self, stream: StreamId, frames: Frames) {
        self.streams().insert(stream, frames);
    }

    pub(crate) fn close(&self, stream: StreamId) {
        self.streams().remove(&stream);
    }

    /// Sends messages over a stream. Returns whether the stream was open.
    pub(crate) async fn send(&self, stream: StreamId, frames: Vec<Bytes>) -> bool {
        let open = self.streams().get(&stream).cloned();
        match open {
            Some(open) => open.send(frames).await.is_ok(),
            None => false,
        }
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<StreamId, Frames>> {
        self.streams.locked()
    }
}
