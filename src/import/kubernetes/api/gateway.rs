//! Gateways, their classes, ListenerSets, and ReferenceGrants.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::checked::Checked;
use super::references::{LabelSelector, ObjectReference};

strict! {
    pub struct GatewayClassSpec {
        pub controller_name: String,
        pub parameters_ref: Option<ObjectReference>,
        pub description: IgnoredAny,
    }

    pub struct RequestedAddress {
        pub r#type: Option<String>,
        /// The address. If it is empty, any address of this type is acceptable.
        pub value: String,
        /// From where the address may be reachable, such as `Cluster` (GEP-5093). If it is empty,
        /// the controller chooses.
        pub routability: String,
    }

    pub struct GrantSpec {
        pub from: Vec<ObjectReference>,
        pub to: Vec<ObjectReference>,
    }

    pub struct GatewaySpec {
        pub gateway_class_name: String,
        pub listeners: Vec<Checked<Listener>>,
        pub infrastructure: Infrastructure,
        pub tls: GatewayTls,
        #[serde(rename = "backendTLS")]
        pub backend_tls: Option<IgnoredAny>,
        pub addresses: Checked<Vec<RequestedAddress>>,
        pub allowed_listeners: Checked<AllowedListeners>,
        pub default_scope: IgnoredAny,
    }

    pub struct AllowedListeners {
        pub namespaces: RouteNamespaces,
    }

    pub struct ListenerSetSpec {
        pub parent_ref: ObjectReference,
        pub listeners: Vec<Checked<Listener>>,
    }

    pub struct Infrastructure {
        pub parameters_ref: Option<ObjectReference>,
        pub labels: Checked<BTreeMap<String, String>>,
        pub annotations: Checked<BTreeMap<String, String>>,
    }

    pub struct GatewayTls {
        pub backend: Option<IgnoredAny>,
        pub frontend: Frontend,
    }

    pub struct Frontend {
        pub default: FrontendTls,
        pub per_port: Vec<PortTls>,
    }

    pub struct PortTls {
        pub port: Option<u64>,
        pub tls: FrontendTls,
    }

    pub struct FrontendTls {
        pub validation: Option<FrontendValidation>,
    }

    pub struct FrontendValidation {
        pub ca_certificate_refs: Vec<ObjectReference>,
        pub mode: Option<String>,
    }

    pub struct Listener {
        pub name: Option<String>,
        hostname: String,
        pub port: Option<u64>,
        protocol: Option<String>,
        pub tls: ListenerTls,
        pub allowed_routes: AllowedRoutes,
    }

    pub struct ListenerTls {
        pub mode: Option<TlsMode>,
        pub certificate_refs: Vec<ObjectReference>,
        pub frontend_validation: Option<FrontendValidation>,
        pub options: TlsOptions,
    }

    /// The TLS options that are safe to ignore, because they only name server certificates. Other
    /// options, such as Istio's, can require client certificates.
    pub struct TlsOptions {
        #[serde(rename = "networking.gke.io/pre-shared-certs")]
        pub gke: IgnoredAny,
        #[serde(rename = "networking.gke.io/cert-manager-certs")]
        pub gke_manager: IgnoredAny,
        #[serde(rename = "application-networking.k8s.aws/certificate-arn")]
        pub aws: IgnoredAny,
    }

    pub struct AllowedRoutes {
        pub namespaces: RouteNamespaces,
        pub kinds: Vec<RouteKind>,
    }

    pub struct RouteNamespaces {
        pub from: Option<FromNamespaces>,
        pub selector: Option<Checked<LabelSelector>>,
    }

    #[derive(Serialize)]
    pub struct RouteKind {
        pub group: Option<String>,
        pub kind: String,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum TlsMode {
    Terminate,
    Passthrough,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum FromNamespaces {
    All,
    Same,
    Selector,
    None,
}

impl GatewaySpec {
    /// Describes a setting in `addresses` that may keep the Gateway private, and that cannot be
    /// applied.
    pub fn unsupported_address(&self) -> Option<String> {
        if let Some(flaw) = self.addresses.flaws.first() {
            return Some(format!("spec.addresses{} is unknown or invalid", flaw.path));
        }

        let limited = self.addresses.iter().find(|it| !it.routability.is_empty())?;
        Some(format!("spec.addresses: routability {} is not supported", limited.routability))
    }
}

impl Listener {
    /// Returns the host pattern in lower case, or `None` if the listener accepts all hosts.
    pub(crate) fn host(&self) -> Option<String> {
        (!self.hostname.is_empty()).then(|| self.hostname.to_ascii_lowercase())
    }

    /// The kinds of routes that the listener's protocol supports.
    pub fn route_kinds(&self) -> &'static [&'static str] {
        match self.protocol.as_deref() {
            None | Some("HTTP" | "HTTPS") => &["HTTPRoute", "GRPCRoute"],
            Some("TLS") => &["TLSRoute"],
            Some("TCP") => &["TCPRoute"],
            _ => &[],
        }
    }

    /// Whether rules can serve this listener without `--map-listener`.
    pub fn is_supported(&self) -> bool {
        match self.protocol.as_deref() {
            None | Some("HTTP" | "HTTPS") => true,
            Some("TLS") => !self.terminates_tls(),
            _ => false,
        }
    }

    /// The outermost protocol of a connection, such as TLS for HTTPS. Listeners can share a port
    /// only if they have the same outer protocol.
    pub(crate) fn outer_protocol(&self) -> &str {
        if self.is_https() { "TLS" } else { self.protocol.as_deref().unwrap_or("HTTP") }
    }

    pub fn terminates_tls(&self) -> bool {
        self.is_https()
            || self.protocol.as_deref() == Some("TLS")
                && self.tls.mode != Some(TlsMode::Passthrough)
    }

    pub(crate) fn is_https(&self) -> bool {
        self.protocol.as_deref() == Some("HTTPS")
    }

    /// Whether the listener's port is served without `--listener-port`.
    pub fn has_default_port(&self) -> bool {
        self.has_port(&[80, 443])
    }

    pub(crate) fn has_port(&self, ports: &[u16]) -> bool {
        self.port.is_none_or(|own| ports.iter().any(|port| own == u64::from(*port)))
    }
}
