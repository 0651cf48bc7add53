//! Selects the set and the target of a request, from the state of its rule at this node.
//!
//! The `balancer` crate makes the choice. This file adds client affinity, and starts the round-trip
//! measurements that a choice needs.

use std::sync::Arc;

use tradewind_balancer::hedge::Hedging;
use tradewind_balancer::pick;
use tradewind_balancer::pick::{Candidate, Criteria, Picked, Steering};
use tradewind_balancer::sticky::Visit;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::sets::SetNumber;
use tradewind_model::rule::{Balance, Outlier};

use crate::compare::{TestQuestion, Tester};
use crate::exchange::Exchange;
use crate::forward::affected_clients;
use crate::forward::distances::measure_distance;
use crate::routes::active::{ActiveRoute, ActiveRule, Upstream, Upstreams};
use crate::routes::capacity::Occupancy;
use crate::routes::steering::RuleSteering;
use crate::transport::failure::RequestFailure;

/// Chooses the target set for a request's first attempt. The set is chosen after regions and
/// priorities, and before the target.
///
/// Returns `None` if the rule has only one set or no target is available.
pub(crate) fn choose_set(exchange: &mut Exchange) -> Option<SetNumber> {
    let route = exchange.route.as_deref()?;
    let rule = &route.payload;
    let upstreams = &rule.upstreams;
    if upstreams.first()?.set.is_none() || rule.policy.balance == Balance::First {
        return None;
    }

    let now = exchange.recorder.begun_at();
    if let Some(named) = named_by_cookie(route, exchange, now) {
        return upstreams[named].set;
    }

    let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
    let Upstreams::Many(_, state) = upstreams else { return None };
    let cells = rule.cells();
    let all = (upstreams.len(), |index: usize| upstreams.candidate(index, &cells));
    let how = (criteria(rule, exchange), levels);
    let selector = &rule.stats.selector;
    let chosen =
        state.shortlist.choose_set(how, all, selector, now, &mut *exchange.worker.rng.borrow_mut());

    exchange.chosen_set.set(chosen);
    chosen.map(|set| set.number)
}

/// Chooses the target for a request's first attempt.
pub(super) fn first_target(
    route: &Arc<ActiveRoute>,
    exchange: &Exchange,
    now: Moment,
) -> Option<usize> {
    if let Some(instance) = exchange.instance() {
        let usable = instance.find_usable(route);
        let is_ejected = |index: usize| {
            let cells = route.payload.cells();
            route.payload.upstreams[index].availability(&cells, now) == Availability::Ejected
        };
        if !instance.allows_other_target || usable.is_some_and(|index| !is_ejected(index)) {
            return usable;
        }
    }
    if let Some(authenticated) = authenticated_at(&route.payload, exchange, now) {
        return Some(authenticated);
    }

    let is_available = |index: &usize| {
        let Some(upstream) = route.payload.upstreams.get(*index) else { return false };
        upstream.is_working(&route.payload.cells())
    };
    if let Some(preferred) = exchange.preferred_target.get().filter(is_available) {
        return Some(preferred);
    }

    let chosen = match named_by_cookie(route, exchange, now) {
        Some(named) => primary_on_trial(route, exchange, named, now).unwrap_or(named),
        None => pick_target(route, exchange, &[], now)?,
    };

    let all = 0..route.payload.upstreams.len();
    let Some(avoided) = affected_clients::avoided_for_trial(&route.payload, exchange, chosen, all)
    else {
        return Some(chosen);
    };
    pick_target(route, exchange, &avoided, now).or(Some(chosen))
}

/// Chooses the replica for the first attempt of another node's request. Returns `None` if the target is
/// down.
pub(super) async fn first_replica(
    exchange: &Exchange,
    route: &ActiveRoute,
    target: usize,
    now: Moment,
) -> Option<usize> {
    let rule = &route.payload;
    let replicas = &rule.upstreams[rule.upstreams.replicas_of(target)];

    // If health checks select a role, wait for their first results until one replica has passed.
    for unchecked in
        replicas.iter().filter(|it| it.awaits_role()).filter_map(|it| it.check.as_ref())
    {
        if !replicas.iter().any(has_passed) {
            Box::pin(unchecked.first_result()).await;
        }
    }

    // Prefer the replica to which the client is bound.
    let bound = rule.bound_target(target, Visit::default(), exchange.replica_tag.get());
    let index = bound
        .filter(|index| may_get_requests(rule, *index, now))
        .or_else(|| pick_replica(route, exchange, target, &[], now))
        .or_else(|| rule.upstreams.chosen_by_sender(rule.upstreams.replicas_of(target)))?;

    // Divert the request if similar requests keep failing at this replica.
    let replicas = rule.upstreams.replicas_of(index);
    if let Some(avoided) = affected_clients::avoided_for_trial(rule, exchange, index, replicas) {
        return pick_replica(route, exchange, index, &avoided, now);
    }

    // Wait for the replica's first health check result, which the sending node cannot know to be
    // missing. If the check fails, that node can then use a healthy target.
    if let Some(check) = rule.upstreams[index].check.as_ref().filter(|it| it.is_unchecked())
        && rule.upstreams.iter().any(has_passed)
    {
        Box::pin(check.first_result()).await;
        return pick_replica(route, exchange, index, &[], exchange.worker.clock.now());
    }

    Some(index)
}

