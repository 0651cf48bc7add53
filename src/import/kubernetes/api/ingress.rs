//! Ingresses and their classes, in the API versions v1 and v1beta1.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::checked::Checked;
use super::service::PortReference;

strict! {
    pub struct IngressClassSpec {
        pub controller: Option<String>,
        pub parameters: Option<IgnoredAny>,
    }

    pub struct IngressSpec {
        pub ingress_class_name: Option<String>,
        #[serde(alias = "backend")]
        pub default_backend: Option<Checked<IngressBackend>>,
        pub tls: Vec<IngressTls>,
        pub rules: Vec<Checked<IngressRule>>,
    }

    pub struct IngressTls {
        pub hosts: Vec<String>,
        pub secret_name: String,
    }

    pub struct IngressRule {
        host: String,
        pub http: HttpPaths,
    }

    pub struct HttpPaths {
        pub paths: Vec<Checked<IngressPath>>,
    }

    pub struct IngressPath {
        pub path: String,
        pub path_type: PathKind,
        pub backend: IngressBackend,
    }

    pub struct IngressBackend {
        service: ServiceBackend,
        pub resource: Option<IgnoredAny>,
        service_name: Option<String>,
        service_port: PortReference,
    }

    struct ServiceBackend {
        name: Option<String>,
        port: BackendPort,
    }

    struct BackendPort {
        number: Option<PortReference>,
        name: Option<PortReference>,
    }
}

/// The `pathType` of a path, or the default backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum PathKind {
    Exact,
    Prefix,
    #[default]
    ImplementationSpecific,
    #[serde(skip)]
    DefaultBackend,
}

impl IngressRule {
    /// Returns the host in lower case. An empty host matches every host.
    pub(crate) fn host(&self) -> String {
        self.host.to_ascii_lowercase()
    }
}

impl IngressBackend {
    /// Returns the name and port of the Service, or `None` if the backend is not a Service.
    pub(crate) fn service(&self) -> Option<(String, PortReference)> {
        let ServiceBackend { name, port } = self.service.clone();
        let port = port.number.or(port.name).unwrap_or(self.service_port.clone());
        Some((name.or(self.service_name.clone())?, port))
    }
}
