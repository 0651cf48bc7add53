//! The connection pool of a traffic thread: last in, first out.
//!
//! Connections bound to an authenticated client are kept in `connection_auth`. `background` opens
//! connections to relays, `bulk` keeps requests away from large transfers, and `exclusive` serves
//! requests that must not share a connection. `takeover` moves idle connections between threads, and
//! `spare` opens one in advance.
//!
//! Invariants:
//! - An HTTP/1.1 connection with unread or unsent bytes is never reused.
//! - Idle connections stay within the `idle_budget`, `IDLE_AGE` and the target's announced timeout.
//! - An HTTP/2 connection carries as many exchanges as the target allows.
//! - HTTP/2 connections to a target are opened one at a time, so that a burst does not open one per
//!   request.

mod background;
mod bulk;
mod exclusive;
mod lease;
mod silence;
mod spare;
mod splicing;
pub(crate) mod takeover;
mod upkeep;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use tradewind_model::rule::Scheme;

use self::takeover::Offers;
use crate::transport::failure::RequestFailure;
use crate::upstream::connection_auth::BoundConnections;
use crate::upstream::dial::{OpenedConnection, TargetDialer};
use crate::upstream::endpoint::ByEndpoint;
pub(crate) use crate::upstream::endpoint::Endpoint;
use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::http1::upload::Http1Upload;
use crate::upstream::http2::connection::Multiplexed;
use crate::upstream::http2::exchange::Http2Exchange;
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::idle_connection::IdleConnection;
use crate::upstream::remote::Remote;
use crate::upstream::sharing::Usage;
use crate::upstream::silence::SilenceWatcher;

/// The connections of a traffic thread to its targets.
pub(crate) struct ConnectionPool {
    idle: RefCell<ByEndpoint<Vec<IdleConnection>>>,
    /// Connections of targets that may speak HTTP/2.
    shared: RefCell<ByEndpoint<SharedState>>,
    offers: Offers,
    dialer: TargetDialer,
    budget: Rc<IdleBudget>,
    pub(crate) watcher: SilenceWatcher,
}

/// The state of a target that may speak HTTP/2.
#[derive(Default)]
struct SharedState {
    /// The HTTP/2 connections, of which the last is preferred.
    connections: Vec<Rc<Multiplexed>>,
    /// A lock that is held while a connection is being opened.
    opening: Arc<Mutex<()>>,
    /// A separate lock for opening extra connections, so that no request waits for an extra connection.
    opening_extras: Arc<Mutex<()>>,
    /// Whether the target has negotiated HTTP/1.1.
    http1: bool,
}

/// A connection in use. Only `give_back` returns it to the pool, or to its client.
pub(crate) struct Lease {
    carrier: Carrier,
    /// Whether the connection was used before, so that the target may have closed it.
    pub(crate) reused: bool,
    /// How long the connection was idle before this lease.
    idle: Duration,
    /// Whether the connection was a spare, which had carried no request.
    was_spare: bool,
    /// Whether the connection must not be reused.
    spoilt: bool,
    endpoint: Endpoint,
    pool: Rc<ConnectionPool>,
    /// Where the connection is kept instead of the pool, if it belongs to one client.
    owner: Option<Rc<BoundConnections>>,
}

/// The protocol that an exchange uses, and its state.
pub(crate) enum Carrier {
    Http1(Box<Http1Connection>),
    /// HTTP/1.1 while a task sends the rest of the request.
    Uploading(Http1Upload),
    Http2(Box<Http2Exchange>),
    /// The exchange has ended.
    Over,
}

impl ConnectionPool {
    pub(crate) fn new(dialer: TargetDialer, budget: Rc<IdleBudget>) -> Rc<ConnectionPool> {
        Rc::new(ConnectionPool {
            idle: RefCell::default(),
            shared: RefCell::default(),
            offers: Offers::default(),
            dialer,
            budget,
            watcher: SilenceWatcher::default(),
        })
    }

