//! Compares the open requests of a rule's targets with their `capacity`.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::ops::Range;

use tradewind_balancer::pick::Candidate;

use crate::routes::active::Upstreams;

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
