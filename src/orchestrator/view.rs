//! The immutable snapshot that all readers of the orchestrator see, and that is replaced as a
//! whole.
//!
//! A view holds the ledger, the newest heartbeat (beacon), and the recent deltas. Each delta is
//! encoded once for all connected nodes, as a frame. A node's stream therefore needs only a
//! position, and no queue of its own.
//!
//! Invariant: the frames, if there are any, are consecutive and end at the ledger's position.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use imbl::Vector;
use tokio::sync::watch;
use tradewind_control::messages::stream::follow_proto::{delta_frames, follow_frames};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Changes, Delta};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::commits::known_heads::KnownHeads;
use tradewind_replication::commits::sequencer::Commits;

use crate::rules_by_host::RulesByHost;

/// An immutable snapshot of the orchestrator's committed state.
pub(crate) struct LedgerView {
    pub(crate) ledger: Ledger,
    pub(crate) hosts: RulesByHost,
    pub(crate) fence: Option<Fence>,
    pub(crate) beacon: Option<Arc<BeaconFrame>>,
    /// The heads of earlier and merged ledgers, whose content this ledger already includes.
    pub(crate) known: KnownHeads,
    frames: Vector<Arc<DeltaFrame>>,
    frame_bytes: usize,
    // Frames that span several commits are cached for other followers at the same position.
    joined: Mutex<Vec<Arc<DeltaFrame>>>,
    // Large frames are cached only while they are being sent to a follower.
    large: Mutex<Vec<Weak<DeltaFrame>>>,
}

/// A delta, encoded for the streams of followers.
pub(crate) struct DeltaFrame {
    pub(crate) from: Option<Position>,
    pub(crate) to: SignedHead,
    pub(crate) parts: Vec<Bytes>,
}

/// A beacon, encoded for the streams of followers.
pub(crate) struct BeaconFrame {
    pub(crate) tick: u64,
    pub(crate) bytes: Bytes,
}

/// What a follower gets next.
pub(crate) enum NextFrame {
    /// The follower is up to date.
    Current,
    /// A frame of ordinary size.
    Frame(Arc<DeltaFrame>),
    /// A frame so large that heartbeats (beacons) must be sent between its parts, or the node would
    /// consider the stream lost.
    Large(Arc<DeltaFrame>),
}

/// Holds the newest view, and notifies subscribers when it changes.
pub(crate) struct PublishedView {
    view: ArcSwap<LedgerView>,
    changed: watch::Sender<()>,
}

impl LedgerView {
    /// When a record of the ledger was created, or `None` if it does not exist.
    pub(crate) fn written(&self, id: &RuleId) -> Option<WallTime> {
        self.ledger.record(id).map(|record| record.created)
    }

    pub(crate) fn new(commits: &Commits, hosts: &RulesByHost) -> LedgerView {
        LedgerView {
            ledger: commits.ledger().clone(),
            hosts: hosts.clone(),
            fence: commits.fence().cloned(),
            beacon: None,
            known: commits.known().clone(),
            frames: Vector::new(),
            frame_bytes: 0,
            joined: Mutex::default(),
            large: Mutex::default(),
        }
    }

    /// Builds the next view. Also returns the size in bytes of the added frame, or 0 if none was
    /// added.
    pub(crate) fn advance(
        &self,
        commits: &Commits,
        hosts: &RulesByHost,
        beacon: Option<Beacon>,
    ) -> (LedgerView, usize) {
        let beacon = beacon.map(|beacon| Arc::new(BeaconFrame::new(beacon)));
        let mut next = LedgerView {
            beacon: beacon.or_else(|| self.beacon.clone()),
            frames: self.frames.clone(),
            frame_bytes: self.frame_bytes,
            ..LedgerView::new(commits, hosts)
        };

        let from = self.ledger.position();
        if next.ledger.position() == from {
            let joined = self.joined.locked();
            next.joined = Mutex::new(joined.clone());
            let large = self.large.locked();
            next.large = Mutex::new(large.clone());
            return (next, 0);
        }

        let bytes =
            if next.ledger.position().epoch == from.epoch { next.add_frame(from) } else { 0 };
        if bytes == 0 {
            next.frames = Vector::new();
            next.frame_bytes = 0;
        }
        (next, bytes)
    }

    /// Adds a frame with the changes since `from`, and returns its size. Returns 0 if the changes
    /// are too large to keep.
    fn add_frame(&mut self, from: Position) -> usize {
        let Changes::Delta(delta) = self.ledger.changes_since(Some(from)) else { return 0 };
        if delta.size() > MAX_CACHED_DELTA_BYTES {
            return 0;
        }

        let frame = DeltaFrame::new(Some(from), &delta);
        let bytes = frame.bytes();
        self.frame_bytes += bytes;
        self.frames.push_back(Arc::new(frame));

        while self.frames.len() > MAX_FRAMES || self.frame_bytes > MAX_TOTAL_FRAME_BYTES {
            let Some(oldest) = self.frames.pop_front() else { break };
            self.frame_bytes -= oldest.bytes();
        }
        bytes
    }

