//! An active rule, as its requests read it.
//!
//! With very many rules none of them is in the processor's cache, so a request reads few cache
//! lines: one or two for the route with its `ActiveRule`, two for `RuleStats`, and those that rules
//! share (`RulePolicy`, `TargetState`). It reads the rule itself only for settings that most rules
//! do not have.

use std::mem::offset_of;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};

use http::HeaderMap;
use tradewind_model::ids::Version;
use tradewind_model::moment::Moment;
use tradewind_model::traffic::Figures;
use tradewind_platform::telemetry::prefetch::prefetch;
use tradewind_platform::telemetry::request_metrics::{Counted, CountedAt, RuleCounters};
use tradewind_routing::budget::Budget;
use tradewind_routing::cell::TargetCell;
use tradewind_routing::levels::keeps_client;
use tradewind_routing::pick::Candidate;
use tradewind_routing::selector::Selector;
use tradewind_routing::sets::SetNumber;
use tradewind_routing::sticky::Visit;
use tradewind_routing::table::Route;
use tradewind_rules::filters::cookies;

use crate::routes::checks::Check;
use crate::routes::policy::RulePolicy;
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
    One(Upstream),
    /// Any number of targets, with the levels and the sticky cookie if the rule has such.
    Many(Box<[Upstream]>, Option<Arc<RuleSteering>>),
}

/// One target of one rule.
#[derive(Clone)]
pub struct Upstream {
    pub known: Arc<TargetState>,
    pub counted_at: CountedAt,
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
            Upstreams::One(upstream) => std::slice::from_ref(upstream),
            Upstreams::Many(upstreams, _) => upstreams,
        }
    }
}

impl Upstreams {
    pub(crate) fn new(upstreams: Vec<Upstream>, steering: Option<RuleSteering>) -> Upstreams {
        if steering.is_some() {
            return Upstreams::Many(upstreams.into(), steering.map(Arc::new));
        }
        match <[Upstream; 1]>::try_from(upstreams) {
            Ok([only]) => Upstreams::One(only),
            Err(upstreams) => Upstreams::Many(upstreams.into(), None),
        }
    }

    /// None for a rule without levels, left-out targets and sticky cookie.
    pub(crate) fn steering(&self) -> Option<&RuleSteering> {
        match self {
            Upstreams::One(_) => None,
            Upstreams::Many(_, steering) => steering.as_deref(),
        }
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
    fn figures(&self) -> Figures;

    /// The latencies and responses of the `wanted` targets, and of those that have left its pools.
    fn figures_of_targets(&self, wanted: impl Fn(&Upstream) -> bool) -> Figures;
}

impl RouteTraffic for ActiveRoute {
    fn forwards(&self) -> bool {
        !self.payload.upstreams.is_empty() || self.rule.pools.is_some()
    }

    fn figures(&self) -> Figures {
        let counters = &self.payload.stats.counters;
        let mut figures =
            Figures { requests: counters.answered(), ..self.figures_of_targets(|_| true) };
        if !self.forwards() {
            // The rule itself responds so.
            figures.requests.failed = 0;
        }
        if let Some(cache) = counters.used_cache() {
            figures.requests = cache.at_targets(figures.requests);
        }
        figures
    }

    fn figures_of_targets(&self, wanted: impl Fn(&Upstream) -> bool) -> Figures {
        let counters = &self.payload.stats.counters;
        let departed = self.rule.pools.as_ref().and_then(|pools| pools.departed.as_deref());
        let mut figures = departed.copied().unwrap_or_default();
        for upstream in self.payload.upstreams.iter().filter(|upstream| wanted(upstream)) {
            figures.latencies += &counters.readings(&upstream.counted_at).1;
            figures.responses += &counters.responses(&upstream.counted_at);
        }
        figures
    }
}

impl ActiveRule {
    /// Whether a client that a cookie or a connection binds to this target stays there.
    pub(crate) fn keeps_client(&self, index: usize, now: Moment) -> bool {
        let upstreams = &self.upstreams;
        let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
        let candidate = |index: usize| upstreams[index].candidate();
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
    pub(crate) fn candidate(&self) -> Candidate<'_> {
        let TargetState { cell, identity, .. } = &*self.known;
        let Upstream { weight, set, .. } = *self;
        Candidate { cell, weight, set, identity: *identity, down: self.is_down() }
    }

    /// Whether its health check fails.
    pub fn is_down(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_down())
    }
}

impl std::fmt::Debug for ActiveRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ActiveRule({:?}, {} targets)", self.version, self.upstreams.len())
    }
}

const ARC_COUNTS: usize = 2 * size_of::<usize>();
const CACHE_LINE: usize = 64;

// A route and the counts of its `Arc` fill two cache lines.
const _: () = assert!(ARC_COUNTS + size_of::<ActiveRoute>() <= 2 * CACHE_LINE);
// In `RuleStats` the counters end and the selector begins in one cache line; the budget begins in
// the next one.
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, selector)) % CACHE_LINE == 32);
const _: () = assert!((ARC_COUNTS + offset_of!(RuleStats, budget)) % CACHE_LINE == 16);
