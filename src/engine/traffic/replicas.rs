//! The addresses of the targets that have several, and the nodes that do not use them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::reports::places::{ReplicaFault, ReplicaSet};

use crate::detector::MIN_SILENCE;

const MAX_NAMES: usize = 20_000;
/// Healthy names take turns in the reports, so one may be absent for long.
const RETENTION_SECONDS: u64 = 86_400;

/// By the URLs of their targets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicas(BTreeMap<String, Name>);

/// For each replica of one target, the nodes that do not use it, and why.
pub type ReplicaRows<'a> = BTreeMap<IpAddr, Vec<(&'a NodeId, ReplicaFault)>>;

#[derive(Clone, Debug, Default)]
struct Name {
    /// By region, because each may have its own DNS.
    addresses: BTreeMap<String, Expiring<IpAddr>>,
    unused: BTreeMap<NodeId, Expiring<(IpAddr, ReplicaFault)>>,
}

/// A list, and the last second in which it is valid.
type Expiring<T> = (Vec<T>, u64);

impl Replicas {
    /// Takes those in a summary that covers this time.
    pub(super) fn add(
        &mut self,
        (node, region): (&NodeId, &str),
        sets: &[ReplicaSet],
        window: Duration,
        second: u64,
    ) {
        for ReplicaSet { url, replicas } in sets {
            if self.0.len() >= MAX_NAMES && !self.0.contains_key(url) {
                continue;
            }
            let name = self.0.entry(url.clone()).or_default();
            let addresses = replicas.iter().map(|(address, _)| *address).collect();
            name.addresses.insert(region.to_owned(), (addresses, second + RETENTION_SECONDS));
            let unused: Vec<_> = replicas
                .iter()
                .filter_map(|(address, fault)| Some((*address, (*fault)?)))
                .collect();
            if unused.is_empty() {
                name.unused.remove(node);
            } else {
                name.unused.insert(node.clone(), (unused, second + MIN_SILENCE + window.as_secs()));
            }
        }
    }

    pub(super) fn prune(&mut self, second: u64) {
        self.0.retain(|_, name| {
            name.unused.retain(|_, (_, until)| second <= *until);
            name.addresses.retain(|_, (_, until)| second <= *until);
            !name.addresses.is_empty()
        });
    }

    pub(super) fn with_unused(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter(|(_, name)| !name.unused.is_empty()).map(|(url, _)| url)
    }

    pub(super) fn of(&self, url: &str, second: u64) -> ReplicaRows<'_> {
        let Some(name) = self.0.get(url) else { return ReplicaRows::new() };
        let addresses = name.addresses.values().flat_map(|(addresses, _)| addresses);
        let mut rows: ReplicaRows<'_> = addresses.map(|address| (*address, Vec::new())).collect();
        for (node, (unused, _)) in name.unused.iter().filter(|(_, (_, until))| second <= *until) {
            for (address, fault) in unused {
                rows.entry(*address).or_default().push((node, *fault));
            }
        }
        rows
    }
}
