//! Treats a host name as one target in a choice, however many replicas it has.
//!
//! The best replica represents the name while priorities, sets, steps and ejection limits are
//! applied. The policy then chooses among all usable replicas of the remaining names.

use std::ops::Range;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use super::candidate::Candidate;
use super::eligible::Targets;
use super::fitness::Fitness;

/// Returns the index range of the candidate at `index` and all other replicas of its host name.
pub(super) fn replicas_of(candidates: &[Candidate<'_>], index: usize) -> Range<usize> {
    let is_sibling = |other: &&Candidate<'_>| other.is_sibling_of(&candidates[index]);
    let before = candidates[..index].iter().rev().take_while(is_sibling).count();
    let after = candidates[index + 1..].iter().take_while(is_sibling).count();
    index - before..index + 1 + after
}

/// Whether the choice is only among the replicas of one name, as at a relay.
pub(super) fn is_one_name(candidates: &[Candidate<'_>]) -> bool {
    matches!(candidates, [first, .., last] if first.is_sibling_of(last))
}

/// Returns one candidate for each target: the target itself, or the best replica of a host name.
pub(super) fn representatives(
    candidates: &[Candidate<'_>],
    fitness: &mut [Fitness],
    now: Moment,
) -> Targets {
    let mut found = Targets::new();
    let mut start = 0;

    for replicas in candidates.chunk_by(Candidate::is_sibling_of) {
        let fitness = &mut fitness[start..start + replicas.len()];
        if replicas.len() == 1 {
            found.push(start);
        } else {
            mark_tried(replicas, fitness, now);
            found.push(start + best_replica(replicas, fitness));
        }
        start += replicas.len();
    }

    found
}

/// If a replica was already tried, marks the other replicas of its host name, so that a retry
/// prefers another name. They stay unmarked if the tried replica is itself known to be faulty.
fn mark_tried(replicas: &[Candidate<'_>], fitness: &mut [Fitness], now: Moment) {
    let is_unexplained = |(replica, fitness): (&Candidate<'_>, &Fitness)| {
        *fitness == Fitness::Tried
            && matches!(replica.cell.availability(now), Availability::Ready | Availability::Unknown)
    };

    if replicas.iter().zip(fitness.iter()).any(is_unexplained) {
        for fitness in fitness {
            *fitness = Fitness::SiblingTried.max(*fitness);
        }
    }
}

/// Returns the index of the replica that represents a host name.
///
/// A name without a replica in service has one trial at a time, which its replicas take in turn.
fn best_replica(replicas: &[Candidate<'_>], fitness: &[Fitness]) -> usize {
    let asked = |at: usize| replicas[at].cell.address.health.asked.load();
    let rank = |at: &usize| {
        (
            fitness[*at].max(Fitness::DueForTrial),
            replicas[*at].last_resort,
            fitness[*at],
            asked(*at),
        )
    };

    let best = (0..replicas.len()).min_by_key(rank).unwrap_or(0);
    if fitness[best] != Fitness::DueForTrial {
        return best;
    }

    let failed = replicas[best].name.map_or(Moment::START, |name| name.last_error());
    let has_trial = |at: &usize| fitness[*at] == Fitness::OnTrial && asked(*at) > failed;
    (0..replicas.len()).find(has_trial).unwrap_or(best)
}
