//! The Gateways of classes that are unlisted, belong to another release, or have parameters.

use serde_json::{Value, json};

use super::simulation::{SHARED, SimulatedCluster};

/// Adds the Gateway `office`, whose class `internal` has our controller.
fn add_office(sim: &mut SimulatedCluster) {
    sim.put("GatewayClass", "internal", json!({ "controllerName": "ours" }));
    sim.add("office");
    sim.change_gateway("office", json!({ "gatewayClassName": "internal" }));
}

#[test]
fn unlisted_gateway_class_keeps_routes_unless_another_release_owns_it() {
    let mut sim = SimulatedCluster::new().with_ports(2);
    add_office(&mut sim);
    sim.sync();
    let service = sim.service("office").cloned();

    sim.flags.gateway_classes = vec!["edge".to_owned()];
    sim.attach("payroll", "office");
    sim.sync();
    assert!(sim.has_route("office", "office") && !sim.has_route("office", "payroll"));
    assert_eq!(sim.service("office"), service.as_ref());
    assert!(sim.warnings.contains("GatewayClass internal"), "{}", sim.warnings);

    // The statuses are now those of the other release.
    let statuses = |sim: &SimulatedCluster| {
        ["Gateway", "HTTPRoute"].map(|it| sim.status(it, "office").clone())
    };
    let before = statuses(&sim);
    sim.class_of_other_release("internal");
    sim.sync();
    assert_eq!(sim.service("office"), None);
    assert!(sim.cluster.published.at_ports.is_empty() && !sim.has_route(SHARED, "office"));
    assert_eq!(statuses(&sim), before);
    assert_eq!(sim.warnings, "");
}

#[test]
fn warns_about_gateway_of_unlisted_class_until_served() {
    for mut sim in [SimulatedCluster::new(), SimulatedCluster::new().with_ports(2)] {
        sim.flags.gateway_classes = vec!["edge".to_owned()];
        add_office(&mut sim);
        sim.sync();
        assert!(sim.service("office").is_none() && !sim.has_route(SHARED, "office"));
        assert_eq!(sim.condition("Gateway", "office", "/Accepted"), "False UnlistedClass");
        assert!(sim.warnings.contains("Gateway default/office"), "{}", sim.warnings);

        let status = json!({ "listeners": [{ "name": "http" }] });
        sim.edit("Gateway", "office", |it| it["status"] = status.clone());
        sim.sync();
        assert_eq!(*sim.status("Gateway", "office"), status);
        assert_eq!(sim.warnings, "");
    }
}

#[test]
fn default_class_name_excludes_only_other_helm_releases() {
    let mut sim = SimulatedCluster::new();
    sim.flags.gateway_classes = vec!["tradewind".to_owned()];
    sim.add("web");
    add_office(&mut sim);
    sim.class_of_other_release("internal");
    sim.sync();
    assert!(sim.has_route(SHARED, "web") && !sim.has_route(SHARED, "office"));
    assert_eq!(*sim.status("Gateway", "office"), Value::Null);
    assert_eq!(sim.warnings, "");
}

#[test]
fn gateway_with_parameters_ref_keeps_old_routes_but_rejects_new() {
    let parameters = json!({ "kind": "ConfigMap", "name": "private" });
    for is_of_class in [false, true] {
        let mut sim = SimulatedCluster::new().with_ports(2);
        sim.add("web");
        sim.attach("closed", "web");
        sim.edit("HTTPRoute", "closed", |it| it["spec"]["unknown"] = json!(1));
        sim.sync();
        let service = sim.service("web").cloned();

        if is_of_class {
            sim.edit("GatewayClass", "edge", |it| it["spec"]["parametersRef"] = parameters.clone());
        } else {
            sim.change_gateway("web", json!({ "infrastructure": { "parametersRef": parameters } }));
        }
        sim.attach("payroll", "web");
        sim.attach("closed", "web");
        sim.sync();

        assert!(sim.has_route("web", "web"));
        assert!(!sim.has_route("web", "payroll"));
        assert!(!sim.has_route("web", "closed"));
        assert!(
            sim.rule("web", "http://a.example/closed").is_some(),
            "no wider route gets its requests"
        );
        assert_eq!(sim.service("web"), service.as_ref());
        assert_eq!(sim.condition("Gateway", "web", "/Accepted"), "False InvalidParameters");
        assert_eq!(
            sim.condition("GatewayClass", "edge", "/Accepted") == "True Accepted",
            !is_of_class
        );
        assert!(sim.warnings.contains("parametersRef"), "{}", sim.warnings);
    }
}
