//! Compact storage for the attempts and latencies of one second.

use smallvec::SmallVec;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::traffic::Attempts;

/// A map from keys to traffic, stored as a sorted vector.
#[derive(Clone, Debug)]
pub(super) struct Flows<K>(Vec<(K, FlowCounts)>);

#[derive(Clone, Debug, Default)]
pub(super) struct FlowCounts {
    pub(super) attempts: Attempts,
    /// The buckets of `Latencies` that are not empty, with their counts.
    buckets: SmallVec<(u8, u32), 2>,
}

impl<K> Default for Flows<K> {
    fn default() -> Flows<K> {
        Flows(Vec::new())
    }
}

impl<K: Copy + Ord> Flows<K> {
    pub(super) fn add(&mut self, key: K, attempts: Attempts, latencies: &Latencies) {
        let index = self.0.binary_search_by_key(&key, |(key, _)| *key).unwrap_or_else(|index| {
            self.0.reserve_exact(1);
            self.0.insert(index, (key, FlowCounts::default()));
            index
        });

        let flow = &mut self.0[index].1;
        flow.attempts.add(attempts);
        for (bucket, count) in (0..).zip(&latencies.0).filter(|(_, count)| **count > 0) {
            let count = u32::try_from(*count).unwrap_or(u32::MAX);
            match flow.buckets.iter_mut().find(|(known, _)| *known == bucket) {
                Some((_, sum)) => *sum = sum.saturating_add(count),
                None => flow.buckets.push((bucket, count)),
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, FlowCounts)> {
        self.0.iter()
    }
}

impl FlowCounts {
    pub(super) fn add_latencies_to(&self, sum: &mut Latencies) {
        for (bucket, count) in &self.buckets {
            sum.add(usize::from(*bucket), u64::from(*count));
        }
    }

    pub(super) fn add_to(&self, (attempts, latencies): &mut (Attempts, Latencies)) {
        attempts.add(self.attempts);
        self.add_latencies_to(latencies);
    }
}
