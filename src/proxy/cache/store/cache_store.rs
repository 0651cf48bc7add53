//! The interface of the store: lookups, inserts, memory for bodies, marks and purges.
//!
//! A hit takes two read locks, compares two numbers to rule out purges, and allocates nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::Purge;
use tradewind_rules::filters::Coding;

use super::contents::{CacheContents, IndexedEntry};
use super::entry::{CacheEntry, NewEntry, SourceTarget};
use super::key::CacheKey;
use super::marks::Marks;
use super::memory::{Evict, MemoryCharge};
use super::purging::Purging;
use super::tickets::FetchTicket;
use super::urls::Urls;
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::freshness;
use crate::cache::policy::freshness::Freshness;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::stamps::{Stamp, Subject, Verdict};
use crate::cache::policy::tags::Tags;
use crate::cache::policy::terms::{CacheRequest, Terms};
use crate::cache::policy::unstored::Unstored;
use crate::cache::policy::vary::Variant;

/// The largest body that is stored, in bytes.
const MAX_BODY: usize = 8 << 20;
/// A body may take at most the memory limit divided by this number.
const MAX_BODY_DIVISOR: u64 = 8;
/// The memory limit divided by this number is set aside for bookkeeping: the marks of unstorable
/// keys, and the ids of evicted entries.
const BOOKKEEPING_DIVISOR: u64 = 64;
/// How many different parents may deliver or revalidate one entry before it is fetched anew.
const MAX_PARENTS: usize = 16;

/// The responses that a node has stored.
pub struct CacheStore {
    contents: Arc<CacheContents>,
    purging: Purging,
    urls: Arc<Urls>,
    marks: Marks,
    /// `--cache-memory`, in bytes.
    limit: u64,
    /// The current limit in bytes: `limit`, or less while the node is short of memory.
    allowed: AtomicU64,
    is_alone: AtomicBool,
}

/// The result of a lookup.
pub(crate) enum CacheLookup {
    /// An entry for the request, which may be stale.
    Found(FoundEntry),
    /// The key has no entry.
    UriMiss,
    /// The key has entries only for other variants, targets or credentials.
    VaryMiss,
}

/// An entry that a lookup has found. It may be stale, but no hard purge has matched it.
#[derive(Clone)]
pub(crate) struct FoundEntry {
    pub(crate) entry: Arc<CacheEntry>,
    /// The entry's current freshness. It takes into account soft purges, the rule's current `ttl`,
    /// and whether the node is cut off from purges.
    pub(crate) freshness: Freshness,
}

impl FoundEntry {
    /// Whether the entry may be served in place of a failed or stalled fetch. An entry that is itself
    /// an error is no better than the failure, and may be the very response that has just arrived.
    pub(crate) fn may_replace_failure(&self, now: Moment, allowed: Option<Duration>) -> bool {
        !freshness::is_error(self.entry.status) && self.freshness.may_serve_on_error(now, allowed)
    }
}

/// The gauges and counters of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The memory of entries, of running fetches, and of evicted bodies that are still being sent.
    pub bytes: u64,
    /// `--cache-memory`, or less while the node is short of memory.
    pub limit: u64,
    pub entries: u64,
    pub evictions: u64,
    pub purges: u64,
    /// How often the whole cache was dropped because purges were missed or came too fast.
    pub emptied: u64,
}

impl CacheStore {
    /// Creates a store of up to `limit` bytes. The memory is allocated only as the store fills.
    pub fn new(limit: u64) -> CacheStore {
        CacheStore {
            contents: Arc::new(CacheContents::new(limit - limit / BOOKKEEPING_DIVISOR)),
            purging: Purging::default(),
            urls: Arc::default(),
            marks: Marks::new(limit),
            limit,
            allowed: AtomicU64::new(limit),
            is_alone: AtomicBool::new(false),
        }
    }

    /// Whether the store has a memory limit above zero.
    pub fn is_enabled(&self) -> bool {
        self.limit > 0
    }

    /// Finds the newest entry that suits the request and comes from a target that `is_member`
    /// accepts.
    pub(crate) fn lookup(
        &self,
        key: &CacheKey,
        request: &CacheRequest<'_>,
        now: Moment,
        is_member: impl Fn(&SourceTarget) -> bool,
    ) -> CacheLookup {
        self.contents.read(key, |members| match self.select(members, request, now, is_member) {
            Ok((member, freshness)) => {
                self.contents.touch(member);
                CacheLookup::Found(FoundEntry { entry: member.entry.clone(), freshness })
            }
            Err(miss) => miss,
        })
    }

