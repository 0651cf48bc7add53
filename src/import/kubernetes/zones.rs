//! Reads the availability zones of endpoints, and whether a Service asks for them to be used.
//!
//! The `hints` of endpoints are ignored. They estimate the load of each zone, which nodes measure.

use serde_json::Value;
use tradewind_rules::syntax::text;

use super::api::object::Service;
use super::api::service::Endpoint;

const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";

/// Whether a Service asks for traffic to stay in its zone.
pub(super) fn are_requested(service: &Service) -> bool {
    // `PreferClose` is the older name of `PreferSameZone`.
    let distribution = service.spec.rest.get("trafficDistribution").and_then(Value::as_str);
    matches!(distribution, Some("PreferSameZone" | "PreferClose"))
        || matches!(service.annotation(TOPOLOGY_MODE), Some("Auto" | "auto"))
}

/// The zone of an endpoint, if it is valid in a rule. The API server accepts any string, and an
/// invalid zone would close the route or remove the endpoint from its pool.
pub(super) fn of_endpoint(endpoint: &Endpoint) -> Option<String> {
    text::label(endpoint.zone.as_deref()?).ok()
}
