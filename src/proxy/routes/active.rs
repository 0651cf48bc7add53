//! An active rule, as its requests read it.
//!
//! With very many rules none of them is in the processor's cache, so a request reads few cache
//! lines: one or two for the route with its `ActiveRule`, two for `RuleStats`, and those that rules
//! share (`RulePolicy`, `TargetState`). It reads the rule itself only for settings that most rules
//! do not have.

use std::mem::offset_of;
use std::net::IpAddr;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32};
use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::AddressLatency;
use tradewind_model::reports::outcome_counts::{Observed, TargetError};
use tradewind_model::reports::traffic::Figures;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::{Balance, Rule, Target, TargetAddress};
use tradewind_platform::telemetry::prefetch::prefetch;
use tradewind_platform::telemetry::request_metrics::{Counted, CountedAt, RuleCounters};
use tradewind_routing::balance::budget::Budget;
use tradewind_routing::balance::levels::{Level, keeps_client};
use tradewind_routing::balance::pick::{Candidate, Scope};
use tradewind_routing::balance::sets::SetNumber;
use tradewind_routing::balance::sticky::{ReplicaTag, Visit};
use tradewind_routing::balance::{RuleCells, Selector, Shortlist, Standing, TargetCell};
use tradewind_routing::matching::table::Route;
use tradewind_rules::filters::cookies;

use crate::routes::checks::HostCheck;
use crate::routes::policy::RulePolicy;
use crate::routes::relay_routes::TlsDigests;
use crate::routes::steering::{RuleSteering, StickyCookie};
use crate::upstream::endpoint::Endpoint;
use crate::upstream::names::Name;

/// An active rule with its match conditions.
pub type ActiveRoute = Route<ActiveRule>;

/// The run-time state of a rule. The order of the fields puts all but the last in one cache line.
#[repr(C)]
pub struct ActiveRule {
    /// Empty where the rule responds or redirects, or its pools are empty.
    pub upstreams: Upstreams,
    pub stats: Arc<RuleStats>,
    pub policy: Arc<RulePolicy>,
    /// The active version; `None` for an overlay without an underlying rule.
    pub version: Option<Version>,
}

/// The targets of a rule, in the rule's order. A host name has an entry for each of its replicas.
#[derive(Clone)]
pub enum Upstreams {
    /// By far the most frequent case.
    One(Upstream, CountedAt),
    /// Any number of targets, which rules with the same pools or names share, and what this rule keeps for them.
    Many(Arc<TargetList>, Arc<ListState>),
    /// The rule responds by itself.
    None,
}

/// What one rule keeps by the indexes of a list.
#[derive(Default)]
pub struct ListState {
    /// Where it counts each target. They are looked up at their first request, so that many rules on a
    /// large pool need no memory per rule and target until then.
    counters: OnceLock<Box<[OnceLock<CountedAt>]>>,
    pub(crate) shortlist: Shortlist,
}

/// Targets as a node uses them.
pub struct TargetList {
    pub(super) upstreams: Box<[Upstream]>,
    /// The levels and the sticky cookie, if there are such.
    pub(super) steering: Option<Box<RuleSteering>>,
    /// One of the rules that use the list, joined with its pools.
    pub(super) joined: Option<Box<Rule>>,
    /// For each upstream, the index of its target in that rule. Empty if no name has several replicas.
    pub(super) target_indexes: Box<[usize]>,
    /// For each target of that rule, a hash of its pool's name. Empty unless it has pools and several sets.
    pub(super) pool_identities: Box<[Option<u64>]>,
    /// The host names of the targets, with the replicas that they had when the list was made.
    pub(super) names: Box<[ResolvedName]>,
    /// In their own order, each once.
    pub(super) addresses: Box<[Arc<TargetAddress>]>,
    /// Whether any target has `via: region`.
    pub has_relayed: bool,
}

/// A name and its replicas at some time.
pub(super) type ResolvedName = (Arc<Name>, Arc<[IpAddr]>);

