//! Protection that a node rejects closes what it would protect, and nothing else.

use http::Request;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_model::lock::Locked;
use tradewind_proxy::phases::explain::explain;
use tradewind_proxy::routes::sites::Routes;
use tradewind_rules::documents::document::{rule_data_from_json, rule_data_to_json};
use tradewind_test_support::seeds;

use super::*;

/// A target that the node of these tests allows, and one that it refuses.
const ALLOWED: &str = "http://10.0.0.1";
const REFUSED: &str = "http://127.0.0.1:1";
/// Field 900, a number.
const LATER: [u8; 3] = [0xa0, 0x38, 0x01];

/// The activation of one node, and the rules that it has received.
struct TestNode {
    worker: ActivationWorker,
    set: RuleSet,
    versions: u64,
    _directory: tempfile::TempDir,
}

impl TestNode {
    fn start() -> TestNode {
        let directory = tempfile::tempdir().unwrap();
        let worker = worker(directory.path(), BTreeMap::new());
        TestNode { worker, set: RuleSet::default(), versions: 0, _directory: directory }
    }

    /// Receives a version of a rule or its deletion, without activating it.
    fn receive(&mut self, id: &RuleId, data: Option<&Bytes>) {
        self.versions += 1;
        match data {
            Some(data) => file_rule(&mut self.set, id, self.versions, data),
            None => _ = self.set.file.remove(id),
        }
    }

    /// Activates one rule; returns the number of all rejected ones.
    fn put(&mut self, id: &str, data: &Bytes) -> usize {
        let id = RuleId::parse(id).unwrap();
        self.receive(&id, Some(data));
        self.worker.update_routes(&self.set, Changed::Rules(vec![id])).len()
    }

    fn routes(&self) -> Arc<Routes> {
        self.worker.routes.locked().published().load_full()
    }

    fn shown(&self) -> String {
        let show = |(id, rule): (&RuleId, &FileRule)| {
            format!("{id}: {}\n", rule_data_to_json(&rule.data).unwrap())
        };
        self.set.file.iter().map(show).collect()
    }

    fn statuses<const N: usize>(&self, urls: [&str; N]) -> [u16; N] {
        urls.map(|url| status(&self.routes(), url))
    }
}

/// The status for a request; 200 means that a target receives it.
fn status(routes: &Routes, url: &str) -> u16 {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let request = Request::get(path).header("host", host).body(()).unwrap();
    explain(routes, &request, None).verdict.status.map_or(200, |status| status.as_u16())
}

fn bytes(data: &Value) -> Bytes {
    rule_data_from_json("a", data).unwrap_or_else(|problems| panic!("{problems}: {data}")).data
}

fn route(prefix: &str, filters: &[Value], target: &str) -> Value {
    let matching = json!({ "hosts": ["a.x"], "any": [{ "path": { "prefix": prefix } }] });
    json!({ "match": matching, "filters": filters, "targets": [{ "url": target }] })
}

fn office() -> Value {
    json!({ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } })
}

fn nested(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
}

fn with(data: &Value, more: &[u8]) -> Bytes {
    [&bytes(data)[..], more].concat().into()
}

#[test]
fn rejected_update_that_adds_protection_fails_closed() {
    let mut node = TestNode::start();
    node.put("all", &bytes(&route("/", &[], ALLOWED)));
    node.put("help", &bytes(&route("/admin/help", &[], ALLOWED)));
    node.put("admin", &bytes(&route("/admin", &[], ALLOWED)));
    let urls = ["a.x/admin", "a.x//ADMIN", "a.x/admin/help", "a.x/", "b.x/admin"];
    assert_eq!(node.put("admin", &bytes(&route("/admin", &[], REFUSED))), 1);
    assert_eq!(node.statuses(urls), [200, 200, 200, 200, 404], "nothing is protected");
    assert_eq!(node.put("admin", &bytes(&route("/admin", &[office()], REFUSED))), 1);
    assert_eq!(node.statuses(urls), [503, 503, 200, 200, 404]);
    assert_eq!(node.put("admin", &bytes(&route("/admin", &[office()], ALLOWED))), 0);
    assert_eq!(node.statuses(urls), [403, 403, 200, 200, 404]);
    assert_eq!(node.put("admin", &bytes(&route("/admin", &[office()], REFUSED))), 1);
    assert_eq!(node.statuses(urls), [403, 403, 200, 200, 404], "the same protection is active");
}

#[test]
fn deleting_rejected_rule_unblocks_its_paths() {
    let mut node = TestNode::start();
    node.put("all", &bytes(&route("/", &[], ALLOWED)));
    node.put("admin", &bytes(&route("/admin", &[office()], REFUSED)));
    assert_eq!(node.statuses(["a.x/admin"]), [503]);
    node.receive(&RuleId::parse("admin").unwrap(), None);
    assert!(node.worker.update_routes(&node.set, Changed::Everything).is_empty());
    assert_eq!(node.statuses(["a.x/admin"]), [200]);
}

