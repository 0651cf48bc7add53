//! Tracks the running fetches of this node, so that simultaneous misses share one fetch.
//!
//! Invariant: a fetch leaves the table only after its entry is in the store. A request that misses and
//! then finds no fetch therefore finds the entry with a second lookup.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use tokio::sync::watch;
use tokio::time::Instant;
use tradewind_model::ids::NodeId;

use super::shared_body::SharedBody;
use super::store::{CacheKey, FetchTicket, SourceTarget};
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::terms::Terms;
use crate::sharded::Sharded;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;

/// The running fetches of all traffic threads. Only misses take a lock.
#[derive(Default)]
pub(super) struct FetchTable(Sharded<HashMap<FetchKey, ListedFetch>>);

/// Groups requests that can probably share a response. Each waiter checks the response when it
/// arrives.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FetchKey {
    pub(super) key: CacheKey,
    pub(super) credentials: Credentials,
    /// The identity of the set of targets, from `request::set_identity`.
    pub(super) set: u64,
    /// A hash of the fields by which the responses of this key are known to vary.
    pub(super) variant: [u8; 32],
}

/// A fetch in the table. It holds only the sender of `announcement`, so the number of receivers is
/// the number of waiting requests.
struct ListedFetch {
    ticket: Arc<FetchTicket>,
    begun: Instant,
    /// When the fetch's request was last sent.
    repeated: Instant,
    announcement: watch::Sender<Option<Announcement>>,
}

/// A waiter's handle to a running fetch.
pub(super) struct JoinedFetch {
    pub(super) ticket: Arc<FetchTicket>,
    pub(super) begun: Instant,
    announcement: watch::Receiver<Option<Announcement>>,
}

/// What a fetch has received.
#[derive(Clone)]
pub(super) enum Announcement {
    /// A response that may be stored.
    Response(Arc<SharedHead>, Arc<SharedBody>),
    /// The status of a response that cannot be shared. Only the request that began the fetch gets
    /// the response.
    Unstorable(StatusCode),
    Failed(RequestFailure),
}

/// The head of a response that may be stored.
pub(super) struct SharedHead {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) terms: Terms,
    pub(super) target: SourceTarget,
    pub(super) parent: Option<NodeId>,
    /// How the parent obtained the response. It is `Miss` without a parent.
    pub(super) parent_result: ParentResult,
}

/// Whether a request that has missed begins a fetch, or waits for a running one.
pub(super) enum FetchRole {
    Fetch(Announcer),
    Wait(JoinedFetch),
}

/// Publishes the result of a fetch to its waiters. Dropping the announcer removes the fetch from
/// the table.
pub(super) struct Announcer {
    fetches: Arc<FetchTable>,
    key: FetchKey,
    /// Whether this request repeats a stalled fetch. If the repetition fails, the original request
    /// may still succeed.
    is_repetition: bool,
    pub(super) ticket: Arc<FetchTicket>,
    announcement: watch::Sender<Option<Announcement>>,
}

impl FetchTable {
    /// Joins the fetch of a key, or begins one if there is none that `is_current` accepts.
    pub(super) fn join_or_begin(
        self: &Arc<Self>,
        key: FetchKey,
        is_current: impl FnOnce(&FetchTicket) -> bool,
        begin: impl FnOnce() -> FetchTicket,
    ) -> FetchRole {
        let mut running = self.lock(&key);
        if let Some(fetch) = running.get(&key).filter(|fetch| is_current(&fetch.ticket)) {
            return FetchRole::Wait(JoinedFetch {
                ticket: fetch.ticket.clone(),
                begun: fetch.begun,
                announcement: fetch.announcement.subscribe(),
            });
        }

        // Begin a new fetch, and list it so that later requests can join it.
        let sender = watch::Sender::new(None);
        let ticket = Arc::new(begin());
        let listed = ListedFetch {
            ticket: ticket.clone(),
            begun: Instant::now(),
            repeated: Instant::now(),
            announcement: sender.clone(),
        };
        running.insert(key, listed);

        FetchRole::Fetch(Announcer {
            fetches: self.clone(),
            key,
            ticket,
            announcement: sender,
            is_repetition: false,
        })
    }

    /// Lets a waiter retry the request of a stalled fetch, and returns the announcer for the retry.
    /// All waiters use the response that arrives first.
    ///
    /// Returns `None` if the fetch has left the table, or if its request was last sent too
    /// recently. The pause grows with each repetition, because the target may only be slow.
    pub(super) fn repeat(
        self: &Arc<Self>,
        key: FetchKey,
        ticket: &Arc<FetchTicket>,
        pause: Duration,
    ) -> Option<Announcer> {
        let mut running = self.lock(&key);
        let fetch = running.get_mut(&key).filter(|fetch| Arc::ptr_eq(&fetch.ticket, ticket))?;
        if fetch.repeated.elapsed() < pause + (fetch.repeated - fetch.begun) * 2 {
            return None;
        }

        fetch.repeated = Instant::now();
        let ticket = ticket.clone();
        let announcement = fetch.announcement.clone();
        Some(Announcer { fetches: self.clone(), key, ticket, announcement, is_repetition: true })
    }

    /// Removes the fetch with this ticket from the table, so that no further request joins it.
    pub(super) fn close(&self, key: &FetchKey, ticket: &Arc<FetchTicket>) {
        let mut running = self.lock(key);
        if running.get(key).is_some_and(|fetch| Arc::ptr_eq(&fetch.ticket, ticket)) {
            running.remove(key);
        }
    }

    fn lock(&self, fetch: &FetchKey) -> MutexGuard<'_, HashMap<FetchKey, ListedFetch>> {
        self.0.lock(fetch.key.0[8])
    }
}

impl JoinedFetch {
    /// Waits for the head of the response; `None` if the fetch has ended without one.
    pub(super) async fn announcement(&mut self) -> Option<Announcement> {
        let announced = self.announcement.wait_for(Option::is_some).await.ok()?;
        announced.clone()
    }
}

impl Announcer {
    /// Wakes all waiters at once. Requests that join later get the same announcement.
    pub(super) fn announce(&self, announcement: Announcement) {
        let has_failed = match &announcement {
            Announcement::Response(..) => false,
            Announcement::Unstorable(status) => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            Announcement::Failed(_) => true,
        };

        if !(self.is_repetition && has_failed) {
            self.announcement.send_replace(Some(announcement));
        }
    }

    /// Registers the client that began the fetch as a waiter, until the returned receiver is
    /// dropped.
    pub(super) fn add_waiter(&self) -> watch::Receiver<Option<Announcement>> {
        self.announcement.subscribe()
    }

    /// Completes when no request waits for the fetch any more. A request that joins at that very
    /// moment begins another fetch.
    pub(super) fn abandoned(&self) -> impl Future<Output = ()> + use<> {
        let announcement = self.announcement.clone();
        async move { announcement.closed().await }
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        if !self.is_repetition || self.announcement.borrow().is_some() {
            self.fetches.close(&self.key, &self.ticket);
        }
    }
}
