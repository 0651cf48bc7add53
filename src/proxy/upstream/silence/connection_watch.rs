//! What a connection and the `Watcher` of its thread share. Reads and writes only set flags here.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Waker};

use tokio::time::Instant;
use tradewind_routing::evidence::{Finding, Silence};

use crate::upstream::stream::Stream;

/// The other ways that the requests of a connection have. Only their rule knows these.
pub(crate) trait OtherWays {
    /// Compares them with the connection's own path.
    fn compare(&self) -> Comparing;
}

pub(crate) type Comparing = Pin<Box<dyn Future<Output = Finding>>>;

/// Connections with the same key share their comparisons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct WaysKey {
    /// The addresses in memory of the route and of the relay, if there is one.
    pub(crate) route: usize,
    pub(crate) relay: usize,
    pub(crate) target: usize,
    pub(crate) is_for_node: bool,
}

#[derive(Default)]
pub(crate) struct ConnectionWatch {
    /// The local and the remote address, by which the kernel finds the socket.
    pub(super) addresses: Option<(SocketAddr, SocketAddr)>,
    /// Whether something was read, and whether something was written, since the watcher's last round.
    pub(super) has_read: Cell<bool>,
    pub(super) has_written: Cell<bool>,
    /// Whether nothing was read since the last write.
    pub(super) awaits_answer: Cell<bool>,
    /// While a PING is unanswered: when it was sent, or when something else was received after that.
    pub(in crate::upstream) pinged: Cell<Option<Instant>>,
    pub(super) silence: RefCell<Option<Box<Silence>>>,
    /// The ways of the request that has used the connection last.
    pub(super) ways: RefCell<Option<Box<dyn OtherWays>>>,
    pub(super) ways_key: Cell<WaysKey>,
    is_ended: Cell<bool>,
    task: RefCell<Option<Waker>>,
}

impl ConnectionWatch {
    pub(crate) fn of(stream: &dyn Stream) -> ConnectionWatch {
        let addresses =
            stream.carrier().and_then(|it| it.local_addr().ok().zip(it.peer_addr().ok()));
        ConnectionWatch { addresses, ..ConnectionWatch::default() }
    }

    /// Records the other ways of a request. `ways` is called only if the last request had others.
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

    /// The present silence, if there is one.
    pub(crate) fn silence(&self) -> Option<Silence> {
        if self.has_read.get() { None } else { self.silence.borrow().as_deref().copied() }
    }

    /// Whether the connection has to be reset.
    pub(crate) fn is_ended(&self) -> bool {
        self.is_ended.get()
    }

    /// Like `is_ended`, and wakes this task when that changes.
    #[inline]
    pub(crate) fn poll_ended(&self, cx: &Context<'_>) -> bool {
        match &mut *self.task.borrow_mut() {
            Some(task) => task.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        self.is_ended()
    }

    /// Forgets the waiting task, whose memory an idle connection would otherwise keep.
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

/// For a connection whose finding is known in advance.
impl OtherWays for Finding {
    fn compare(&self) -> Comparing {
        Box::pin(std::future::ready(*self))
    }
}