    /// Leases the most recently used connection to the target that can be reused. `repeatable` is
    /// whether the request may be retried if the target closes the connection.
    pub(crate) fn kept(
        self: &Rc<Self>,
        to: &Endpoint,
        for_tunnel: bool,
        repeatable: bool,
        now: Instant,
    ) -> Option<Lease> {
        // Prefer an HTTP/2 connection with a free stream.
        if to.may_be_shared(for_tunnel)
            && let Some(connection) = self.with_capacity(to)
        {
            return Some(self.lease_shared(connection, to));
        }

        let taken = self.take_idle(to, repeatable, now)?;
        let idle = taken.idle_time(now);
        let mut lease = self.lease(Carrier::Http1(taken.connection), true, to);
        lease.idle = idle;
        lease.was_spare = taken.is_spare;
        Some(lease)
    }

    /// Removes the newest HTTP/1.1 connection that is open, and safely within the target's idle
    /// timeout.
    #[inline]
    fn take_idle(&self, to: &Endpoint, repeatable: bool, now: Instant) -> Option<IdleConnection> {
        let learned = &*to.learned;
        let mut kept = self.idle.borrow_mut();
        let kept = kept.get_mut(to)?;

        let mut has_checked_oldest = false;
        loop {
            let newest = kept.last()?;
            let idle = newest.idle_time(now);

            if newest.is_safe(learned, repeatable, idle) {
                let mut newest = kept.pop()?;
                if newest.check_after(idle, learned, now) {
                    return Some(newest);
                }
            } else if has_checked_oldest {
                // The others are not safe either, because they have been idle for longer.
                return None;
            } else {
                // If an older connection is still open, `check` raises the estimate of the timeout.
                let oldest_open = kept.iter_mut().position(|older| older.check(learned, now));
                kept.drain(..oldest_open.unwrap_or(kept.len()));
                has_checked_oldest = true;
            }
        }
    }

    /// Whether a pooled HTTP/2 connection can take a request right now.
    pub(crate) fn has_shared(&self, to: &Endpoint) -> bool {
        self.with_capacity(to).is_some()
    }

    /// Returns a connection that belongs to this client, if it has one to the target.
    pub(crate) fn own(
        self: &Rc<Self>,
        to: &Endpoint,
        client: &Rc<BoundConnections>,
        now: Instant,
    ) -> Option<Lease> {
        let mut lease = self.lease(Carrier::Http1(client.take(to, now)?), true, to);
        lease.bind_to(client);
        Some(lease)
    }

    /// Opens a connection for NTLM or Negotiate, and returns it with its round trip. HTTP/1.1 is
    /// preferred, because connection-bound authentication does not work over HTTP/2.
    pub(crate) async fn open_for_connection_auth(
        self: &Rc<Self>,
        to: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let mut opened = self.dial(to, true).await;
        if !for_tunnel && matches!(opened, Err(RequestFailure::NoUpgrade)) {
            opened = self.dial(to, false).await;
        }

        let (opened, rtt) = opened?;
        Ok((self.lease(Carrier::apart(opened), false, to), Some(rtt)))
    }

    /// Opens a connection, and returns it with its round trip. The round trip is `None` if another
    /// request has meanwhile opened a connection that can be shared.
    pub(crate) async fn open(
        self: &Rc<Self>,
        to: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let may_be_shared = to.may_be_shared(for_tunnel);
        let opening = if may_be_shared { self.wait_to_open(to).await } else { None };
        if opening.is_some()
            && let Some(connection) = self.with_capacity_soon(to).await
        {
            // The lock is released first, so that `lease_shared` can open the next connection in
            // advance.
            drop(opening);
            return Ok((self.lease_shared(connection, to), None));
        }

        match opening {
            Some(opening) if to.is_relay => self.open_in_background(to, opening).await,
            _ => self.open_new(to, for_tunnel, Usage::Shared).await,
        }
    }

