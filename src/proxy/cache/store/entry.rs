//! One stored response: a variant of a key, with its body and any compressed copies of the body.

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
use tradewind_rules::filters::Coding;

use super::key::CacheKey;
use super::memory::{MemoryCharge, body_size};
use super::tickets::FetchTicket;
use super::urls::UrlVersion;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::stamps::{Stamp, Subject, Verdict};
use crate::cache::policy::terms::Terms;

/// The fixed memory of an entry, in bytes: its own structures, and its rows in the index, the
/// eviction policy and the table of URLs.
const ENTRY_OVERHEAD: usize = 1_536;
/// The size of one slot in a `HeaderMap`, in bytes.
const FIELD_SLOT: usize = 112;
/// The allocator's overhead for the name and the value of a field.
const FIELD_OVERHEAD: usize = 64;
/// The value of `stale_since` while no soft purge has covered the entry.
const NEVER: u64 = u64::MAX;

/// The target that a response came from.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SourceTarget {
    pub(crate) address: TargetAddress,
    /// The target's pool, and the rule that added the target to it. If set, later targets from the
    /// same pool and rule inherit the entry.
    pub(crate) pool: Option<(PoolName, RuleId)>,
}

/// A complete response that is to be stored.
pub(crate) struct NewEntry {
    pub(crate) status: StatusCode,
    /// The headers as `stored_head` has prepared them.
    pub(crate) headers: HeaderMap,
    pub(crate) terms: Terms,
    pub(crate) target: SourceTarget,
    /// The parent that delivered the response.
    pub(crate) parent: Option<NodeId>,
    /// The body, whose memory is already charged to the store.
    pub(crate) body: Bytes,
}

/// A stored response.
pub(crate) struct CacheEntry {
    pub(crate) status: StatusCode,
    /// The stored headers. They include the purge tags, which a parent passes on to its children.
    pub(crate) headers: HeaderMap,
    /// The entry's freshness, variant and other caching terms when it was stored. For the current
    /// freshness, use the result of a lookup.
    pub(crate) terms: Terms,
    pub(crate) target: SourceTarget,
    /// The parent that last delivered or revalidated the entry.
    pub(crate) parent: Option<NodeId>,
    pub(super) key: CacheKey,
    pub(super) content: Arc<EntryBodies>,
    /// Every parent that has delivered or revalidated the entry.
    pub(super) parents: Box<[NodeId]>,
    pub(super) version: UrlVersion,
    resource: Arc<Resource>,
    /// The position in the sequence of purges up to which the entry has been checked. No hard purge
    /// up to there matches it.
    compared: AtomicU64,
    /// When the first soft purge covered the entry, in nanoseconds, or `NEVER`.
    stale_since: AtomicU64,
    /// After a failed fetch, the entry is served without a new fetch until this moment, in
    /// nanoseconds.
    failing_until: AtomicU64,
    is_used: AtomicBool,
    /// The memory charge for everything except `content`.
    charge: MemoryCharge,
}

/// The plain and compressed bodies of a response. A revalidation passes them on to the new entry.
pub(super) struct EntryBodies {
    body: Bytes,
    coded: [OnceCell<Bytes>; Coding::ALL.len()],
}

impl NewEntry {
    /// Estimates the memory of the entry without its body, in bytes.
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

impl CacheEntry {
    /// Creates the entry for a fetch. After a revalidation, the entry shares the content of
    /// `previous`.
    pub(super) fn new(
        ticket: &FetchTicket,
        key: CacheKey,
        new: NewEntry,
        previous: Option<&CacheEntry>,
        charge: MemoryCharge,
    ) -> CacheEntry {
        let NewEntry { status, headers, terms, target, parent, body } = new;
        let content = match previous {
            Some(previous) => previous.content.clone(),
            None => Arc::new(EntryBodies { body, coded: Default::default() }),
        };

        let mut parents = previous.map(|previous| previous.parents.to_vec()).unwrap_or_default();
        if let Some(parent) = &parent
            && !parents.contains(parent)
        {
            parents.push(parent.clone());
        }

        CacheEntry {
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

    /// Returns the body's length if the body is stored in slices, and this entry holds only the
    /// head.
    #[inline]
    pub(crate) fn sliced_length(&self) -> Option<usize> {
        if !self.body().is_empty() || self.status != StatusCode::OK {
            return None;
        }
        self.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok().filter(|length| *length > 0)
    }

    /// Records that a fetch to renew the entry has failed, and postpones the next fetch to `until`.
    pub(crate) fn set_failing_until(&self, until: Moment) {
        self.failing_until.store(until.as_nanos(), Relaxed);
    }

    pub(crate) fn is_failing(&self, now: Moment) -> bool {
        now.as_nanos() < self.failing_until.load(Relaxed)
    }

    /// Returns the body in `coding`, if it has already been compressed.
    pub(crate) fn coded(&self, coding: Coding) -> Option<&Bytes> {
        self.coded_cell(coding).get()
    }

    pub(super) fn coded_cell(&self, coding: Coding) -> &OnceCell<Bytes> {
        &self.content.coded[coding as usize]
    }

    /// The memory of the entry with all its bodies, in bytes.
    pub(super) fn size(&self) -> u64 {
        let bodies = self.content.coded.iter().filter_map(OnceCell::get).chain([self.body()]);
        self.charge.bytes() + bodies.map(|body| body_size(body.len())).sum::<u64>()
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject { resource: &self.resource, tags: &self.terms.tags, parents: &self.parents }
    }

    /// Returns the stamp up to which the entry has been checked against purges, and the result.
    pub(super) fn compared(&self) -> (Stamp, Verdict) {
        let stamp = Stamp(self.compared.load(Acquire));
        match self.stale_since.load(Relaxed) {
            NEVER => (stamp, Verdict::Current),
            nanos => (stamp, Verdict::Stale(Moment::from_nanos(nanos))),
        }
    }

    /// Records the result of a check against the purges up to `stamp`.
    ///
    /// Nothing is recorded for a purged entry. Each later check then finds the same purge again, or
    /// rejects the entry because its stamp is older than the remembered purges.
    pub(super) fn note_compared(&self, stamp: Stamp, verdict: Verdict) {
        match verdict {
            Verdict::Gone => return,
            Verdict::Stale(since) => _ = self.stale_since.fetch_min(since.as_nanos(), Relaxed),
            Verdict::Current => {}
        }
        self.compared.fetch_max(stamp.0, Release);
    }

    /// Whether a lookup has ever returned the entry.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    pub(super) fn note_use(&self) {
        // Write only on the first hit, so that threads do not contend for the CPU cache line.
        if !self.is_used() {
            self.is_used.store(true, Relaxed);
        }
    }
}
