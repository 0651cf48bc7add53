//! Says which ConfigMaps and Secrets a translation reads, so that `sync` fetches no others.

use std::collections::BTreeSet;

use super::backend_tls::ca_references;
use super::nginx::{ConfigMaps, secret_references};
use super::objects::{Cluster, Key};
use super::served::Served;
use crate::choices::Choices;

/// `index` has the metadata of all ConfigMaps.
pub fn needed_contents(cluster: &Cluster, index: &Cluster, choices: &Choices) -> BTreeSet<Key> {
    let mut keys: BTreeSet<Key> = ConfigMaps::find(index, choices).keys().collect();
    keys.extend(Served::of(cluster, choices).ingresses.into_iter().flat_map(secret_references));
    keys.extend(cluster.of_kind("BackendTLSPolicy").flat_map(ca_references));
    keys
}
