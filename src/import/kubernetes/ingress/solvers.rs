//! The paths at which cert-manager's solvers answer HTTP-01 challenges.
//!
//! Invariant: no setting of the Ingress, its host or the ConfigMap applies to a solver, and a
//! solver matches only its exact path. A certificate authority could not pass authentication, nor
//! follow a redirect to HTTPS before it has issued the certificate.

use serde_json::{Map, json};

use super::routes::{Ingress, PROXY, backends};
use super::spec::PathEntry;
use crate::draft::Draft;
use crate::kubernetes::cluster::Cluster;
use crate::order::Order;

pub(super) fn draft(ingress: &Ingress<'_>, entry: &PathEntry, cluster: &Cluster) -> Draft {
    let mut draft = Draft {
        name: entry.name.clone(),
        source: ingress.source(entry),
        hosts: entry.hosts.iter().filter(|host| !host.is_empty()).cloned().collect(),
        alternatives: vec![Map::from_iter([("path".to_owned(), json!({ "exact": entry.path }))])],
        order: Some(Order { proxy: PROXY, priority: vec![i64::MAX, i64::MAX] }),
        ..Draft::default()
    };
    backends(ingress.object, entry, None, cluster).write(&mut draft);
    draft
}