    /// Finds an entry like `lookup`, but does not record a use for the eviction policy.
    pub(crate) fn peek(
        &self,
        key: &CacheKey,
        request: &CacheRequest<'_>,
        now: Moment,
        is_member: impl Fn(&SourceTarget) -> bool,
    ) -> CacheLookup {
        self.contents.read(key, |members| match self.select(members, request, now, is_member) {
            Ok((member, freshness)) => {
                CacheLookup::Found(FoundEntry { entry: member.entry.clone(), freshness })
            }
            Err(miss) => miss,
        })
    }

    /// The entries of a key that are not purged, the newest first.
    pub(crate) fn entries_of(&self, key: &CacheKey) -> Vec<Arc<CacheEntry>> {
        self.contents.read(key, |members| {
            let entries = members.iter().map(|member| &member.entry);
            entries.filter(|entry| self.purging.verdict(entry) != Verdict::Gone).cloned().collect()
        })
    }

    /// Registers a fetch or a revalidation, and returns the ticket that detects later purges of it.
    /// Must be called before the request is sent.
    pub(crate) fn begin_fetch(&self, resource: Resource) -> FetchTicket {
        let url = Urls::key(&resource.host, &resource.path, resource.query.as_deref());
        FetchTicket {
            resource: Arc::new(resource),
            version: self.urls.version(url),
            follows_write: self.marks.was_written(&url),
            running: self.purging.begin_fetch(),
        }
    }

    /// Stores a response. It replaces entries of the same variant from targets that `is_member`
    /// accepts.
    pub(crate) fn insert(
        &self,
        ticket: &FetchTicket,
        key: CacheKey,
        new: NewEntry,
        is_member: impl Fn(&SourceTarget) -> bool,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        if new.body.len() > self.max_body() {
            return Err(Unstored::TooLarge);
        }

        let entry = self.admit(ticket, key, new, None)?;
        self.contents
            .insert(&entry, |other| is_same_variant(other, &entry) && is_member(&other.target));
        Ok(entry)
    }

    /// Replaces an entry that a 304 has confirmed. The new entry shares the plain and compressed
    /// bodies of `old`.
    pub(crate) fn refresh(
        &self,
        ticket: &FetchTicket,
        old: &Arc<CacheEntry>,
        headers: HeaderMap,
        terms: Terms,
        parent: Option<NodeId>,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        if self.purging.verdict(old) == Verdict::Gone || old.parents.len() >= MAX_PARENTS {
            self.remove(old);
            return Err(Unstored::Purged);
        }

        let target = old.target.clone();
        let body = old.body().clone();
        let new = NewEntry { status: old.status, headers, terms, target, parent, body };
        let entry = self.admit(ticket, old.key, new, Some(old))?;

        self.contents.insert(&entry, |other| {
            Arc::ptr_eq(&other.content, &old.content)
                || is_same_variant(other, &entry) && other.target == entry.target
        });
        Ok(entry)
    }

    pub(crate) fn remove(&self, entry: &Arc<CacheEntry>) {
        self.contents.remove(entry);
    }

    /// Returns the entry's body in `coding`, and runs `make` to compress it if necessary. Only one
    /// caller at a time runs `make`, while the others wait for the result. Returns `None` if `make`
    /// fails or memory is short.
    pub(crate) async fn code_once(
        &self,
        entry: &Arc<CacheEntry>,
        coding: Coding,
        make: impl Future<Output = Option<Vec<u8>>>,
    ) -> Option<Bytes> {
        let mut is_made = false;
        let making = async {
            let coded = make.await.ok_or(())?;
            let charge = self.charge(coded.len()).ok_or(())?;
            is_made = true;
            Ok::<Bytes, ()>(charge.into_body(coded))
        };
        let coded = entry.coded_cell(coding).get_or_try_init(|| making).await.ok()?.clone();

        if is_made {
            self.contents.resize(entry);
        }
        Some(coded)
    }