/// One target of a list.
#[derive(Clone)]
pub struct Upstream {
    pub known: Arc<TargetState>,
    /// The active health check, if the rule has one.
    pub(crate) check: Option<Arc<HostCheck>>,
    /// That of its name. It is 0 also for a target that `balance.regions` leaves out at this node.
    pub weight: u32,
    pub(crate) set: Option<SetNumber>,
    /// Whether it is one of several replicas of a name.
    pub(crate) has_siblings: bool,
    pub(super) unchecked: Unchecked,
}

/// How a target is used until its health check has a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unchecked {
    /// Only if no other target in this scope is available.
    LastResort(Scope),
    /// Not at all, because it would end a failover.
    Unused,
}

/// The state of a target, which all rules with this target share.
#[derive(Debug)]
pub struct TargetState {
    /// The address, and what else distinguishes connections to it.
    pub endpoint: Endpoint,
    /// The address as the access log shows it.
    pub text: Box<str>,
    /// A hash of `text`, and one that also covers the address of the replica.
    pub(crate) identity: u64,
    pub(crate) replica_identity: u64,
    /// Computed for the first relayed request.
    pub(super) tls_digests: OnceLock<TlsDigests>,
    pub cell: TargetCell,
    /// Why its last unsuccessful attempt got no complete response; none if it got one.
    pub(crate) last_error: std::sync::Mutex<Option<TargetError>>,
}

/// Counters and learned state of a rule, kept when the rule changes. The order of the fields puts
/// all that a request writes of the first three in two adjacent cache lines.
#[derive(Debug, Default)]
#[repr(C)]
pub struct RuleStats {
    pub counters: RuleCounters,
    pub(crate) selector: Selector,
    pub(crate) budget: Budget,
    /// Requests in progress, if the rule limits them.
    pub(crate) in_flight: AtomicU32,
    /// Whether targets may have errors that do not count yet.
    pub(crate) doubts: AtomicBool,
    /// Requests that wait for a target.
    pub(crate) waiting: AtomicU16,
}

impl Counted for RuleStats {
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
    fn target_index(&self, index: usize) -> usize {
        self.target_indexes.get(index).copied().unwrap_or(index)
    }

    pub(super) fn includes(&self, address: &TargetAddress) -> bool {
        self.addresses.binary_search_by(|held| (**held).cmp(address)).is_ok()
    }
}

impl Upstreams {
    /// Makes these the targets of the rule with these counters.
    pub(super) fn new(list: Arc<TargetList>, stats: &RuleStats) -> Upstreams {
        stats.counters.set_targets(list.addresses.len(), |address| list.includes(address));
        stats.selector.set_target_count(list.upstreams.len());
        if list.upstreams.first().is_some_and(|upstream| upstream.set.is_some()) {
            stats.selector.start_at(rand::random());
        }
        match (&*list.upstreams, &list.steering, &list.joined) {
            ([], None, None) => Upstreams::None,
            ([only], None, None) => {
                Upstreams::One(only.clone(), stats.counters.target(&only.known.endpoint.address, 1))
            }
            _ => Upstreams::Many(list, Arc::default()),
        }
    }

    fn list(&self) -> Option<&TargetList> {
        match self {
            Upstreams::Many(list, _) => Some(list),
            Upstreams::One(..) | Upstreams::None => None,
        }
    }

    /// The indexes of all replicas of the same name as the target with this index.
    pub fn replicas_of(&self, index: usize) -> Range<usize> {
        if !self[index].has_siblings {
            return index..index + 1;
        }
        let is_sibling = |it: &&Upstream| it.known.identity == self[index].known.identity;
        let before = self[..index].iter().rev().take_while(is_sibling).count();
        index - before..index + self[index..].iter().take_while(is_sibling).count()
    }

    /// The indexes of the replicas of each target that the rule or its pools name. Documents and metrics
    /// have one row for these.
    pub fn by_name(&self) -> impl Iterator<Item = Range<usize>> {
        let from = |index: usize| (index < self.len()).then(|| self.replicas_of(index));
        std::iter::successors(from(0), move |last| from(last.end))
    }

    /// The index that the target of this upstream has in the joined rule.
    pub fn target_index(&self, index: usize) -> usize {
        self.list().map_or(index, |list| list.target_index(index))
    }

