//! Tracks the replicas of a target with several addresses, and the nodes that do not use them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tradewind_model::ids::NodeId;
use tradewind_model::reports::fault_locations::{ReplicaFault, ReplicaSet};

use super::arrival::{ReceivedSummary, RegionIndex};
use crate::detector::MIN_SILENCE;

/// How long the addresses of a target are kept. Healthy targets take turns in the summaries, so a
/// target may be absent for a long time.
const RETENTION_SECONDS: u64 = 86_400;

/// For each replica of one target, the nodes that do not use it, and why.
pub(crate) type ReplicaRows<'a> = BTreeMap<IpAddr, Vec<(&'a NodeId, ReplicaFault)>>;

#[derive(Clone, Debug, Default)]
pub(super) struct Replicas {
    /// The target's addresses by region, because each region may have its own DNS.
    addresses: BTreeMap<RegionIndex, Expiring<IpAddr>>,
    unused: BTreeMap<NodeId, Expiring<(IpAddr, ReplicaFault)>>,
}

/// A list, and the last second in which it is valid.
type Expiring<T> = (Vec<T>, u64);

impl Replicas {
    pub(super) fn add(&mut self, set: &ReplicaSet, arrival: &ReceivedSummary<'_>) {
        let ReceivedSummary { node, region, summary, second, .. } = *arrival;
        let addresses = set.replicas.iter().map(|(address, _)| *address).collect();
        self.addresses.insert(region, (addresses, second + RETENTION_SECONDS));

        let unused: Vec<_> = set
            .replicas
            .iter()
            .filter_map(|(address, fault)| Some((*address, (*fault)?)))
            .collect();
        if unused.is_empty() {
            self.unused.remove(node);
        } else {
            self.unused
                .insert(node.clone(), (unused, second + MIN_SILENCE + summary.window.as_secs()));
        }
    }

    /// Drops expired entries, and returns whether any address remains.
    pub(super) fn prune(&mut self, second: u64) -> bool {
        self.unused.retain(|_, (_, until)| second <= *until);
        self.addresses.retain(|_, (_, until)| second <= *until);
        !self.addresses.is_empty()
    }

    pub(super) fn has_unused(&self) -> bool {
        !self.unused.is_empty()
    }

    pub(super) fn rows(&self, second: u64) -> ReplicaRows<'_> {
        let addresses = self.addresses.values().flat_map(|(addresses, _)| addresses);
        let mut rows: ReplicaRows<'_> = addresses.map(|address| (*address, Vec::new())).collect();
        for (node, (unused, _)) in self.unused.iter().filter(|(_, (_, until))| second <= *until) {
            for (address, fault) in unused {
                rows.entry(*address).or_default().push((node, *fault));
            }
        }
        rows
    }
}