    /// What a follower at `cursor` gets next.
    pub(crate) fn next(&self, cursor: Option<Position>) -> NextFrame {
        let head = self.ledger.position();
        if cursor.is_some_and(|at| at >= head) {
            return NextFrame::Current;
        }

        // A follower that is only a few frames behind receives them one by one.
        if let Ok(index) = self.frames.binary_search_by(|frame| frame.from.cmp(&cursor))
            && let Some(frame) = self.frames.get(index)
            && self.frames.len() - index <= MAX_SEPARATE_FRAMES
        {
            return NextFrame::Frame(frame.clone());
        }

        // Any other follower receives all its missing changes in one frame.
        let mut joined = self.joined.locked();
        if let Some(frame) = joined.iter().find(|frame| frame.from == cursor) {
            return NextFrame::Frame(frame.clone());
        }

        let Changes::Delta(delta) = self.ledger.changes_since(cursor) else {
            return NextFrame::Current;
        };
        if delta.size() > MAX_CACHED_DELTA_BYTES {
            drop(joined);
            return NextFrame::Large(self.large(cursor, &delta));
        }

        let frame = Arc::new(DeltaFrame::new(cursor, &delta));
        if joined.len() < MAX_JOINED_FRAMES {
            joined.push(frame.clone());
        }
        NextFrame::Frame(frame)
    }
}

impl LedgerView {
    /// Encodes a large delta, or reuses the frame that is being sent to another follower. The lock
    /// is held while encoding, so that followers that need the same frame wait for it.
    fn large(&self, cursor: Option<Position>, delta: &Delta) -> Arc<DeltaFrame> {
        let mut large = self.large.locked();
        let mut sent = large.iter().filter_map(Weak::upgrade);
        if let Some(frame) = sent.find(|frame| frame.from == cursor) {
            return frame;
        }

        let frame = Arc::new(DeltaFrame::new(cursor, delta));
        large.retain(|held| held.strong_count() > 0);
        large.push(Arc::downgrade(&frame));
        frame
    }
}

impl DeltaFrame {
    fn new(from: Option<Position>, delta: &Delta) -> DeltaFrame {
        DeltaFrame { from, to: delta.to, parts: delta_frames(delta).collect() }
    }

    fn bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

impl BeaconFrame {
    fn new(beacon: Beacon) -> BeaconFrame {
        let tick = beacon.tick;
        let bytes = follow_frames(&FromOrchestrator::Beacon(beacon)).swap_remove(0);
        BeaconFrame { tick, bytes }
    }
}

impl PublishedView {
    pub(crate) fn new(view: LedgerView) -> PublishedView {
        PublishedView { view: ArcSwap::from_pointee(view), changed: watch::Sender::new(()) }
    }

    pub(crate) fn load(&self) -> Arc<LedgerView> {
        self.view.load_full()
    }

    /// Returns a receiver that is notified of each new view.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Waits up to `MAX_LAG` for a view whose position is far enough, because the caller may know a
    /// newer position from another orchestrator. On a timeout, the error is the current position.
    pub(crate) async fn catch_up(
        &self,
        is_far_enough: impl Fn(Position) -> bool,
    ) -> Result<Arc<LedgerView>, Position> {
        let mut changed = self.subscribe();
        let caught_up = changed.wait_for(|()| is_far_enough(self.load().ledger.position()));
        let is_in_time = tokio::time::timeout(MAX_LAG, caught_up).await.is_ok();
        if is_in_time { Ok(self.load()) } else { Err(self.load().ledger.position()) }
    }

    /// Makes a view visible to readers, without waking subscribers.
    pub(crate) fn store(&self, view: LedgerView) {
        self.view.store(Arc::new(view));
    }

    /// Wakes all subscribers, which takes a while if there are thousands.
    pub(crate) fn announce(&self) {
        self.changed.send_replace(());
    }
}

/// How long to wait for this orchestrator to catch up with the others.
const MAX_LAG: Duration = Duration::from_secs(5);
/// How many frames are kept. A follower that is further behind receives only the newest version of
/// each rule.
const MAX_FRAMES: usize = 256;
/// The maximum total size of the kept frames.
const MAX_TOTAL_FRAME_BYTES: usize = 16 << 20;
/// How many frames a follower may be behind before they are joined into one.
const MAX_SEPARATE_FRAMES: usize = 4;
/// How many joined frames one view caches.
const MAX_JOINED_FRAMES: usize = 64;
/// The size of the largest delta that is cached. A larger delta is kept only while it is being
/// sent.
const MAX_CACHED_DELTA_BYTES: usize = 4 << 20;

#[cfg(test)]
#[path = "tests/view.rs"]
mod tests;
