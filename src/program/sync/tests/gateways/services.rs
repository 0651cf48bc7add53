//! The Services of Gateways: their owners, their fields, and edits by others.

use serde_json::{Value, json};

use super::world::World;

const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

fn annotate(world: &mut World, gateway: &str, annotations: Value) {
    world.change_gateway(gateway, json!({ "infrastructure": { "annotations": annotations } }));
}

#[test]
fn gateway_services_survive_until_release_is_uninstalled() {
    let mut world = World::new().with_ports(2);
    world.put("Service", "peers", json!({ "clusterIP": "None", "selector": { "app": "nodes" } }));
    world.add("web");
    world.add("former");
    world.sync();
    world.delete("Gateway", "former");
    world.sync();
    let uid = world.service("web").unwrap()["metadata"]["uid"].clone();

    world.delete("Service", "nodes");
    world.sync();
    assert!(world.waiting.is_empty() && world.has_route("web", "web"));
    world.put("Service", "nodes", json!({}));
    world.add("private");
    world.sync();
    assert_eq!(world.service("web").unwrap()["metadata"]["uid"], uid);
    assert_eq!(world.waiting, ["default/private"], "the freed port still rests");

    for name in ["peers", "nodes"] {
        world.delete("Service", name);
        world.sync();
    }
    assert_eq!(world.service("web"), None);
    assert!(world.documents.keys().all(|(_, _, name)| !name.contains("anchor")));
}

#[test]
fn reverts_edits_to_managed_service_fields_only() {
    let mut world =
        World::new().with_template(2, json!({ "loadBalancerSourceRanges": ["10.0.0.0/8"] }));
    world.add("web");
    annotate(&mut world, "web", json!({ "lan": "yes" }));
    world.sync();
    let of_others = json!({ "metadata": { "annotations": { "cloud/id": "7" } }, "spec": { "healthCheckNodePort": 30000 } });
    world.change_service("web", of_others);
    let right = world.service("web").cloned();

    for edit in [
        json!({ "metadata": { "annotations": { "lan": null } } }),
        json!({ "metadata": { "labels": { "tradewind.dev/gateway-uid": null } } }),
        json!({ "spec": { "loadBalancerSourceRanges": ["10.0.0.0/8", "0.0.0.0/0"] } }),
        json!({ "spec": { "type": "NodePort" } }),
        json!({ "spec": { "selector": { "app": "other" } } }),
        json!({ "spec": { "ports": [{ "name": "port-80", "port": 81, "targetPort": 8080 }] } }),
        json!({ "spec": { "ports": [{ "name": "port-80", "port": 80, "targetPort": "gateway-1" }] } }),
    ] {
        world.change_service("web", edit.clone());
        world.sync();
        assert_eq!(world.service("web"), right.as_ref(), "{edit}");
    }
}

#[test]
fn new_route_waits_for_service_annotations() {
    let mut world = World::new().with_ports(1);
    world.add("web");
    world.sync();
    annotate(&mut world, "web", json!({ "lan": "yes" }));
    world.attach("payroll", "web");
    world.writes_left = 0;
    world.sync();
    assert!(world.has_route("web", "web") && !world.has_route("web", "payroll"));
    world.writes_left = usize::MAX;
    world.sync();
    assert!(world.has_route("web", "payroll"));

    // An admission webhook that insists on another value holds nothing back.
    world.change_service("web", json!({ "metadata": { "annotations": { "lan": "always" } } }));
    world.attach("wiki", "web");
    world.writes_left = 0;
    world.sync();
    assert!(world.has_route("web", "wiki"));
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
        let mut world =
            World::new().with_template(1, json!({ "loadBalancerSourceRanges": of_chart }));
        world.add("web");
        annotate(&mut world, "web", json!({ RANGES: annotation }));
        world.sync();
        let ranges = world.service("web").map(|it| it["spec"]["loadBalancerSourceRanges"].clone());
        assert_eq!(ranges, expected, "{annotation}");
        assert_eq!(
            world.condition("Gateway", "web", "/Accepted") == "True Accepted",
            expected.is_some()
        );
    }
}

#[test]
fn service_of_rejected_gateway_can_only_become_more_restrictive() {
    let limited = |world: World, ranges: &[&str]| {
        world.with_template(1, json!({ "loadBalancerSourceRanges": ranges }))
    };
    let settled = |world: &mut World| {
        world.sync();
        let service = world.service("web").unwrap();
        let annotations = &service["metadata"]["annotations"];
        json!([service["spec"]["loadBalancerSourceRanges"], annotations["lan"], annotations["vpn"]])
    };
    let mut world = limited(World::new(), &["10.0.0.0/8", "192.168.0.0/16"]);
    world.add("web");
    annotate(&mut world, "web", json!({ "lan": "yes", RANGES: "192.168.0.0/16" }));
    world.sync();

    world.edit("Gateway", "web", |it| {
        it["spec"]["infrastructure"]["annotations"] = json!({ "vpn": "yes", RANGES: "office" });
    });
    assert_eq!(settled(&mut world), json!([["192.168.0.0/16"], "yes", "yes"]));
    world.change_service("web", json!({ "metadata": { "annotations": { "vpn": null } } }));
    world = limited(world, &["10.0.0.0/8", "192.168.1.0/24"]);
    assert_eq!(settled(&mut world), json!([["192.168.1.0/24"], "yes", "yes"]));
    world = limited(world, &["10.0.0.0/8"]);
    assert_eq!(settled(&mut world), json!([["192.0.2.0/32"], "yes", "yes"]));

    annotate(&mut world, "web", json!({ RANGES: "10.1.0.0/16" }));
    assert_eq!(settled(&mut world)[0], json!(["10.1.0.0/16"]));
}

#[test]
fn service_avoids_conflicting_or_immutable_field_changes() {
    let mut world = World::new().with_template(2, json!({ "loadBalancerClass": "old" }));
    world.add("web");
    world.add("fixed");
    world.change_gateway("fixed", json!({ "addresses": [{ "value": "10.0.0.5" }] }));
    annotate(&mut world, "fixed", json!({ "metallb.io/loadBalancerIPs": "10.0.0.5" }));
    world.sync();
    assert_eq!(world.service("fixed").unwrap()["spec"]["loadBalancerIP"], Value::Null);

    world = world.with_template(2, json!({ "loadBalancerClass": "new" }));
    world.sync();
    assert_eq!(world.service("web").unwrap()["spec"]["loadBalancerClass"], "old");
    assert!(world.warnings.contains("loadBalancerClass"), "{}", world.warnings);
}
