//! The inputs and effects of a node's engine that concern purges.

use std::sync::Arc;

use tradewind_model::ids::PeerAddr;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::purge::{AppliedPurges, Purge, PurgePositions};
use tradewind_model::protocol::purge_batch::PurgeBatch;

/// What can happen to the purge logs of a node, apart from messages on the stream and digests.
#[derive(Clone, Debug)]
pub enum PurgeInput {
    /// Somebody purges at this node, and no orchestrator takes it. Ends with `Issued` or `Refused`.
    Issue {
        /// Identifies the request; chosen by the shell.
        request: u64,
        /// At least one.
        purges: Vec<Purge>,
        /// Whether the caller waits until all nodes have them.
        is_awaited: bool,
        /// Now, on the wall clock.
        wall: WallTime,
    },
    /// The result of a `Pull`; no batches if it failed.
    Pulled {
        /// The peer.
        from: PeerAddr,
        /// What it sent.
        batches: Option<Vec<Arc<PurgeBatch>>>,
    },
    /// Batches that an earlier process has stored.
    Restored(Vec<Arc<PurgeBatch>>),
    /// The wall clock, by which old logs expire.
    Clock(WallTime),
}

/// What the purge logs of a node ask for.
#[derive(Clone, Debug)]
pub enum PurgeEffect {
    /// Change the cache, and only then publish the positions. The shell does this before any later
    /// effect, because those may tell others about the positions.
    Apply {
        /// Whether to remove everything, because batches are missing.
        empty: bool,
        /// The batches whose purges to apply.
        batches: Vec<Arc<PurgeBatch>>,
        /// The positions afterwards.
        applied: Arc<AppliedPurges>,
    },
    /// The node has lost, or has regained, every way on which purges could reach it.
    Alone(bool),
    /// Get the batches beyond these positions from a peer; ends with `Pulled`.
    Pull {
        /// The peer.
        from: PeerAddr,
        /// This node's positions.
        since: PurgePositions,
    },
    /// Send batches to the orchestrator, which has asked for them.
    HandIn(Vec<Arc<PurgeBatch>>),
    /// Store a batch of this node's own log, and then answer the requests.
    Issued {
        /// The batch.
        batch: Arc<PurgeBatch>,
        /// The requests that it completes.
        requests: Vec<u64>,
    },
    /// Answer a request; nothing was purged.
    Refused {
        /// Of the `Issue`.
        request: u64,
        /// The cause.
        why: PurgeRefused,
    },
}

/// Why purges were not issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PurgeRefused {
    /// Too many purges wait for their batch.
    #[error("too many purges are waiting: repeat the request in a second")]
    TooMany,
    /// The node has no author certificate, so no other node would accept its batches.
    #[error(
        "no orchestrator took the purge, and this node may not issue purges itself because it has no \
         right to write rules: purge at an orchestrator or at another node"
    )]
    NotCertified,
}
