//! How a node joins rules with their pools, and which rule it prefers by `home`. No test here opens a
//! connection.

use std::time::{Duration, Instant};

use tradewind_matching::matcher::MatchInput;
use tradewind_model::limits::TARGETS_PER_RULE;
use tradewind_model::lock::Locked;
use tradewind_proxy::routes::active::{ActiveRoute, RouteTraffic};
use tradewind_proxy::routes::relay_routes::GRACE_PERIOD;
use tradewind_proxy::routes::route_targets::RouteTargets;
use tradewind_proxy::routes::sites::Routes;

use super::*;

/// The relay `n1`, and its rules.
struct Node {
    worker: ActivationWorker,
    set: RuleSet,
    version: u64,
    _directory: tempfile::TempDir,
}

impl Node {
    fn new(region: &str) -> Node {
        let directory = tempfile::tempdir().unwrap();
        let mut worker = worker(directory.path(), BTreeMap::new());
        worker.node.region = region.to_owned();
        worker.routes.locked().set_region(region);
        worker.routes.locked().serve_as_relay();
        Node { worker, set: RuleSet::default(), version: 0, _directory: directory }
    }

    /// Activates one rule, and returns how many rules are rejected. Empty data deletes the rule.
    fn write(&mut self, name: &str, data: &str) -> usize {
        let text = format!("id: a\ndata: {{ {data} }}");
        let parsed = (!data.is_empty()).then(|| rules_from_yaml_or_json(&text).unwrap().remove(0));
        self.write_bytes(name, parsed.map(|parsed| parsed.data))
    }

    fn write_bytes(&mut self, name: &str, data: Option<Bytes>) -> usize {
        self.version += 1;
        self.set.file.remove(&id(name));
        data.iter().for_each(|data| file_rule(&mut self.set, &id(name), self.version, data));
        self.worker.update_routes(&self.set, Changed::Rules(vec![id(name)])).len()
    }

    fn routes(&self) -> Arc<Routes> {
        self.worker.routes.locked().published().load_full()
    }

    fn route(&self, name: &str) -> Arc<ActiveRoute> {
        self.routes().route(&id(name)).unwrap().clone()
    }

    /// The last number of the address of each target of a rule, and its weight.
    fn targets(&self, name: &str) -> Vec<(u32, u32)> {
        let number = |host: &str| host.rsplit('.').next().unwrap().parse().unwrap();
        let route = self.route(name);
        route.joined().targets().iter().map(|it| (number(&it.address.host), it.weight)).collect()
    }

    fn rule_for(&self, host: &str) -> String {
        self.rule_for_path(host, "/")
    }

    fn rule_for_path(&self, host: &str, path: &str) -> String {
        let request = MatchInput { host, path, method: "GET", ..MatchInput::default() };
        self.routes().first_match(&request).unwrap().route.id.to_string()
    }
}

fn id(name: &str) -> RuleId {
    RuleId::parse(name).unwrap()
}

/// A rule that adds the targets `10.0.0.N` to a pool, each with these further fields.
fn pool_with(name: &str, numbers: &[u32], more: &str) -> String {
    let target = |number: &u32| format!("{{ url: 'http://10.0.0.{number}', {more} }}");
    let targets: Vec<String> = numbers.iter().map(target).collect();
    format!("pool: {{ name: {name} }}, targets: [{}]", targets.join(", "))
}

fn pool(name: &str, numbers: &[u32]) -> String {
    pool_with(name, numbers, "")
}

#[test]
fn pool_change_recompiles_only_dependent_rules() {
    let mut node = Node::new("fra");
    node.write("shop", "targets: [{ pool: shop }], filters: [{ rateLimit: { rate: 1/s } }]");
    node.write("blog", "targets: [{ pool: blog }]");
    node.write("plain", "targets: [{ url: 'http://10.0.0.1' }]");
    node.write("fra-shop", &pool("shop", &[1, 2]));
    node.write("fra-blog", &pool("blog", &[7]));
    let [shop, blog, plain] = ["shop", "blog", "plain"].map(|name| node.route(name));

    node.write("fra-shop", &pool("shop", &[2, 3]));
    assert!(Arc::ptr_eq(&blog, &node.route("blog")) && Arc::ptr_eq(&plain, &node.route("plain")));
    assert_eq!(node.targets("shop"), [(2, 1), (3, 1)]);
    let (before, after) = (&shop.payload, &node.route("shop").payload);
    assert_eq!(before.version, after.version);
    assert!(Arc::ptr_eq(&before.stats, &after.stats) && Arc::ptr_eq(&before.policy, &after.policy));
    assert!(Arc::ptr_eq(&before.upstreams[1].known, &after.upstreams[0].known));
    assert_eq!(shop.joined().number_of(1), node.route("shop").joined().number_of(0));
    assert_eq!(node.routes().len(), 3, "pools are no routes");

    node.write("shop", "respond: {}");
    let shop = node.route("shop");
    node.write("fra-shop", &pool("shop", &[4]));
    assert!(Arc::ptr_eq(&shop, &node.route("shop")), "it no longer uses the pool");
}

