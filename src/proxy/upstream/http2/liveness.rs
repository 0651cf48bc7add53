//! Detects a silent HTTP/2 connection, and resets it if it may still hold an abandoned request.
//!
//! RST_STREAM is queued behind its request, so only a TCP reset stops the kernel from delivering
//! that request once the network recovers. A reset ends all exchanges, so it waits until none is
//! left. It also requires evidence: missed acknowledgements, or a PING that a relay has not
//! answered.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::resettable::ResetHandle;
use crate::transport::flow_control::streams::FlowControl;
use crate::transport::http2_frames::{ACK, FrameHead, PING};
use crate::upstream::path::{LOST_AFTER_MISSES, NetworkPath};
use crate::upstream::remote::Remote;
use crate::upstream::silence::ConnectionWatch;

/// A PING is overdue after one round trip plus this margin, which is about when TCP retransmits.
const PING_MARGIN: Duration = Duration::from_millis(300);
/// How many times the connection is checked after a request is abandoned, because packet loss may
/// only show later.
const RECHECKS: u32 = 60;
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The signs of life of one connection.
pub(super) struct ConnectionLiveness {
    socket: Rc<ResetHandle>,
    flow_control: Rc<FlowControl>,
    path: NetworkPath,
    /// The number of exchanges in progress.
    exchanges: Rc<Cell<usize>>,
    watch: Rc<ConnectionWatch>,
    /// The number of abandoned requests.
    abandoned: Cell<u64>,
    /// The number of abandoned requests that are known to have left the send buffers.
    delivered: Cell<u64>,

    rechecks_left: Cell<u32>,
    needs_recheck: Notify,
}

impl ConnectionLiveness {
    pub(super) fn new(
        socket: Rc<ResetHandle>,
        flow_control: Rc<FlowControl>,
        remote: &Remote,
        exchanges: Rc<Cell<usize>>,
    ) -> Rc<ConnectionLiveness> {
        Rc::new(ConnectionLiveness {
            socket,
            flow_control,
            path: remote.path.clone(),
            exchanges,
            watch: remote.watch.clone(),
            abandoned: Cell::new(0),
            delivered: Cell::new(0),
            rechecks_left: Cell::new(0),
            needs_recheck: Notify::new(),
        })
    }

    pub(super) fn sent(&self, frame: FrameHead) {
        if frame.kind == PING && frame.flags & ACK == 0 {
            self.watch.pinged.set(Some(Instant::now()));
        }
    }

    /// Records that bytes were read.
    pub(super) fn read(&self) {
        self.path.confirm();
        self.watch.pinged.update(|since| since.map(|_| Instant::now()));
    }

    pub(super) fn received(&self, frame: FrameHead) {
        if frame.kind == PING && frame.flags & ACK != 0 {
            self.watch.pinged.set(None);
        }
    }

    /// Whether a new request can be expected to get through.
    pub(super) fn is_usable(&self) -> bool {
        self.socket.is_open() && !self.path.is_lost() && self.missed_pings() < LOST_AFTER_MISSES
    }

    /// Whether the response to a PING is overdue, and nothing else arrives.
    pub(super) fn misses_ping(&self) -> bool {
        self.missed_pings() > 0
    }

    /// Whether the kernel is retransmitting. This check costs system calls.
    pub(super) fn misses_acknowledgement(&self) -> bool {
        self.socket.missed_acknowledgements() > 0
    }

    /// Closes the connection, and discards what it has not delivered.
    pub(super) fn reset(&self) {
        self.socket.reset();
    }

    /// How many requests were abandoned so far.
    pub(super) fn abandoned(&self) -> u64 {
        self.abandoned.get()
    }

    /// Records a response. TCP delivers in order, so any request that was abandoned before this
    /// response's request began has been delivered too.
    pub(super) fn answered(&self, abandoned_before: u64) {
        self.delivered.update(|delivered| delivered.max(abandoned_before));
    }

    /// Records an abandoned request, and resets the connection if the request may be stuck in it.
    /// The caller must have decremented `exchanges`.
    pub(super) fn abandon(&self) {
        self.abandoned.update(|count| count + 1);
        self.reset_if_stuck();
        self.rechecks_left.set(RECHECKS);
        self.needs_recheck.notify_one();
    }

