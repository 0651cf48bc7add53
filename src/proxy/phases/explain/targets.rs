//! The targets of a rule as a node sees them now: their state, their cost and their share.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tradewind_balancer::explain::{BalanceExplanation, Explained, explain};
use tradewind_balancer::levels::{LeftOut, Level};
use tradewind_balancer::penalty_reason::PenaltyReason;
use tradewind_balancer::pick::{Candidate, Criteria};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::{AddressLatency, Availability};
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::sets::SetName;
use tradewind_model::rule::{Balance, TargetAddress};

use crate::routes::active::{ActiveRoute, ActiveRule, Upstream};
use crate::routes::capacity::Occupancy;
use crate::routes::route_targets::RouteTargets;

/// One target in an explanation.
pub struct ExplainedTarget {
    pub address: Arc<TargetAddress>,
    pub weight: u32,
    /// The name of the target's set, if the rule has several sets.
    pub set: Option<String>,
    pub region: String,
    /// The target's pool and the rule that added it, if it comes from a pool.
    pub added_by: Option<(PoolName, RuleId)>,
    /// The target's priority and regional step, or why `balance.regions` leaves it out. `None` if
    /// the rule treats all of its targets alike.
    pub level: Option<Result<Level, LeftOut>>,
    pub now: Explained,
    /// Why traffic goes to a more distant target instead of this one.
    pub handicap: Option<PenaltyReason>,
    /// Why the target receives fewer requests than equally near ones.
    pub reduced_by: Option<PenaltyReason>,
    /// The open requests at the target and its capacity, if it has one.
    pub occupancy: Option<(u32, NonZeroU32)>,
    /// Why the last probe failed, while the target fails its health check.
    pub check_failure: Option<String>,
    /// The latest error of any of the target's replicas, and how long ago it occurred.
    pub last_error: Option<(TargetError, Duration)>,
    /// How long relays have recently waited for the target. `None` if it is reached directly.
    pub behind_relay_ms: Option<f64>,
    /// Whether reachable relays have recently refused to forward a request to the target.
    pub is_refused_by_relays: bool,
    /// The addresses of the relays at which the target's health check fails.
    pub failing_at_relays: Vec<String>,
    /// The replicas of the target's DNS name, if there are several.
    pub addresses: Vec<AddressLatency>,
}

/// Explains the targets of a rule, in the rule's order. A DNS name shows the state of its busiest
/// replica, with the share and the open requests of all its replicas.
pub(super) fn targets(route: &ActiveRoute, now: Moment) -> Vec<ExplainedTarget> {
    let running = &route.payload;
    let cells = running.cells();
    let candidates: Vec<Candidate<'_>> =
        running.upstreams.iter().map(|upstream| upstream.candidate(&cells)).collect();
    let policy = &running.policy;
    let steering =
        running.upstreams.steering().filter(|it| it.levels.is_some() || it.has_excluded());
    let level = |index: usize| steering.map(|steering| steering.placed[index]);

    // Work out why each target gets less traffic than those that it competes with.
    let explained = explanation(running, now).targets;
    let is_rival = |own: usize, other: usize| {
        let is_same_level = level(own) == level(other);
        let own = &candidates[own];
        let other = &candidates[other];
        policy.balance == Balance::Latency
            && is_same_level
            && own.weight > 0
            && own.set == other.set
    };

    let penalty_reasons = PenaltyReason::of_rule(&explained, is_rival);
    let reductions = PenaltyReason::beside_siblings(&explained, &candidates, is_rival, now);
    let has_sets = |upstream: &Upstream| {
        upstream.set.is_some() && upstream.weight > 0 && policy.balance != Balance::First
    };

    // Merge the replicas of each DNS name into one target.
    let occupancy = Occupancy::of(&running.upstreams);
    let of_name = |replicas: Range<usize>| {
        let is_in_service = |at: usize| {
            matches!(explained[at].availability, Availability::Ready | Availability::Unknown)
        };
        let index = replicas.clone().max_by(|a, b| {
            let by_share = explained[*a].share.total_cmp(&explained[*b].share);
            by_share.then(is_in_service(*a).cmp(&is_in_service(*b)))
        })?;

        let upstream = &running.upstreams[index];
        let target = route.target(index);
        let of_replicas = &explained[replicas.clone()];
        let learned = &upstream.known.endpoint.learned;
        let errors = running.upstreams[replicas.clone()].iter();
        let last_error = errors.filter_map(|it| it.known.last_error.latest()).max();

        Some(ExplainedTarget {
            address: upstream.known.endpoint.address.clone(),
            weight: upstream.weight,
            set: has_sets(upstream).then(|| SetName::of_target(target).to_string()),
            region: target.region.clone(),
            added_by: route.added_by(index).cloned(),
            level: level(index),
            now: Explained {
                share: of_replicas.iter().map(|replica| replica.share).sum(),
                in_flight: of_replicas.iter().map(|replica| replica.in_flight).sum(),
                ..explained[index]
            },
            handicap: penalty_reasons[index],
            reduced_by: reductions[index],
            occupancy: target.capacity.map(|capacity| (occupancy.open(index), capacity)),
            check_failure: upstream.check_failure(),
            last_error: last_error.map(|(at, error)| (error, now.since(at))),
            behind_relay_ms: learned.behind_relay.milliseconds(),
            is_refused_by_relays: learned.paths.is_refused(now),
            failing_at_relays: failing_at_relays(upstream, now),
            addresses: running.replica_rows(replicas, now),
        })
    };

    running.upstreams.by_name().filter_map(of_name).collect()
}

/// Explains the current state of a rule's load balancing.
pub(super) fn explanation(rule: &ActiveRule, now: Moment) -> BalanceExplanation {
    let cells = rule.cells();
    let policy = &rule.policy;
    let candidates: Vec<_> = rule.upstreams.iter().map(|it| it.candidate(&cells)).collect();
    let how = Criteria { balance: &policy.balance, outlier: &policy.outlier, key: None };
    let levels = rule.upstreams.steering().and_then(|steering| steering.levels.as_ref());
    explain(how, levels, &candidates, &rule.stats.selector, now)
}

/// Whether load balancing would choose any of these targets.
pub(super) fn is_any_available(targets: &[ExplainedTarget]) -> bool {
    targets.iter().any(|target| target.now.share > 0.0)
}

fn failing_at_relays(upstream: &Upstream, now: Moment) -> Vec<String> {
    let Some(check) = &upstream.check else { return Vec::new() };
    check.failing_relays(now).iter().map(ToString::to_string).collect()
}
