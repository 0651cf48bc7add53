//! What the nodes of this orchestrator say, for the other orchestrators of the cluster.
//!
//! Keeps nothing: whoever begins to listen gets the last words from `Followers`, and whoever is too
//! slow begins anew.

use std::sync::Arc;

use tokio::sync::broadcast;

use crate::engine::followers::StreamId;
use crate::model::exchange::FromNode;
use crate::model::ids::NodeId;

/// What a node said over a stream; nothing where the stream has ended.
pub(crate) type Word = (NodeId, StreamId, Option<FromNode>);

/// Where words go.
pub(crate) struct Relay {
    words: broadcast::Sender<Arc<Word>>,
}

impl Default for Relay {
    fn default() -> Relay {
        Relay { words: broadcast::Sender::new(WORDS) }
    }
}

impl Relay {
    /// Passes on what a node said, if anybody listens.
    pub(crate) fn tell(
        &self,
        node: &NodeId,
        stream: StreamId,
        said: impl FnOnce() -> Option<FromNode>,
    ) {
        if self.words.receiver_count() > 0 {
            // Fails if the last one has just left.
            let _ = self.words.send(Arc::new((node.clone(), stream, said())));
        }
    }

    pub(crate) fn listen(&self) -> broadcast::Receiver<Arc<Word>> {
        self.words.subscribe()
    }
}

/// Words that wait for a slow orchestrator: a second of 8,000 nodes.
const WORDS: usize = 16_384;