    /// Checks the connection again after requests were abandoned. Never returns.
    pub(super) async fn watch(self: Rc<Self>) {
        loop {
            self.needs_recheck.notified().await;
            self.recheck().await;
        }
    }

    /// Retires an idle connection that will not be used again. Resets it if it may still hold an
    /// abandoned request.
    pub(super) fn retire(&self) {
        if self.may_hold_abandoned() {
            self.socket.reset();
        }
    }

    /// Whether no abandoned request or unanswered PING needs further checks.
    pub(super) fn is_settled(&self) -> bool {
        !self.may_hold_abandoned() && self.watch.pinged.get().is_none()
    }

    fn may_hold_abandoned(&self) -> bool {
        self.delivered.get() < self.abandoned.get() && self.socket.is_open()
    }

    async fn recheck(&self) {
        while self.rechecks_left.get() > 0 {
            sleep(RECHECK_INTERVAL).await;
            if self.may_hold_abandoned() {
                self.rechecks_left.update(|left| left - 1);
                self.reset_if_stuck();
            } else {
                self.rechecks_left.set(0);
            }
        }
    }

    fn reset_if_stuck(&self) {
        if self.exchanges.get() > 0 {
            return;
        }

        let mut misses = self.socket.missed_acknowledgements();
        // Count missed PINGs only on a detour or a lost path. Elsewhere, TCP acknowledgements show
        // that the relay's machine has the request, and its process may only be busy.
        if self.path.is_detour() || self.path.is_lost() {
            misses = misses.max(self.missed_pings());
        }

        if misses > 0 || self.path.is_lost() {
            self.socket.reset();
            if misses >= LOST_AFTER_MISSES {
                self.path.report_loss();
            }
        }
    }

    /// Returns how many timeouts have passed in silence since a PING. As in TCP, each timeout is
    /// twice as long as the previous one.
    fn missed_pings(&self) -> u32 {
        let Some(since) = self.watch.pinged.get() else { return 0 };
        let timeout = self.flow_control.round_trip() + PING_MARGIN;
        (since.elapsed().as_millis() / timeout.as_millis() + 1).ilog2()
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::LocalSet;

    use super::*;
    use crate::upstream::endpoint::Endpoint;
    use crate::upstream::http2::resettable::Resettable;
    use crate::upstream::silence::Watched;

    /// The connection of a detour with so many other exchanges, which has just sent a PING.
    fn pinged(others: usize) -> (Rc<ConnectionLiveness>, Resettable) {
        let detour = Endpoint::of_detour(([127, 0, 0, 1], 1).into(), "iad", "sin");
        let (stream, socket) =
            Resettable::new(Watched::new(Box::new(tokio::io::duplex(1).0), Rc::default()), None);
        let exchanges = Rc::new(Cell::new(others));
        let remote = Remote { path: NetworkPath::new(detour.learned), ..Remote::default() };
        let liveness = ConnectionLiveness::new(socket, FlowControl::new(), &remote, exchanges);
        liveness.sent(FrameHead { kind: PING, flags: 0, stream: 0, error: None });
        tokio::task::spawn_local(liveness.clone().watch());
        (liveness, stream)
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_request_resets_silent_connection_only_if_unshared() {
        let test = async {
            for (others, silent_ms) in [(0, 390), (0, 400), (1, 30_000)] {
                let (liveness, _stream) = pinged(others);
                sleep(Duration::from_millis(silent_ms)).await;
                liveness.abandon();
                assert_eq!(liveness.socket.is_open(), silent_ms != 400);
                sleep(Duration::from_secs(3)).await;
                assert_eq!(liveness.socket.is_open(), others > 0, "the silence has lasted");
            }
        };
        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn responsive_connection_is_not_reset_by_abandoned_request() {
        let test = async {
            let (liveness, _stream) = pinged(0);
            for _ in 0..100 {
                sleep(PING_MARGIN).await;
                liveness.abandon();
                liveness.read();
            }
            assert!(liveness.is_usable());
            liveness.answered(liveness.abandoned());
            sleep(RECHECK_INTERVAL * RECHECKS).await;
            liveness.retire();
            assert!(liveness.socket.is_open() && !liveness.is_usable());
        };
        LocalSet::new().run_until(test).await;
    }
}
