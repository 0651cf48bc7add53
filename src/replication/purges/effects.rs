//! The inputs and effects of a node's engine that concern purges.

use std::sync::Arc;

use tradewind_model::ids::PeerAddr;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::purge::{AppliedPurges, Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::PurgeBatch;

/// The inputs for a node's purge logs, other than stream messages and digests.
#[derive(Clone, Debug)]
pub enum PurgeInput {
    /// A client purges at this node, and no orchestrator has accepted the request. Ends with
    /// `Issued` or `Refused`.
    Issue {
        /// An id for the request, which the driver chooses.
        request: u64,
        /// The purges to issue. Must not be empty.
        purges: Vec<Purge>,
        /// Whether the client waits until all nodes have applied the purges.
        is_awaited: bool,
        /// The current wall-clock time.
        wall: WallTime,
    },
    /// The result of a `Pull`.
    Pulled {
        /// The peer that was asked.
        from: PeerAddr,
        /// The batches that the peer sent, or `None` if the pull failed.
        batches: Option<Vec<Arc<PurgeBatch>>>,
    },
    /// Batches that an earlier process has stored.
    Restored(Vec<Arc<PurgeBatch>>),
    /// The current wall-clock time, which decides when old logs expire.
    Clock(WallTime),
}

/// The effects that a node's purge logs request from the driver.
#[derive(Clone, Debug)]
pub enum PurgeEffect {
    /// Change the cache, and only then publish the positions. The driver must finish this before
    /// any later effect, which may report the positions to other processes.
    Apply {
        /// Whether to remove everything, because batches are missing.
        empty: bool,
        /// The batches whose purges to apply.
        batches: Vec<Arc<PurgeBatch>>,
        /// The position in each purge log after these batches.
        applied: Arc<AppliedPurges>,
    },
    /// The node has lost contact with all sources of purges (`true`), or has regained it (`false`).
    Alone(bool),
    /// Get the batches beyond these positions from a peer; ends with `Pulled`.
    Pull {
        /// The peer to ask.
        from: PeerAddr,
        /// This node's positions.
        since: PurgePositions,
    },
    /// Send batches to the orchestrator, which has asked for them.
    SendToOrchestrator(Vec<Arc<PurgeBatch>>),
    /// Store a batch of this node's own log, and then answer the requests.
    Issued {
        /// The batch to store.
        batch: Arc<PurgeBatch>,
        /// The requests that the batch completes.
        requests: Vec<u64>,
    },
    /// Refuse a request. Nothing was purged.
    Refused {
        /// The request id of the `Issue` input.
        request: u64,
        /// The reason for the refusal.
        why: PurgeRefused,
    },
}

/// Why purges were not issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PurgeRefused {
    /// Too many purges wait for their batch.
    #[error("too many pending purges; retry in a second")]
    TooMany,
    /// The node has no author certificate, so no other node would accept its batches.
    #[error(
        "no orchestrator accepted the purge, and this node lacks the rule write permission needed \
         to issue it; send the purge to an orchestrator or another node"
    )]
    NotCertified,
}
