//! Chooses the targets whose replicas a traffic summary lists. A replica is one address of a
//! target's DNS name.
//!
//! Names with changed or faulty replicas come first. The other names take turns.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use tradewind_model::reports::fault_locations::{ReplicaFault, ReplicaSet};
use tradewind_model::rule::TargetAddress;

/// The most replica addresses in one summary.
const MAX_ADDRESSES: usize = 160;
/// The pause after sending a name whose replicas are unchanged, in summaries per address. After a
/// name with 4 addresses, the next unchanged name waits for 12 summaries.
///
/// Unchanged names are repeated only for an orchestrator that has just started. The pause limits
/// their cost to about eight bytes per summary.
const PAUSE_PER_ADDRESS: usize = 3;

/// The addresses of one DNS name, each with its fault if it has one.
pub(super) type Replicas = BTreeMap<IpAddr, Option<ReplicaFault>>;

#[derive(Default)]
pub(super) struct ReplicaSummarizer {
    /// The replicas last reported for each name, with the number of that summary.
    sent: BTreeMap<Arc<TargetAddress>, (Replicas, usize)>,
    number: usize,
    next_turn: usize,
}

impl ReplicaSummarizer {
    /// Returns the replica sets for the next summary. `current` holds all targets with several
    /// addresses.
    pub(super) fn summarize(
        &mut self,
        mut current: BTreeMap<Arc<TargetAddress>, Replicas>,
    ) -> Vec<ReplicaSet> {
        self.number += 1;

        // List a name that has lost all its replicas one last time, to report that they are gone.
        self.sent.retain(|_, (replicas, _)| !replicas.is_empty());
        for name in self.sent.keys() {
            current.entry(name.clone()).or_default();
        }
        current.retain(|name, replicas| !replicas.is_empty() || self.sent.contains_key(name));

        // Sort changed or faulty names first, then those that have waited longest.
        let mut all = Vec::from_iter(current);
        all.sort_by_cached_key(|(name, replicas)| {
            (!self.is_news(name, replicas), self.sent.get(name).map(|(_, number)| *number))
        });

        // Take names until the summary is full, or the next one is unchanged and not due yet.
        let mut listed = Vec::new();
        let mut addresses = 0;
        for (name, replicas) in all {
            addresses += replicas.len() + 1;
            let is_news = self.is_news(&name, &replicas);
            if addresses > MAX_ADDRESSES && !listed.is_empty()
                || !is_news && self.number < self.next_turn
            {
                break;
            }

            if !is_news {
                self.next_turn = self.number + replicas.len() * PAUSE_PER_ADDRESS;
            }
            listed.push(ReplicaSet {
                url: name.to_string(),
                replicas: replicas.clone().into_iter().collect(),
            });
            self.sent.insert(name, (replicas, self.number));
        }
        listed
    }

    fn is_news(&self, name: &TargetAddress, replicas: &Replicas) -> bool {
        replicas.values().any(Option::is_some)
            || self.sent.get(name).is_none_or(|(sent, _)| sent != replicas)
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::address;

    use super::*;

    #[test]
    fn healthy_replicas_are_reported_less_often_than_faults() {
        let mut summarizer = ReplicaSummarizer::default();
        let mut sent_in = |summaries, count: u8, fault| -> usize {
            let replicas: Replicas = (0..count).map(|it| ([10, 0, 0, it].into(), fault)).collect();
            let current = BTreeMap::from([(Arc::new(address(80)), replicas)]);
            (0..summaries).map(|_| summarizer.summarize(current.clone()).len()).sum()
        };
        assert_eq!(sent_in(60, 4, None), 6);
        assert_eq!(sent_in(5, 4, Some(ReplicaFault::Down)), 5);
        assert_eq!(sent_in(1, 4, None), 1);
        assert_eq!(sent_in(60, 0, None), 1, "the name has only one address left");
    }
}
