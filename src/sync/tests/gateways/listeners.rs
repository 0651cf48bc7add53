//! Which listener gets a request, and the statuses of listeners.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_import::kubernetes::ServedObjects;
use tradewind_test_support::seeds;

use super::simulation::{SHARED, SimulatedCluster, listener};
use crate::kubernetes::certificates::CheckedSecrets;

fn add_set(sim: &mut SimulatedCluster, name: &str, listeners: &[Value]) {
    sim.put("ListenerSet", name, json!({ "parentRef": { "name": "web" }, "listeners": listeners }));
}

fn allow_sets(sim: &mut SimulatedCluster) {
    let allowed = json!({ "namespaces": { "from": "Same" } });
    sim.edit("Gateway", "web", |it| it["spec"]["allowedListeners"] = allowed);
}

#[test]
#[ignore = "slow"]
fn request_matches_only_routes_of_most_specific_listener() {
    // From the most specific to the most general.
    const PATTERNS: [&str; 5] = ["a.b.example", "c.example", "*.b.example", "*.example", ""];
    let has = |pattern: &str, host: &str| host.ends_with(pattern.trim_start_matches('*'));
    for seed in seeds(100, 5_000) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let (mut sim, at) = if rng.random() {
            (SimulatedCluster::new().with_ports(2), "web")
        } else {
            (SimulatedCluster::new(), SHARED)
        };

        let all = PATTERNS.iter().flat_map(|host| [80, 443].map(|port| (port, *host)));
        let drawn: Vec<(u16, &str)> = all.filter(|_| rng.random_bool(0.6)).collect();
        let name = |(port, host): &(u16, &str)| format!("{port}{host}");
        sim.gateway("web", &Vec::from_iter(drawn.iter().map(|it| listener(&name(it), it.0, it.1))));

        let attached: Vec<_> = drawn.iter().filter(|_| rng.random_bool(0.5)).collect();
        let count = rng.random_range(0..3);
        let hosts: Vec<&str> = PATTERNS[..4].sample(rng, count).copied().collect();
        let parents = attached.iter().map(|it| json!({ "name": "web", "sectionName": name(it) }));
        sim.route("app", Value::Null, &hosts);
        sim.edit("HTTPRoute", "app", |it| it["spec"]["parentRefs"] = parents.collect());

        sim.sync();

        for host in ["a.b.example", "c.example", "x.b.example", "x.example", "x.test"] {
            for (port, scheme) in [(80, "http"), (443, "https")] {
                let Some(own) = drawn.iter().find(|it| it.0 == port && has(it.1, host)) else {
                    continue;
                };
                let expected =
                    attached.contains(&own) && (count == 0 || hosts.iter().any(|it| has(it, host)));
                let url = format!("{scheme}://{host}/app");
                assert_eq!(
                    sim.serves(at, &url),
                    expected,
                    "seed {seed}: {url} {attached:?} of {drawn:?} {hosts:?}"
                );
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn catch_all_route_works_with_two_thousand_listeners() {
    let mut sim = SimulatedCluster::new().with_ports(1);
    sim.gateway("web", &[listener("all", 80, "")]);
    allow_sets(&mut sim);
    for set in 0..40 {
        let one = |number| {
            listener(&format!("l{number}"), 80, &format!("shop{number}.team{set}.example"))
        };
        add_set(&mut sim, &format!("team{set}"), &Vec::from_iter((0..50).map(one)));
    }
    sim.route("app", json!({ "name": "web" }), &[]);
    sim.sync();
    assert!(sim.serves("web", "http://shop50.team39.example/app"));
    assert_eq!(sim.rule("web", "http://shop49.team39.example/app"), None);
}

#[test]
fn listener_set_requires_permission_and_yields_to_older_listeners() {
    let mut sim = SimulatedCluster::new().with_ports(4);
    sim.gateway("web", &[listener("own", 80, "a.example")]);
    add_set(&mut sim, "older", &[listener("taken", 80, "a.example"), listener("new", 81, "")]);
    add_set(&mut sim, "newer", &[json!({ "name": "tcp", "port": 81, "protocol": "TCP" })]);
    sim.route("app", json!({ "kind": "ListenerSet", "name": "older" }), &[]);
    sim.sync();
    assert_eq!(sim.condition("ListenerSet", "older", "/Accepted"), "False NotAllowed");
    assert_eq!(sim.port("web", 81), None);

    allow_sets(&mut sim);
    sim.sync();
    assert!(
        sim.serves("web", "http://a.example:81/app") && !sim.serves("web", "http://a.example/app")
    );
    for (set, pointer, expected) in [
        ("older", "/Programmed", "True Programmed"),
        ("older", "/listeners/0/Conflicted", "True HostnameConflict"),
        ("newer", "/listeners/0/Accepted", "False ProtocolConflict"),
        ("newer", "/Accepted", "False ListenersNotValid"),
    ] {
        assert_eq!(sim.condition("ListenerSet", set, pointer), expected);
    }
    assert_eq!(sim.status("Gateway", "web")["attachedListenerSets"], 1);
    let is_listed = |it: &SimulatedCluster| {
        it.status("GatewayClass", "edge").to_string().contains("ListenerSet")
    };
    assert!(is_listed(&sim));

    sim.cluster.replace("ListenerSet", Vec::new());
    sim.cluster.unreadable.insert("ListenerSet");
    sim.sync();
    assert!(sim.port("web", 81).is_some() && !is_listed(&sim));
}

#[test]
fn listener_is_programmed_once_its_secret_is_served() {
    let mut sim = SimulatedCluster::new();
    let mut https = listener("https", 443, "");
    https["tls"] = json!({ "certificateRefs": [{ "name": "tls" }] });
    sim.gateway("web", &[https]);
    let references = ServedObjects::of(&sim.cluster, &sim.flags).tls_references();
    let faults = [(references[0].secret.clone(), "it does not exist".to_owned())].into();
    let good = CheckedSecrets { references: references.into_iter().collect(), faults: [].into() };
    for (checked, expected) in [
        (CheckedSecrets::default(), "False Pending"),
        (CheckedSecrets { faults, ..good.clone() }, "False Invalid"),
        (good, "True Programmed"),
        (CheckedSecrets::default(), "True Programmed"),
    ] {
        sim.secrets = Some(checked);
        sim.sync();
        assert_eq!(sim.condition("Gateway", "web", "/listeners/0/Programmed"), expected);
    }
}

#[test]
fn missing_client_ca_blocks_only_https() {
    let mut sim = SimulatedCluster::new();
    sim.gateway("web", &[listener("http", 80, ""), listener("https", 443, "")]);
    let validation = json!({ "caCertificateRefs": [{ "kind": "ConfigMap", "name": "missing" }] });
    let tls = json!({ "frontend": { "default": { "validation": validation } } });
    sim.edit("Gateway", "web", |it| it["spec"]["tls"] = tls);
    sim.route("app", json!({ "name": "web" }), &["a.example"]);
    sim.sync();
    assert!(
        sim.serves(SHARED, "http://a.example/app") && !sim.serves(SHARED, "https://a.example/app")
    );
    let resolved =
        [0, 1].map(|at| sim.condition("Gateway", "web", &format!("/listeners/{at}/ResolvedRefs")));
    assert_eq!(resolved, ["True ResolvedRefs", "False InvalidCACertificateRef"]);
}
