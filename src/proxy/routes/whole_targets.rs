//! Combines findings about single replicas, such as ejections, into findings about the whole
//! target.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tradewind_model::rule::TargetAddress;

use crate::upstream::endpoint::Endpoint;

/// Collects findings about replicas. A target appears in `found` once all its replicas have a
/// finding.
pub(super) struct WholeTargets<T> {
    replicas: BTreeMap<Arc<TargetAddress>, BTreeSet<Option<IpAddr>>>,
    pub(super) found: BTreeMap<Arc<TargetAddress>, T>,
}

impl<T> Default for WholeTargets<T> {
    fn default() -> Self {
        WholeTargets { replicas: BTreeMap::new(), found: BTreeMap::new() }
    }
}

impl<T> WholeTargets<T> {
    pub(super) fn add(&mut self, at: &Endpoint, finding: T) {
        if at.is_current() {
            let replicas = self.replicas.entry(at.address.clone()).or_default();
            replicas.insert(at.ip());
            if replicas.len() >= at.replica_count() {
                self.found.insert(at.address.clone(), finding);
            }
        }
    }
}