/// Whether a replica is worth a request. Unlike `Environment::is_in_service`, this includes one that
/// is ejected only for some rules, or is due for a trial.
fn may_get_requests(rule: &ActiveRule, index: usize, now: Moment) -> bool {
    let cells = rule.cells();
    let replica = rule.upstreams[index].candidate(&cells);
    match replica.availability(now) {
        Availability::Down => false,
        _ if rule.policy.outlier.max_ejected <= 0.0 => true,
        Availability::Ejected => !replica.fails_for_everybody(now),
        Availability::HalfOpen => !replica.cell.hangs(now),
        Availability::Ready | Availability::Unknown => true,
    }
}

fn has_passed(target: &Upstream) -> bool {
    target.check.as_ref().is_some_and(|check| check.has_passed())
}

/// Chooses a target by the rule's balancing policy. `tried` lists the targets that the request has
/// already tried.
pub(super) fn pick_target(
    route: &ActiveRoute,
    exchange: &Exchange,
    tried: &[usize],
    now: Moment,
) -> Option<usize> {
    let rule = &route.payload;
    let upstreams = &rule.upstreams;
    let selector = &rule.stats.selector;
    let criteria = criteria(rule, exchange);
    let rng = &mut *exchange.worker.rng.borrow_mut();
    let cells = rule.cells();
    let of_rule = upstreams.steering();

    let picked = match upstreams {
        Upstreams::None => return None,
        Upstreams::One(only, _) => {
            let only = [only.candidate(&cells)];
            pick::pick(criteria, Steering::default(), &only, selector, now, rng, tried)
        }
        Upstreams::Many(_, state) => {
            let steering = Steering {
                levels: of_rule.and_then(|it| it.levels.as_ref()),
                is_sticky: upstreams.sticky().is_some(),
                set: exchange.chosen_set.get(),
            };
            let occupancy = Occupancy::of(upstreams);
            let candidate = |index: usize| Candidate {
                has_load_bound: rule.policy.has_bounded_load,
                ..occupancy.complete(index, upstreams.candidate(index, &cells))
            };
            let candidates = (upstreams.len(), candidate);

            if let Some(group) = &state.group {
                selector.join(group);
            }
            let picked =
                state.shortlist.pick((criteria, steering), candidates, selector, now, rng, tried);

            if let Picked::Target(chosen) = picked
                && occupancy.is_overflow(chosen)
            {
                exchange.recorder.overflowed();
            }

            // Measure the round trips that balancing by latency still lacks.
            if let Balance::Latency = criteria.balance
                && let Picked::Target(chosen) = picked
                && candidates.0 >= 2
            {
                // A standby is not measured, so that it can sleep until it is needed.
                let if_needed = |index: usize| {
                    let is_idle =
                        upstreams.level(index).priority > upstreams.level(chosen).priority;
                    if is_idle {
                        Candidate { weight: 0, ..candidate(index) }
                    } else {
                        candidate(index)
                    }
                };

                for index in pick::unmeasured((candidates.0, if_needed), chosen, selector, now) {
                    measure_distance(&exchange.worker, &upstreams[index]);
                }
            }
            picked
        }
    };

    match picked {
        Picked::Target(index) => Some(index),
        Picked::NoneReady(_) => None,
    }
}

/// Chooses among the replicas of the target at `index`. Returns `None` if all are down.
pub(super) fn pick_replica(
    route: &ActiveRoute,
    exchange: &Exchange,
    index: usize,
    tried: &[usize],
    now: Moment,
) -> Option<usize> {
    let rule = &route.payload;
    let replicas = rule.upstreams.replicas_of(index);
    let cells = rule.cells();
    if replicas.len() == 1 {
        return (!rule.upstreams[index].candidate(&cells).down).then_some(index);
    }

    // List the replicas, each with weight 1. The weight at this node may be 0, but a relay also
    // serves targets that its own clients do not use.
    let candidate = |at: usize| Candidate {
        weight: 1,
        has_load_bound: rule.policy.has_bounded_load,
        ..rule.upstreams[at].candidate(&cells)
    };
    let candidates: Vec<_> = replicas.clone().map(candidate).collect();
    let tried = tried.iter().filter(|at| replicas.contains(at)).map(|at| at - replicas.start);
    let tried: Vec<_> = tried.collect();

    let mut how = criteria(rule, exchange);
    // Rounding up to 100 % lets all replicas of a target be ejected. In a rule with several
    // targets, `maxEjected` limits only whole targets.
    let unlimited = Outlier { max_ejected: how.outlier.max_ejected.ceil(), ..*how.outlier };
    if replicas.len() < rule.upstreams.len() {
        how.outlier = &unlimited;
    }

    let rng = &mut *exchange.worker.rng.borrow_mut();
    let selector = &rule.stats.selector;
    match pick::pick(how, Steering::default(), &candidates, selector, now, rng, &tried) {
        Picked::Target(at) => Some(replicas.start + at),
        Picked::NoneReady(_) => None,
    }
}