    /// Opens a connection, and adds it to the pool if it speaks HTTP/2.
    async fn open_new(
        self: &Rc<Self>,
        to: &Endpoint,
        for_tunnel: bool,
        usage: Usage,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let (opened, rtt) = self.dial(to, for_tunnel).await?;
        if to.is_named_by_host {
            self.make_room_for_name(to);
        }

        let carrier = match opened {
            OpenedConnection::Http1(connection) => {
                if to.may_be_shared(for_tunnel) {
                    self.shared.borrow_mut().entry(to.clone()).or_default().http1 = true;
                }
                Carrier::Http1(connection)
            }
            OpenedConnection::Http2(connection) => {
                connection.usage.set(usage);
                Carrier::http2(self.share(to, *connection))
            }
        };

        let mut lease = self.lease(carrier, false, to);
        // A connection for a tunnel was limited to HTTP/1.1. It is not reused, so that later
        // requests can use HTTP/2.
        lease.spoilt = for_tunnel && !to.http1_only && to.address.scheme == Scheme::Https;
        Ok((lease, Some(rtt)))
    }

    /// Opens a connection that is closed after its exchange; also returns the round trip.
    pub(crate) async fn open_for_one_exchange(
        self: &Rc<Self>,
        to: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let (opened, rtt) = self.dial(to, for_tunnel).await?;
        let mut lease = self.lease(Carrier::apart(opened), false, to);
        lease.spoilt = true;
        Ok((lease, Some(rtt)))
    }

    /// Opens a fresh connection for a health check, because the failure of a pooled connection
    /// proves nothing about the target.
    pub(crate) async fn open_apart(
        self: &Rc<Self>,
        to: &Endpoint,
    ) -> Result<(Lease, Duration), RequestFailure> {
        let (opened, round_trip) = self.dialer.open(to, false).await?;
        Ok((self.lease(Carrier::apart(opened), false, to), round_trip))
    }

    /// The addresses of a target, for its health checks.
    pub(crate) async fn addresses(&self, to: &Endpoint) -> Result<Vec<SocketAddr>, RequestFailure> {
        self.dialer.addresses(to).await
    }

    /// Opens a connection. If file descriptors have run out, closes the idle connections and tries
    /// again.
    async fn dial(
        &self,
        to: &Endpoint,
        for_tunnel: bool,
    ) -> Result<(OpenedConnection, Duration), RequestFailure> {
        let mut opened = self.dialer.open(to, for_tunnel).await;
        if matches!(opened, Err(RequestFailure::Overloaded)) {
            self.make_room().await;
            opened = self.dialer.open(to, for_tunnel).await;
        }

        opened.inspect(|(connection, _)| self.watch(connection.remote()))
    }

    fn watch(&self, remote: &Remote) {
        self.watcher.add(&remote.watch, remote.path.clone(), remote.is_relay);
    }

    /// Frees the descriptors of idle connections. If this thread has none, gives the other threads
    /// time to close theirs.
    pub(crate) async fn make_room(&self) {
        if !self.close_idle() {
            tokio::time::sleep(CLOSE_WAIT).await;
        }
    }

    /// Closes the idle connections of all threads; returns whether this thread had any.
    pub(crate) fn close_idle(&self) -> bool {
        self.dialer.room.notify_waiters();
        self.idle.take().into_values().any(|idle| !idle.is_empty())
    }

    /// Measures the round trip to the target with a connection that its application does not see.
    pub(crate) async fn reach(&self, to: &Endpoint) -> Result<Duration, RequestFailure> {
        self.dialer.reach(to).await
    }

    /// Acquires the lock for opening a connection to the target. Returns `None` for an HTTP/1.1
    /// target, where each request needs its own connection.
    async fn wait_to_open(&self, to: &Endpoint) -> Option<OwnedMutexGuard<()>> {
        let speaks_http1 = || self.shared.borrow().get(to).is_some_and(|known| known.http1);
        if speaks_http1() {
            return None;
        }

        let opening = self.shared.borrow_mut().entry(to.clone()).or_default().opening.clone();
        let held = opening.lock_owned().await;
        if speaks_http1() { None } else { Some(held) }
    }

