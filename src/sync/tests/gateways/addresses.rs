//! Each Gateway at its own address, and the way there from the shared one.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use tradewind_test_support::seeds;

use super::simulation::{SHARED, SimulatedCluster, listener};

const MINUTE: u64 = 60_000;

#[test]
#[ignore = "slow"]
fn gateways_never_share_routes_or_recently_used_ports() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    for seed in seeds(8, 200) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut sim = SimulatedCluster::new().with_ports(3);
        let mut last_use = BTreeMap::new();

        for _ in 0..30 {
            let name = NAMES[rng.random_range(0..NAMES.len())];
            let service = sim.service(name).map(|it| it["metadata"]["name"].clone());
            match (rng.random_range(0..5), service) {
                (0, _) => sim.delete("Gateway", name),
                (1, Some(service)) => sim.delete("Service", service.as_str().unwrap()),
                (2, _) => sim.now.0 += 3 * MINUTE,
                _ => sim.add(name),
            }

            sim.sync();

            for name in NAMES {
                let (url, port) = (format!("http://a.example/{name}"), sim.port(name, 80));
                let exists = sim.cluster.get("Gateway", "default", name).is_some();
                assert_eq!(
                    port.is_some(),
                    exists && !sim.waiting.contains(&format!("default/{name}"))
                );
                for at in NAMES.into_iter().chain([SHARED]) {
                    assert_eq!(sim.serves(at, &url), at == name && port.is_some(), "seed {seed}");
                }
                if let Some((user, at)) = port.and_then(|it| last_use.insert(it, (name, sim.now.0)))
                {
                    assert!(user == name || at + 5 * MINUTE <= sim.now.0, "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn freed_gateway_port_is_reused_only_after_cooldown() {
    let mut sim = SimulatedCluster::new().with_ports(1);
    ["old", "new"].iter().for_each(|name| sim.add(name));
    sim.sync();

    // If the leases are lost, the Services still record which Gateway has each port.
    for (_, _, name) in
        Vec::from_iter(sim.documents.keys().filter(|it| it.2.starts_with("nodes")).cloned())
    {
        sim.edit("Service", &name, |it| it["metadata"]["annotations"] = json!({}));
    }
    sim.sync();

    sim.delete("Gateway", "old");
    sim.sync();
    assert_eq!(sim.waiting, ["default/new"]);

    sim.now.0 += 5 * MINUTE;
    sim.sync();
    assert!(sim.serves("new", "http://a.example/new"));
}

#[test]
fn gateway_service_survives_missing_class_or_permission() {
    let mut sim = SimulatedCluster::new().with_ports(2);
    sim.add("web");
    sim.sync();
    let before = sim.service("web").cloned();

    sim.delete("GatewayClass", "edge");
    sim.sync();

    sim.delete("Gateway", "web");
    sim.cluster.unreadable.insert("Gateway");
    sim.sync();
    assert!(before.is_some() && sim.service("web") == before.as_ref());

    sim.cluster.unreadable.clear();
    sim.sync();
    assert_eq!(sim.service("web"), None);
}

#[test]
fn published_routes_stay_on_shared_address_until_gateway_opts_out() {
    let mut sim = SimulatedCluster::new();
    sim.add("web");
    sim.sync();
    sim = sim.with_ports(4);
    sim.add("private");
    sim.route("later", json!({ "name": "web" }), &[]);
    let served = |sim: &mut SimulatedCluster, at| {
        sim.sync();
        let routes = ["web", "later", "private"].into_iter();
        Vec::from_iter(routes.filter(|route| sim.has_route(at, route)))
    };

    assert_eq!(served(&mut sim, SHARED), ["web"]);
    assert_eq!(served(&mut sim, "web"), ["web", "later"]);

    let annotations = json!({ "tradewind.dev/shared-address": "false" });
    sim.edit("Gateway", "web", |it| it["metadata"]["annotations"] = annotations);
    assert_eq!(served(&mut sim, SHARED), [""; 0]);

    sim.flags.gateways = vec!["web".to_owned()];
    assert_eq!(served(&mut sim, SHARED), ["web", "later"]);
    assert_eq!(sim.service("web"), None);

    sim.delete("Gateway", "web");
    sim.flags.gateways.clear();
    sim = sim.without_services();
    assert_eq!(served(&mut sim, SHARED), [""; 0], "the only remaining Gateway stays private");
    assert_eq!(sim.condition("Gateway", "private", "/Programmed"), "False NotChosen");
    assert_eq!(sim.status("Gateway", "private")["addresses"], json!([]));
}

#[test]
fn listener_on_unserved_port_reports_port_unavailable() {
    let mut sim = SimulatedCluster::new();
    sim.add("web");
    sim.gateway("web", &[listener("http", 80, ""), listener("admin", 9000, "")]);
    sim.sync();
    assert_eq!(sim.condition("Gateway", "web", "/listeners/0/Accepted"), "True Accepted");
    assert_eq!(sim.condition("Gateway", "web", "/listeners/1/Accepted"), "False PortUnavailable");
}

#[test]
fn new_routes_wait_until_gateway_has_requested_address() {
    let mut sim = SimulatedCluster::new();
    sim.add("web");
    sim.sync();
    sim.route("later", json!({ "name": "web" }), &[]);
    for (address, programmed) in
        [("10.0.0.5", "False AddressNotUsable"), (SHARED, "True Programmed")]
    {
        sim.edit("Gateway", "web", |it| it["spec"]["addresses"] = json!([{ "value": address }]));
        sim.sync();
        assert_eq!(sim.condition("Gateway", "web", "/Programmed"), programmed);
        assert!(sim.serves(SHARED, "http://a.example/web"));
        assert_eq!(sim.serves(SHARED, "http://a.example/later"), address == SHARED);
    }
}

#[test]
fn service_inherits_address_and_metadata_from_gateway() {
    let mut sim = SimulatedCluster::new().with_ports(1);
    sim.add("web");
    sim.edit("Gateway", "web", |it| {
        it["spec"]["addresses"] = json!([{ "value": "10.0.0.5" }]);
        let labels = json!({ "team": "a", "tradewind.dev/gateway-uid": "another" });
        it["spec"]["infrastructure"] = json!({ "labels": labels, "annotations": { "lan": "yes" } });
    });

    sim.sync();
    let service = sim.service("web").unwrap().clone();
    assert_eq!(service["spec"]["loadBalancerIP"], "10.0.0.5");
    assert_eq!(service["metadata"]["labels"]["team"], "a");
    assert_eq!(service["metadata"]["annotations"]["lan"], "yes");

    for (given, is_served) in [("203.0.113.8", false), ("10.0.0.5", true)] {
        let status = json!({ "loadBalancer": { "ingress": [{ "ip": given }] } });
        sim.edit("Service", service["metadata"]["name"].as_str().unwrap(), |it| {
            it["status"] = status
        });
        sim.sync();
        assert_eq!(sim.serves("web", "http://a.example/web"), is_served);
    }
}

#[test]
fn route_moved_to_new_gateway_leaves_shared_address() {
    for (has_services, has_record) in [(true, true), (true, false), (false, true)] {
        let mut sim = SimulatedCluster::new();
        sim.add("web");
        sim.attach("admin", "web");
        sim.sync();
        assert!(sim.has_route(SHARED, "admin"));

        if has_services {
            sim = sim.with_ports(2);
        }
        if !has_record {
            sim.cluster.published.input.shared_gateways = None;
        }
        sim.add("admin");
        sim.sync();
        assert!(sim.has_route(SHARED, "web") && !sim.has_route(SHARED, "admin"));
        assert_eq!(sim.has_route("admin", "admin"), has_services);
    }
}
