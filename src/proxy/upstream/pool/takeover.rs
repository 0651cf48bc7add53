//! Moves an idle connection to a distant address to the thread that needs it.
//!
//! A thread that has an idle connection registers itself in the address's `Warmth`. Before another
//! thread dials, it asks the registered ones in turn. They answer in their own tasks, so no pool
//! needs a lock. A move takes two messages and a few system calls, whereas a handshake takes at
//! least 10 ms.
//!
//! Invariants:
//! - A connection moves only between the pools of equal endpoints, and only while it is idle. An
//!   HTTP/2 connection with requests stays, so busy threads end up with their own.
//! - A registration is only a hint. It ends when the thread is found to have no idle connection.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::timeout;
use tradewind_model::lock::Locked;

use super::upkeep::max_idle_time;
use super::{ConnectionPool, Endpoint};
use crate::upstream::endpoint::ByEndpoint;
use crate::upstream::http1::connection::DetachedHttp1;
use crate::upstream::http2::connection::DetachedHttp2;

/// The part of a round trip for which a thread waits for the others, which may be overloaded.
const WAIT_DIVISOR: u32 = 4;

/// The channels to the threads that share their connections. Each holds at most one inquiry for each
/// request that waits.
#[derive(Default)]
pub(crate) struct Inboxes(Mutex<Vec<mpsc::UnboundedSender<Inquiry>>>);

/// The conditions that a connection must meet.
#[derive(Clone, Copy)]
pub(crate) struct Need {
    /// Whether the connection is for a tunnel or for connection-bound authentication.
    pub(crate) is_http1_only: bool,
    /// Whether the request may be retried if the target closes the connection.
    pub(crate) is_repeatable: bool,
    /// For how long the connection must remain usable.
    pub(crate) lifetime: Duration,
}

/// A request for an idle connection. Dropping it tells the sender that there is none.
struct Inquiry {
    to: Endpoint,
    need: Need,
    reply: oneshot::Sender<Detached>,
}

enum Detached {
    Http1 { connection: Box<DetachedHttp1>, since: Instant, is_spare: bool },
    Http2(Box<DetachedHttp2>),
}

/// The registrations of one thread.
#[derive(Default)]
pub(super) struct Offers {
    /// All inboxes, and the index of this thread's. Empty if the pool does not share its connections.
    threads: OnceCell<(Arc<Inboxes>, usize)>,
    endpoints: RefCell<ByEndpoint<()>>,
}

impl ConnectionPool {
    /// Shares the pool's idle connections with the other pools of `inboxes`.
    pub(crate) fn share_with_other_threads(self: &Rc<Self>, inboxes: &Arc<Inboxes>) {
        let (tx, mut rx) = mpsc::unbounded_channel();
        let mut senders = inboxes.0.locked();
        self.offers.threads.get_or_init(|| (inboxes.clone(), senders.len()));
        senders.push(tx);

        let pool = self.clone();
        spawn_local(async move {
            while let Some(inquiry) = rx.recv().await {
                pool.answer(inquiry);
            }
        });
    }

    /// Tries to move another thread's idle connection into this pool. Returns whether the pool has
    /// gained a connection.
    pub(crate) async fn take_over(self: &Rc<Self>, to: &Endpoint, need: Need) -> bool {
        let Some((inboxes, own)) = self.offers.threads.get() else { return false };
        let Some(distance) = to.learned.distance() else { return false };

        let asking = async {
            for holder in to.learned.warmth().other_holders(to.hash, *own) {
                // An error means that the thread has ended, and drops `reply`.
                let (reply, answer) = oneshot::channel();
                let _ = inboxes.0.locked()[holder].send(Inquiry { to: to.clone(), need, reply });
                if let Ok(connection) = answer.await {
                    return self.adopt(to, connection).is_ok();
                }

                // Another request of this thread may have got a connection that both can use.
                if !need.is_http1_only && need.lifetime.is_zero() && self.has_shared(to) {
                    return true;
                }
            }
            false
        };
        timeout(distance / WAIT_DIVISOR, asking).await.unwrap_or(false)
    }

