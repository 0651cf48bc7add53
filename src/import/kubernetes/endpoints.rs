//! Turns the endpoints of Services into targets, and updates the rules when endpoints change.

use std::collections::BTreeSet;

use tradewind_model::rule::Action;

use super::cluster::Cluster;
use super::zones;
use crate::placement::TargetPlacement;
use crate::pools::pool_rule;
use crate::translation::{Import, Imported};
use crate::weights::TargetSet;

/// Fills a set with the current endpoints of its Service.
pub(super) fn fill(set: &mut TargetSet, cluster: &Cluster) {
    let Some(origin) = &set.origin else { return };

    // Sort the addresses of all EndpointSlices into ready and terminating ones.
    let mut ready = BTreeSet::new();
    let mut terminating = BTreeSet::new();
    for slice in cluster.slices(&origin.service.0, &origin.service.1) {
        let mut ports = slice.spec.ports.iter().filter(|port| port.name == origin.port_name);
        let Some(port) = ports.find_map(|port| port.port) else { continue };

        for endpoint in &slice.spec.endpoints {
            let conditions = &endpoint.conditions;
            let addresses = if conditions.ready != Some(false) {
                &mut ready
            } else if conditions.terminating && conditions.serving {
                // Like kube-proxy, rules use terminating endpoints if no endpoint is ready.
                &mut terminating
            } else {
                continue;
            };

            let Some(address) = endpoint.addresses.first() else { continue };
            let address = if address.contains(':') {
                format!("[{address}]:{port}")
            } else {
                format!("{address}:{port}")
            };

            if let Some(zone) = zones::of_endpoint(endpoint) {
                set.zones.insert(origin.url(&address), zone);
            }
            addresses.insert(address);
        }
    }

    set.targets = ready.iter().map(|address| origin.target(address)).collect();
    set.leaving = terminating.difference(&ready).map(|address| origin.target(address)).collect();
}

/// Rebuilds the rules that use `services`, after only their endpoints have changed.
///
/// Returns the indices of the changed rules. Returns `None` if a rule has become valid or invalid,
/// in which case the cluster has to be translated again.
pub fn refresh_endpoints(
    import: &mut Import,
    services: &BTreeSet<(String, String)>,
    cluster: &Cluster,
    placement: &TargetPlacement,
) -> Option<Vec<usize>> {
    let mut changed = Vec::new();
    for (index, old) in import.rules.iter_mut().enumerate() {
        let Some(recipe) = &old.recipe else { continue };
        if !recipe.services().any(|service| services.contains(service)) {
            continue;
        }

        // Rebuild the pool or rule with the current endpoints.
        let mut draft = recipe.draft(|set| fill(set, cluster));
        let id = old.rule.id.as_str();
        let new = if let Action::Pool(pool) = &old.rule.rule.action {
            let mut set = draft.sets.pop()?;
            placement.locate(&mut set);
            pool_rule(id, pool.name.as_str(), set)?
        } else {
            placement.apply(&mut draft);
            Imported::of_draft(id, draft).ok()?
        };

        // Give up if the notes differ, as they do when a rule becomes valid or invalid.
        if new.notes != old.notes {
            return None;
        }
        if new.rule.data != old.rule.data {
            changed.push(index);
        }
        *old = new;
    }

    Some(changed)
}
