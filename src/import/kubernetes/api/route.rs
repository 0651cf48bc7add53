//! HTTPRoutes and GRPCRoutes, which differ only in their matches.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::checked::Checked;
use super::service::PortReference;

strict! {
    pub struct RouteSpec {
        pub parent_refs: Vec<ParentReference>,
        pub hostnames: Vec<String>,
        pub rules: Option<Vec<Checked<RouteRule>>>,
        pub use_default_gateways: Option<DefaultGateways>,
    }

    #[derive(Serialize)]
    pub struct ParentReference {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub kind: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub namespace: Option<String>,
        pub name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub section_name: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub port: Option<u64>,
    }

    pub struct RouteRule {
        pub name: Option<String>,
        /// Each match is an `HttpMatch` or a `GrpcMatch`, depending on the kind of the route.
        pub matches: Vec<Value>,
        pub filters: Vec<RouteFilter>,
        pub backend_refs: Vec<BackendReference>,
        pub timeouts: Timeouts,
        pub retry: Option<Retry>,
        pub session_persistence: Option<Checked<SessionPersistence>>,
    }

    pub struct HttpMatch {
        pub path: PathMatch,
        pub headers: Vec<NamedValueMatch>,
        pub query_params: Vec<NamedValueMatch>,
        pub method: Option<String>,
    }

    pub struct PathMatch {
        pub r#type: Option<MatchType>,
        pub value: Option<String>,
    }

    pub struct GrpcMatch {
        pub method: MethodMatch,
        pub headers: Vec<NamedValueMatch>,
    }

    pub struct MethodMatch {
        pub r#type: Option<MatchType>,
        pub service: Option<String>,
        pub method: Option<String>,
    }

    pub struct NamedValueMatch {
        pub r#type: Option<String>,
        pub name: Option<String>,
        pub value: Option<String>,
    }

    pub struct BackendReference {
        pub group: String,
        pub kind: Option<String>,
        pub namespace: Option<String>,
        pub name: String,
        pub port: PortReference,
        pub weight: Option<u64>,
        pub filters: Vec<RouteFilter>,
    }

    pub struct Timeouts {
        pub request: Option<String>,
        pub backend_request: Option<String>,
    }

    pub struct Retry {
        pub codes: Vec<u64>,
        pub attempts: Option<u64>,
        pub backoff: Option<String>,
    }

    pub struct RouteFilter {
        pub r#type: String,
        pub request_header_modifier: HeaderModifier,
        pub response_header_modifier: HeaderModifier,
        pub request_redirect: Redirect,
        pub url_rewrite: Rewrite,
        pub cors: Cors,
        pub request_mirror: Checked<RequestMirror>,
        pub external_auth: IgnoredAny,
        pub extension_ref: IgnoredAny,
    }

    pub struct RequestMirror {
        pub backend_ref: BackendReference,
        pub percent: Option<u32>,
        pub fraction: Option<Fraction>,
    }

    pub struct Fraction {
        pub numerator: u32,
        pub denominator: Option<u32>,
    }

    pub struct HeaderModifier {
        pub set: Vec<Header>,
        pub add: Vec<Header>,
        pub remove: Vec<String>,
    }

    pub struct Header {
        pub name: String,
        pub value: String,
    }

    pub struct Redirect {
        pub scheme: Option<String>,
        pub hostname: Option<String>,
        pub path: PathModifier,
        pub port: Option<u64>,
        pub status_code: Option<u64>,
    }

    pub struct Rewrite {
        pub hostname: Option<String>,
        pub path: PathModifier,
    }

    pub struct PathModifier {
        pub r#type: Option<ModifierType>,
        pub replace_full_path: Option<String>,
        pub replace_prefix_match: Option<String>,
    }

    pub struct Cors {
        pub allow_origins: Vec<String>,
        pub allow_credentials: bool,
        pub allow_methods: Vec<String>,
        pub allow_headers: Vec<String>,
        pub expose_headers: Vec<String>,
        pub max_age: Option<u64>,
    }
}

lenient! {
    /// The experimental `sessionPersistence` setting. Both of its forms are accepted: `sessionName`
    /// with `cookieConfig`, and the later `cookie` and `header`.
    pub struct SessionPersistence {
        pub r#type: String,
        pub session_name: String,
        pub absolute_timeout: String,
        pub idle_timeout: String,
        #[serde(alias = "cookieConfig")]
        pub cookie: SessionCarrier,
        pub header: SessionCarrier,
    }

    pub struct SessionCarrier {
        pub name: String,
        pub path: String,
        pub lifetime_type: String,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum DefaultGateways {
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum MatchType {
    Exact,
    PathPrefix,
    RegularExpression,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum ModifierType {
    ReplaceFullPath,
    ReplacePrefixMatch,
}
