//! The Gateways of classes that are unlisted, belong to another release, or have parameters.

use serde_json::{Value, json};

use super::world::{SHARED, World};

/// Adds the Gateway `office`, whose class `internal` has our controller.
fn add_office(world: &mut World) {
    world.put("GatewayClass", "internal", json!({ "controllerName": "ours" }));
    world.add("office");
    world.change_gateway("office", json!({ "gatewayClassName": "internal" }));
}

#[test]
fn unlisted_gateway_class_keeps_routes_unless_another_release_owns_it() {
    let mut world = World::new().with_ports(2);
    add_office(&mut world);
    world.sync();
    let service = world.service("office").cloned();

    world.flags.gateway_classes = vec!["edge".to_owned()];
    world.attach("payroll", "office");
    world.sync();
    assert!(world.has_route("office", "office") && !world.has_route("office", "payroll"));
    assert_eq!(world.service("office"), service.as_ref());
    assert!(world.warnings.contains("GatewayClass internal"), "{}", world.warnings);

    // The statuses are now those of the other release.
    let statuses =
        |world: &World| ["Gateway", "HTTPRoute"].map(|it| world.status(it, "office").clone());
    let before = statuses(&world);
    world.class_of_other_release("internal");
    world.sync();
    assert_eq!(world.service("office"), None);
    assert!(world.cluster.published.at_ports.is_empty() && !world.has_route(SHARED, "office"));
    assert_eq!(statuses(&world), before);
    assert_eq!(world.warnings, "");
}

#[test]
fn warns_about_gateway_of_unlisted_class_until_served() {
    for mut world in [World::new(), World::new().with_ports(2)] {
        world.flags.gateway_classes = vec!["edge".to_owned()];
        add_office(&mut world);
        world.sync();
        assert!(world.service("office").is_none() && !world.has_route(SHARED, "office"));
        assert_eq!(world.condition("Gateway", "office", "/Accepted"), "False UnlistedClass");
        assert!(world.warnings.contains("Gateway default/office"), "{}", world.warnings);

        let status = json!({ "listeners": [{ "name": "http" }] });
        world.edit("Gateway", "office", |it| it["status"] = status.clone());
        world.sync();
        assert_eq!(*world.status("Gateway", "office"), status);
        assert_eq!(world.warnings, "");
    }
}

#[test]
fn default_class_name_excludes_only_other_helm_releases() {
    let mut world = World::new();
    world.flags.gateway_classes = vec!["tradewind".to_owned()];
    world.add("web");
    add_office(&mut world);
    world.class_of_other_release("internal");
    world.sync();
    assert!(world.has_route(SHARED, "web") && !world.has_route(SHARED, "office"));
    assert_eq!(*world.status("Gateway", "office"), Value::Null);
    assert_eq!(world.warnings, "");
}

#[test]
fn gateway_with_parameters_ref_keeps_old_routes_but_rejects_new() {
    let parameters = json!({ "kind": "ConfigMap", "name": "private" });
    for is_of_class in [false, true] {
        let mut world = World::new().with_ports(2);
        world.add("web");
        world.attach("closed", "web");
        world.edit("HTTPRoute", "closed", |it| it["spec"]["unknown"] = json!(1));
        world.sync();
        let service = world.service("web").cloned();

        if is_of_class {
            world.edit("GatewayClass", "edge", |it| {
                it["spec"]["parametersRef"] = parameters.clone()
            });
        } else {
            world.change_gateway(
                "web",
                json!({ "infrastructure": { "parametersRef": parameters } }),
            );
        }
        world.attach("payroll", "web");
        world.attach("closed", "web");
        world.sync();

        assert_eq!(
            ["web", "payroll", "closed"].map(|it| world.has_route("web", it)),
            [true, false, false]
        );
        assert!(
            world.rule("web", "http://a.example/closed").is_some(),
            "no wider route gets its requests"
        );
        assert_eq!(world.service("web"), service.as_ref());
        assert_eq!(world.condition("Gateway", "web", "/Accepted"), "False InvalidParameters");
        assert_eq!(
            world.condition("GatewayClass", "edge", "/Accepted") == "True Accepted",
            !is_of_class
        );
        assert!(world.warnings.contains("parametersRef"), "{}", world.warnings);
    }
}