#[test]
fn rules_with_compatible_settings_share_pool_targets() {
    let mut node = Node::new("fra");
    node.write("fra", &pool("shop", &[1, 2]));
    let check = "health: { active: { path: / } }";
    let fixed_check = "health: { active: { path: /, host: shop.test } }";

    for (one, other, is_shared) in [
        ("", "timeouts: { request: 1s }", true),
        ("", "balance: { policy: round_robin }", true),
        (fixed_check, fixed_check, true),
        (check, check, false),
        ("", "balance: { sticky: { cookie: at } }", false),
    ] {
        for (name, more) in [("a", one), ("b", other)] {
            node.write(
                name,
                &format!("match: {{ hosts: [{name}.test] }}, targets: [{{ pool: shop }}], {more}"),
            );
        }

        for members in [[3, 4], [1, 2]] {
            let [a, b] = ["a", "b"].map(|name| node.route(name).payload.upstreams.as_ptr());
            assert_eq!(a == b, is_shared, "{one} and {other}");
            node.write("fra", &pool("shop", &members));
            assert_eq!(node.targets("b"), members.map(|number| (number, 1)));
        }
        assert_eq!(node.route("b").rule_with_targets().hosts[0].text(), "b.test");
    }
}

#[test]
fn targets_leave_pool_when_their_rule_is_removed() {
    let mut node = Node::new("fra");
    node.write("iad", &pool("shop", &[2, 3]));
    node.write("shop", "targets: [{ pool: shop }]");
    node.write("fra", &pool("shop", &[1, 2]));
    assert_eq!(node.targets("shop"), [(1, 1), (2, 1), (3, 1)], "an address counts once");
    assert_eq!(node.route("shop").joined().added_by(2).unwrap().1, id("iad"));
    for replacement in ["", "respond: {}", &pool("other", &[1, 2])] {
        node.write("fra", replacement);
        assert_eq!(node.targets("shop"), [(2, 1), (3, 1)], "{replacement}");
        node.write("fra", &pool("shop", &[1, 2]));
        assert!(node.routes().route(&id("fra")).is_none());
    }
    node.write("fra", "");
    node.write("iad", &pool("shop", &[]));
    assert!(node.targets("shop").is_empty() && node.route("shop").forwards());
}

#[test]
fn rollout_stats_keep_responses_of_removed_targets() {
    let mut node = Node::new("fra");
    node.write("shop", "targets: [{ pool: shop }]");
    for number in 1..=3 {
        node.write("fra", &pool("shop", &[number, number + 1]));
        let route = node.route("shop");
        for index in 0..2 {
            let exchanges =
                route.payload.stats.counters.exchanges(route.payload.counted_at(index).unwrap());
            exchanges.responded(Duration::from_millis(5));
        }
    }
    assert_eq!(node.route("shop").observed().stats.latencies.0.iter().sum::<u64>(), 6);
}

#[test]
fn pool_weight_is_independent_of_target_count() {
    let mut node = Node::new("fra");
    let own = "{ url: 'http://10.0.0.9', weight: 10 }";
    node.write(
        "shop",
        &format!("targets: [{{ pool: a, weight: 85 }}, {own}, {{ pool: b, weight: 5 }}]"),
    );
    node.write("a", &pool("a", &[1, 2]));
    assert_eq!(node.targets("shop"), [(1, 85), (2, 85), (9, 20)], "the empty pool has no share");
    node.write("b", &pool("b", &[3, 4, 5]));
    assert_eq!(node.targets("shop"), [(1, 255), (2, 255), (9, 60), (3, 10), (4, 10), (5, 10)]);

    // These weights are too large for an exact factor.
    node.write("shop", "targets: [{ pool: a, weight: 1000000 }, { pool: b, weight: 250000 }]");
    node.write("a", &pool_with("a", &[1, 2], "weight: 999983"));
    let weights = node.targets("shop");
    let sum = |part: &[(u32, u32)]| part.iter().map(|(_, it)| f64::from(*it)).sum::<f64>();
    assert!((sum(&weights[..2]) / sum(&weights[2..]) - 4.0).abs() < 1e-6, "{weights:?}");
}