    /// One of them as a candidate for load balancing.
    pub(crate) fn candidate<'a>(&'a self, index: usize, cells: &'a RuleCells) -> Candidate<'a> {
        let of_pool = |list: &TargetList| *list.pool_identities.get(list.target_index(index))?;
        Candidate { pool_identity: self.list().and_then(of_pool), ..self[index].candidate(cells) }
    }

    /// The host names of the targets in use, once for each replica.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<Name>> {
        let has_none = self.list().is_some_and(|list| list.names.is_empty());
        let upstreams = if has_none { &[] } else { &self[..] };
        upstreams.iter().filter_map(|it| Some(&it.known.endpoint.replica.as_ref()?.name))
    }

    /// None for a rule without levels, left-out targets and sticky cookie.
    pub(crate) fn steering(&self) -> Option<&RuleSteering> {
        self.list()?.steering.as_deref()
    }

    /// The priority and the regional step of a target.
    pub(crate) fn level(&self, index: usize) -> Level {
        self.steering().and_then(|steering| steering.placed[index].ok()).unwrap_or_default()
    }

    /// Whether a target has a later priority than the first one.
    #[inline]
    pub(crate) fn is_standby(&self, index: usize) -> bool {
        let levels = self.steering().and_then(|steering| steering.levels.as_ref());
        levels.is_some_and(|levels| levels.is_standby(index))
    }

    /// The rule's sticky cookie.
    pub(crate) fn sticky(&self) -> Option<&StickyCookie> {
        self.steering()?.sticky.as_ref()
    }
}

/// What an [`ActiveRoute`] knows about its requests.
pub trait RouteTraffic {
    /// Whether its requests are for targets, even if its pools have none at present.
    fn forwards(&self) -> bool;

    /// What its requests were like so far. Targets that an edit of the rule has removed are left out.
    fn observed(&self) -> Observed;

    /// The latencies and responses of the targets that have left its pools.
    fn departed_figures(&self) -> Figures;
}

/// The targets of an [`ActiveRoute`]. Its `rule` lacks those of pools, because rules share them.
pub trait RouteTargets {
    /// A rule that has all of its targets and their origins. The other settings may be another rule's.
    fn joined(&self) -> &Rule;

    /// The target of the upstream with this index.
    fn target(&self, index: usize) -> &Target;

    /// The pool of that target and the rule that added it, if it is from a pool.
    fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)>;

    /// The number of that target in traffic summaries.
    fn reported_index(&self, index: usize) -> u32;

    /// Its own rule with the targets of its pools, which is a copy if it uses any.
    fn rule_with_targets(&self) -> Arc<Rule>;
}

impl RouteTargets for ActiveRoute {
    fn joined(&self) -> &Rule {
        self.payload.upstreams.list().and_then(|list| list.joined.as_deref()).unwrap_or(&self.rule)
    }

    fn target(&self, index: usize) -> &Target {
        &self.joined().targets()[self.payload.upstreams.target_index(index)]
    }

    fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)> {
        self.joined().added_by(self.payload.upstreams.target_index(index))
    }

    fn reported_index(&self, index: usize) -> u32 {
        self.joined().place_of(self.payload.upstreams.target_index(index))
    }

    fn rule_with_targets(&self) -> Arc<Rule> {
        let joined = self.payload.upstreams.list().and_then(|list| list.joined.as_deref());
        let Some(Rule { action, pools, .. }) = joined else { return self.rule.clone() };
        Arc::new(Rule { action: action.clone(), pools: pools.clone(), ..Rule::clone(&self.rule) })
    }
}

impl RouteTraffic for ActiveRoute {
    fn forwards(&self) -> bool {
        !self.payload.upstreams.is_empty() || self.rule.pools.is_some()
    }

    fn observed(&self) -> Observed {
        let counters = &self.payload.stats.counters;
        let outcomes = counters.outcomes();
        let mut figures = Figures { requests: outcomes.answered(), ..self.departed_figures() };
        counters.add_figures(&mut figures, |_| true);
        if let Some(shared) = counters.shared_exchanges() {
            shared.add_to(&mut figures);
        }

        if let Some(cache) = counters.used_cache() {
            figures.requests = cache.at_targets(figures.requests);
        }
        Observed { figures, outcomes }
    }