/// Chooses the target for the hedged copy of a request that is late at the target `first`.
pub(super) fn second_target(rule: &ActiveRule, exchange: &Exchange, first: usize) -> Option<usize> {
    let levels = rule.upstreams.steering().and_then(|steering| steering.levels.as_ref());
    let now = exchange.worker.clock.now();
    let rng = &mut *exchange.worker.rng.borrow_mut();
    with_candidates(rule, |candidates| {
        Hedging(&rule.stats.selector).second_target(candidates, levels, first, now, rng)
    })
}

/// Whether the target is a standby that currently receives no new requests.
#[inline]
pub(crate) fn is_idle_standby(rule: &ActiveRule, index: usize, now: Moment) -> bool {
    let levels = rule.upstreams.steering().and_then(|steering| steering.levels.as_ref());
    let Some(levels) = levels.filter(|levels| levels.is_standby(index)) else { return false };

    let policy = &rule.policy;
    let criteria = Criteria { balance: &policy.balance, outlier: &policy.outlier, key: None };
    with_candidates(rule, |candidates| {
        pick::stops_before_priority(criteria, levels, candidates, index, now)
    })
}

/// The failure of a request for which no target is available.
pub(super) fn no_target(route: &ActiveRoute, exchange: &Exchange) -> RequestFailure {
    if let Some(mismatch) = exchange.required_instance().and_then(|it| it.mismatch(route)) {
        mismatch
    } else if route.payload.upstreams.steering().is_some_and(RuleSteering::has_excluded) {
        RequestFailure::NoAllowedTarget
    } else {
        RequestFailure::NoTarget
    }
}

fn criteria<'r>(rule: &'r ActiveRule, exchange: &Exchange) -> Criteria<'r> {
    let policy = &rule.policy;
    Criteria { balance: &policy.balance, outlier: &policy.outlier, key: exchange.hash_key }
}

fn with_candidates<T>(rule: &ActiveRule, choose: impl FnOnce(&[Candidate<'_>]) -> T) -> T {
    let cells = rule.cells();
    let occupancy = Occupancy::of(&rule.upstreams);
    let candidate =
        |(index, upstream)| occupancy.complete(index, Upstream::candidate(upstream, &cells));
    choose(&rule.upstreams.iter().enumerate().map(candidate).collect::<Vec<_>>())
}

/// Returns the target that the sticky cookie names, if the client may stay there. A replica that is
/// gone or out of service is replaced by another replica of the same name.
#[inline]
fn named_by_cookie(route: &ActiveRoute, exchange: &Exchange, now: Moment) -> Option<usize> {
    let named = exchange.sticky.get().target?;
    let rule = &route.payload;
    let keeps_client = |index: &usize| rule.keeps_client(*index, now);

    let bound = rule.bound_target(named, exchange.sticky.get(), exchange.replica_tag.get());
    let sibling = || pick_replica(route, exchange, named, &[], now).filter(keeps_client);
    bound.filter(keeps_client).or_else(sibling)
}

/// Returns a recovering primary target that should get this request as a trial, although the client
/// is bound to a standby.
///
/// A primary's ejection ends only with a trial request, and without new clients it would get none.
/// The client stays at the standby until the primary has passed a background test.
#[inline]
fn primary_on_trial(
    route: &Arc<ActiveRoute>,
    exchange: &Exchange,
    named: usize,
    now: Moment,
) -> Option<usize> {
    if !is_idle_standby(&route.payload, named, now) {
        return None;
    }

    let upstreams = &route.payload.upstreams;
    let cells = route.payload.cells();
    let tester = Tester::new(exchange, route, TestQuestion::Answers);
    let primaries = tester.alternatives(named, |index| {
        upstreams.level(index).priority < upstreams.level(named).priority
            && upstreams[index].availability(&cells, now) == Availability::HalfOpen
    });
    primaries.into_iter().find(|primary| tester.has_passed_lately(*primary))
}

/// Returns the target at which the client may have an authenticated connection (NTLM, Negotiate).
/// At any other target, the client would have to authenticate again.
fn authenticated_at(rule: &ActiveRule, exchange: &Exchange, now: Moment) -> Option<usize> {
    let bound = exchange.client.known_bound_connections()?;
    rule.upstreams.iter().enumerate().position(|(index, upstream)| {
        bound.include(&upstream.known.endpoint) && rule.keeps_client(index, now)
    })
}
