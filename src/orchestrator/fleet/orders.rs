//! Orders to single nodes over their streams, such as to leave service.
//!
//! Knows which streams are open, not what is said. Invariant: an entry ends with its stream.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::mpsc;
use tradewind_engine::fleet::followers::StreamId;
use tradewind_model::lock::Locked;

type Frames = mpsc::Sender<Vec<Bytes>>;

/// The open streams.
#[derive(Default)]
pub(crate) struct Orders {
    streams: Mutex<BTreeMap<StreamId, Frames>>,
}

impl Orders {
    /// A stream takes orders from now on.
    pub(crate) fn open(&self, stream: StreamId, frames: Frames) {
        self.streams().insert(stream, frames);
    }

    /// A stream has ended.
    pub(crate) fn close(&self, stream: StreamId) {
        self.streams().remove(&stream);
    }

    /// Sends messages over a stream; whether it was open.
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
