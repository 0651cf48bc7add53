//! Finds the targets of a locality that are clearly slower than the others.

use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;

use super::eligible::{Eligible, FEW_TARGETS};
use crate::estimate::locality::Locality;
use crate::estimate::slowness::{Slowness, TOLERATED_SLOWNESS};

/// For each candidate, how many times as long it takes as the reference target of its locality. The
/// list is empty while no target is slow.
#[derive(Default)]
pub(crate) struct SlowFactors(Vec<f64>);

impl SlowFactors {
    pub(crate) fn of(&self, index: usize) -> f64 {
        self.0.get(index).copied().unwrap_or(1.0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares the `targets` of one locality. A new target keeps the factor 1, because it needs
    /// requests to warm up.
    pub(super) fn compare(
        &mut self,
        eligible: &Eligible<'_>,
        targets: &[usize],
        locality: &Locality,
    ) {
        eligible.import_slowness(targets);
        let reference = eligible.reference(targets);

        for &index in targets {
            let address = &eligible.candidates[index].cell.address;
            if address.slowness.compare(reference) && !address.is_warming_up(locality, eligible.now)
            {
                self.0.resize(eligible.candidates.len(), 1.0);
                self.0[index] = address.slowness.factor();
            }
        }
    }
}

impl<'a> Eligible<'a> {
    fn slowness(&self, index: usize) -> &'a Slowness {
        &self.candidates[index].cell.address.slowness
    }

    /// Initialises the slowness of the targets that only peers have measured. Their means cover all
    /// rules, so they are compared with each other rather than with this rule's median.
    fn import_slowness(&self, targets: &[usize]) {
        let cells = targets.iter().map(|index| self.candidates[*index].cell);
        let mut imported = cells.clone().filter(|it| it.address.imported.load(Relaxed)).peekable();
        if imported.peek().is_none() {
            return;
        }

        let sampled = cells.filter(|cell| cell.is_sampled(self.now));
        let least_ms = sampled.map(|cell| cell.mean_service_ms()).fold(f64::INFINITY, f64::min);
        for cell in imported {
            let sample = Slowness::sample(cell.mean_service_ms(), least_ms);
            cell.address.slowness.import(sample.max(0.0));
        }
    }

    /// Returns the target with which all are compared, or `None` if they are about equally fast.
    ///
    /// The reference and the faster targets together have `PREFERRED_CAPACITY`, if capacity is
    /// proportional to speed.
    fn reference(&self, targets: &[usize]) -> Option<&'a Slowness> {
        let means = targets.iter().map(|index| self.slowness(*index).mean());
        let (least, most) = means.fold((f64::MAX, f64::MIN), |(a, b), it| (a.min(it), b.max(it)));
        if most - least <= TOLERATED_SLOWNESS {
            return None;
        }

        let mut by_speed: SmallVec<(f64, usize), FEW_TARGETS> =
            targets.iter().map(|index| ((-self.slowness(*index).mean()).exp(), *index)).collect();
        by_speed.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));

        let capacity = |(speed, index): &(f64, usize)| speed * self.weight(*index);
        let mut missing = by_speed.iter().map(capacity).sum::<f64>() * PREFERRED_CAPACITY;
        let (_, index) = by_speed.iter().find(|target| {
            missing -= capacity(target);
            missing <= 0.0
        })?;
        Some(self.slowness(*index))
    }
}

/// The least share of a locality's capacity that is preferred to the rest. Nodes do not see each
/// other's load, so they would overwhelm a single target that is only a little faster than many
/// others.
const PREFERRED_CAPACITY: f64 = 0.4;
