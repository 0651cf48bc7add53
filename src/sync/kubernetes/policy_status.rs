//! Computes `status.ancestors` of a BackendTLSPolicy, which has an entry for each Gateway whose
//! routes use the policy.

use serde_json::json;
use tradewind_import::kubernetes::api::status::{AncestorStatus, StatusCondition};
use tradewind_import::kubernetes::{Cluster, GATEWAY_GROUP, PolicyState, policy_states};

use super::gateway_choice::is_excluded;
use super::outcome::SyncOutcome;
use super::patch::{Patch, merged};

/// The Gateway API's limit for `status.ancestors`.
const MAX_ANCESTORS: usize = 16;

pub(super) fn patches(cluster: &Cluster, outcome: &SyncOutcome, now: &str) -> Vec<Patch> {
    let controller = cluster.controller.as_deref().unwrap_or_default();
    let states = policy_states(cluster, &outcome.routes).into_iter();
    states.filter_map(|state| patch(state, controller, outcome, now)).collect()
}

/// Returns the status patch for a policy, if it needs one. The entries of other controllers and
/// other fleets keep their positions.
fn patch(
    state: PolicyState<'_>,
    controller: &str,
    outcome: &SyncOutcome,
    now: &str,
) -> Option<Patch> {
    let PolicyState { policy, mut gateways, accepted, references } = state;
    let ours = [("Accepted", accepted), ("ResolvedRefs", references)];

    let entry = |gateway: &str, held: &[StatusCondition]| {
        let (namespace, name) = gateway.split_once('/').unwrap_or_default();
        let ancestor_ref = json!({ "group": GATEWAY_GROUP, "kind": "Gateway", "namespace": namespace, "name": name });
        let conditions = merged(policy, held, &ours, now);
        AncestorStatus { ancestor_ref, controller_name: controller.to_owned(), conditions }
    };

    let mut entries = Vec::new();
    for held in &policy.status.ancestors {
        let parts = ["namespace", "name"].map(|key| held.ancestor_ref[key].as_str().unwrap_or(""));
        let gateway = parts.join("/");
        if held.controller_name != controller || is_excluded(&gateway, &outcome.gateways) {
            entries.push(held.clone());
        } else if gateways.remove(gateway.as_str()) {
            entries.push(entry(&gateway, &held.conditions));
        }
    }

    entries.extend(gateways.iter().map(|gateway| entry(gateway, &[])));
    entries.truncate(MAX_ANCESTORS);
    (entries != policy.status.ancestors).then(|| Patch::of(policy, json!({ "ancestors": entries })))
}
