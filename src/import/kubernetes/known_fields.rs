//! The fields of Gateway API objects that are translated or known to be harmless, with their types.
//!
//! Invariant: a field that is not listed here, or that has a value of another type, closes its
//! route.

use serde_json::Value;

use self::Shape::{Any, Flag, List, Map, Number, OneOf, Text};
use crate::missing::Note;

/// The values that a field may have. An absent or null field is always allowed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    /// The field is harmless, or the code that reads it checks it.
    Any,
    Text,
    Number,
    Flag,
    OneOf(&'static [&'static str]),
    List(&'static Shape),
    Map(&'static [(&'static str, Shape)]),
}

/// The `spec` of an HTTPRoute or a GRPCRoute. Its rules are checked one by one.
pub(super) const ROUTE: Shape = Map(&[
    ("parentRefs", List(&PARENT)),
    ("hostnames", List(&Text)),
    ("rules", List(&Any)),
    ("useDefaultGateways", OneOf(&["None"])),
]);

pub(super) const HTTP_RULE: Shape = Map(&[
    ("name", Text),
    ("matches", List(&HTTP_MATCH)),
    ("filters", List(&FILTER)),
    ("backendRefs", List(&BACKEND)),
    ("timeouts", Map(&[("request", Text), ("backendRequest", Text)])),
    ("retry", Map(&[("codes", List(&Number)), ("attempts", Number), ("backoff", Text)])),
    ("sessionPersistence", Any),
]);

pub(super) const GRPC_RULE: Shape = Map(&[
    ("name", Text),
    ("matches", List(&GRPC_MATCH)),
    ("filters", List(&FILTER)),
    ("backendRefs", List(&BACKEND)),
    ("sessionPersistence", Any),
]);

/// The `spec` of a Gateway. Its listeners are checked one by one.
pub(super) const GATEWAY: Shape = Map(&[
    ("gatewayClassName", Text),
    ("listeners", List(&Any)),
    ("addresses", Any),
    ("infrastructure", Map(&[("labels", Any), ("annotations", Any), ("parametersRef", Any)])),
    ("allowedListeners", Any),
    ("defaultScope", Any),
    ("backendTLS", Any),
    ("tls", Map(&[("backend", Any), ("frontend", FRONTEND)])),
]);

pub(super) const LISTENER: Shape = Map(&[
    ("name", Text),
    ("hostname", Text),
    ("port", Number),
    ("protocol", Text),
    ("tls", LISTENER_TLS),
    ("allowedRoutes", ALLOWED_ROUTES),
]);

const PARENT: Shape = Map(&[
    ("group", Text),
    ("kind", Text),
    ("namespace", Text),
    ("name", Text),
    ("sectionName", Text),
    ("port", Number),
]);

const HTTP_MATCH: Shape = Map(&[
    (
        "path",
        Map(&[("type", OneOf(&["Exact", "PathPrefix", "RegularExpression"])), ("value", Text)]),
    ),
    ("headers", List(&TEXT_MATCH)),
    ("queryParams", List(&TEXT_MATCH)),
    ("method", Text),
]);

const GRPC_MATCH: Shape = Map(&[
    ("method", Map(&[("type", MATCH_TYPE), ("service", Text), ("method", Text)])),
    ("headers", List(&TEXT_MATCH)),
]);

const TEXT_MATCH: Shape = Map(&[("type", MATCH_TYPE), ("name", Text), ("value", Text)]);

const MATCH_TYPE: Shape = OneOf(&["Exact", "RegularExpression"]);

const BACKEND: Shape = Map(&[
    ("group", Text),
    ("kind", Text),
    ("namespace", Text),
    ("name", Text),
    ("port", Number),
    ("weight", Number),
    ("filters", List(&FILTER)),
]);

const FILTER: Shape = Map(&[
    ("type", Text),
    ("requestHeaderModifier", HEADER_MODIFIER),
    ("responseHeaderModifier", HEADER_MODIFIER),
    ("requestRedirect", REDIRECT),
    ("urlRewrite", Map(&[("hostname", Text), ("path", PATH_MODIFIER)])),
    ("cors", CORS),
    ("requestMirror", Any),
    ("externalAuth", Any),
    ("extensionRef", Any),
]);

const HEADER_MODIFIER: Shape =
    Map(&[("set", List(&HEADER)), ("add", List(&HEADER)), ("remove", List(&Text))]);

const HEADER: Shape = Map(&[("name", Text), ("value", Text)]);

const REDIRECT: Shape = Map(&[
    ("scheme", Text),
    ("hostname", Text),
    ("path", PATH_MODIFIER),
    ("port", Number),
    ("statusCode", Number),
]);

const PATH_MODIFIER: Shape = Map(&[
    ("type", OneOf(&["ReplaceFullPath", "ReplacePrefixMatch"])),
    ("replaceFullPath", Text),
    ("replacePrefixMatch", Text),
]);

const CORS: Shape = Map(&[
    ("allowOrigins", List(&Text)),
    ("allowCredentials", Flag),
    ("allowMethods", List(&Text)),
    ("allowHeaders", List(&Text)),
    ("exposeHeaders", List(&Text)),
    ("maxAge", Number),
]);

const FRONTEND: Shape = Map(&[
    ("default", VALIDATION),
    ("perPort", List(&Map(&[("port", Number), ("tls", VALIDATION)]))),
]);

const VALIDATION: Shape = Map(&[("validation", Any)]);

const LISTENER_TLS: Shape = Map(&[
    ("mode", OneOf(&["Terminate"])),
    ("certificateRefs", Any),
    ("frontendValidation", Any),
    ("options", TLS_OPTIONS),
]);

/// These options only name server certificates. Others can require client certificates, as Istio's
/// do.
const TLS_OPTIONS: Shape = Map(&[
    ("networking.gke.io/pre-shared-certs", Any),
    ("networking.gke.io/cert-manager-certs", Any),
    ("application-networking.k8s.aws/certificate-arn", Any),
]);

const ALLOWED_ROUTES: Shape = Map(&[
    ("namespaces", Map(&[("from", OneOf(&["All", "Same", "Selector"])), ("selector", Any)])),
    ("kinds", List(&Map(&[("group", Text), ("kind", Text)]))),
]);

impl Shape {
    /// A closing note for each part of a value that does not fit. `path` names the value.
    pub(super) fn check(self, value: &Value, path: &str) -> Vec<Note> {
        match (self, value) {
            (Any, _) | (_, Value::Null) | (Text, Value::String(_)) | (Flag, Value::Bool(_)) => {
                Vec::new()
            }
            (Number, number) if number.is_u64() => Vec::new(),
            (OneOf(known), Value::String(text)) if known.contains(&text.as_str()) => Vec::new(),
            (List(shape), Value::Array(items)) => {
                items.iter().flat_map(|item| shape.check(item, path)).collect()
            }
            (Map(known), Value::Object(entries)) => {
                let check = |(key, value): (&String, &Value)| {
                    let path = format!("{path}.{key}");
                    match known.iter().find(|(name, _)| name == key) {
                        Some((_, shape)) => shape.check(value, &path),
                        None if value.is_null() => Vec::new(),
                        None => vec![Note::unknown(&path)],
                    }
                };
                entries.iter().flat_map(check).collect()
            }
            _ => {
                let what = format!("{path}: its value is not known, or has the wrong type");
                vec![Note::closing(what, "correct the value as the Gateway API defines it")]
            }
        }
    }
}