    fn share(self: &Rc<Self>, to: &Endpoint, connection: Multiplexed) -> Rc<Multiplexed> {
        self.add_shared(to, connection, false)
    }

    fn add_shared(
        self: &Rc<Self>,
        to: &Endpoint,
        mut connection: Multiplexed,
        is_spare: bool,
    ) -> Rc<Multiplexed> {
        // Connections to relays are exempt from the idle budget. They are few, and reopening one
        // takes several round trips between regions.
        if !to.is_relay {
            connection.count_in(self.budget.clone());
            exclusive::suspend_sharing_on_overuse(&connection, to);
        }
        self.open_extras_when_occupied(&connection, to);

        let connection = Rc::new(connection);
        let mut shared = self.shared.borrow_mut();
        let known = shared.entry(to.clone()).or_default();
        known.http1 = false;
        known.remove_closed(to);

        // Put a spare, extra or exclusive connection at the front, where it is chosen last, because its
        // congestion window is still small.
        let is_last_choice = is_spare || connection.is_extra || !connection.is_shared();
        let position = if is_last_choice { 0 } else { known.connections.len() };
        known.connections.insert(position, connection.clone());
        connection
    }

    fn with_capacity(&self, to: &Endpoint) -> Option<Rc<Multiplexed>> {
        let shared = self.shared.borrow();
        shared.get(to)?.least_occupied().cloned()
    }

    /// Returns an HTTP/2 connection with capacity. If there is none, first waits for a new
    /// connection's SETTINGS, which state its stream limit.
    async fn with_capacity_soon(&self, to: &Endpoint) -> Option<Rc<Multiplexed>> {
        let found = self.with_capacity(to);
        if found.is_none()
            && let Some(newest) = self.without_settings(to)
        {
            // Ignore a timeout. Without SETTINGS the connection allows no second exchange, so it is
            // not chosen below.
            let _ = timeout(SETTINGS_TIMEOUT, newest.settled()).await;
            return self.with_capacity(to);
        }
        found
    }

    /// Returns the newest connection whose SETTINGS are worth waiting for. Returns `None` if any
    /// connection allows only one stream, or its SETTINGS are overdue.
    fn without_settings(&self, to: &Endpoint) -> Option<Rc<Multiplexed>> {
        let shared = self.shared.borrow();
        let good = shared.get(to)?.connections.iter().filter(|it| it.is_shared() && it.is_good());

        let mut newest = None;
        for connection in good {
            match connection.max_streams() {
                Some(1) => return None,
                Some(_) => {}
                None if connection.age() > SETTINGS_TIMEOUT => return None,
                None => newest = Some(connection.clone()),
            }
        }
        newest
    }

    /// Begins an exchange over a pooled HTTP/2 connection.
    fn lease_shared(self: &Rc<Self>, connection: Rc<Multiplexed>, to: &Endpoint) -> Lease {
        let has_limit = connection.max_streams().is_some();
        let lease = self.lease(Carrier::http2(connection), true, to);
        if to.is_relay && has_limit && self.with_capacity(to).is_none() {
            self.open_ahead(to);
        }
        lease
    }

    fn lease(self: &Rc<Self>, carrier: Carrier, reused: bool, to: &Endpoint) -> Lease {
        self.budget.exchange_begun();
        let endpoint = to.clone();
        let pool = self.clone();
        Lease {
            carrier,
            reused,
            idle: Duration::ZERO,
            was_spare: false,
            spoilt: false,
            endpoint,
            pool,
            owner: None,
        }
    }

    #[inline]
    fn put(&self, to: &Endpoint, connection: Box<Http1Connection>, since: Instant, is_spare: bool) {
        let mut idle = self.idle.borrow_mut();
        let new = IdleConnection::new(connection, since, is_spare, self.budget.guard());
        match idle.get_mut(to) {
            Some(kept) => kept.push(new),
            None => drop(idle.insert(to.clone(), vec![new])),
        }
    }
}

/// How long a burst waits for a target's settings before it opens more connections.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for other threads to close their idle connections.
const CLOSE_WAIT: Duration = Duration::from_millis(10);
