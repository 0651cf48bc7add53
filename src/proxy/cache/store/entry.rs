//! One stored response: a variant of a key, with its body in each coding that has been made.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, StatusCode};
use tokio::sync::OnceCell;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::pool::PoolName;
use tradewind_routing::cache::resource::Resource;
use tradewind_routing::cache::stamps::{Stamp, Subject, Verdict};
use tradewind_routing::cache::terms::Terms;
use tradewind_rules::filters::Coding;

use super::key::CacheKey;
use super::memory::{Charge, body_size};
use super::tickets::FetchTicket;
use super::urls::UrlVersion;

/// The memory of an entry apart from its fields, tags, URL and body: its own structures, and its rows
/// in the index, in the eviction policy and in the table of URLs. In bytes.
const ENTRY_OVERHEAD: usize = 1_536;
/// The memory of a place in a `HeaderMap`.
const FIELD_SLOT: usize = 112;
/// The allocator's overhead for the name and the value of a field.
const FIELD_OVERHEAD: usize = 64;
/// The value of `stale_since` while no soft purge has covered the entry.
const NEVER: u64 = u64::MAX;

/// The target that a response came from.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) address: TargetAddress,
    /// The pool and the rule that added it, if their later targets may stand in for it.
    pub(crate) pool: Option<(PoolName, RuleId)>,
}

/// A complete response that is to be stored.
pub(crate) struct NewEntry {
    pub(crate) status: StatusCode,
    /// From `stored_head`.
    pub(crate) headers: HeaderMap,
    pub(crate) terms: Terms,
    /// The target whose response it is.
    pub(crate) target: Source,
    /// The parent that has delivered it.
    pub(crate) parent: Option<NodeId>,
    /// A body whose memory the store counts already.
    pub(crate) body: Bytes,
}

/// A stored response.
pub(crate) struct Entry {
    pub(crate) status: StatusCode,
    /// They include the fields with tags, which a parent passes on.
    pub(crate) headers: HeaderMap,
    /// As the response has stated them. A lookup returns the freshness that applies now.
    pub(crate) terms: Terms,
    /// The target whose response it is.
    pub(crate) target: Source,
    /// The parent that has delivered or revalidated it last.
    pub(crate) parent: Option<NodeId>,
    pub(super) key: CacheKey,
    pub(super) content: Arc<Content>,
    /// Every parent that has delivered a part of it.
    pub(super) parents: Box<[NodeId]>,
    pub(super) version: UrlVersion,
    resource: Arc<Resource>,
    /// The stamp up to which it has been compared with all purges, of which none was a hard one.
    compared: AtomicU64,
    /// The moment of the first soft purge among them, in nanoseconds.
    stale_since: AtomicU64,
    /// Until when it answers in place of a failure without a new fetch, in nanoseconds.
    failing_until: AtomicU64,
    is_used: AtomicBool,
    /// For everything but the content.
    charge: Charge,
}

/// The bodies of a response, which a revalidation passes on to the new entry.
pub(super) struct Content {
    body: Bytes,
    coded: [OnceCell<Bytes>; Coding::ALL.len()],
}

impl NewEntry {
    /// An estimate of the memory of its entry without the body, in bytes.
    pub(super) fn head_size(&self, resource: &Resource) -> usize {
        let lines = self.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        let slots = self.headers.capacity() + self.headers.len() - self.headers.keys_len();
        let vary = self.terms.variant.names().iter().map(|it| FIELD_OVERHEAD + it.as_str().len());
        ENTRY_OVERHEAD
            + slots * FIELD_SLOT
            + lines.map(|length| FIELD_OVERHEAD + length).sum::<usize>()
            + vary.sum::<usize>()
            + self.terms.tags.size()
            + self.target.address.host.len()
            + resource.size()
    }
}

impl Entry {
    /// The entry of a fetch. After a revalidation it shares the content of `previous`.
    pub(super) fn new(
        ticket: &FetchTicket,
        key: CacheKey,
        new: NewEntry,
        previous: Option<&Entry>,
        charge: Charge,
    ) -> Entry {
        let NewEntry { status, headers, terms, target, parent, body } = new;
        let content = match previous {
            Some(previous) => previous.content.clone(),
            None => Arc::new(Content { body, coded: Default::default() }),
        };
        let mut parents = previous.map(|previous| previous.parents.to_vec()).unwrap_or_default();
        if let Some(parent) = &parent
            && !parents.contains(parent)
        {
            parents.push(parent.clone());
        }
        Entry {
            status,
            headers,
            terms,
            target,
            parent,
            key,
            content,
            parents: parents.into(),
            version: ticket.version.clone(),
            resource: ticket.resource.clone(),
            compared: AtomicU64::new(ticket.stamp().0),
            stale_since: AtomicU64::new(NEVER),
            failing_until: AtomicU64::new(0),
            is_used: AtomicBool::new(previous.is_some()),
            charge,
        }
    }

    /// The body as the target has sent it.
    pub(crate) fn body(&self) -> &Bytes {
        &self.content.body
    }

    /// The length of the body, if that is stored in slices and not here.
    #[inline]
    pub(crate) fn sliced_length(&self) -> Option<usize> {
        if !self.body().is_empty() || self.status != StatusCode::OK {
            return None;
        }
        self.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok().filter(|length| *length > 0)
    }

    /// A fetch that was to renew it has failed, and the next one has to wait.
    pub(crate) fn set_failing_until(&self, until: Moment) {
        self.failing_until.store(until.as_nanos(), Relaxed);
    }

    pub(crate) fn is_failing(&self, now: Moment) -> bool {
        now.as_nanos() < self.failing_until.load(Relaxed)
    }

    /// The body in a coding of `compression`, if that has been made.
    pub(crate) fn coded(&self, coding: Coding) -> Option<&Bytes> {
        self.coded_cell(coding).get()
    }

    pub(super) fn coded_cell(&self, coding: Coding) -> &OnceCell<Bytes> {
        &self.content.coded[coding as usize]
    }

    /// The memory that it takes with all of its bodies, in bytes.
    pub(super) fn size(&self) -> u64 {
        let bodies = self.content.coded.iter().filter_map(OnceCell::get).chain([self.body()]);
        self.charge.bytes() + bodies.map(|body| body_size(body.len())).sum::<u64>()
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject { resource: &self.resource, tags: &self.terms.tags, parents: &self.parents }
    }

    /// The stamp up to which it has been compared with purges, and the result.
    pub(super) fn compared(&self) -> (Stamp, Verdict) {
        let stamp = Stamp(self.compared.load(Acquire));
        match self.stale_since.load(Relaxed) {
            NEVER => (stamp, Verdict::Current),
            nanos => (stamp, Verdict::Stale(Moment::from_nanos(nanos))),
        }
    }

    /// Notes the result of a comparison. The stamp of a purged entry stays, so that each later
    /// comparison finds the purge again, or finds the stamp too old.
    pub(super) fn note_compared(&self, stamp: Stamp, verdict: Verdict) {
        match verdict {
            Verdict::Gone => return,
            Verdict::Stale(since) => _ = self.stale_since.fetch_min(since.as_nanos(), Relaxed),
            Verdict::Current => {}
        }
        self.compared.fetch_max(stamp.0, Release);
    }

    /// Whether a lookup has found it.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub(super) fn note_use(&self) {
        // Only the first hit writes, so that threads share the cache line.
        if !self.is_used() {
            self.is_used.store(true, Relaxed);
        }
    }
}
