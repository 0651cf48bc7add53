//! An active rule, as its requests read it.
//!
//! With very many rules, a request's rule is rarely in the processor's cache. The layout therefore
//! keeps the number of cache lines per request small: one or two for the route with its
//! `ActiveRule`, two for `RuleStats`, and those that rules share (`RulePolicy`, `KnownTarget`). A
//! request reads the `Rule` itself only for uncommon settings.

use std::mem::offset_of;
use std::net::IpAddr;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32};
use std::sync::{Arc, Mutex, OnceLock};

use http::HeaderMap;
use tradewind_balancer::budget::Budget;
use tradewind_balancer::change_log::ChangeLog;
use tradewind_balancer::levels::{Level, keeps_client};
use tradewind_balancer::pick::{Candidate, LastResortScope};
use tradewind_balancer::sticky::{ReplicaTag, Visit};
use tradewind_balancer::{RuleCells, RuleGroup, Selector, Shortlist, TargetCell};
use tradewind_matching::table::Route;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::{AddressLatency, Availability};
use tradewind_model::reports::outcome_counts::{ObservedTraffic, TargetError};
use tradewind_model::reports::traffic::RequestStats;
use tradewind_model::rule::sets::SetNumber;
use tradewind_model::rule::{Balance, Rule, TargetAddress};
use tradewind_rules::filters::cookies;
use tradewind_telemetry::prefetch::prefetch;
use tradewind_telemetry::request_metrics::{CountedAt, HasRuleCounters, RuleCounters};

use crate::routes::checks::HostCheck;
use crate::routes::checks::exclusive::RoleSeat;
use crate::routes::last_error::LastError;
use crate::routes::policy::RulePolicy;
use crate::routes::relay_routes::TlsDigests;
use crate::routes::steering::{RuleSteering, StickyCookie};
use crate::transport::fair_queue::RuleQueue;
use crate::transport::rule_shares::RuleShares;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::names::TargetName;

/// An active rule with its match conditions.
pub type ActiveRoute = Route<ActiveRule>;

/// The run-time state of a rule. The order of the fields puts all but the last in one cache line.
#[repr(C)]
pub struct ActiveRule {
    /// The rule's targets. Empty if the rule responds or redirects, or if its pools are empty.
    pub upstreams: Upstreams,
    pub stats: Arc<RuleStats>,
    pub policy: Arc<RulePolicy>,
    /// The active version; `None` for an overlay without an underlying rule.
    pub version: Option<Version>,
}

/// The targets of a rule, in the rule's order. A host name has an entry for each of its replicas.
#[derive(Clone)]
pub enum Upstreams {
    /// A single target with its counters. This is by far the most frequent case.
    One(Upstream, CountedAt),
    /// Any number of targets. Rules with the same pools or names share the list, but each has its
    /// own `ListState`.
    Many(Arc<TargetList>, Arc<ListState>),
    /// The rule responds by itself.
    None,
}

/// One rule's own state for the targets of a shared `TargetList`.
#[derive(Default)]
pub struct ListState {
    /// The rule's counters for each target. They are created at the first request, so that many
    /// idle rules on a large pool need no memory for each target.
    counters: OnceLock<Box<[OnceLock<CountedAt>]>>,
    pub(crate) shortlist: Shortlist,
    /// What the rules with the same targets learn together, if the rule balances by latency.
    pub(crate) group: Option<Arc<RuleGroup>>,
}

