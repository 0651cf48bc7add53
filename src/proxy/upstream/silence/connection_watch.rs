//! The state that a connection shares with its thread's `SilenceWatcher`. Reads and writes only set flags
//! in it.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Waker};

use tokio::time::Instant;
use tradewind_balancer::evidence::{ComparisonResult, ConnectionSilence};

use crate::upstream::stream::TargetStream;

/// The alternative paths and targets for a connection's requests, which only their rule knows.
pub(crate) trait OtherWays {
    /// Compares the alternatives with the connection's own path.
    fn compare(&self) -> Comparing;
}

pub(crate) type Comparing = Pin<Box<dyn Future<Output = ComparisonResult>>>;

/// Identifies a connection's route, relay and target. Silent connections with the same key share
/// one test of their alternatives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct WaysKey {
    /// The memory address of the route. `relay` identifies the relay, if any, in the same way.
    pub(crate) route: usize,
    pub(crate) relay: usize,
    pub(crate) target: usize,
    pub(crate) is_for_node: bool,
}

#[derive(Default)]
pub(crate) struct ConnectionWatch {
    /// The local and the remote address, by which the kernel finds the socket.
    pub(super) addresses: Option<(SocketAddr, SocketAddr)>,
    /// Whether the connection has read data since the watcher's last round.
    pub(super) has_read: Cell<bool>,
    pub(super) has_written: Cell<bool>,
    /// Whether nothing was read since the last write.
    pub(super) awaits_answer: Cell<bool>,
    /// The start of the silence after an unanswered PING: the time of the PING or of the last read,
    /// whichever is later.
    pub(in crate::upstream) pinged: Cell<Option<Instant>>,
    pub(super) silence: RefCell<Option<Box<ConnectionSilence>>>,
    /// The alternative paths and targets of the last request that used the connection.
    pub(super) ways: RefCell<Option<Box<dyn OtherWays>>>,
    pub(super) ways_key: Cell<WaysKey>,
    is_ended: Cell<bool>,
    task: RefCell<Option<Waker>>,
}

impl ConnectionWatch {
    pub(crate) fn of(stream: &dyn TargetStream) -> ConnectionWatch {
        let addresses =
            stream.carrier().and_then(|it| it.local_addr().ok().zip(it.peer_addr().ok()));
        ConnectionWatch { addresses, ..ConnectionWatch::default() }
    }

    /// Records a request's alternatives. `ways` is called only if `key` differs from the previous
    /// request's key.
    #[inline]
    pub(crate) fn set_ways(&self, key: WaysKey, ways: impl FnOnce() -> Box<dyn OtherWays>) {
        if self.ways_key.get() != key {
            self.ways_key.set(key);
            self.ways.replace(Some(ways()));
        }
    }

    #[inline]
    pub(crate) fn read(&self) {
        self.has_read.set(true);
        self.awaits_answer.set(false);
    }

    #[inline]
    pub(crate) fn wrote(&self) {
        self.has_written.set(true);
        self.awaits_answer.set(true);
    }

    /// Returns the state of the current silence, if the connection is silent.
    pub(crate) fn silence(&self) -> Option<ConnectionSilence> {
        if self.has_read.get() { None } else { self.silence.borrow().as_deref().copied() }
    }

    /// Whether the watcher has given up on the connection, which must then be reset.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended.get()
    }

    /// Returns `is_ended`, and registers this task to be woken when the connection is ended.
    #[inline]
    pub(crate) fn poll_ended(&self, cx: &Context<'_>) -> bool {
        match &mut *self.task.borrow_mut() {
            Some(task) => task.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        self.is_ended()
    }

    /// Drops the stored waker, so that an idle connection does not keep a finished task's memory
    /// alive.
    #[inline]
    pub(crate) fn release(&self) {
        self.task.take();
    }

    pub(super) fn end(&self) {
        self.is_ended.set(true);
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

/// A fixed comparison probe result, for connections whose finding is known in advance.
impl OtherWays for ComparisonResult {
    fn compare(&self) -> Comparing {
        Box::pin(std::future::ready(*self))
    }
}