#[test]
fn rejected_rule_fails_closed_when_hosts_lose_protection() {
    let site = |host: &str, filter: Value| {
        bytes(&json!({ "site": {}, "match": { "hosts": [host] }, "filters": [filter] }))
    };
    let app = |host: &str, target: &str| {
        bytes(&json!({ "match": { "hosts": [host] }, "targets": [{ "url": target }] }))
    };
    let admin = json!({ "access": { "deny": [{ "path": { "prefix": "/admin" } }] } });
    let other = json!({ "access": { "deny": [{ "path": { "prefix": "/other" } }] } });
    let [site_id, app_id] = ["site", "app"].map(|id| RuleId::parse(id).unwrap());

    for (what, host, new_site, is_one_write, expected) in [
        ("both move", "b.x", Some(site("b.x", admin.clone())), true, 503),
        ("the site is deleted", "a.x", None, true, 503),
        ("the site is deleted later", "a.x", None, false, 503),
        ("other settings", "a.x", Some(site("a.x", other.clone())), true, 503),
        ("other settings later", "a.x", Some(site("a.x", other)), false, 200),
        ("more hosts", "a.x", Some(site("*.x", admin.clone())), true, 200),
    ] {
        let mut node = TestNode::start();
        node.put("site", &site("a.x", admin.clone()));
        node.put("app", &app("a.x", ALLOWED));

        node.receive(&app_id, Some(&app(host, REFUSED)));
        if !is_one_write {
            node.worker.update_routes(&node.set, Changed::Rules(vec![app_id.clone()]));
        }
        node.receive(&site_id, new_site.as_ref());
        node.worker.update_routes(&node.set, Changed::Everything);

        assert_eq!(node.statuses(["a.x/"]), [expected], "{what}");

        assert_eq!(node.put("app", &app("c.y", REFUSED)), 1);
        assert_eq!(node.statuses(["a.x/"]), [expected], "{what}, and another rejected version");

        assert_eq!(node.put("app", &app("a.x", ALLOWED)), 0);
        assert_eq!(node.statuses(["a.x/"]), [200], "{what}, and a valid version");
    }
}

#[test]
fn protected_rule_with_unknown_fields_fails_closed() {
    let site =
        |filters: Value| json!({ "site": {}, "match": { "hosts": ["a.x"] }, "filters": filters });
    let admin = json!([{ "path": { "prefix": "/admin" } }]);
    let when = json!([{ "access": office()["access"], "when": admin }]);
    let dry_run = json!([{ "rateLimit": { "rate": "1/s", "dryRun": true } }]);
    let mut elsewhere = site(json!([office()]));
    elsewhere["nodes"] = json!({ "regions": ["iad"] });

    // An alternative for /admin, but not for /admin with a condition that this release lacks.
    let path = nested(1, &nested(1, b"/admin"));
    let alternative = [path.clone(), nested(10, &[&path[..], &LATER].concat())].concat();
    let hostless = json!({ "filters": [office()], "respond": {} });
    let matching = |host: &[u8]| nested(1, &[nested(1, host), nested(2, &alternative)].concat());

    for (what, data, expected) in [
        ("a field", with(&site(json!([office()])), &LATER), [503, 503, 200]),
        ("no protection", with(&site(json!([{ "compression": {} }])), &LATER), [200; 3]),
        ("a dry run", with(&site(dry_run), &LATER), [200; 3]),
        ("when", with(&site(when), &LATER), [503, 200, 200]),
        ("deny", with(&site(json!([{ "access": { "deny": admin } }])), &LATER), [503, 200, 200]),
        ("other nodes", with(&elsewhere, &LATER), [200; 3]),
        ("a later selector", with(&elsewhere, &nested(11, &LATER)), [503, 503, 200]),
        ("a later filter", with(&site(json!([])), &nested(2, &LATER)), [503, 503, 200]),
        ("filter 299", with(&site(json!([])), &nested(2, &[0xda, 0x12, 0])), [200; 3]),
        ("a later condition", with(&hostless, &matching(b"a.x")), [503, 200, 200]),
        ("a later host pattern", with(&hostless, &matching(b"a*.x")), [503, 200, 503]),
    ] {
        let mut node = TestNode::start();
        node.put("all", &bytes(&json!({ "targets": [{ "url": ALLOWED }] })));

        assert_eq!(node.put("later", &data), 1, "{what}");
        assert_eq!(node.statuses(["a.x/admin", "a.x/", "b.x/admin"]), expected, "{what}");
    }
}

#[test]
fn rejected_rule_fails_closed_for_every_protective_filter() {
    for filter in [
        office(),
        json!({ "rateLimit": { "rate": "1/s" } }),
        json!({ "basicAuth": { "usersFile": "staff" } }),
        json!({ "forwardAuth": { "rule": "auth", "path": "/" } }),
        json!({ "jwt": { "keysFile": "keys" } }),
        json!({ "cors": { "origins": ["*"] } }),
    ] {
        let data = route("/", std::slice::from_ref(&filter), REFUSED);
        let protects = rule_data_from_json("a", &data).unwrap().rule.protects();
        let mut node = TestNode::start();
        node.put("a", &bytes(&data));
        assert_eq!(node.statuses(["a.x/"]), [if protects { 503 } else { 404 }], "{filter}");
    }
}