    fn departed_figures(&self) -> Figures {
        let departed = self.rule.pools.as_ref().and_then(|pools| pools.departed.as_deref());
        departed.copied().unwrap_or_default()
    }
}

impl ActiveRule {
    /// Where the requests to a target are counted.
    #[inline]
    pub fn counted_at(&self, index: usize) -> Option<&CountedAt> {
        match &self.upstreams {
            Upstreams::One(_, counted_at) => Some(counted_at),
            Upstreams::Many(list, state) => {
                let targets =
                    list.target_indexes.last().map_or(list.upstreams.len(), |last| last + 1);
                let all = state.counters.get_or_init(|| vec![OnceLock::new(); targets].into());
                Some(all.get(list.target_index(index))?.get_or_init(|| {
                    let histograms = MIN_HISTOGRAMS.max(HISTOGRAMS / Arc::strong_count(list));
                    self.stats
                        .counters
                        .target(&list.upstreams[index].known.endpoint.address, histograms)
                }))
            }
            Upstreams::None => None,
        }
    }

    /// Its targets as this rule sees them, which differs from other rules after errors.
    pub fn cells(&self) -> RuleCells {
        self.stats.selector.cells()
    }

    /// Whether a hash, a sticky cookie or `first` binds its requests to their targets.
    pub(crate) fn binds_requests(&self) -> bool {
        matches!(self.policy.balance, Balance::Hash(_) | Balance::First)
            || self.upstreams.sticky().is_some()
    }

    /// Whether a client that a cookie or a connection binds to this target stays there.
    pub(crate) fn keeps_client(&self, index: usize, now: Moment) -> bool {
        let upstreams = &self.upstreams;
        let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
        let cells = self.cells();
        let candidate = |index: usize| upstreams[index].candidate(&cells);
        keeps_client(levels, index, upstreams.len(), candidate, &self.policy.outlier, now)
    }

    /// What the sticky cookies of a request say; nothing for a rule without such a cookie.
    pub(crate) fn visit(&self, headers: &HeaderMap, now: Moment) -> (Visit, ReplicaTag) {
        let Some(sticky) = self.upstreams.sticky() else { return Default::default() };
        let values = cookies(headers, &sticky.settings.cookie);
        sticky.values.load().read_with_tag(values, |index| self.keeps_client(index, now))
    }

    /// The replica to which a sticky cookie binds its visitor, among those of the same name as this target.
    pub(crate) fn bound_target(
        &self,
        index: usize,
        visit: Visit,
        tag: ReplicaTag,
    ) -> Option<usize> {
        if visit.target == Some(index) && !self.upstreams[index].has_siblings {
            return Some(index);
        }
        let values =
            self.upstreams.sticky().filter(|_| tag != ReplicaTag::default())?.values.load();
        self.upstreams.replicas_of(index).find(|at| values.tag(*at) == tag)
    }

    /// How each of these replicas of one name stands; nothing if there is only one.
    pub(crate) fn replica_rows(&self, replicas: Range<usize>, now: Moment) -> Vec<AddressLatency> {
        let cells = self.cells();
        let row = |upstream: &Upstream| {
            let cell = cells.of(&upstream.known.cell);
            let standing = match upstream.standing(&cells, now) {
                Standing::Down => Standing::Down,
                _ if cell.is_reported_as_ejected(now) => Standing::Ejected,
                standing => standing,
            };
            Some(AddressLatency {
                address: upstream.replica()?,
                state: standing.as_str(),
                latency_ms: cell.readings(now).map(|readings| readings.latency_ms),
            })
        };
        self.upstreams[replicas].iter().filter_map(row).collect()
    }

