//! The `status` of an object. Each kind has some of these fields.

use serde::Serialize;
use serde_json::Value;

use super::gateway::RouteKind;

lenient! {
    pub struct Status {
        pub conditions: Vec<StatusCondition>,
        pub listeners: Vec<ListenerStatus>,
        pub addresses: Vec<StatusAddress>,
        pub parents: Vec<ParentStatus>,
        pub ancestors: Vec<AncestorStatus>,
        pub attached_listener_sets: usize,
        /// This field is untyped, because its form differs between versions of the API.
        pub supported_features: Value,
        pub load_balancer: LoadBalancer,
    }

    #[derive(Serialize)]
    pub struct StatusCondition {
        pub r#type: String,
        pub status: String,
        pub reason: String,
        pub message: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub observed_generation: Option<u64>,
        pub last_transition_time: String,
    }

    #[derive(Serialize)]
    pub struct ListenerStatus {
        pub name: String,
        pub supported_kinds: Vec<RouteKind>,
        pub attached_routes: usize,
        pub conditions: Vec<StatusCondition>,
    }

    #[derive(Serialize)]
    pub struct ParentStatus {
        /// The reference is untyped, so that it keeps the fields that other controllers know. It is
        /// only compared and written back.
        pub parent_ref: Value,
        pub controller_name: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub conditions: Vec<StatusCondition>,
    }

    #[derive(Serialize)]
    pub struct AncestorStatus {
        pub ancestor_ref: Value,
        pub controller_name: String,
        pub conditions: Vec<StatusCondition>,
    }

    pub struct LoadBalancer {
        pub ingress: Vec<StatusAddress>,
    }

    pub struct StatusAddress {
        /// The IP address. In the status of a Gateway, the field is called `value` and may also
        /// hold a host name.
        #[serde(alias = "value")]
        ip: Option<String>,
        hostname: String,
    }
}

impl StatusAddress {
    pub fn text(&self) -> &str {
        self.ip.as_ref().unwrap_or(&self.hostname)
    }
}

impl StatusCondition {
    /// Whether the condition has the type `kind` and the status `True`.
    pub fn is_true(&self, kind: &str) -> bool {
        self.r#type == kind && self.status == "True"
    }
}
