//! Lists the ConfigMaps and Secrets that a translation reads, so that `sync` fetches no others.

use std::collections::BTreeSet;

use super::api::object::Key;
use super::backend_tls::ca_references;
use super::cluster::Cluster;
use super::listener_settings;
use super::nginx::{ConfigMaps, secret_references};
use super::served::ServedObjects;
use crate::choices::Choices;

/// Returns the keys of the ConfigMaps and Secrets whose contents are needed. `index` has the
/// metadata of all ConfigMaps.
pub fn needed_contents(cluster: &Cluster, index: &Cluster, choices: &Choices) -> BTreeSet<Key> {
    let mut keys: BTreeSet<Key> = ConfigMaps::find(index, choices).keys().collect();
    keys.extend(choices.nginx_config_map.clone().map(|it| ("ConfigMap".to_owned(), it.0, it.1)));

    let served = ServedObjects::of(cluster, choices);
    keys.extend(served.ingresses.into_iter().flat_map(secret_references));
    for listener in served.listeners {
        keys.extend(listener_settings::ca_references(listener.gateway, listener.spec));
    }

    keys.extend(
        cluster.of_kind("BackendTLSPolicy").filter_map(|it| it.typed()).flat_map(ca_references),
    );
    keys
}
