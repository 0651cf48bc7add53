//! The backends of routes: mirrors, their own headers, invalid ones, and their policies.

use serde_json::{Value, json};

use super::simulation::{SHARED, SimulatedCluster, listener};

/// Adds the route `app` with these fields in its rule, and returns its filters.
fn filters(sim: &mut SimulatedCluster, key: &str, value: Value) -> Value {
    sim.flags.gateways = vec!["web".to_owned()];
    sim.gateway("web", &[listener("http", 80, "")]);
    sim.route("app", json!({ "name": "web" }), &[]);
    sim.put("Service", "next", json!({ "ports": [{ "port": 80 }] }));
    sim.edit("HTTPRoute", "app", |it| it["spec"]["rules"][0][key] = value);
    sim.sync();
    sim.rule(SHARED, "http://a.example/app").unwrap()["filters"].clone()
}

#[test]
fn ignored_or_broken_mirror_does_not_disable_route() {
    for (name, is_ignored, percent, resolved) in [
        ("next", false, json!("33.33%"), "True ResolvedRefs"),
        ("next", true, Value::Null, "True ResolvedRefs"),
        ("missing", false, Value::Null, "False BackendNotFound"),
    ] {
        let mut sim = SimulatedCluster::new();
        sim.flags.ignores_mirrors = is_ignored;
        let fraction = json!({ "numerator": 1, "denominator": 3 });
        let mirror = json!({ "backendRef": { "name": name, "port": 80 }, "fraction": fraction });
        let written = json!([{ "type": "RequestMirror", "requestMirror": mirror }]);
        assert_eq!(filters(&mut sim, "filters", written)[0]["mirror"]["percent"], percent);
        assert!(sim.serves(SHARED, "http://a.example/app"));
        assert_eq!(sim.condition("HTTPRoute", "app", "/parents/0/ResolvedRefs"), resolved);
    }
}

#[test]
fn invalid_backend_fails_its_share_only_with_gateway_services() {
    let backends =
        json!([{ "name": "app", "port": 80, "weight": 3 }, { "name": "missing", "port": 80 }]);
    assert_eq!(filters(&mut SimulatedCluster::new(), "backendRefs", backends.clone()), Value::Null);
    let strict = filters(&mut SimulatedCluster::new().with_ports(1), "backendRefs", backends);
    assert_eq!(strict, json!([{ "abort": { "percent": "25%" } }]));
}

#[test]
fn backend_filters_support_only_request_headers() {
    let edits = json!({ "remove": ["x-a"] });
    let own = json!({ "type": "RequestHeaderModifier", "requestHeaderModifier": edits });
    let other = json!({ "type": "ResponseHeaderModifier", "responseHeaderModifier": edits });
    for (name, filter, is_served) in
        [("next", &own, true), ("next", &other, false), ("app", &own, false)]
    {
        let mut sim = SimulatedCluster::new();
        let second = json!({ "name": name, "port": 80, "filters": [filter] });
        let made = filters(&mut sim, "backendRefs", json!([{ "name": "app", "port": 80 }, second]));
        assert_eq!(sim.serves(SHARED, "http://a.example/app"), is_served);
        let expected =
            json!([{ "groupHeaders": { "pool": "k/default/next/80", "remove": ["x-a"] } }]);
        assert_eq!(made == expected, is_served, "{made}");
    }
}

#[test]
fn tls_route_with_missing_service_remains_passthrough() {
    let mut sim = SimulatedCluster::new();
    let tls =
        json!({ "name": "tls", "port": 443, "protocol": "TLS", "tls": { "mode": "Passthrough" } });
    sim.gateway("web", &[tls]);
    let rules = json!([{ "backendRefs": [{ "name": "missing", "port": 443 }] }]);
    let spec =
        json!({ "parentRefs": [{ "name": "web" }], "hostnames": ["db.example"], "rules": rules });
    sim.put("TLSRoute", "db", spec);
    sim.route("app", json!({ "name": "web" }), &[]);
    sim.sync();
    assert_eq!(
        sim.rule(SHARED, "https://db.example/").unwrap()["filters"],
        json!([{ "passthrough": {} }])
    );
    assert_eq!(
        sim.condition("HTTPRoute", "app", "/parents/0/Accepted"),
        "False NotAllowedByListeners"
    );
}

#[test]
fn backend_tls_policy_reports_status_per_gateway() {
    let mut sim = SimulatedCluster::new();
    let missing = json!([{ "kind": "ConfigMap", "name": "missing" }]);
    let policies = [
        ("older", "app", json!([]), "True Accepted"),
        ("newer", "app", json!([]), "False Conflicted"),
        ("wrong", "next", missing, "False NoValidCACertificate"),
    ];

    for (name, service, authorities, _) in &policies {
        let validation = json!({ "hostname": "a.internal", "caCertificateRefs": authorities });
        let targets = json!([{ "kind": "Service", "name": service }]);
        sim.put(
            "BackendTLSPolicy",
            name,
            json!({ "targetRefs": targets, "validation": validation }),
        );
    }

    filters(
        &mut sim,
        "backendRefs",
        json!([{ "name": "app", "port": 80 }, { "name": "next", "port": 80 }]),
    );

    for (name, .., expected) in policies {
        assert_eq!(sim.condition("BackendTLSPolicy", name, "/ancestors/0/Accepted"), expected);
    }

    sim.delete("HTTPRoute", "app");
    sim.sync();
    assert_eq!(sim.status("BackendTLSPolicy", "older")["ancestors"], json!([]));
}
