//! An active rule, as its requests read it.
//!
//! With very many rules none of them is in the processor's cache, so a request reads few cache
//! lines: one or two for the route with its `ActiveRule`, two for `RuleStats`, and those that rules
//! share (`RulePolicy`, `TargetState`). It reads the rule itself only for settings that most rules
//! do not have.

use std::mem::offset_of;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use tradewind_model::ids::Version;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::Observed;
use tradewind_model::reports::traffic::Figures;
use tradewind_model::rule::{Rule, TargetAddress};
use tradewind_platform::telemetry::prefetch::prefetch;
use tradewind_platform::telemetry::request_metrics::{Counted, CountedAt, RuleCounters};
use tradewind_routing::balance::budget::Budget;
use tradewind_routing::balance::levels::keeps_client;
use tradewind_routing::balance::pick::Candidate;
use tradewind_routing::balance::sets::SetNumber;
use tradewind_routing::balance::sticky::Visit;
use tradewind_routing::balance::{RuleCells, Selector, Shortlist, TargetCell};
use tradewind_routing::matching::table::Route;
use tradewind_rules::filters::cookies;

use crate::routes::checks::Check;
use crate::routes::policy::RulePolicy;
use crate::routes::relay_routes::TlsDigests;
use crate::routes::steering::{RuleSteering, StickyCookie};
use crate::upstream::endpoint::Endpoint;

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

/// The targets of a rule, in the rule's order.
#[derive(Clone)]
pub enum Upstreams {
    /// By far the most frequent case.
    One(Upstream, CountedAt),
    /// Any number of targets, which rules with the same pools share, and what this rule keeps for them.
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
    /// In their own order.
    pub(super) addresses: Box<[Arc<TargetAddress>]>,
}

/// One target of a list.
#[derive(Clone)]
pub struct Upstream {
    pub known: Arc<TargetState>,
    /// The active health check, if the rule has one.
    pub(crate) check: Option<Arc<Check>>,
    /// 0 also for a target that `balance.regions` leaves out at this node.
    pub weight: u32,
    pub(crate) set: Option<SetNumber>,
}

/// The state of a target, which all rules with this target share.
#[derive(Debug)]
pub struct TargetState {
    /// The address, and what else distinguishes connections to it.
    pub endpoint: Endpoint,
    /// The address as the access log shows it.
    pub text: Box<str>,
    pub(crate) identity: u64,
    /// Computed for the first relayed request.
    pub(super) tls_digests: OnceLock<TlsDigests>,
    pub cell: TargetCell,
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
    pub(super) fn includes(&self, address: &TargetAddress) -> bool {
        self.addresses.binary_search_by(|held| (**held).cmp(address)).is_ok()
    }
}

impl Upstreams {
    /// Makes these the targets of the rule with these counters.
    pub(super) fn new(list: Arc<TargetList>, stats: &RuleStats) -> Upstreams {
        stats.counters.set_targets(list.upstreams.len(), |address| list.includes(address));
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

    /// None for a rule without levels, left-out targets and sticky cookie.
    pub(crate) fn steering(&self) -> Option<&RuleSteering> {
        self.list()?.steering.as_deref()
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

    /// Its own rule with all targets, which is a copy if it uses pools.
    fn rule_with_targets(&self) -> Arc<Rule>;
}

impl RouteTargets for ActiveRoute {
    fn joined(&self) -> &Rule {
        self.payload.upstreams.list().and_then(|list| list.joined.as_deref()).unwrap_or(&self.rule)
    }

    fn rule_with_targets(&self) -> Arc<Rule> {
        if self.rule.pools.is_none() {
            return self.rule.clone();
        }
        let Rule { action, pools, .. } = self.joined();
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
                let all = state
                    .counters
                    .get_or_init(|| vec![OnceLock::new(); list.upstreams.len()].into());
                Some(all.get(index)?.get_or_init(|| {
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

    /// Whether a client that a cookie or a connection binds to this target stays there.
    pub(crate) fn keeps_client(&self, index: usize, now: Moment) -> bool {
        let upstreams = &self.upstreams;
        let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
        let cells = self.cells();
        let candidate = |index: usize| upstreams[index].candidate(&cells);
        keeps_client(levels, index, upstreams.len(), candidate, &self.policy.outlier, now)
    }

    /// What the sticky cookies of a request say; nothing for a rule without such a cookie.
    pub(crate) fn visit(&self, headers: &HeaderMap, now: Moment) -> Visit {
        let Some(sticky) = self.upstreams.sticky() else { return Visit::default() };
        let values = cookies(headers, &sticky.settings.cookie);
        sticky.values.load().read(values, |index| self.keeps_client(index, now))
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
    /// The target as a candidate for load balancing.
    pub(crate) fn candidate<'a>(&'a self, cells: &'a RuleCells) -> Candidate<'a> {
        let TargetState { cell, identity, .. } = &*self.known;
        let Upstream { weight, set, .. } = *self;
        Candidate { cell: cells.of(cell), weight, set, identity: *identity, down: self.is_down() }
    }

    /// Whether its health check fails.
    pub fn is_down(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_down())
    }

    /// What the last probe of this node got, while the target fails its health check.
    pub fn check_failure(&self) -> Option<String> {
        self.check.as_ref()?.failure().map(|failure| failure.to_string())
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