    /// For how much longer the newest idle connection can be used. `None` if there is none.
    pub(crate) fn idle_time_left(&self, to: &Endpoint) -> Option<Duration> {
        let now = Instant::now();
        let http2 = self.shared.borrow().get(to).and_then(|known| {
            let idle = known.connections.iter().filter(|it| it.is_movable());
            idle.map(|it| max_idle_time(to).saturating_sub(it.idle_at(now))).max()
        });

        let http1 = self.idle.borrow_mut().get_mut(to).and_then(|kept| {
            while kept.pop_if(|newest| !newest.check(&to.learned, now)).is_some() {}
            kept.last().map(|newest| newest.time_left(now))
        });
        http1.max(http2)
    }

    /// Registers this thread for the endpoint, if it has an idle connection.
    pub(super) fn offer(&self, to: &Endpoint) {
        let Some((_, own)) = self.offers.threads.get() else { return };

        // An equal endpoint has a different `Learned` if its target was removed and added again.
        let is_offered =
            |(offered, ()): (&Endpoint, &())| Arc::ptr_eq(&offered.learned, &to.learned);
        if self.offers.endpoints.borrow().get_key_value(to).is_some_and(is_offered)
            || !self.has_idle(to)
        {
            return;
        }

        self.withdraw(to);
        self.offers.endpoints.borrow_mut().insert(to.clone(), ());
        to.learned.warmth().add_holder(to.hash, *own);
    }

    pub(super) fn withdraw_empty_offers(&self) {
        let offered = self
            .offers
            .endpoints
            .borrow()
            .keys()
            .filter(|to| !self.has_idle(to))
            .cloned()
            .collect::<Vec<_>>();
        for to in offered {
            self.withdraw(&to);
        }
    }

    fn withdraw(&self, to: &Endpoint) {
        if let Some((offered, ())) = self.offers.endpoints.borrow_mut().remove_entry(to)
            && let Some((_, own)) = self.offers.threads.get()
        {
            offered.learned.warmth().remove_holder(offered.hash, *own);
        }
    }

    fn has_idle(&self, to: &Endpoint) -> bool {
        let shared = self.shared.borrow();
        self.idle.borrow().get(to).is_some_and(|kept| !kept.is_empty())
            || shared
                .get(to)
                .is_some_and(|known| known.connections.iter().any(|it| !it.has_exchanges()))
    }

    fn answer(self: &Rc<Self>, Inquiry { to, need, reply }: Inquiry) {
        if !reply.is_closed()
            && self.idle_time_left(&to) > Some(need.lifetime)
            && let Some(connection) = self.detach(&to, need)
            && let Err(unwanted) = reply.send(connection)
        {
            // After an error the connection is closed, which costs only a handshake.
            let _ = self.adopt(&to, unwanted);
        }

        if !self.has_idle(&to) {
            self.withdraw(&to);
        }
    }

    fn detach(&self, to: &Endpoint, need: Need) -> Option<Detached> {
        let now = Instant::now();
        if !need.is_http1_only
            && let Some(known) = self.shared.borrow_mut().get_mut(to)
        {
            let movable = known.connections.iter().enumerate().filter(|(_, it)| it.is_movable());
            if let Some((newest, _)) = movable.min_by_key(|(_, it)| it.idle_at(now)) {
                return Some(Detached::Http2(Box::new(known.connections.remove(newest).detach()?)));
            }
        }

        let idle = self.take_idle(to, need.is_repeatable, now)?;
        let connection = Box::new(idle.connection.detach());
        Some(Detached::Http1 { connection, since: idle.since, is_spare: idle.is_spare })
    }

    fn adopt(self: &Rc<Self>, to: &Endpoint, connection: Detached) -> io::Result<()> {
        if to.is_named_by_host {
            self.make_room_for_name(to);
        }

        match connection {
            Detached::Http1 { connection, since, is_spare } => {
                let connection = Box::new(connection.attach()?);
                self.watch(&connection.remote);
                self.put(to, connection, since, is_spare);
                if let Some(kept) = self.idle.borrow_mut().get_mut(to) {
                    kept.sort_by_key(|it| it.since);
                }
            }
            Detached::Http2(connection) => {
                let connection = connection.attach()?;
                self.watch(&connection.remote);
                self.share(to, connection);
            }
        }

        self.offer(to);
        Ok(())
    }
}