#[test]
fn duplicate_address_belongs_to_pool_that_receives_traffic() {
    let mut node = Node::new("fra");
    node.write("a", &pool("a", &[1, 2]));
    node.write("b", &pool("b", &[2]));
    node.write("shop", "targets: [{ pool: a, weight: 0 }, { pool: b }]");
    assert_eq!(node.targets("shop"), [(1, 0), (2, 1)]);
    node.write("shop", "targets: [{ pool: a, priority: 1 }, { pool: b }]");
    let route = node.route("shop");
    assert_eq!(route.joined().targets().iter().map(|it| it.priority).collect::<Vec<_>>(), [1, 0]);
}

#[test]
fn address_in_several_pools_sums_its_weights() {
    let mut node = Node::new("fra");
    node.write("a", &pool("a", &[1, 2]));
    node.write("b", &pool("b", &[1, 2]));
    node.write("b-again", &pool("b", &[2]));
    node.write("c", &pool("c", &[3]));
    let entries = "{ pool: a, weight: 1 }, { pool: b, weight: 89 }, { pool: c, weight: 10 }";
    node.write("shop", &format!("targets: [{entries}]"));
    assert_eq!(node.targets("shop"), [(1, 90), (2, 90), (3, 20)]);

    node.write("a", &pool("a", &[2, 4]));
    assert_eq!(node.targets("shop"), [(4, 1), (1, 89), (2, 90), (3, 20)]);
    assert_eq!(node.route("shop").joined().added_by(2).unwrap().1, id("b"), "the larger share");

    node.write("shop", &format!("targets: [{entries}, {{ url: 'http://10.0.0.3', weight: 5 }}]"));
    assert_eq!(node.targets("shop"), [(4, 1), (1, 89), (2, 90), (3, 30)]);
    node.write("shop", &format!("targets: [{entries}, {{ url: 'http://10.0.0.3', weight: 0 }}]"));
    assert_eq!(node.targets("shop"), [(4, 1), (1, 89), (2, 90), (3, 0)]);

    node.write("shop", "targets: [{ pool: a, priority: 1, weight: 50 }, { pool: b }]");
    assert_eq!(node.targets("shop"), [(4, 100), (1, 1), (2, 1)], "a standby adds no weight");
}

#[test]
fn node_prefers_own_region_for_duplicate_address() {
    for (region, expected) in [("fra", "fra"), ("iad", "iad"), ("sin", "fra")] {
        let mut node = Node::new(region);
        node.write("fra", &pool_with("shop", &[1], "region: fra"));
        node.write("iad", &pool_with("shop", &[1], "region: iad"));
        node.write("shop", "targets: [{ pool: shop }]");
        assert_eq!(node.targets("shop"), [(1, 1)]);
        assert_eq!(node.route("shop").joined().targets()[0].region, expected);
    }
}

#[test]
fn oversized_pool_drops_remote_targets_first() {
    let large = |region: &str, net: usize, count: usize| {
        let target =
            |n| format!("{{ url: 'http://10.{net}.{}.{}', region: {region} }}", n / 256, n % 256);
        let targets: Vec<String> = (0..count).map(target).collect();
        format!("pool: {{ name: shop }}, targets: [{}]", targets.join(","))
    };

    let mut node = Node::new("sin");
    node.write("fra", &large("fra", 1, 1_000));
    node.write("iad", &large("iad", 2, 1_000));
    node.write("sin", &large("sin", 3, TARGETS_PER_RULE - 2_000));
    node.write("shop", "targets: [{ pool: shop }]");
    let counts = |node: &Node| {
        let rule = node.route("shop").rule_with_targets();
        let count = |region| rule.targets().iter().filter(|it| it.region == region).count();
        (["fra", "iad", "sin"].map(count), rule.pools.as_ref().unwrap().omitted)
    };

    assert_eq!(counts(&node), ([1_000, 1_000, 2_096], 0));

    node.write("sin-more", &large("sin", 4, 2));
    assert_eq!(counts(&node), ([999, 999, 2_098], 2));
}

#[test]
fn rejected_pool_or_rule_keeps_previous_version_working() {
    let mut node = Node::new("fra");
    node.write("shop", "targets: [{ pool: shop }]");
    node.write("fra", &pool("shop", &[1]));
    // Loopback targets are not allowed at this node.
    let refused = "targets: [{ url: 'http://127.0.0.1:1' }]";
    assert_eq!(node.write("fra", &format!("pool: {{ name: shop }}, {refused}")), 1);
    assert_eq!(node.targets("shop"), [(1, 1)]);

    // A rejected pool has no hosts, and must not be taken for a rule of all hosts that lost protection.
    node.write("site", "site: {}, filters: [{ access: { allow: [{ methods: [GET] }] } }]");
    node.write("site", "");
    assert!(node.worker.exposed.is_empty());

    assert_eq!(node.write("shop", refused), 2);
    assert_eq!(node.write("fra", &pool("shop", &[2])), 1);
    assert_eq!(node.targets("shop"), [(2, 1)]);
}

