//! Compares the open requests of a rule's targets with their `capacity`.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::ops::Range;

use tradewind_balancer::pick::Candidate;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use crate::routes::active::{ActiveRule, Upstreams};

/// Reads the load of a rule's targets for one choice.
pub(crate) struct Occupancy<'r> {
    upstreams: &'r Upstreams,
    capacities: &'r [Option<NonZeroU32>],
    /// The replicas of the name that was summed last, and their open requests. A choice visits
    /// them one after another.
    last_name: Cell<(usize, usize, u32)>,
}

impl<'r> Occupancy<'r> {
    #[inline]
    pub(crate) fn of(upstreams: &'r Upstreams) -> Occupancy<'r> {
        let capacities = upstreams.steering().map_or(&[][..], |steering| &steering.capacities);
        Occupancy { upstreams, capacities, last_name: Cell::default() }
    }

    /// Completes the `candidate` of the upstream at `index` with what decides about overflow.
    #[inline]
    pub(crate) fn complete<'c>(&self, index: usize, mut candidate: Candidate<'c>) -> Candidate<'c> {
        if index < self.capacities.len()
            && let Some(steering) = self.upstreams.steering()
        {
            candidate.usage = self.usage(index);
            candidate.is_in_named_group = steering.in_named_group[index];
        }
        candidate
    }

    /// The open requests of a target relative to its capacity, or 0 if it has none.
    fn usage(&self, index: usize) -> f32 {
        self.capacities[index].map_or(0.0, |it| self.open(index) as f32 / it.get() as f32)
    }

    /// The open requests of all rules at all replicas of a target.
    pub(crate) fn open(&self, index: usize) -> u32 {
        let (start, end, open) = self.last_name.get();
        if (start..end).contains(&index) {
            return open;
        }

        let Range { start, end } = self.upstreams.replicas_of(index);
        let counts = self.upstreams[start..end].iter().map(|replica| replica.known.cell.open());
        let open = counts.fold(0, u32::saturating_add);
        self.last_name.set((start, end, open));
        open
    }

    /// The capacity of these targets minus their open requests. `None` if there are no targets.
    fn free_slots(&self, targets: impl Iterator<Item = Range<usize>>) -> Option<usize> {
        let free = targets.map(|Range { start, .. }| {
            let capacity = self.capacities.get(start).copied().flatten();
            i64::from(capacity.map_or(u32::MAX, NonZeroU32::get)) - i64::from(self.open(start))
        });
        free.reduce(i64::saturating_add).map(|sum| usize::try_from(sum).unwrap_or(0))
    }

    /// Whether a request to the upstream at `index` is overflow: a target with an earlier priority
    /// or region step is up, but full.
    #[inline]
    pub(crate) fn is_overflow(&self, index: usize) -> bool {
        let upstreams = self.upstreams;
        let levels = upstreams.steering().and_then(|steering| steering.levels.as_ref());
        if !levels.is_some_and(|levels| levels.is_later(index)) {
            return false;
        }

        (0..self.capacities.len()).any(|other| {
            upstreams.level(other) < upstreams.level(index)
                && upstreams[other].weight > 0
                && !upstreams[other].is_down()
                && self.usage(other) >= 1.0
        })
    }
}

/// How many more requests the rule's targets can take together. There is no limit if one of them has
/// no capacity.
///
/// Only the targets that are in service count. If there is none, all count, because the balancer may
/// then use any of them.
pub(crate) fn free_slots(rule: &ActiveRule, now: Moment) -> usize {
    let ActiveRule { upstreams, .. } = rule;
    let (occupancy, cells) = (Occupancy::of(upstreams), rule.cells());
    let is_in_service = |index: usize| {
        let availability = upstreams[index].availability(&cells, now);
        matches!(availability, Availability::Ready | Availability::Unknown)
    };

    let used = || upstreams.by_name().filter(|replicas| upstreams[replicas.start].weight > 0);
    let in_service = used().filter(|replicas| replicas.clone().any(is_in_service));
    occupancy.free_slots(in_service).or_else(|| occupancy.free_slots(used())).unwrap_or(usize::MAX)
}