#[test]
fn rejected_rollout_fails_closed_only_on_staged_nodes() {
    let old = route("/", &[], ALLOWED).to_string();
    let new = route("/", &[office()], REFUSED).to_string();
    let mut node = TestNode::start();
    for (stage, expected) in [("n7", 200), ("n1", 503), ("n7", 200)] {
        node.put("a", &staged_data(Some(&old), &new, &[stage]));
        assert_eq!(node.statuses(["a.x/"]), [expected], "{stage}");
    }
}

const HOSTS: [&str; 3] = ["a.x", "b.x", "c.y"];
const PATHS: [&str; 5] = ["/", "/admin", "/admin/users", "//admin/users", "/shop/1"];

fn random_condition(rng: &mut ChaCha8Rng) -> Value {
    let paths = [
        json!({ "prefix": "/admin" }),
        json!({ "prefix": "/admin/users" }),
        json!({ "exact": "/" }),
        json!({ "regex": "/(admin|shop)/.+" }),
    ];
    json!({ "path": paths.choose(rng) })
}

/// A rule or site, and the same as a node receives it: maybe with something that the node rejects.
fn random_version(rng: &mut ChaCha8Rng) -> (Bytes, Bytes) {
    let hosts = [json!(["a.x"]), json!(["a.x"]), json!(["a.x", "b.x"]), json!(["*.x"])];
    let mut data = json!({ "match": { "hosts": hosts.choose(rng) } });
    let condition = random_condition(rng);
    match rng.random_range(0..7) {
        0 => data["filters"] = json!([office()]),
        1 => data["filters"] = json!([{ "access": { "deny": [condition] } }]),
        2 => {
            data["filters"] =
                json!([{ "access": office()["access"], "when": [{ "not": [condition] }] }])
        }
        _ => {}
    }
    if rng.random_bool(0.25) {
        data["site"] = json!({});
    } else {
        data["targets"] = json!([{ "url": ALLOWED }]);
        if rng.random_bool(0.7) {
            data["match"]["any"] = json!([random_condition(rng)]);
        }
    }
    let complete = bytes(&data);
    let received = match rng.random_range(0..8) {
        0 => with(&data, &LATER),
        1 => with(&data, &nested(1, &LATER)),
        2 if data["site"].is_null() => {
            data["targets"][0]["url"] = json!(REFUSED);
            bytes(&data)
        }
        _ => complete.clone(),
    };
    (complete, received)
}

/// One node can use every rule. The other rejects some, has memory for few expressions, and receives
/// commits singly, merged, or as a whole ledger. Each activation publishes one table.
#[test]
#[ignore = "slow"]
fn rejected_rules_never_let_forbidden_requests_through() {
    let (mut complete, mut node) = (TestNode::start(), TestNode::start());
    let (mut closed, mut served) = (0, 0);

    for seed in seeds(25, 400) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        for one in [&mut complete, &mut node] {
            one.set = RuleSet::default();
            one.worker.update_routes(&one.set, Changed::Everything);
            one.put("other", &bytes(&json!({ "targets": [{ "url": ALLOWED }] })));
        }
        let room = rng.random_range(0..4) * compiled_bytes("/(admin|shop)/.+").unwrap();
        node.worker.routes.locked().limit_expressions(room);

        let mut changed = Vec::new();
        for commit in 0..10 {
            for _ in 0..rng.random_range(1..4) {
                let id = RuleId::parse(&format!("rule-{}", rng.random_range(0..5))).unwrap();
                let version = rng.random_bool(0.85).then(|| random_version(rng));
                complete.receive(&id, version.as_ref().map(|version| &version.0));
                node.receive(&id, version.as_ref().map(|version| &version.1));
                changed.push(id);
            }

            let changed = match rng.random_range(0..4) {
                0 => continue,
                1 => Changed::Everything,
                _ => Changed::Rules(std::mem::take(&mut changed)),
            };
            assert!(complete.worker.update_routes(&complete.set, Changed::Everything).is_empty());
            let rejected = node.worker.update_routes(&node.set, changed);

            let (meant, active) = (complete.routes(), node.routes());
            for (host, path) in HOSTS.iter().flat_map(|host| PATHS.map(|path| (*host, path))) {
                let url = format!("{host}{path}");
                let (meant, found) = (status(&meant, &url), status(&active, &url));
                let context = format!("seed {seed}, commit {commit}: {url}");
                assert!(
                    meant == 200 || found != 200,
                    "{context}: {rejected:?}\n{}",
                    complete.shown()
                );
                if rejected.is_empty() || host == "c.y" {
                    assert_eq!(found, meant, "{context}");
                }
                closed += usize::from(meant == 403 && found == 503);
                served += usize::from(!rejected.is_empty() && host == "a.x" && found == 200);
            }
        }
    }

    assert!(closed > 125 && served > 125, "{closed} closed, {served} served");
}