/// A resolved list of targets, which several rules can share.
pub struct TargetList {
    pub(super) upstreams: Box<[Upstream]>,
    /// The failover levels and the sticky cookie, if the rules have any.
    pub(super) steering: Option<Box<RuleSteering>>,
    /// One of the rules that use the list, with the targets of its pools added.
    pub(super) joined: Option<Box<Rule>>,
    /// For each entry of `upstreams`, the index of its target among the rule's targets, including
    /// those from pools. Empty if no DNS name has several replicas.
    pub(super) target_indexes: Box<[usize]>,
    /// For each of the rule's targets, including those from pools, a hash of its pool's name. Empty
    /// unless the rule has pools and several sets.
    pub(super) pool_identities: Box<[Option<u64>]>,
    /// The host names of the targets, with the replicas that they had when the list was made.
    pub(super) names: Box<[ResolvedName]>,
    /// The addresses of the targets, sorted and without duplicates.
    pub(super) addresses: Box<[Arc<TargetAddress>]>,
    /// Whether any target has `via: region`.
    pub has_relayed: bool,
    /// Whether targets in the node's region have zones, but the node has none.
    pub(super) needs_zone: bool,
}

/// A DNS name with a snapshot of its replicas' addresses.
pub(super) type ResolvedName = (Arc<TargetName>, Arc<[IpAddr]>);

/// One target of a list.
#[derive(Clone)]
pub struct Upstream {
    pub known: Arc<KnownTarget>,
    /// The active health check, if the rule has one.
    pub(crate) check: Option<Arc<HostCheck>>,
    /// The target's place in the election, if the check selects a role that may be exclusive.
    pub(crate) role: Option<Arc<RoleSeat>>,
    /// The target's weight, which is the same for all replicas of a name. It is 0 if
    /// `balance.regions` leaves the target out at this node.
    pub weight: u32,
    pub(crate) set: Option<SetNumber>,
    /// Whether the upstream is one of several replicas of a DNS name.
    pub(crate) has_siblings: bool,
    pub(super) unchecked: Unchecked,
}

/// How a target is used until its health check has a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unchecked {
    /// The target is used only if no other target in this scope is available.
    LastResort(LastResortScope),
    /// The target is not used, because traffic would otherwise return from a failover to a target
    /// that may not work.
    Unused,
}

/// The state of a target, which all rules with this target share.
#[derive(Debug)]
pub struct KnownTarget {
    /// The address, and the settings that distinguish connections to it.
    pub endpoint: Endpoint,
    /// The address as the access log shows it.
    pub text: Box<str>,
    /// A hash of `text`.
    pub(crate) identity: u64,
    /// A hash of `text` and of the replica's address.
    pub(crate) replica_identity: u64,
    /// The digests of the TLS settings, computed at the first relayed request.
    pub(super) tls_digests: OnceLock<TlsDigests>,
    pub cell: TargetCell,
    pub(crate) last_error: LastError,
}

/// The counters and the learned state of a rule, which are kept when the rule changes.
///
/// The field order keeps a request's writes to the first three fields within two adjacent cache
/// lines.
#[derive(Debug, Default)]
#[repr(C)]
pub struct RuleStats {
    pub counters: RuleCounters,
    pub(crate) selector: Selector,
    pub(crate) budget: Budget,
    /// Requests in progress, if the rule limits them.
    pub(crate) in_flight: AtomicU32,
    /// Whether any target may have errors or departed clients that count as its failures only after
    /// a success at another target.
    pub(crate) doubts: AtomicBool,
    /// Requests that wait for a target.
    pub(crate) waiting: AtomicU16,
    /// What the rule holds of the node's budgets. Created on first use.
    pub(crate) shares: OnceLock<Box<RuleShares>>,
    /// The requests that have entered `limits.queue`. Created on first use.
    pub(crate) queue: OnceLock<Arc<RuleQueue>>,
    /// Created at the first change.
    pub(crate) changes: OnceLock<Box<Mutex<ChangeLog>>>,
}

impl HasRuleCounters for RuleStats {
    fn counters(&self) -> &RuleCounters {
        &self.counters
    }
}

impl Deref for Upstreams {
    type Target = [Upstream];

    fn deref(&self) -> &[Upstream] {
        match self {
            Upstreams::One(upstream, _) => std::slice::from_ref(upstream),
            Upstreams::Many(list, _) => &list.upstreams,
            Upstreams::None => &[],
        }
    }
}

