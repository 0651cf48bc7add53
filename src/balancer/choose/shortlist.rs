//! Chooses among many targets without looking at all of them.
//!
//! An occasional choice examines all targets, and lists the eligible targets by set and locality.
//! The choices in between pass only a few targets of each locality to the policy. If one of these
//! is no longer in service, the list is rebuilt. If all that were sampled from a locality are at
//! their capacity, the choice examines all targets before it overflows.
//!
//! Retries, hashes with a key and the policy `first` always examine all targets.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use rand::{Rng, RngExt};
use smallvec::SmallVec;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;
use tradewind_model::rule::sets::SetNumber;

use super::candidate::{Candidate, Criteria};
use super::eligible::{Eligible, FEW_TARGETS, Targets};
use super::fitness::Fitness;
use super::levels::Levels;
use super::narrow::BalanceChoice;
use super::pick::{ChosenSet, Picked, Steering, choose_set, pick};
use super::sets::GOLDEN_RATIO;
use crate::estimate::locality::LocalityKey;
use crate::state::selector::Selector;

/// A cached list of one rule's eligible targets. It holds indexes, so it is valid for only one list
/// of targets.
#[derive(Debug, Default)]
pub struct Shortlist(ArcSwapOption<ShortlistedTargets>);

#[derive(Debug, Default)]
struct ShortlistedTargets {
    until: Moment,
    targets: Vec<Entry>,
    /// Each locality, with its range in `targets`.
    localities: Vec<(LocalityKey, Range<usize>)>,
    /// The sets in which the node's zone is preferred.
    zone_preferred_in: Vec<Option<SetNumber>>,
}

#[derive(Debug)]
struct Entry {
    index: u32,
    /// The cumulative share of the requests, by weight, up to and including this target.
    share: f32,
    /// The cumulative number of host names in the locality, up to and including this target. A
    /// replica adds a fraction of a name.
    names: f32,
}

impl Shortlist {
    /// Like [`pick`], for `count` targets. `candidate` builds the candidate at an index on demand.
    pub fn pick<'c>(
        &self,
        (criteria, steering): (Criteria<'_>, Steering<'_>),
        (count, candidate): (usize, impl Fn(usize) -> Candidate<'c>),
        selector: &Selector,
        now: Moment,
        rng: &mut impl Rng,
        tried: &[usize],
    ) -> Picked {
        let has_key = criteria.hash_key().is_some();
        let needs_all = has_key || *criteria.balance == Balance::First || !tried.is_empty();
        let mut is_stale = count > FEW_TARGETS && !needs_all;

        // While the cached list is valid, choose among a small sample of it.
        if is_stale && let Some(listed) = self.0.load().as_deref().filter(|it| now < it.until) {
            let drawn = listed.draw(criteria, steering.set, selector, rng);
            let sample: SmallVec<_, FEW_TARGETS> =
                drawn.iter().map(|index| candidate(*index)).collect();

            // The list is stale if a sampled target is no longer in service.
            let choice = BalanceChoice::new(criteria, None, &sample, &[], now).ok();
            let choice =
                choice.filter(|choice| choice.fitness.iter().all(|it| *it <= Fitness::DueForTrial));
            is_stale = choice.is_none() && !drawn.is_empty();

            // Only a full scan can find a substitute for a hanging target whose turn it is, or for
            // a locality whose sampled targets are all full.
            let choice = choice.filter(|it| {
                it.fitness[..] != [Fitness::Hanging] && !has_full_locality(it, selector)
            });
            let eligible = choice.map(|choice| Eligible {
                prefers_zone: Some(listed.zone_preferred_in.contains(&sample[0].set)),
                ..choice.narrow(None, steering.is_sticky)
            });
            if let Some(at) = eligible.and_then(|it| it.by_policy(criteria, None, selector, rng)) {
                return Picked::Target(drawn[at]);
            }
        }

        // Otherwise examine all targets, and rebuild the list if it is stale.
        let all: SmallVec<_, FEW_TARGETS> = (0..count).map(candidate).collect();
        if is_stale {
            // List the full targets too, because they soon have room again.
            let idle = Vec::from_iter(all.iter().map(|it| Candidate { usage: 0.0, ..*it }));
            if let Ok(choice) = BalanceChoice::new(criteria, steering.levels, &idle, &[], now) {
                self.0.store(Some(Arc::new(ShortlistedTargets::of(&choice, selector, now))));
            }
        }

        pick(criteria, steering, &all, selector, now, rng, tried)
    }

