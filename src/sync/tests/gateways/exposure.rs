//! Settings that may limit where a route is exposed, and that `sync` cannot apply.

use serde_json::{Value, json};
use tradewind_import::kubernetes::GATEWAY_GROUP;
use tradewind_import::kubernetes::api::object::AnyObject;

use super::simulation::{SHARED, SimulatedCluster};

const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

fn in_cluster() -> Value {
    json!({ "addresses": [{ "type": "IPAddress", "routability": "Cluster" }] })
}

#[test]
fn gateway_that_may_be_private_gets_no_load_balancer() {
    for (spec, accepted) in [
        (in_cluster(), "False UnsupportedAddress"),
        (json!({ "addresses": [{ "scope": "Private" }] }), "False UnsupportedAddress"),
        (json!({ "addresses": [{ "value": 10 }] }), "False UnsupportedAddress"),
        (
            json!({ "infrastructure": { "annotations": { "internal": true } } }),
            "False InvalidParameters",
        ),
        (json!({ "infrastructure": { "annotations": { RANGES: "" } } }), "False InvalidParameters"),
        (json!({ "addresses": [{ "routability": "" }] }), "True Accepted"),
    ] {
        let mut sim = SimulatedCluster::new().with_ports(1);
        sim.add("inner");
        sim.change_gateway("inner", spec.clone());

        sim.sync();

        let is_accepted = accepted.starts_with("True");
        assert_eq!(sim.condition("Gateway", "inner", "/Accepted"), accepted, "{spec}");
        assert_eq!(sim.service("inner").is_some(), is_accepted, "{spec}");
        assert_eq!(sim.has_route("inner", "inner"), is_accepted, "{spec}");
        assert!(!sim.has_route(SHARED, "inner"), "{spec}");
    }
}

#[test]
fn cluster_routability_closes_published_routes() {
    let own = SimulatedCluster::new().with_ports(1);
    for (mut sim, at) in [(own, "inner"), (SimulatedCluster::new(), SHARED)] {
        sim.add("inner");
        sim.sync();
        assert!(sim.has_route(at, "inner"));

        sim.change_gateway("inner", in_cluster());
        sim.sync();

        assert!(!sim.has_route(at, "inner"), "{at}");
    }
}

#[test]
fn unknown_field_of_gateway_class_refuses_its_gateways() {
    for (field, is_served) in [("description", true), ("scope", false)] {
        let mut sim = SimulatedCluster::new().with_ports(1);
        sim.edit("GatewayClass", "edge", |it| it["spec"][field] = json!("Private"));
        sim.add("web");

        sim.sync();

        assert_eq!(sim.service("web").is_some(), is_served, "{field}");
        assert_eq!(sim.has_route("web", "web"), is_served, "{field}");
    }
}

#[test]
fn reference_grant_with_unreadable_field_allows_nothing() {
    for (to, resolved) in [
        (json!({ "kind": "Service" }), "True ResolvedRefs"),
        (json!({ "kind": "Service", "selector": { "tier": "web" } }), "False RefNotPermitted"),
        (json!({ "kind": "Service", "name": ["other"] }), "False RefNotPermitted"),
    ] {
        let mut sim = SimulatedCluster::new();
        sim.add("web");
        sim.edit("HTTPRoute", "web", |it| {
            it["spec"]["rules"][0]["backendRefs"][0]["namespace"] = json!("vault");
        });
        let from = json!({ "group": GATEWAY_GROUP, "kind": "HTTPRoute", "namespace": "default" });
        for (kind, spec) in [
            ("ReferenceGrant", json!({ "from": [from], "to": [to] })),
            ("Service", json!({ "ports": [{ "port": 80 }] })),
        ] {
            let body = json!({ "metadata": { "namespace": "vault", "name": "web" }, "spec": spec });
            sim.cluster.put(AnyObject::of_kind(kind, body).unwrap());
        }

        sim.sync();

        assert_eq!(sim.condition("HTTPRoute", "web", "/parents/0/ResolvedRefs"), resolved, "{to}");
    }
}

#[test]
fn backend_tls_policy_with_unknown_validation_blocks_its_service() {
    for (key, value, resolved) in [
        ("wellKnownCACertificates", "System", "True ResolvedRefs"),
        ("wellKnownCACertificates", "example.com/mesh", "False InvalidBackendTLS"),
        ("pinnedKey", "abc", "False InvalidBackendTLS"),
    ] {
        let mut sim = SimulatedCluster::new();
        sim.add("web");
        let validation = json!({ "hostname": "web.example", key: value });
        let targets = [json!({ "kind": "Service", "name": "web" })];
        sim.put(
            "BackendTLSPolicy",
            "web",
            json!({ "targetRefs": targets, "validation": validation }),
        );

        sim.sync();

        assert_eq!(
            sim.condition("HTTPRoute", "web", "/parents/0/ResolvedRefs"),
            resolved,
            "{value}"
        );
    }
}