impl TargetList {
    pub(super) fn target_index(&self, index: usize) -> usize {
        self.target_indexes.get(index).copied().unwrap_or(index)
    }

    /// Whether the node has a zone, and so have some of the targets.
    pub(super) fn has_zones(&self) -> bool {
        self.steering.as_ref().is_some_and(|steering| !steering.in_other_zone.is_empty())
    }

    pub(super) fn includes(&self, address: &TargetAddress) -> bool {
        self.addresses.binary_search_by(|held| (**held).cmp(address)).is_ok()
    }
}

impl Upstreams {
    /// Creates a rule's upstreams from a list, and adapts the rule's counters and selector to that
    /// list.
    pub(super) fn new(
        list: Arc<TargetList>,
        stats: &RuleStats,
        group: Option<Arc<RuleGroup>>,
    ) -> Upstreams {
        stats.counters.set_targets(list.addresses.len(), |address| list.includes(address));
        stats.selector.set_target_count(list.upstreams.len());
        stats.selector.set_has_zones(list.has_zones());
        if list.upstreams.first().is_some_and(|upstream| upstream.set.is_some()) {
            stats.selector.start_at(rand::random());
        }

        match (&*list.upstreams, &list.steering, &list.joined) {
            ([], None, None) => Upstreams::None,
            ([only], None, None) => {
                Upstreams::One(only.clone(), stats.counters.target(&only.known.endpoint.address, 1))
            }
            _ => Upstreams::Many(list, Arc::new(ListState { group, ..ListState::default() })),
        }
    }

    pub(super) fn list(&self) -> Option<&TargetList> {
        match self {
            Upstreams::Many(list, _) => Some(list),
            Upstreams::One(..) | Upstreams::None => None,
        }
    }

    /// Whether the node could prefer some of the targets, if it had a zone.
    pub fn needs_zone(&self) -> bool {
        self.list().is_some_and(|list| list.needs_zone)
    }

    /// The indexes of all replicas that share a DNS name with the upstream at `index`.
    pub fn replicas_of(&self, index: usize) -> Range<usize> {
        if !self[index].has_siblings {
            return index..index + 1;
        }

        let is_sibling = |it: &&Upstream| it.known.identity == self[index].known.identity;
        let before = self[..index].iter().rev().take_while(is_sibling).count();
        index - before..index + self[index..].iter().take_while(is_sibling).count()
    }

    /// Groups the upstreams by configured target, and yields the index range of each target's
    /// replicas. Documents and metrics have one row for each range.
    pub fn by_name(&self) -> impl Iterator<Item = Range<usize>> {
        let from = |index: usize| (index < self.len()).then(|| self.replicas_of(index));
        std::iter::successors(from(0), move |last| from(last.end))
    }

    /// Maps the index of an upstream, which is one replica, to the index of its target among the
    /// rule's targets, including those from pools.
    pub fn target_index(&self, index: usize) -> usize {
        self.list().map_or(index, |list| list.target_index(index))
    }

    /// The upstream at `index` as a candidate for load balancing.
    pub(crate) fn candidate<'a>(&'a self, index: usize, cells: &'a RuleCells) -> Candidate<'a> {
        let of_pool = |list: &TargetList| *list.pool_identities.get(list.target_index(index))?;
        Candidate { pool_identity: self.list().and_then(of_pool), ..self[index].candidate(cells) }
    }

