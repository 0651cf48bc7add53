//! `explain` and the fleet document say the same about a protected rule at a node and at an orchestrator.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Fleet, eventually, http, ok};

const SITE: &str = "
id: office
data:
  site: {}
  match: { hosts: [shop.example] }
  timeouts: { request: 30s }
  filters:
    - access: { deny: [{ path: { prefix: /private } }] }
    - basicAuth: { users: ['anna:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.'] }
      when: [{ path: { prefix: /admin } }]
    - forwardAuth: { rule: login, path: /check }
      when: [{ path: { prefix: /staff } }]
---
id: login
data: { match: { hosts: [login.example] }, targets: [{ url: 'http://127.0.0.1:9' }] }
---
id: api
data:
  match: { hosts: [shop.example], any: [{ path: { prefix: /api } }] }
  filters: [{ rateLimit: { rate: 100/min } }]
  respond: {}
";
const TIMEOUT: Duration = Duration::from_secs(30);

fn protected_fleet() -> Fleet {
    let fleet = Fleet::start(1);
    let file = fleet.rules_file("site.yaml", SITE);
    ok(&["apply", "-f", &file, "--orchestrator", &fleet.url(), "--wait"]);
    fleet
}

#[test]
fn explain_is_consistent_across_cli_node_and_orchestrator() {
    let fleet = protected_fleet();
    let node = format!("http://{}", fleet.nodes[0].peer);
    for (path, action) in [
        ("/", "targets"),
        ("/admin", "authentication"),
        ("//private", "access"),
        ("/staff", "targets"),
        ("/api", "respond"),
        ("//api", "targets"),
    ] {
        let url = format!("http://shop.example{path}");
        let ask = |at| http(at, "GET", &format!("/v1/explain?url={url}"), None).unwrap().json();
        let (at_node, at_orchestrator) = (ask(fleet.nodes[0].peer), ask(fleet.http));
        assert_eq!(at_node["action"], action, "{at_node}");
        for key in ["rule", "action", "status", "verdict", "steps", "sites", "protectedBy", "notes"]
        {
            assert_eq!(at_node[key], at_orchestrator[key], "{key} of {path}");
        }
        assert_eq!(at_orchestrator["protectedBy"] == json!(["api"]), path == "//api");

        let printed = ok(&["explain", &url, "--node", &node]);
        assert!(printed.starts_with(at_node["verdict"]["text"].as_str().unwrap()), "{printed}");
        assert!(!printed.contains('{') && !printed.contains("$apr1"), "{printed}");
        for part in ["SHARE", "site office sets timeouts.request to 30s"] {
            assert_eq!(printed.contains(part), action == "targets", "{printed}");
        }
    }
}

#[test]
fn fleet_api_lists_sites_and_protection_per_rule() {
    let mut fleet = protected_fleet();
    let row = |at: SocketAddr, id: &str| -> Option<Value> {
        let document = http(at, "GET", "/v1/fleet", None)?.json();
        document["rules"].as_array()?.iter().find(|row| row["id"] == id).cloned()
    };
    let api = eventually(TIMEOUT, "the rule is listed", || row(fleet.http, "api"));
    assert_eq!(api["sites"], json!(["office"]));
    let own = json!({ "kind": "rateLimit", "from": "api", "text": "100/min per client" });
    assert_eq!(api["protection"], json!([own]), "the site protects only other paths");
    assert_eq!(
        row(fleet.http, "demo").unwrap()["protection"][1]["text"],
        "password for /admin, on some of its hosts"
    );
    assert_eq!(row(fleet.http, "login").unwrap()["sites"], json!([]));
    assert_eq!(row(fleet.http, "office").unwrap()["rulesAffected"], 2);

    ok(&["rule", "delete", "demo", "--orchestrator", &fleet.url()]);
    let affects_one = |at| (row(at, "office")?["rulesAffected"] == 1).then_some(());
    eventually(TIMEOUT, "the count follows the ledger", || affects_one(fleet.http));

    let peer = fleet.nodes[0].peer;
    eventually(TIMEOUT, "the node has the change", || affects_one(peer));
    fleet.orchestrator.take().unwrap().kill();
    eventually(TIMEOUT, "the node makes its own document", || {
        http(peer, "GET", "/v1/fleet", None)?.json()["detached"].is_string().then_some(())
    });
    assert_eq!(row(peer, "api").unwrap()["protection"], api["protection"]);
    assert_eq!(affects_one(peer), Some(()));
}

#[test]
fn fleet_api_on_node_reflects_latest_change() {
    let fleet = protected_fleet();
    let deleted = ok(&["rule", "delete", "api", "--orchestrator", &fleet.url(), "-o", "json"]);
    let revision = serde_json::from_str::<Value>(&deleted).unwrap()["revision"].clone();
    let document = |at: SocketAddr| http(at, "GET", "/v1/fleet", None).unwrap().json();
    let current = eventually(TIMEOUT, "the orchestrator shows the change", || {
        Some(document(fleet.http)).filter(|it| it["position"]["revision"] == revision)
    });
    let at_node = document(fleet.nodes[0].peer);
    assert_eq!(at_node["position"], current["position"]);
    // A document that the node makes by itself has no changes.
    assert_ne!(at_node["changes"], json!([]));
}

#[test]
fn orchestrator_explains_which_rule_matches_request() {
    let fleet = Fleet::start(0);
    let rule = "{ id: shop, data: { match: { hosts: [shop.example.com] }, targets: [url: 'http://127.0.0.1:9'] } }";
    ok(&["apply", "-f", &fleet.rules_file("shop.yaml", rule), "--orchestrator", &fleet.url()]);
    let explain = |query: &str| {
        let response = http(fleet.http, "GET", &format!("/v1/explain?{query}"), None).unwrap();
        (response.status, response.json())
    };

    let (status, found) = explain("url=http://shop.example.com/");
    assert_eq!(
        (status, &found["rule"], &found["version"]),
        (200, &"shop".into(), &1.into()),
        "{found}"
    );

    let (_, found) = explain("url=http://shop.example.com/a/%252e%252e/b");
    assert!(
        found["rule"].is_null()
            && found["why"].as_str().unwrap().starts_with("rejected with status 400"),
        "{found}"
    );
    assert_eq!(found["regions"], json!([]));
    assert_eq!(explain("method=GET").0, 400);

    let (_, found) = explain("url=http://127.0.0.1/&header=Host:shop.example.com:8080");
    assert_eq!(found["rule"], "shop", "the host is the header's: {found}");
    let (status, refused) = explain("url=http://m%C3%BCnchen.example/");
    assert!(status == 400 && refused["detail"].as_str().unwrap().contains("xn--"), "{refused}");
}