    /// The limits of requests at once that apply, with how many there are: its own and those of its
    /// sites.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (u32, &AtomicU32)> {
        let own = self.policy.limits.max_in_flight.map(|most| (most, &self.stats.in_flight));
        let of_sites = self.policy.site_limits.iter();
        own.into_iter().chain(of_sites.map(|limit| (limit.most, &limit.stats.in_flight)))
    }

    /// Prefetches the memory that a request writes: with many rules it is in no cache.
    pub(crate) fn prefetch(&self) {
        let RuleStats { counters, budget, .. } = &*self.stats;
        prefetch(counters.usually_written());
        prefetch(budget);
    }
}

impl Upstream {
    /// The target as a candidate for load balancing, apart from its pool.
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
            candidate.last_resort = Some(Scope::Name);
        }
        if self.check.as_ref().is_some_and(|check| check.is_unchecked()) {
            match self.unchecked {
                // A replica must get no writes.
                _ if self.awaits_role() => candidate.down = true,
                Unchecked::LastResort(scope) => candidate.last_resort = Some(scope),
                Unchecked::Unused => candidate.down = true,
            }
        }
        if known.endpoint.replica.as_ref().is_some_and(|it| it.name.is_gone()) {
            candidate.last_resort = Some(Scope::Priority);
        }
        candidate
    }

    /// Whether its check fails, or it is ejected for the rule with these cells.
    pub fn standing(&self, cells: &RuleCells, now: Moment) -> Standing {
        Candidate { down: self.is_down(), ..Candidate::seen_by(cells, &self.known.cell) }
            .standing(now)
    }

    /// Whether it has `via: fallback`, and this node does not reach it directly.
    #[inline]
    pub fn takes_fallback(&self) -> bool {
        let endpoint = &self.known.endpoint;
        if endpoint.fallback.is_none() {
            return false;
        }
        endpoint.learned.paths.avoids_direct()
            || self.check.as_ref().is_some_and(|it| it.is_down_here())
    }

    /// What is wrong with it. Its last error is forgotten once it no longer `fails`.
    pub fn error(&self, fails: bool) -> Option<TargetError> {
        let mut last = self.known.last_error.locked();
        *last = last.filter(|_| fails);
        if self.has_lost_name() { Some(TargetError::NameGone) } else { *last }
    }

    /// Whether its name no longer resolves, so that only its last addresses are known.
    pub fn has_lost_name(&self) -> bool {
        self.known.endpoint.replica.as_ref().is_some_and(|it| it.name.is_lost())
    }

    /// Its address, if its name has several.
    pub fn replica(&self) -> Option<std::net::IpAddr> {
        if self.has_siblings { self.known.endpoint.ip() } else { None }
    }

    /// Whether its health check fails.
    pub fn is_down(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_down())
    }

    /// Whether the target fails its health check only because it has another role.
    pub fn has_other_role(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.has_other_role())
    }

    /// Whether the target's health check selects a role, and has no result yet.
    pub(crate) fn awaits_role(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.options.selects_role && check.is_unchecked())
    }

    /// Whether its health check says that it is out of service on purpose.
    pub fn is_planned_downtime(&self, now: Moment) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_planned_downtime(now))
    }

    /// What the last probe of this node got, while the target fails its health check.
    pub fn check_failure(&self) -> Option<String> {
        let failure = self.check.as_ref()?.failure()?;
        Some(if self.has_other_role() {
            format!("it has another role: {failure}")
        } else {
            failure.to_string()
        })
    }
}

impl std::fmt::Debug for ActiveRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ActiveRule({:?}, {} targets)", self.version, self.upstreams.len())
    }
}

/// The latency histograms of single targets that the rules of one list have together, at 450 bytes each.
const HISTOGRAMS: usize = 20_000;
/// Those that each of the rules has in any case.
const MIN_HISTOGRAMS: usize = 8;
const ARC_COUNTS: usize = 2 * size_of::<usize>();
const CACHE_LINE: usize = 64;

// A route and the counts of its `Arc` fill two cache lines.
const _: () = assert!(ARC_COUNTS + size_of::<ActiveRoute>() <= 2 * CACHE_LINE);
// In `RuleStats` the counters end and the selector begins in one cache line; the budget begins in
// the next one.
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, selector)) % CACHE_LINE == 32);
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, budget)) % CACHE_LINE == 8);