    /// The host names of the targets in use, once for each replica.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<TargetName>> {
        let has_none = self.list().is_some_and(|list| list.names.is_empty());
        let upstreams = if has_none { &[] } else { &self[..] };
        upstreams.iter().filter_map(|it| Some(&it.known.endpoint.replica.as_ref()?.name))
    }

    /// The rule's failover levels, the targets that `balance.regions` leaves out, and its sticky
    /// cookie. `None` if it has none of these.
    pub(crate) fn steering(&self) -> Option<&RuleSteering> {
        self.list()?.steering.as_deref()
    }

    /// The failover level of a target: its priority, and the rank of its region in
    /// `balance.regions`.
    pub(crate) fn level(&self, index: usize) -> Level {
        self.steering().and_then(|steering| steering.placed[index].ok()).unwrap_or_default()
    }

    /// Whether a target is a standby: its priority is not the rule's first.
    #[inline]
    pub(crate) fn is_standby(&self, index: usize) -> bool {
        let levels = self.steering().and_then(|steering| steering.levels.as_ref());
        levels.is_some_and(|levels| levels.is_standby(index))
    }

    pub(crate) fn sticky(&self) -> Option<&StickyCookie> {
        self.steering()?.sticky.as_ref()
    }
}

/// Information about the traffic of an [`ActiveRoute`].
pub trait RouteTraffic {
    /// Whether the rule forwards requests to targets, even if its pools are currently empty or only
    /// its cells have targets.
    fn forwards(&self) -> bool;

    /// The rule that has matched the request: this one, or the one that has delegated it.
    fn matched(&self) -> &ActiveRoute;

    /// The most specific of the route's rule and sites whose own policy satisfies `is_wanted`.
    /// Defaults to the route itself.
    fn owner(&self, is_wanted: impl Fn(&RulePolicy) -> bool) -> &RuleId;

    /// The statistics of the rule's requests so far. Targets that an edit of the rule has removed
    /// are left out.
    fn observed(&self) -> ObservedTraffic;

    /// The latencies and responses of the targets that have left the rule's pools.
    fn departed_stats(&self) -> RequestStats;
}

impl RouteTraffic for ActiveRoute {
    fn forwards(&self) -> bool {
        !self.payload.upstreams.is_empty()
            || self.rule.pools.is_some()
            || self.payload.policy.filters.delegation.is_some()
    }

    #[inline]
    fn matched(&self) -> &ActiveRoute {
        self.payload.policy.entry.as_deref().unwrap_or(self)
    }

    fn owner(&self, is_wanted: impl Fn(&RulePolicy) -> bool) -> &RuleId {
        let level = self.payload.policy.levels.iter().find(|level| is_wanted(&level.policy));
        level.map_or(&self.id, |level| &level.id)
    }

    fn observed(&self) -> ObservedTraffic {
        let counters = &self.payload.stats.counters;
        let outcomes = counters.outcomes();
        let mut stats = RequestStats { requests: outcomes.answered(), ..self.departed_stats() };
        counters.add_stats(&mut stats, |_| true);
        if let Some(shared) = counters.shared_exchanges() {
            shared.add_to(&mut stats);
        }

        if let Some(cache) = counters.used_cache() {
            stats.requests = cache.at_targets(stats.requests);
        }

        let mut observed = ObservedTraffic { stats, outcomes };
        if let Some(delegated) = counters.used_delegated() {
            delegated.add_to(&mut observed);
        }
        observed
    }

    fn departed_stats(&self) -> RequestStats {
        let departed = self.rule.pools.as_ref().and_then(|pools| pools.departed.as_deref());
        departed.copied().unwrap_or_default()
    }
}

impl ActiveRule {
    /// The counters for this rule's requests to the upstream at `index`.
    #[inline]
    pub fn counted_at(&self, index: usize) -> Option<&CountedAt> {
        match &self.upstreams {
            Upstreams::One(_, counted_at) => Some(counted_at),
            Upstreams::Many(list, state) => {
                let targets =
                    list.target_indexes.last().map_or(list.upstreams.len(), |last| last + 1);
                let all = state.counters.get_or_init(|| vec![OnceLock::new(); targets].into());
                Some(all.get(list.target_index(index))?.get_or_init(|| {
                    let histograms =
                        MIN_HISTOGRAMS.max(HISTOGRAMS_PER_LIST / Arc::strong_count(list));
                    let address = &list.upstreams[index].known.endpoint.address;
                    self.stats.counters.target(address, histograms)
                }))
            }
            Upstreams::None => None,
        }
    }

