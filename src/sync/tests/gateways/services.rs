//! The Services of Gateways: their owners, their fields, and edits by others.

use serde_json::{Value, json};

use super::simulation::SimulatedCluster;

const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

fn annotate(sim: &mut SimulatedCluster, gateway: &str, annotations: Value) {
    sim.change_gateway(gateway, json!({ "infrastructure": { "annotations": annotations } }));
}

#[test]
fn gateway_services_survive_until_release_is_uninstalled() {
    let mut sim = SimulatedCluster::new().with_ports(2);
    sim.put("Service", "peers", json!({ "clusterIP": "None", "selector": { "app": "nodes" } }));
    sim.add("web");
    sim.add("deleted");
    sim.sync();
    sim.delete("Gateway", "deleted");
    sim.sync();
    let uid = sim.service("web").unwrap()["metadata"]["uid"].clone();

    sim.delete("Service", "nodes");
    sim.sync();
    assert!(sim.waiting.is_empty() && sim.has_route("web", "web"));
    sim.put("Service", "nodes", json!({}));
    sim.add("private");
    sim.sync();
    assert_eq!(sim.service("web").unwrap()["metadata"]["uid"], uid);
    assert_eq!(sim.waiting, ["default/private"], "the freed port is not yet reusable");

    for name in ["peers", "nodes"] {
        sim.delete("Service", name);
        sim.sync();
    }
    assert_eq!(sim.service("web"), None);
    assert!(sim.documents.keys().all(|(_, _, name)| !name.contains("anchor")));
}

#[test]
fn reverts_edits_to_managed_service_fields_only() {
    let mut sim = SimulatedCluster::new()
        .with_template(2, json!({ "loadBalancerSourceRanges": ["10.0.0.0/8"] }));
    sim.add("web");
    annotate(&mut sim, "web", json!({ "lan": "yes" }));
    sim.sync();
    let of_others = json!({ "metadata": { "annotations": { "cloud/id": "7" } }, "spec": { "healthCheckNodePort": 30000 } });
    sim.change_service("web", of_others);
    let right = sim.service("web").cloned();

    for edit in [
        json!({ "metadata": { "annotations": { "lan": null } } }),
        json!({ "metadata": { "labels": { "tradewind.dev/gateway-uid": null } } }),
        json!({ "spec": { "loadBalancerSourceRanges": ["10.0.0.0/8", "0.0.0.0/0"] } }),
        json!({ "spec": { "type": "NodePort" } }),
        json!({ "spec": { "selector": { "app": "other" } } }),
        json!({ "spec": { "ports": [{ "name": "port-80", "port": 81, "targetPort": 8080 }] } }),
        json!({ "spec": { "ports": [{ "name": "port-80", "port": 80, "targetPort": "gateway-1" }] } }),
    ] {
        sim.change_service("web", edit.clone());
        sim.sync();
        assert_eq!(sim.service("web"), right.as_ref(), "{edit}");
    }
}

#[test]
fn new_route_waits_for_service_annotations() {
    let mut sim = SimulatedCluster::new().with_ports(1);
    sim.add("web");
    sim.sync();
    annotate(&mut sim, "web", json!({ "lan": "yes" }));
    sim.attach("payroll", "web");
    sim.writes_left = 0;
    sim.sync();
    assert!(sim.has_route("web", "web") && !sim.has_route("web", "payroll"));
    sim.writes_left = usize::MAX;
    sim.sync();
    assert!(sim.has_route("web", "payroll"));

    // An admission webhook that insists on another value holds nothing back.
    sim.change_service("web", json!({ "metadata": { "annotations": { "lan": "always" } } }));
    sim.attach("wiki", "web");
    sim.writes_left = 0;
    sim.sync();
    assert!(sim.has_route("web", "wiki"));
}

#[test]
fn load_balancer_source_ranges_intersect_chart_and_gateway() {
    let of_chart = json!(["10.0.0.0/8", "192.0.2.0/24", "fd00::/8"]);
    for (annotation, expected) in [
        ("10.1.0.0/16, 172.16.0.0/12", Some(json!(["10.1.0.0/16"]))),
        ("0.0.0.0/0", Some(json!(["10.0.0.0/8", "192.0.2.0/24"]))),
        ("fd00:1::1/32,", Some(json!(["fd00:1::/32"]))),
        ("", Some(of_chart.clone())),
        ("172.16.0.0/12", None),
        ("10.1.0.0/16,office", None),
    ] {
        let mut sim = SimulatedCluster::new()
            .with_template(1, json!({ "loadBalancerSourceRanges": of_chart }));
        sim.add("web");
        annotate(&mut sim, "web", json!({ RANGES: annotation }));
        sim.sync();
        let ranges = sim.service("web").map(|it| it["spec"]["loadBalancerSourceRanges"].clone());
        assert_eq!(ranges, expected, "{annotation}");
        assert_eq!(
            sim.condition("Gateway", "web", "/Accepted") == "True Accepted",
            expected.is_some()
        );
    }
}

#[test]
fn service_of_rejected_gateway_can_only_become_more_restrictive() {
    let limited = |sim: SimulatedCluster, ranges: &[&str]| {
        sim.with_template(1, json!({ "loadBalancerSourceRanges": ranges }))
    };
    let settled = |sim: &mut SimulatedCluster| {
        sim.sync();
        let service = sim.service("web").unwrap();
        let annotations = &service["metadata"]["annotations"];
        json!([service["spec"]["loadBalancerSourceRanges"], annotations["lan"], annotations["vpn"]])
    };
    let mut sim = limited(SimulatedCluster::new(), &["10.0.0.0/8", "192.168.0.0/16"]);
    sim.add("web");
    annotate(&mut sim, "web", json!({ "lan": "yes", RANGES: "192.168.0.0/16" }));
    sim.sync();

    sim.edit("Gateway", "web", |it| {
        it["spec"]["infrastructure"]["annotations"] = json!({ "vpn": "yes", RANGES: "office" });
    });
    assert_eq!(settled(&mut sim), json!([["192.168.0.0/16"], "yes", "yes"]));
    sim.change_service("web", json!({ "metadata": { "annotations": { "vpn": null } } }));
    sim = limited(sim, &["10.0.0.0/8", "192.168.1.0/24"]);
    assert_eq!(settled(&mut sim), json!([["192.168.1.0/24"], "yes", "yes"]));
    sim = limited(sim, &["10.0.0.0/8"]);
    assert_eq!(settled(&mut sim), json!([["192.0.2.0/32"], "yes", "yes"]));

    annotate(&mut sim, "web", json!({ RANGES: "10.1.0.0/16" }));
    assert_eq!(settled(&mut sim)[0], json!(["10.1.0.0/16"]));
}

#[test]
fn service_avoids_conflicting_or_immutable_field_changes() {
    let mut sim = SimulatedCluster::new().with_template(2, json!({ "loadBalancerClass": "old" }));
    sim.add("web");
    sim.add("fixed");
    sim.change_gateway("fixed", json!({ "addresses": [{ "value": "10.0.0.5" }] }));
    annotate(&mut sim, "fixed", json!({ "metallb.io/loadBalancerIPs": "10.0.0.5" }));
    sim.sync();
    assert_eq!(sim.service("fixed").unwrap()["spec"]["loadBalancerIP"], Value::Null);

    sim = sim.with_template(2, json!({ "loadBalancerClass": "new" }));
    sim.sync();
    assert_eq!(sim.service("web").unwrap()["spec"]["loadBalancerClass"], "old");
    assert!(sim.warnings.contains("loadBalancerClass"), "{}", sim.warnings);
}
