//! What a translation has found out about its input, besides rules and notes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tradewind_model::protocol::report_details::BalancerSettings;

/// What `sync` needs to know of the input in order to write the rules safely.
#[derive(Debug, Default)]
pub struct InputState {
    /// A part could not be read, so the protection of a route may be missing.
    pub is_incomplete: bool,
    /// The paths of Ingresses may be missing altogether.
    pub hides_ingresses: bool,
    /// Routes of other kinds may be missing altogether.
    pub hides_routes: bool,
    /// Whether an Ingress relies on the defaults of ingress-nginx.
    pub has_nginx_class: bool,
    /// Whether the ConfigMap of an nginx class is missing, so that the fleet's rules stand in for it.
    pub lacks_nginx_config_map: bool,
    /// How ingress-nginx found the client's address for the Ingresses that have an address list.
    pub balancer: BalancerSettings,
    pub stored: StoredInput,
}

/// The part of its input that `sync` stores with the rules, for when it cannot be read any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredInput {
    /// For each ingress class its ConfigMap, with the keys that affect rules.
    pub config_maps: BTreeMap<String, Value>,
    /// The Services in other namespaces that routes were allowed to use, each with its route.
    /// None if there was no route, or an earlier release wrote the rules.
    pub granted: Option<BTreeSet<String>>,
    /// Whether the ConfigMap was missing before the first route was written, so that no rule has
    /// protection from it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub began_without_config_map: bool,
    /// The uid of each Gateway that is served at the shared address, by `NAMESPACE/NAME`. None if no
    /// Gateway has a route, or an earlier release wrote the rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_gateways: Option<BTreeMap<String, String>>,
}