#[test]
fn relay_serves_pool_targets_of_both_rollout_versions() {
    let mut node = Node::new("sin");
    let [old, new] = ["old", "new"].map(|name| format!("{{ targets: [{{ pool: {name} }}] }}"));
    node.write_bytes("shop", Some(staged_data(Some(&old), &new, &["n7"])));
    let via = "region: sin, via: region";
    node.write("old", &pool_with("old", &[1], via));
    node.write("new", &pool_with("new", &[2], via));
    node.write("unused", &pool_with("unused", &[3], via));
    let relay = node.worker.routes.locked().relay_routes().unwrap();
    let served = || {
        let url = |number| format!("http://10.0.0.{number}:80 via sin");
        let is_served = |number: &u32| relay.find(&id("shop"), &url(*number), None).is_some();
        (1..=4).filter(is_served).collect::<Vec<_>>()
    };

    assert_eq!(served(), [1, 2]);
    assert_eq!(node.targets("shop"), [(1, 1)]);

    node.write("new", &pool_with("new", &[4], via));
    assert_eq!(served(), [1, 2, 4], "other nodes may be behind");

    relay.expire(Instant::now() + GRACE_PERIOD);
    assert_eq!(served(), [1, 4]);
}

#[test]
fn node_prefers_rule_of_own_region_then_oldest() {
    for (region, expected) in [("fra", "a-fra"), ("IAD", "b-iad"), ("sin", "a-fra"), ("", "a-fra")]
    {
        let mut node = Node::new(region);
        let matching = "match: { hosts: [shop.test] }, respond: {}";
        node.write("a-fra", &format!("{matching}, home: fra"));
        node.write("b-iad", &format!("{matching}, home: iad"));
        assert_eq!(node.rule_for("shop.test"), expected, "{region}");
        node.write(
            "c-get",
            "match: { hosts: [shop.test], any: [{ methods: [GET] }] }, respond: {}",
        );
        assert_eq!(node.rule_for("shop.test"), "c-get", "a more specific rule takes precedence");
    }
}

#[test]
fn home_region_does_not_override_older_global_rule() {
    let matching = "match: { hosts: [shop.test] }, respond: {}";
    let mut node = Node::new("fra");
    node.write("b-plain", matching);
    node.write("c-fra", &format!("{matching}, home: fra"));
    assert_eq!(node.rule_for("shop.test"), "b-plain");
    node.write("a-iad", &format!("{matching}, home: iad"));
    assert_eq!(node.rule_for("shop.test"), "b-plain");
    node.write("c-fra", "");
    assert_eq!(node.rule_for("shop.test"), "a-iad", "without a rule of this region, age decides");
    node.write("a-older-fra", &format!("{matching}, home: fra"));
    assert_eq!(node.rule_for("shop.test"), "a-older-fra");
}

#[test]
fn local_catch_all_rule_overrides_path_from_other_region() {
    let rule = |host: &str, path: &str, home: &str| {
        let any = format!("[{{ path: {{ prefix: {path} }} }}]");
        format!("match: {{ hosts: ['{host}'], any: {any} }}, respond: {{}}, home: {home}")
    };
    let mut node = Node::new("fra");
    node.write("iad-api", &rule("shop.test", "/api", "iad"));
    node.write("fra-wildcard", &rule("*.test", "/", "fra"));
    node.write("fra-blog", &rule("shop.test", "/blog", "fra"));
    assert_eq!(node.rule_for_path("shop.test", "/api"), "iad-api");
    node.write("fra-root", &rule("shop.test", "/", "fra"));
    assert_eq!(node.rule_for_path("shop.test", "/api"), "fra-root");
    node.write("fra-root", &rule("shop.test", "/", "sin"));
    assert_eq!(node.rule_for_path("shop.test", "/api"), "iad-api");
}

#[test]
fn local_site_overrides_only_sites_from_other_regions() {
    let site = "match: { hosts: [shop.test] }, site: {}";
    let mut node = Node::new("fra");
    node.write("a-iad", &format!("{site}, home: iad"));
    node.write("c-fra", &format!("{site}, home: fra"));
    assert_eq!(node.routes().sites_at(None, "shop.test")[0].id, id("c-fra"));
    node.write("b-plain", site);
    assert_eq!(node.routes().sites_at(None, "shop.test")[0].id, id("b-plain"));
}