    /// This rule's view of the state of its targets. After errors, it can differ from that of other
    /// rules.
    pub fn cells(&self) -> RuleCells {
        self.stats.selector.cells()
    }

    /// Whether a hash, a sticky cookie or the policy `first` binds the rule's requests to
    /// particular targets.
    pub(crate) fn binds_requests(&self) -> bool {
        matches!(self.policy.balance, Balance::Hash(_) | Balance::First)
            || self.upstreams.sticky().is_some()
    }

    /// Whether a client stays at this target if a cookie or a connection binds it there.
    pub(crate) fn keeps_client(&self, index: usize, now: Moment) -> bool {
        let upstreams = &self.upstreams;
        let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
        let cells = self.cells();
        let candidate = |index: usize| upstreams[index].candidate(&cells);
        keeps_client(levels, index, upstreams.len(), candidate, &self.policy.outlier, now)
    }

    /// Reads the sticky cookie of a request. Returns the defaults if the rule has no sticky cookie.
    pub(crate) fn visit(&self, headers: &HeaderMap, now: Moment) -> (Visit, ReplicaTag) {
        let Some(sticky) = self.upstreams.sticky() else { return Default::default() };
        let values = cookies(headers, &sticky.settings.cookie);
        sticky.values.load().read(values, |index| self.keeps_client(index, now))
    }

    /// Finds the replica to which a sticky cookie binds its client, among the replicas of the
    /// target at `index`.
    pub(crate) fn bound_target(
        &self,
        index: usize,
        visit: Visit,
        tag: ReplicaTag,
    ) -> Option<usize> {
        if visit.target == Some(index) && !self.upstreams[index].has_siblings {
            return Some(index);
        }

        let sticky = self.upstreams.sticky()?;
        if tag == ReplicaTag::default() {
            return None;
        }

        let values = sticky.values.load();
        self.upstreams.replicas_of(index).find(|at| values.tag(*at) == tag)
    }

    /// The state and the latency of each replica of a DNS name. Empty if the name has only one
    /// replica.
    pub(crate) fn replica_rows(&self, replicas: Range<usize>, now: Moment) -> Vec<AddressLatency> {
        let cells = self.cells();
        let row = |upstream: &Upstream| {
            let cell = cells.of(&upstream.known.cell);
            let availability = match upstream.availability(&cells, now) {
                Availability::Down => Availability::Down,
                _ if cell.is_reported_as_ejected(now) => Availability::Ejected,
                availability => availability,
            };

            Some(AddressLatency {
                address: upstream.replica()?,
                state: availability,
                latency_ms: cell.readings(now).map(|readings| readings.latency_ms),
            })
        };
        self.upstreams[replicas].iter().filter_map(row).collect()
    }

    /// The concurrency limits of the rule and of its sites, each with its counter of requests in
    /// progress.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (u32, &AtomicU32)> {
        let own = self.policy.limits.max_in_flight.map(|most| (most, &self.stats.in_flight));
        let of_sites = self.policy.site_limits.iter();
        own.into_iter().chain(of_sites.map(|limit| (limit.most, &limit.stats.in_flight)))
    }

    /// Prefetches the memory that a request writes. With many rules, it is rarely in the
    /// processor's cache.
    pub(crate) fn prefetch(&self) {
        let RuleStats { counters, budget, .. } = &*self.stats;
        prefetch(counters.usually_written());
        prefetch(budget);
    }
}

