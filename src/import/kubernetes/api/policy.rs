//! Policies of any API group that attach to routes, Gateways or Services (GEP-713).

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::references::{LabelSelector, ObjectReference};
use crate::syntax::fields::text_of;

/// The kinds of targets through which a policy can affect a route.
const TARGET_KINDS: [&str; 9] = [
    "GatewayClass",
    "Gateway",
    "ListenerSet",
    "HTTPRoute",
    "GRPCRoute",
    "TLSRoute",
    "TCPRoute",
    "Service",
    "Namespace",
];

/// The labels with which Istio's policies select the pods of a Gateway.
const GATEWAY_LABELS: [&str; 2] =
    ["gateway.networking.k8s.io/gateway-name", "istio.io/gateway-name"];

lenient! {
    /// The `spec` of a policy. Both `targetRef` and `targetRefs` may hold one reference or a list.
    pub struct PolicySpec {
        pub target_ref: Vec<ObjectReference>,
        pub target_refs: Vec<ObjectReference>,
        pub target_selectors: Vec<TargetSelector>,
        /// The pods that a policy of Istio applies to.
        pub selector: Option<LabelSelector>,
        /// The certificate validation of a BackendTLSPolicy.
        pub validation: Option<Validation>,
        #[serde(flatten)]
        pub settings: Map<String, Value>,
    }

    pub struct TargetSelector {
        pub group: IgnoredAny,
        pub kind: String,
        pub namespaces: Option<IgnoredAny>,
        /// The fields of a `LabelSelector`.
        #[serde(flatten)]
        pub labels: Map<String, Value>,
    }
}

strict! {
    pub struct Validation {
        pub hostname: Option<String>,
        pub subject_alt_names: Vec<AltName>,
        pub ca_certificate_refs: Vec<ObjectReference>,
        #[serde(rename = "wellKnownCACertificates")]
        pub well_known_ca_certificates: Option<WellKnownCas>,
    }

    pub struct AltName {
        pub r#type: IgnoredAny,
        pub hostname: String,
        pub uri: IgnoredAny,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum WellKnownCas {
    System,
}

impl PolicySpec {
    /// Returns the targets that the policy refers to by name. `group` is the policy's API group.
    pub(crate) fn references(&self, group: &str) -> Vec<ObjectReference> {
        let mut references = [&self.target_ref[..], &self.target_refs].concat();

        if let Some(selector) = &self.selector
            && group.ends_with(".istio.io")
        {
            let names = GATEWAY_LABELS.iter().filter_map(|it| selector.match_labels.get(*it));
            let kind = Some("Gateway".to_owned());
            let gateway = ObjectReference { kind, ..ObjectReference::default() };
            references
                .extend(names.map(|it| ObjectReference { name: text_of(it), ..gateway.clone() }));
        }

        references
    }

    pub(crate) fn affects_routes(&self, group: &str) -> bool {
        let named = self.references(group).into_iter().filter_map(|it| it.kind);
        let selected = self.target_selectors.iter().map(|it| it.kind.clone());
        named.chain(selected).any(|kind| TARGET_KINDS.contains(&kind.as_str()))
    }
}
