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
    /// Whether some routes are closed unless they are already published, because their protection
    /// is unknown.
    pub closes_new_routes: bool,
    /// Whether an Ingress relies on the defaults of ingress-nginx.
    pub has_nginx_class: bool,
    /// Whether the ConfigMap of ingress-nginx is missing. Its settings are then taken from the
    /// rules that are already published.
    pub lacks_nginx_config_map: bool,
    /// How ingress-nginx determined the client's address, which matters for Ingresses that allow or
    /// deny addresses.
    pub balancer: BalancerSettings,
    pub stored: StoredInput,
}

/// The part of the input that `sync` stores with the rules, in case the source becomes unreadable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredInput {
    /// The ConfigMap of each ingress class, reduced to the keys that affect rules.
    pub config_maps: BTreeMap<String, Value>,
    /// The references from routes to Services in other namespaces that a ReferenceGrant allowed.
    /// `None` if there was no route, or the stored input lacks this record.
    pub granted: Option<BTreeSet<String>>,
    /// Whether the ConfigMap of ingress-nginx was already missing when the first route was written.
    /// In that case, no rule relies on the ConfigMap for protection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub began_without_config_map: bool,
    /// The uid of each Gateway that is served at the shared address, by `NAMESPACE/NAME`. None if no
    /// Gateway has a route, or the stored input lacks this record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_gateways: Option<BTreeMap<String, String>>,
}
