//! Traefik's custom resources. Only the fields that differ from Traefik's configuration files are
//! typed, and most of those refer to other objects.
//!
//! All other fields are kept in `rest`, so that the translation of routers decides what is unknown.

use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::checked::Checked;
use super::service::PortReference;

lenient! {
    pub struct IngressRouteSpec {
        pub routes: Vec<Checked<TraefikRoute>>,
        pub entry_points: Value,
        pub tls: Option<RouteTls>,
        pub ingress_class_name: Option<String>,
        pub parent_refs: Vec<IgnoredAny>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct TraefikRoute {
        pub kind: IgnoredAny,
        pub r#match: Value,
        pub syntax: Value,
        pub middlewares: Vec<NameReference>,
        pub services: Vec<Backend>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct RouteTls {
        pub secret_name: IgnoredAny,
        pub store: IgnoredAny,
        pub options: NameReference,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    /// A reference to another object.
    pub struct NameReference {
        pub name: String,
        pub namespace: Option<String>,
    }

    /// A reference to a Service or a TraefikService.
    pub struct Backend {
        pub kind: String,
        pub name: String,
        pub namespace: Option<String>,
        pub port: PortReference,
        pub scheme: Option<String>,
        pub weight: Option<Value>,
        pub servers_transport: Option<String>,
        pub middlewares: Option<Vec<NameReference>>,
        /// The mirrors, if this is the main service of a `mirroring`.
        pub mirrors: Vec<Backend>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct TraefikServiceSpec {
        pub weighted: Option<Weighted>,
        pub highest_random_weight: Option<Weighted>,
        pub mirroring: Option<Backend>,
        pub failover: Option<Failover>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct Weighted {
        pub services: Vec<Backend>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct Failover {
        pub service: Backend,
        pub fallback: Backend,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct MiddlewareSpec {
        pub chain: Option<Referring>,
        pub errors: Option<Referring>,
        pub basic_auth: Option<Referring>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    /// The settings of a middleware that refers to other objects.
    pub struct Referring {
        pub middlewares: Option<Vec<NameReference>>,
        pub service: Option<NameReference>,
        pub secret: Option<String>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct TlsOptionSpec {
        pub client_auth: Option<ClientAuth>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct ClientAuth {
        pub secret_names: Vec<String>,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }

    pub struct TransportSpec {
        #[serde(rename = "rootCAsSecrets")]
        pub root_cas: Value,
        pub certificates_secrets: Value,
        #[serde(flatten)]
        pub rest: Map<String, Value>,
    }
}
