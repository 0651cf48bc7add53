//! Each Gateway at its own address, and the way there from the shared one.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use tradewind_test_support::seeds;

use super::world::{SHARED, World, listener};

const MINUTE: u64 = 60_000;

#[test]
#[ignore = "slow"]
fn gateways_never_share_routes_or_recently_used_ports() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    for seed in seeds(8, 200) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut world = World::new().with_ports(3);
        let mut last_use = BTreeMap::new();
        for _ in 0..30 {
            let name = NAMES[rng.random_range(0..NAMES.len())];
            let service = world.service(name).map(|it| it["metadata"]["name"].clone());
            match (rng.random_range(0..5), service) {
                (0, _) => world.delete("Gateway", name),
                (1, Some(service)) => world.delete("Service", service.as_str().unwrap()),
                (2, _) => world.now.0 += 3 * MINUTE,
                _ => world.add(name),
            }
            world.sync();
            for name in NAMES {
                let (url, port) = (format!("http://a.example/{name}"), world.port(name, 80));
                let exists = world.cluster.get("Gateway", "default", name).is_some();
                assert_eq!(
                    port.is_some(),
                    exists && !world.waiting.contains(&format!("default/{name}"))
                );
                for at in NAMES.into_iter().chain([SHARED]) {
                    assert_eq!(world.serves(at, &url), at == name && port.is_some(), "seed {seed}");
                }
                if let Some((user, at)) =
                    port.and_then(|it| last_use.insert(it, (name, world.now.0)))
                {
                    assert!(user == name || at + 5 * MINUTE <= world.now.0, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn freed_gateway_port_is_reused_only_after_cooldown() {
    let mut world = World::new().with_ports(1);
    ["old", "new"].iter().for_each(|name| world.add(name));
    world.sync();
    // The Services still say who has a port if the leases are lost.
    for (_, _, name) in
        Vec::from_iter(world.documents.keys().filter(|it| it.2.starts_with("nodes")).cloned())
    {
        world.edit("Service", &name, |it| it["metadata"]["annotations"] = json!({}));
    }
    world.sync();
    world.delete("Gateway", "old");
    world.sync();
    assert_eq!(world.waiting, ["default/new"]);
    world.now.0 += 5 * MINUTE;
    world.sync();
    assert!(world.serves("new", "http://a.example/new"));
}

#[test]
fn gateway_service_survives_missing_class_or_permission() {
    let mut world = World::new().with_ports(2);
    world.add("web");
    world.sync();
    let before = world.service("web").cloned();
    world.delete("GatewayClass", "edge");
    world.sync();
    world.delete("Gateway", "web");
    world.cluster.unreadable.insert("Gateway");
    world.sync();
    assert!(before.is_some() && world.service("web") == before.as_ref());
    world.cluster.unreadable.clear();
    world.sync();
    assert_eq!(world.service("web"), None);
}

#[test]
fn published_routes_stay_on_shared_address_until_gateway_opts_out() {
    let mut world = World::new();
    world.add("web");
    world.sync();
    world = world.with_ports(4);
    world.add("private");
    world.route("later", json!({ "name": "web" }), &[]);
    let served = |world: &mut World, at| {
        world.sync();
        ["web", "later", "private"].map(|it| world.serves(at, &format!("http://a.example/{it}")))
    };
    assert_eq!(served(&mut world, SHARED), [true, false, false]);
    assert_eq!(served(&mut world, "web"), [true, true, false]);
    let annotations = json!({ "tradewind.dev/shared-address": "false" });
    world.edit("Gateway", "web", |it| it["metadata"]["annotations"] = annotations);
    assert_eq!(served(&mut world, SHARED), [false; 3]);

    world.flags.gateways = vec!["web".to_owned()];
    assert_eq!(served(&mut world, SHARED), [true, true, false]);
    assert_eq!(world.service("web"), None);

    world.delete("Gateway", "web");
    world.flags.gateways.clear();
    world = world.without_services();
    assert_eq!(served(&mut world, SHARED), [false; 3], "a sole one stays private");
    assert_eq!(world.condition("Gateway", "private", "/Programmed"), "False NotChosen");
    assert_eq!(world.status("Gateway", "private")["addresses"], json!([]));
}

#[test]
fn listener_on_unserved_port_reports_port_unavailable() {
    let mut world = World::new();
    world.add("web");
    world.gateway("web", &[listener("http", 80, ""), listener("admin", 9000, "")]);
    world.sync();
    assert_eq!(world.condition("Gateway", "web", "/listeners/0/Accepted"), "True Accepted");
    assert_eq!(world.condition("Gateway", "web", "/listeners/1/Accepted"), "False PortUnavailable");
}

#[test]
fn new_routes_wait_until_gateway_has_requested_address() {
    let mut world = World::new();
    world.add("web");
    world.sync();
    world.route("later", json!({ "name": "web" }), &[]);
    for (address, programmed) in
        [("10.0.0.5", "False AddressNotUsable"), (SHARED, "True Programmed")]
    {
        world.edit("Gateway", "web", |it| it["spec"]["addresses"] = json!([{ "value": address }]));
        world.sync();
        assert_eq!(world.condition("Gateway", "web", "/Programmed"), programmed);
        assert!(world.serves(SHARED, "http://a.example/web"));
        assert_eq!(world.serves(SHARED, "http://a.example/later"), address == SHARED);
    }
}

#[test]
fn service_inherits_address_and_metadata_from_gateway() {
    let mut world = World::new().with_ports(1);
    world.add("web");
    world.edit("Gateway", "web", |it| {
        it["spec"]["addresses"] = json!([{ "value": "10.0.0.5" }]);
        let labels = json!({ "team": "a", "tradewind.dev/gateway-uid": "another" });
        it["spec"]["infrastructure"] = json!({ "labels": labels, "annotations": { "lan": "yes" } });
    });
    world.sync();
    let service = world.service("web").unwrap().clone();
    assert_eq!(service["spec"]["loadBalancerIP"], "10.0.0.5");
    assert_eq!(service["metadata"]["labels"]["team"], "a");
    assert_eq!(service["metadata"]["annotations"]["lan"], "yes");
    for (given, is_served) in [("203.0.113.8", false), ("10.0.0.5", true)] {
        let status = json!({ "loadBalancer": { "ingress": [{ "ip": given }] } });
        world.edit("Service", service["metadata"]["name"].as_str().unwrap(), |it| {
            it["status"] = status
        });
        world.sync();
        assert_eq!(world.serves("web", "http://a.example/web"), is_served);
    }
}

#[test]
fn route_moved_to_new_gateway_leaves_shared_address() {
    for (has_services, has_record) in [(true, true), (true, false), (false, true)] {
        let mut world = World::new();
        world.add("web");
        world.attach("admin", "web");
        world.sync();
        assert!(world.has_route(SHARED, "admin"));

        if has_services {
            world = world.with_ports(2);
        }
        if !has_record {
            world.cluster.published.input.shared_gateways = None;
        }
        world.add("admin");
        world.sync();
        assert!(world.has_route(SHARED, "web") && !world.has_route(SHARED, "admin"));
        assert_eq!(world.has_route("admin", "admin"), has_services);
    }
}
