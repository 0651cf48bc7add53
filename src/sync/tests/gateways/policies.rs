//! Routes while a kind of policy cannot be listed.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_test_support::seeds;

use super::simulation::{SHARED, SimulatedCluster};

const HOSTS: [&str; 3] = ["a.example", "b.example", "*.c.example"];
const PATHS: [&str; 4] = ["/shop", "/cart/", "/admin", "/api"];

fn with_published_route(mut sim: SimulatedCluster) -> SimulatedCluster {
    sim.add("web");
    sim.sync();
    sim
}

/// Gives the route `web` these hosts, and a rule for each list of matches.
fn edit_route(sim: &mut SimulatedCluster, hosts: &[&str], rules: &[Vec<Value>]) {
    let rule =
        |matches| json!({ "matches": matches, "backendRefs": [{ "name": "web", "port": 80 }] });
    sim.edit("HTTPRoute", "web", |it| {
        it["spec"]["hostnames"] = json!(hosts);
        it["spec"]["rules"] = rules.iter().map(rule).collect();
    });
}

fn path(value: &str) -> Value {
    json!({ "path": { "value": value } })
}

#[test]
fn unreadable_policy_closes_only_new_routes() {
    for (kind, count) in [("SecurityPolicy", 0), ("AuthPolicy", 1), ("BackendTLSPolicy", 0)] {
        let sim = SimulatedCluster::new();
        let mut sim = with_published_route(if count > 0 { sim.with_ports(count) } else { sim });
        let at = if count > 0 { "web" } else { SHARED };

        sim.cluster.unreadable.insert(kind);
        sim.attach("payroll", "web");
        sim.sync();

        assert!(sim.has_route(at, "web"), "{kind}");
        assert!(sim.rule(at, "http://a.example/payroll").is_some(), "{kind}");
        assert!(!sim.has_route(at, "payroll"), "{kind}");
        let status = sim.status("HTTPRoute", "payroll").to_string();
        assert!(status.contains(&format!("not allowed to list {kind} objects")), "{status}");
        assert_eq!(sim.condition("HTTPRoute", "web", "/parents/0/Accepted"), "True Accepted");
    }
}

#[test]
fn granting_permission_opens_new_routes() {
    let mut sim = SimulatedCluster::new();
    sim.cluster.unreadable.insert("SecurityPolicy");
    let mut sim = with_published_route(sim);
    assert!(!sim.has_route(SHARED, "web"));

    sim.cluster.unreadable.clear();
    sim.sync();

    assert!(sim.has_route(SHARED, "web"));
}

#[test]
fn new_condition_on_published_path_is_closed() {
    let mut sim = with_published_route(SimulatedCluster::new());
    sim.cluster.unreadable.insert("SecurityPolicy");
    let staff =
        json!({ "path": { "value": "/web" }, "headers": [{ "name": "staff", "value": "1" }] });

    edit_route(&mut sim, &["a.example"], &[vec![staff], vec![path("/web")]]);
    sim.sync();

    assert!(sim.has_route(SHARED, "web"));
    let status = sim.status("HTTPRoute", "web").to_string();
    assert!(status.contains("Dropped Rule 1 responds 403"), "{status}");
}

#[test]
fn published_route_without_hosts_and_matches_stays_open() {
    let mut sim = with_published_route(SimulatedCluster::new());
    edit_route(&mut sim, &[], &[Vec::new()]);
    sim.sync();

    sim.cluster.unreadable.insert("SecurityPolicy");
    sim.sync();

    assert!(sim.serves(SHARED, "http://any.example/"));
}

#[test]
fn random_edits_leave_only_published_requests_open() {
    for seed in seeds(6, 200) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut sim = with_published_route(SimulatedCluster::new());
        let mut open: Option<Vec<(&str, &str)>> = None;

        for _ in 0..4 {
            let hosts: Vec<&str> = HOSTS.sample(rng, 2).copied().collect();
            let paths: Vec<&str> = PATHS.sample(rng, 3).copied().collect();
            let chunks = paths.chunks(rng.random_range(1..=3));
            let rules = Vec::from_iter(chunks.map(|it| it.iter().map(|it| path(it)).collect()));

            edit_route(&mut sim, &hosts, &rules);
            sim.sync();
            sim.cluster.unreadable.insert("SecurityPolicy");

            let all = HOSTS.into_iter().flat_map(|host| PATHS.map(|path| (host, path)));
            let open = open.get_or_insert_with(|| all.clone().collect());
            open.retain(|(host, path)| hosts.contains(host) && paths.contains(path));
            for (host, path) in all {
                let url = format!("http://{}{path}", host.replace('*', "x"));
                let is_open = open.contains(&(host, path));
                assert_eq!(sim.serves(SHARED, &url), is_open, "TEST_SEED={seed}: {url}");
            }
        }
    }
}
