//! The kinds of objects that `sync` reads, and their paths at the API server.

use tradewind_import::kubernetes::api::object::{Key, Object};

const CORE: &str = "/api/v1";
const NETWORKING: &str = "/apis/networking.k8s.io/v1";
const GATEWAY: &str = "/apis/gateway.networking.k8s.io/v1";
const ENVOY: &str = "/apis/gateway.envoyproxy.io/v1alpha1";

/// The kinds that are always watched. TCPRoutes, ListenerSets and Secrets depend on flags.
pub(super) const RESOURCES: &[WatchedKind] = &[
    WatchedKind::new("Service", &[CORE], Need::Always),
    WatchedKind::new("EndpointSlice", &["/apis/discovery.k8s.io/v1"], Need::Always),
    WatchedKind::new("Ingress", &[NETWORKING], Need::IfAllowed),
    WatchedKind::new("IngressClass", &[NETWORKING], Need::IfAllowed),
    WatchedKind::new("Namespace", &[CORE], Need::IfAllowed),
    WatchedKind::new("ConfigMap", &[CORE], Need::IfAllowed),
    WatchedKind::new("GatewayClass", &[GATEWAY], Need::IfInstalled),
    WatchedKind::new("Gateway", &[GATEWAY], Need::IfInstalled),
    WatchedKind::new("HTTPRoute", &[GATEWAY], Need::IfInstalled),
    WatchedKind::new("GRPCRoute", &[GATEWAY], Need::IfInstalled),
    WatchedKind::new(
        "TLSRoute",
        &[
            GATEWAY,
            "/apis/gateway.networking.k8s.io/v1alpha3",
            "/apis/gateway.networking.k8s.io/v1alpha2",
        ],
        Need::IfInstalled,
    ),
    WatchedKind::new(
        "ReferenceGrant",
        &["/apis/gateway.networking.k8s.io/v1beta1", GATEWAY],
        Need::IfInstalled,
    ),
    WatchedKind::new(
        "BackendTLSPolicy",
        &[GATEWAY, "/apis/gateway.networking.k8s.io/v1alpha3"],
        Need::IfInstalled,
    ),
    // Other controllers protect routes with the following policies.
    WatchedKind::new("SecurityPolicy", &[ENVOY], Need::IfInstalled),
    WatchedKind::new("EnvoyExtensionPolicy", &[ENVOY], Need::IfInstalled),
    WatchedKind::new(
        "AuthPolicy",
        &["/apis/kuadrant.io/v1", "/apis/kuadrant.io/v1beta3", "/apis/kuadrant.io/v1beta2"],
        Need::IfInstalled,
    ),
];

/// TCPRoutes are watched only with `--map-listener` or `--gateway-services`, so other installations
/// need no permission for them.
pub(super) const TCP_ROUTES: WatchedKind = WatchedKind::new(
    "TCPRoute",
    &[GATEWAY, "/apis/gateway.networking.k8s.io/v1alpha2"],
    Need::IfInstalled,
);

/// ListenerSets are watched only with `--gateway-services`.
pub(super) const LISTENER_SETS: WatchedKind =
    WatchedKind::new("ListenerSet", &[GATEWAY], Need::IfInstalled);

/// Secrets are watched only with `--secrets`. Without permission to read them, pod addresses are
/// still updated, but certificates are not renewed.
pub(super) const SECRETS: WatchedKind = WatchedKind::new("Secret", &[CORE], Need::IfAllowed);

/// A kind of object that `sync` watches.
#[derive(Clone, Copy, Debug)]
pub(super) struct WatchedKind {
    pub(super) kind: &'static str,
    /// The paths of the API versions that may serve this kind, in order of preference.
    pub(super) versions: &'static [&'static str],
    pub(super) need: Need,
}

/// Whether `sync` can work without a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Always,
    /// The RBAC role may forbid this kind. Pod addresses are still updated in that case.
    IfAllowed,
    /// The RBAC role may forbid this kind, and the cluster may not have it installed.
    IfInstalled,
}

impl WatchedKind {
    const fn new(kind: &'static str, versions: &'static [&'static str], need: Need) -> WatchedKind {
        WatchedKind { kind, versions, need }
    }
}

/// Whether only the metadata of a kind is watched, and contents are fetched when they are needed.
pub(super) fn is_fetched(kind: &str) -> bool {
    matches!(kind, "ConfigMap" | "Secret")
}

/// The name of a kind in paths and roles.
pub(super) fn plural(kind: &str) -> String {
    let name = kind.to_ascii_lowercase().replace("policy", "policie");
    format!("{name}{}", if name.ends_with('s') { "es" } else { "s" })
}

/// The path of a kind's preferred API version, such as `/apis/networking.k8s.io/v1`.
pub(super) fn version_path(kind: &str) -> &'static str {
    RESOURCES
        .iter()
        .chain([&TCP_ROUTES, &LISTENER_SETS])
        .find(|one| one.kind == kind)
        .map_or(CORE, |one| one.versions[0])
}

pub(super) fn object_path(key: &Key) -> String {
    path_in(version_path(&key.0), key)
}

/// The path of an object's status, in the API version in which it was read.
pub(super) fn status_path(Object { key, api_version, .. }: &Object) -> String {
    let path = match api_version.as_str() {
        "" => object_path(key),
        version => path_in(&format!("/apis/{version}"), key),
    };
    path + "/status"
}

fn path_in(version: &str, (kind, namespace, name): &Key) -> String {
    let scope =
        if kind == "GatewayClass" { String::new() } else { format!("/namespaces/{namespace}") };
    format!("{version}{scope}/{}/{name}", plural(kind))
}
