//! The targets of a rule as a node sees them now: their state, their cost and their share.

use std::sync::Arc;

use crate::model::ids::RuleId;
use crate::model::latency::AddressLatency;
use crate::model::moment::Moment;
use crate::model::pool::PoolName;
use crate::model::rule::{Balance, TargetAddress};
use crate::proxy::routes::active::{ActiveRoute, Upstream};
use crate::routing::explain::{self, Explained};
use crate::routing::handicap::Handicap;
use crate::routing::levels::{LeftOut, Level};
use crate::routing::pick::{Candidate, Criteria};
use crate::routing::sets::SetName;

/// One target in an explanation.
pub(crate) struct ExplainedTarget {
    pub(crate) address: Arc<TargetAddress>,
    pub(crate) weight: u32,
    /// The name of its set, where the rule has several.
    pub(crate) set: Option<String>,
    pub(crate) region: String,
    /// Its pool and the rule that added it, if it is from a pool.
    pub(crate) added_by: Option<(PoolName, RuleId)>,
    /// Its level, or why it is left out; none where the rule treats all of its targets alike.
    pub(crate) level: Option<Result<Level, LeftOut>>,
    pub(crate) now: Explained,
    /// Why its traffic goes to a farther target.
    pub(crate) handicap: Option<Handicap>,
    /// For how long relays waited for it lately, in milliseconds; none where it is reached directly.
    pub(crate) behind_relay_ms: Option<f64>,
    /// Whether reachable relays did not forward a recent request for it.
    pub(crate) is_refused_by_relays: bool,
    /// The addresses of the relays at which its health check fails.
    pub(crate) failing_at_relays: Vec<String>,
    /// Those that the target's name has, where they differ.
    pub(crate) addresses: Vec<AddressLatency>,
}

/// The targets of a rule, in the rule's order.
pub(super) fn targets(route: &ActiveRoute, now: Moment) -> Vec<ExplainedTarget> {
    let running = &route.payload;
    let candidates: Vec<Candidate<'_>> =
        running.upstreams.iter().map(Upstream::candidate).collect();
    let policy = &running.policy;
    let how = Criteria { balance: &policy.balance, outlier: &policy.outlier, key: None };
    let steering =
        running.upstreams.steering().filter(|it| it.levels.is_some() || it.has_left_out());
    let levels = steering.and_then(|steering| steering.levels.as_ref());
    let level = |index: usize| steering.map(|steering| steering.placed[index]);
    let explained = explain::explain_levels(how, levels, &candidates, &running.stats.selector, now);
    let is_rival = |own: usize, other: usize| {
        let is_same_level = level(own) == level(other);
        let (own, other) = (&candidates[own], &candidates[other]);
        policy.balance == Balance::Latency
            && is_same_level
            && own.weight > 0
            && own.set == other.set
    };
    let handicaps = Handicap::of_rule(&explained, is_rival);
    let has_sets = |upstream: &Upstream| {
        upstream.set.is_some() && upstream.weight > 0 && policy.balance != Balance::First
    };
    running
        .upstreams
        .iter()
        .zip(route.rule.targets())
        .zip(explained.into_iter().zip(handicaps))
        .enumerate()
        .map(|(index, ((upstream, target), (explained, handicap)))| ExplainedTarget {
            address: upstream.known.endpoint.address.clone(),
            weight: upstream.weight,
            set: has_sets(upstream).then(|| SetName::of(target).to_string()),
            region: target.region.clone(),
            added_by: route.rule.added_by(index).cloned(),
            level: level(index),
            now: explained,
            handicap,
            behind_relay_ms: upstream.known.endpoint.learned.behind_relay.milliseconds(),
            is_refused_by_relays: upstream.known.endpoint.learned.relay_outcome.is_refused(now),
            failing_at_relays: failing_at_relays(upstream, now),
            addresses: upstream.known.endpoint.learned.addresses.differences(now),
        })
        .collect()
}

/// Whether load balancing would choose any of these targets.
pub(super) fn is_any_available(targets: &[ExplainedTarget]) -> bool {
    targets.iter().any(|target| target.now.share > 0.0)
}

fn failing_at_relays(upstream: &Upstream, now: Moment) -> Vec<String> {
    let Some(check) = &upstream.check else { return Vec::new() };
    check.relay_verdicts().failing(now).map(|relay| relay.authority()).collect()
}