impl Upstream {
    /// The target as a candidate for load balancing, without `pool_identity`.
    #[inline]
    pub(crate) fn candidate<'a>(&'a self, cells: &'a RuleCells) -> Candidate<'a> {
        let known = &*self.known;
        let mut candidate = Candidate {
            weight: self.weight,
            set: self.set,
            identity: known.identity,
            replica_identity: known.replica_identity,
            down: self.is_down(),
            ..Candidate::seen_by(cells, &known.cell)
        };

        if self.takes_fallback() {
            candidate.last_resort = Some(LastResortScope::Name);
        }

        if self.check.as_ref().is_some_and(|check| check.is_unchecked()) {
            match self.unchecked {
                // Wait until the check shows the target's role. It may be a read-only replica,
                // which must not receive writes.
                _ if self.awaits_role() => candidate.down = true,
                Unchecked::LastResort(scope) => candidate.last_resort = Some(scope),
                Unchecked::Unused => candidate.down = true,
            }
        }

        if known.endpoint.replica.as_ref().is_some_and(|it| it.name.is_gone()) {
            candidate.last_resort = Some(LastResortScope::Priority);
        }

        candidate
    }

    /// Whether the target is up, and the last attempt of the rule that owns `cells` has not failed.
    pub(crate) fn is_working(&self, cells: &RuleCells) -> bool {
        !self.is_down() && !cells.of(&self.known.cell).is_failing()
    }

    /// The target's availability for the rule that owns `cells`, such as down or ejected.
    pub fn availability(&self, cells: &RuleCells, now: Moment) -> Availability {
        Candidate { down: self.is_down(), ..Candidate::seen_by(cells, &self.known.cell) }
            .availability(now)
    }

    /// Whether the target has `via: fallback`, and this node does not reach it directly.
    #[inline]
    pub fn takes_fallback(&self) -> bool {
        let endpoint = &self.known.endpoint;
        if endpoint.fallback.is_none() {
            return false;
        }
        endpoint.learned.paths.avoids_direct()
            || self.check.as_ref().is_some_and(|it| it.is_down_here())
    }

    /// The target's current error. `fails` is whether the target is still failing. If it is not,
    /// the last recorded error is cleared.
    pub fn error(&self, fails: bool) -> Option<TargetError> {
        let last = &self.known.last_error;
        if !fails {
            last.outdate();
        }

        if self.has_lost_name() { Some(TargetError::NameGone) } else { last.current() }
    }

    /// When an attempt has last failed to connect to the target, if that is its latest error.
    pub fn last_unconnected(&self) -> Option<Moment> {
        use TargetError::{Certificate, ConnectTimeout, Handshake, Refused};
        let (at, error) = self.known.last_error.latest()?;
        matches!(error, Refused | ConnectTimeout | Handshake | Certificate).then_some(at)
    }

    /// Whether the target's name no longer resolves, so that only its last addresses are known.
    pub fn has_lost_name(&self) -> bool {
        self.known.endpoint.replica.as_ref().is_some_and(|it| it.name.is_lost())
    }

    /// The replica's IP address, if the target's name has several replicas.
    pub fn replica(&self) -> Option<std::net::IpAddr> {
        if self.has_siblings { self.known.endpoint.ip() } else { None }
    }

    /// Whether the target fails its health check, or does not hold the check's exclusive role.
    #[inline]
    pub fn is_down(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_down() || self.lacks_exclusive_role())
    }

    /// Whether the health check shows that the target is out of service on purpose.
    pub fn is_planned_downtime(&self, now: Moment) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_planned_downtime(now))
    }
}

impl std::fmt::Debug for ActiveRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ActiveRule({:?}, {} targets)", self.version, self.upstreams.len())
    }
}

/// The total number of per-target latency histograms for all rules that share a list. Each takes
/// 450 bytes.
const HISTOGRAMS_PER_LIST: usize = 20_000;
/// The number of per-target histograms that a rule may have, however many rules share its list.
const MIN_HISTOGRAMS: usize = 8;
const ARC_COUNTS: usize = 2 * size_of::<usize>();
const CACHE_LINE: usize = 64;

// A route and the counts of its `Arc` fill two cache lines.
const _: () = assert!(ARC_COUNTS + size_of::<ActiveRoute>() <= 2 * CACHE_LINE);
// In `RuleStats` the counters end and the selector begins in one cache line; the budget begins in
// the next one.
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, selector)) % CACHE_LINE == 32);
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, budget)) % CACHE_LINE == 8);