    /// Drops the entries and the running fetches of a URL, after an unsafe request has changed it.
    pub(crate) fn invalidate(&self, host: &str, path: &str, query: Option<&str>) {
        let url = Urls::key(host, path, query);
        self.marks.note_write(url);
        self.urls.count_write(&url);
    }

    fn select<'m>(
        &self,
        members: &'m [IndexedEntry],
        request: &CacheRequest<'_>,
        now: Moment,
        is_member: impl Fn(&SourceTarget) -> bool,
    ) -> Result<(&'m IndexedEntry, Freshness), CacheLookup> {
        let mut miss = CacheLookup::UriMiss;
        // Keep the last hash of the request's headers for reuse, because the variants of a key
        // nearly always have the same `Vary`.
        let mut hashed: Option<(&Variant, [u8; 32])> = None;

        for member in members {
            let Terms { audience, variant, .. } = &member.entry.terms;
            let digest = match hashed {
                Some((earlier, digest)) if earlier.is_selected_like(variant) => digest,
                _ => hashed.insert((variant, variant.digest_for(request.headers))).1,
            };

            let suits = digest == *variant.digest() && audience.includes(request.credentials);
            if !suits || !is_member(&member.entry.target) {
                miss = CacheLookup::VaryMiss;
            } else if let Some(freshness) = self.freshness(&member.entry, request, now) {
                return Ok((member, freshness));
            }
        }

        Err(miss)
    }

    /// Returns the entry's current freshness, or `None` if the entry must not be used at all.
    fn freshness(
        &self,
        entry: &CacheEntry,
        request: &CacheRequest<'_>,
        now: Moment,
    ) -> Option<Freshness> {
        let mut freshness = entry.terms.freshness.with_ttl(request.ttl)?;
        match self.purging.verdict(entry) {
            Verdict::Current => {}
            Verdict::Stale(since) => freshness = freshness.into_stale(since.min(now)),
            Verdict::Gone => return None,
        }

        if self.is_alone.load(Relaxed) {
            freshness = freshness.while_alone(now);
        }

        (!freshness.is_too_old(now)).then_some(freshness)
    }

    /// Creates the entry for a fetch. Fails if the fetch has been purged, or if there is no memory
    /// for the head.
    fn admit(
        &self,
        ticket: &FetchTicket,
        key: CacheKey,
        new: NewEntry,
        previous: Option<&CacheEntry>,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        let charge = self.charge(new.head_size(&ticket.resource)).ok_or(Unstored::NoMemory)?;
        let entry = Arc::new(CacheEntry::new(ticket, key, new, previous, charge));
        if self.purging.verdict(&entry) == Verdict::Gone {
            return Err(Unstored::Purged);
        }

        self.marks.clear(key, entry.terms.audience);
        if ticket.follows_write {
            self.marks.forget_write(ticket.version.url());
        }

        Ok(entry)
    }
}

/// Memory limits and accounting.
impl CacheStore {
    /// The length of the largest body that is stored.
    pub(crate) fn max_body(&self) -> usize {
        usize::try_from(self.limit / MAX_BODY_DIVISOR).map_or(MAX_BODY, |it| it.min(MAX_BODY))
    }

    /// The length of the largest body that is stored in slices.
    pub(crate) fn max_sliced(&self) -> u64 {
        self.limit / 2
    }

    /// Reserves memory for a fetch, evicting entries if necessary. Returns `None` if there is no
    /// room.
    pub(crate) fn charge(&self, bytes: usize) -> Option<MemoryCharge> {
        let mut charge = MemoryCharge::empty(self.contents.clone());
        charge.add(bytes as u64).then_some(charge)
    }

    /// Limits the cache to `allowed` bytes or the configured limit, whichever is lower, and evicts
    /// the excess.
    pub fn restrict(&self, allowed: u64) {
        let limit = self.limit.min(allowed);
        self.contents.set_limit(limit - limit / BOOKKEEPING_DIVISOR);
        self.allowed.store(limit, Relaxed);
    }

    pub fn statistics(&self) -> Statistics {
        Statistics {
            bytes: self.contents.memory().used(),
            limit: self.allowed.load(Relaxed),
            entries: self.contents.entries(),
            evictions: self.contents.evictions(),
            purges: self.purging.purges(),
            emptied: self.purging.emptied(),
        }
    }
}

