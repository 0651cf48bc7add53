//! Passes the messages of this orchestrator's nodes on to the other orchestrators of the cluster.
//!
//! Messages are not kept for later. An orchestrator that starts listening gets the latest reports
//! from `Followers`, and one that falls behind has to start again.

use std::sync::Arc;

use tokio::sync::broadcast;
use tradewind_model::ids::NodeId;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_monitor::fleet::followers::StreamId;

/// A message of a node on a stream. `None` means that the stream has ended.
pub(crate) type NodeMessage = (NodeId, StreamId, Option<FromNode>);

/// The channel from the sessions of nodes to the streams of other orchestrators.
pub(crate) struct NodeReports {
    messages: broadcast::Sender<Arc<NodeMessage>>,
}

impl Default for NodeReports {
    fn default() -> NodeReports {
        NodeReports { messages: broadcast::Sender::new(MAX_QUEUED_MESSAGES) }
    }
}

impl NodeReports {
    /// Passes on a message of a node, if another orchestrator listens.
    pub(crate) fn send(
        &self,
        node: &NodeId,
        stream: StreamId,
        said: impl FnOnce() -> Option<FromNode>,
    ) {
        if self.messages.receiver_count() > 0 {
            // Ignore the error, which only means that the last listener has just left.
            let _ = self.messages.send(Arc::new((node.clone(), stream, said())));
        }
    }

    pub(crate) fn listen(&self) -> broadcast::Receiver<Arc<NodeMessage>> {
        self.messages.subscribe()
    }
}

/// How many messages are queued for a slow orchestrator. 8,000 nodes send this many in a second.
const MAX_QUEUED_MESSAGES: usize = 16_384;