    /// Like [`choose_set`], for `count` targets. `candidate` builds the candidate at an index on
    /// demand.
    pub fn choose_set<'c>(
        &self,
        (criteria, levels): (Criteria<'_>, Option<&Levels>),
        (count, candidate): (usize, impl Fn(usize) -> Candidate<'c>),
        selector: &Selector,
        now: Moment,
        rng: &mut impl Rng,
    ) -> Option<ChosenSet> {
        let is_usable = |it: &&ShortlistedTargets| {
            now < it.until && !it.targets.is_empty() && criteria.key.is_none()
        };
        if let Some(listed) = self.0.load().as_deref().filter(is_usable) {
            let turn = selector.turn();
            return Some(ChosenSet { number: listed.at_turn(turn)?.1?, turn });
        }

        let all: SmallVec<_, FEW_TARGETS> = (0..count).map(candidate).collect();
        choose_set(criteria, levels, &all, selector, now, rng)
    }
}

impl ShortlistedTargets {
    fn of(choice: &BalanceChoice<'_>, selector: &Selector, now: Moment) -> ShortlistedTargets {
        // Let the list expire soon while any target is out of service or a last resort.
        let is_calm = choice.fitness.iter().all(|fitness| *fitness <= Fitness::Hanging)
            && !choice.candidates.iter().any(|candidate| candidate.last_resort.is_some());
        let until = now + if is_calm { LIST_TTL } else { CHANGING_LIST_TTL };

        let mut listed = ShortlistedTargets { until, ..ShortlistedTargets::default() };
        let mut share_sum = 0.0;
        for (set, share) in choice.shares() {
            let eligible = choice.narrow(set, false);
            if eligible.usable().any(|index| choice.fitness[index] > Fitness::DueForTrial) {
                // Return an empty list, which makes each choice examine all targets. Some ejections
                // are being ignored, and a sample cannot show which.
                return ShortlistedTargets { until, ..ShortlistedTargets::default() };
            }

            if selector.has_zones() && eligible.is_own_zone_large_enough(selector) {
                listed.zone_preferred_in.push(set);
            }

            // Sort the set's targets, so that those of one locality are adjacent.
            let location = |index: usize| match choice.criteria.balance {
                Balance::Latency => selector.locate(choice.candidates[index].cell, set),
                _ => LocalityKey { set, ..LocalityKey::default() },
            };
            let mut located: Vec<_> = eligible.usable().map(|at| (location(at), at)).collect();
            located.sort_by_key(|(location, _)| {
                (location.region, location.is_own_zone, location.net.to_bits())
            });

            // Append each target with its cumulative share, and extend the range of its locality.
            let total: f64 = eligible.usable().map(|index| eligible.weight(index)).sum();
            for (location, index) in located {
                let at = listed.targets.len();
                let mut names = eligible.part_of_name(index) as f32;
                match listed.localities.last_mut() {
                    Some((locality, range)) if locality.includes(&location) => {
                        range.end += 1;
                        names += listed.targets[at - 1].names;
                    }
                    _ => listed.localities.push((location, at..at + 1)),
                }

                share_sum += share * eligible.weight(index) / total;
                listed.targets.push(Entry { index: index as u32, share: share_sum as f32, names });
            }
        }

        listed
    }

    /// Maps a round-robin turn to a position in `targets`, and to the set of that target.
    fn at_turn(&self, turn: u64) -> Option<(usize, Option<SetNumber>)> {
        let position = turn.wrapping_mul(GOLDEN_RATIO) as f32 / u64::MAX as f32;
        let at = self.targets.partition_point(|entry| entry.share < position);
        let (locality, _) = self.localities.iter().find(|(_, range)| range.contains(&at))?;
        Some((at, locality.set))
    }

    /// Samples a few targets from each locality of the request's set. For round robin, returns only
    /// the target whose turn it is.
    fn draw(
        &self,
        criteria: Criteria<'_>,
        chosen: Option<ChosenSet>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Targets {
        // Find the request's set.
        let turn = chosen.map_or_else(|| selector.turn(), |set| set.turn);
        let Some((at, set)) = self.at_turn(turn) else { return Targets::new() };
        let set = chosen.map_or(set, |chosen| Some(chosen.number));

        // Divide the sample equally among the localities of that set.
        let mut drawn = Targets::new();
        let localities = self.localities.iter().filter(|(locality, _)| locality.set == set);
        let sampled = (SAMPLE_SIZE / localities.clone().count().max(1)).max(2);
        for (_, range) in localities {
            if *criteria.balance == Balance::RoundRobin && range.contains(&at) {
                return Targets::from([self.targets[at].index as usize]);
            }

            let members = &self.targets[range.clone()];
            // Sample at even gaps from a random start. Gaps are measured in host names, so that
            // each name is equally likely, however many replicas it has.
            let count = members.len().min(sampled);
            let gap = members[members.len() - 1].names / count as f32;
            let first = rng.random_range(0.0..gap);
            for position in (0..count).map(|step| first + step as f32 * gap) {
                let at = members.partition_point(|entry| entry.names <= position);
                drawn.push(members[at.min(members.len() - 1)].index as usize);
            }
        }

        drawn.sort_unstable();
        drawn.dedup();
        drawn
    }
}

/// Whether the sampled targets of one locality lack room, and one is at its capacity.
fn has_full_locality(choice: &BalanceChoice<'_>, selector: &Selector) -> bool {
    let sample = choice.candidates;
    let is_own_zone = |it: &Candidate<'_>| selector.locate(it.cell, None).is_own_zone;
    let has_room_beside = |full: &Candidate<'_>| {
        let mut with_room =
            (0..sample.len()).filter(|at| choice.has_room(*at)).map(|at| &sample[at]);
        with_room
            .any(|it| it.cell.shares_locality(full.cell) && is_own_zone(it) == is_own_zone(full))
    };
    sample.iter().any(|it| it.is_at_capacity() && !has_room_beside(it))
}

/// How many targets are sampled in total. At least two are sampled from each locality.
const SAMPLE_SIZE: usize = 8;
/// How long a list is used before it is rebuilt.
const LIST_TTL: Duration = Duration::from_secs(5);
/// How long a list is used while a target is out of service and may return.
const CHANGING_LIST_TTL: Duration = Duration::from_millis(100);
