//! Facts about the input that a translation reports besides rules and notes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tradewind_model::protocol::report_details::BalancerSettings;

/// What `sync` needs to know of the input in order to write the rules safely.
#[derive(Debug, Default)]
pub struct InputState {
    /// Whether part of the input could not be read, so that a route may lack its protection.
    pub is_incomplete: bool,
    /// Whether entire paths of Ingresses may be missing from the input.
    pub hides_ingresses: bool,
    /// Whether entire routes, other than Ingresses, may be missing from the input.
    pub hides_routes: bool,
    /// Whether an Ingress relies on the defaults of ingress-nginx.
    pub has_nginx_class: bool,
    /// Whether the ConfigMap of an nginx class is missing, so that the fleet's rules are used in
    /// its place.
    pub lacks_nginx_config_map: bool,
    /// How ingress-nginx found the client's address for the Ingresses that have an address list.
    pub balancer: BalancerSettings,
    pub stored: StoredInput,
}

/// The part of the input that `sync` stores with the rules, in case the source becomes unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredInput {
    /// The ConfigMap of each ingress class, reduced to the keys that affect rules.
    pub config_maps: BTreeMap<String, Value>,
    /// The cross-namespace references from routes to Services that were allowed. `None` if there
    /// was no route, or an earlier release wrote the rules.
    pub granted: Option<BTreeSet<String>>,
    /// Whether the ConfigMap was already missing when the first route was written. In that case, no
    /// rule relies on the ConfigMap for protection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub began_without_config_map: bool,
    /// The uid of each Gateway that is served at the shared address, by `NAMESPACE/NAME`. None if no
    /// Gateway has a route, or an earlier release wrote the rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_gateways: Option<BTreeMap<String, String>>,
}