/// Marks, which record why the responses for a key were not stored.
impl CacheStore {
    /// Notes why the response to a request with these credentials was not stored.
    pub(crate) fn mark_unstorable(
        &self,
        key: CacheKey,
        credentials: Credentials,
        reason: Unstored,
        now: Moment,
    ) {
        self.marks.mark(key, credentials, reason, reason.marks_key(), now);
    }

    /// Records why a response was not stored, without marking the key as unstorable for later
    /// requests.
    pub(crate) fn note_unstored(
        &self,
        key: CacheKey,
        credentials: Credentials,
        reason: Unstored,
        now: Moment,
    ) {
        self.marks.mark(key, credentials, reason, false, now);
    }

    /// Returns why the next response will probably not be stored, if the key is marked. Requests
    /// should then not wait for each other's fetches.
    pub(crate) fn is_unstorable(
        &self,
        key: &CacheKey,
        credentials: Credentials,
        now: Moment,
    ) -> Option<Unstored> {
        self.marks.lasting(key, credentials, now)
    }

    /// Whether the last stored response of the key was the same for all users. This is remembered
    /// after the entry is gone.
    pub(crate) fn was_shared(&self, key: &CacheKey) -> bool {
        self.marks.was_shared(key)
    }

    /// The last reason why a response was not stored, and when that was.
    pub(crate) fn last_unstored(&self, key: &CacheKey) -> Option<(Unstored, Moment)> {
        self.marks.last(key)
    }
}

/// Purges. Each takes effect for all requests that begin after the call has returned.
impl CacheStore {
    pub fn apply(&self, purges: &[Purge], now: Moment) {
        self.purging.apply(purges, now);
    }

    /// Drops all entries and running fetches, because the node has missed purges.
    pub fn empty(&self) {
        self.purging.empty();
    }

    /// Drops the entries and the running fetches that came from a parent which has been revoked.
    pub fn drop_delivered_by(&self, parent: &NodeId) {
        self.purging.revoke(parent);
    }

    /// Sets whether the node is cut off from purges. While it is, older entries are revalidated.
    pub fn set_alone(&self, is_alone: bool) {
        self.is_alone.store(is_alone, Relaxed);
    }

    /// The store's current position in its sequence of purges. A fetch that began now would get
    /// this stamp.
    pub(crate) fn stamp(&self) -> Stamp {
        self.purging.current()
    }

    /// Whether a hard purge, a soft purge or an unsafe request has invalidated a fetch since it
    /// began. `tags` and `parent` are known only once the response head has arrived.
    pub(crate) fn is_purged(
        &self,
        ticket: &FetchTicket,
        tags: &Tags,
        parent: Option<&NodeId>,
    ) -> bool {
        let parents = parent.map(std::slice::from_ref).unwrap_or_default();
        let subject = Subject { resource: &ticket.resource, tags, parents };
        !ticket.version.is_current() || self.purging.covers(&subject, ticket.stamp())
    }

    /// Returns the bytes of purge records that a sweep would free, or `None` if there has been no
    /// purge since the last complete sweep.
    pub fn unswept(&self) -> Option<usize> {
        self.purging.unswept()
    }

    /// Frees the memory of purged entries, and forgets the purges. It takes up to a second for a
    /// million entries, and blocks no request meanwhile.
    pub fn sweep(&self) {
        let horizon = self.purging.horizon();
        for entry in self.contents.all() {
            if self.purging.verdict(&entry) == Verdict::Gone {
                self.contents.remove(&entry);
            }
        }

        self.purging.forget_through(horizon);
        self.contents.shrink();
        self.urls.shrink();
    }
}

impl Drop for CacheStore {
    /// Removes all entries to break a reference cycle: `contents` owns the entries, and their
    /// memory charges point back to `contents`.
    fn drop(&mut self) {
        self.contents.clear();
    }
}

impl Default for CacheStore {
    fn default() -> CacheStore {
        CacheStore::new(64 << 20)
    }
}

/// Whether two entries were stored for the same header values. Only the digests are compared, so
/// that an entry is also replaced when its response becomes shared or stops being shared.
fn is_same_variant(one: &CacheEntry, other: &CacheEntry) -> bool {
    one.terms.variant.digest() == other.terms.variant.digest()
}
