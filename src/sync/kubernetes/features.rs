//! `status.supportedFeatures` of a GatewayClass.
//!
//! Invariant: a feature is listed only if this process fully supports it, given its flags and its
//! RBAC role.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Object;

use super::outcome::SyncOutcome;
use super::patch::Patch;

const ALWAYS: &str = "BackendTLSPolicy GatewayHTTPListenerIsolation GRPCRoute \
    GRPCRouteNamedRouteRule HTTPRoute HTTPRoute303RedirectStatusCode \
    HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode HTTPRouteBackendProtocolH2C \
    HTTPRouteBackendProtocolWebSocket HTTPRouteBackendRequestHeaderModification \
    HTTPRouteBackendTimeout HTTPRouteDestinationPortMatching HTTPRouteHostRewrite \
    HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestTimeout \
    HTTPRouteResponseHeaderModification HTTPRouteRetry HTTPRouteSchemeRedirect ReferenceGrant \
    TLSRoute";
const WITH_MIRRORS: &str =
    "HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors HTTPRouteRequestPercentageMirror";
const WITH_SERVICES: &str = "GatewayAddressEmpty GatewayPort8080 GatewayStaticAddresses \
    HTTPRouteParentRefPort ListenerSet TCPRoute";
const WITH_SERVICES_AND_SECRETS: &str = "Gateway TLSRouteModeMixed TLSRouteModeTerminate";

pub(super) fn patch(class: &Object, cluster: &Cluster, outcome: &SyncOutcome) -> Option<Patch> {
    let choices = &outcome.gateways.choices;
    let lists = [
        (ALWAYS, true),
        (WITH_MIRRORS, !choices.ignores_mirrors),
        (WITH_SERVICES, choices.has_gateway_services),
        (WITH_SERVICES_AND_SECRETS, choices.has_gateway_services && outcome.secrets.is_some()),
    ];

    let provided = lists.iter().filter(|(_, is_provided)| *is_provided);
    let mut names: BTreeSet<&str> = provided.flat_map(|(list, _)| list.split(' ')).collect();
    names.retain(|name| !cluster.unreadable.iter().any(|kind| name.starts_with(kind)));

    let features: Value = names.iter().map(|name| json!({ "name": name })).collect();
    (features != class.status.supported_features)
        .then(|| Patch::of(class, json!({ "supportedFeatures": features })))
}
