//! The protection of sites and of other rules, as clients and targets see it.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Rule;
use tradewind_rules::wire::document::rule_data_from_json;
use tradewind_rules::wire::readable_part::ReadablePart;

use super::auth_proxy::variable;
use crate::routes::protection::RejectedVersion;
use crate::tests::test_proxy::{Origin, TestProxy, field, ok, status};

/// A proxy whose first rule forwards everything to a target.
struct Shop {
    proxy: TestProxy,
    origin: Origin,
}

impl Shop {
    fn start() -> Shop {
        let origin = Origin::start(ok);
        let proxy = TestProxy::start(crate::tests::test_proxy::forward(&[origin.address]));
        Shop { proxy, origin }
    }

    /// Adds a rule, which forwards unless it is a site or a redirect.
    fn put(&mut self, id: &str, mut data: Value) {
        if data["site"].is_null() && data["redirect"].is_null() {
            data["targets"] = json!([{ "url": format!("http://{}", self.origin.address) }]);
        }
        assert!(self.proxy.put(id, rule(&data)).is_empty());
    }

    fn send(&self, method_and_path: &str) -> String {
        self.proxy
            .raw(&format!("{method_and_path} HTTP/1.1\r\nhost: a.x\r\nconnection: close\r\n\r\n"))
    }

    /// Checks the status, and that the target has received the path unchanged or not at all.
    fn expect(&self, method_and_path: &str, expected: u16) {
        assert_eq!(status(&self.send(method_and_path)), expected, "{method_and_path}");
        if expected == 200 {
            let head = self.origin.next().1;
            assert!(head.starts_with(&format!("{method_and_path} HTTP/1.1")), "{head}");
        }
        assert!(self.origin.is_left_alone(), "{method_and_path}");
    }
}

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn under(prefix: &str) -> Value {
    json!({ "any": [{ "path": { "prefix": prefix } }] })
}

fn only_from(network: &str) -> Value {
    json!({ "access": { "allow": [{ "clientAddress": [network] }] } })
}

#[test]
fn another_spelling_needs_the_protection_of_the_rule_that_it_may_mean() {
    let mut shop = Shop::start();
    let password = json!({ "basicAuth": { "users": ["anna:$apr1$a$b"] } });
    shop.put("admin", json!({ "match": under("/admin"), "filters": [password] }));
    shop.put("help", json!({ "match": under("/admin/help") }));
    let deletions = json!({ "any": [{ "methods": ["DELETE"] }] });
    shop.put("delete", json!({ "match": deletions, "filters": [only_from("10.0.0.0/8")] }));
    shop.put("local", json!({ "match": under("/local"), "filters": [only_from("127.0.0.1")] }));
    for path in ["/admin", "//admin", "/ADMIN/x", "/admin;x", "/x/..;/admin", "/admin/help/..;/x"] {
        shop.expect(&format!("GET {path}"), 401);
    }
    shop.expect("delete /x", 403);
    // A client that satisfies the protection passes, and so does what comes near none.
    for path in ["//LOCAL;x", "/admin/help/a%2Fb", "/bucket//a%2Fadmin;v=1", "/a/..;/b"] {
        shop.expect(&format!("GET {path}"), 200);
    }
}

#[test]
fn an_open_rule_is_no_exception_for_a_repeated_name_with_another_value() {
    let mut shop = Shop::start();
    shop.put("api", json!({ "match": under("/api"), "filters": [only_from("10.0.0.0/8")] }));
    let path = json!({ "prefix": "/api" });
    let public = json!([
        { "path": path, "query": { "mode": "public" } },
        { "path": path, "queryText": [{ "name": "file", "contains": "public" }] },
    ]);
    shop.put("public", json!({ "match": { "any": public } }));
    for (query, expected) in [
        ("mode=public&mode=public&a=1&a=2", 200),
        ("mode=public&mode=secret", 403),
        ("file=public1&file=public2", 200),
        ("file=secret&file=public", 403),
    ] {
        shop.expect(&format!("GET /api?{query}"), expected);
    }
}

#[test]
fn a_redirect_to_a_protected_path_needs_no_password() {
    let mut shop = Shop::start();
    let exact = |path: &str| json!({ "any": [{ "path": { "exact": path } }] });
    shop.put("docs", json!({ "match": exact("/docs/"), "filters": [only_from("10.0.0.0/8")] }));
    shop.expect("GET /docs", 403);
    shop.put("slash", json!({ "match": exact("/docs"), "redirect": { "path": "/docs/" } }));
    shop.expect("GET /docs", 302);
}

#[test]
fn the_protection_of_every_site_applies_and_the_other_settings_of_the_oldest() {
    let mut shop = Shop::start();
    let site = |name: &str, denied: &str| {
        let deny = json!({ "access": { "deny": [{ "path": { "prefix": denied } }] } });
        let set = json!({ "responseHeaders": { "set": [{ "name": name, "value": "1" }] } });
        json!({ "site": {}, "match": { "hosts": ["a.x"] }, "filters": [deny, set] })
    };
    shop.put("first", site("x-first", "/a"));
    shop.put("second", site("x-second", "/b"));
    shop.expect("GET /a", 403);
    shop.expect("GET /b", 403);
    let response = shop.send("GET /c");
    assert_eq!((field(&response, "x-first"), field(&response, "x-second")), (Some("1"), None));
}

#[test]
fn no_path_climbs_out_of_what_its_rule_publishes() {
    let mut shop = Shop::start();
    shop.put("prefix", json!({ "match": under("/app/public") }));
    shop.put("regex", json!({ "match": { "any": [{ "path": { "regex": "/images/.*" } }] } }));
    let spellings = "..; ..;a=1 %2e%2E; .%2e%3b ..%5c a/..;/..; /..; ;/..; .;/..; a%2f..;%2f..;";
    for start in ["/app/public", "/images"] {
        for up in spellings.split(' ') {
            shop.expect(&format!("GET {start}/{up}/admin"), 400);
        }
        shop.expect(&format!("GET {start}/a..;b/c;jsessionid=1?d=/..;/"), 200);
    }
    shop.expect("GET /app/public/a/..;/b", 200);
}

#[test]
fn a_header_that_a_rule_sets_reaches_the_target_in_no_other_spelling() {
    let mut shop = Shop::start();
    let set = json!({ "requestHeaders": { "set": [{ "name": "x-tenant", "value": "shop" }] } });
    shop.put("tenant", json!({ "match": under("/a"), "filters": [set] }));
    let headers = "X_Tenant: bank\r\nx.tenant: bank\r\nx_other: kept\r\nconnection: close";
    shop.proxy.raw(&format!("GET /a HTTP/1.1\r\nhost: a.x\r\n{headers}\r\n\r\n"));
    let head = shop.origin.next().1;
    assert_eq!(variable(&head, "x-tenant"), ["shop"]);
    assert_eq!(variable(&head, "x-other"), ["kept"]);
}

#[test]
fn a_rewritten_path_cannot_leave_its_place() {
    let mut shop = Shop::start();
    let prefix = json!({ "rewrite": { "prefix": "/public" } });
    shop.put("prefix", json!({ "match": under("/files"), "filters": [prefix] }));
    let matching = json!({ "any": [{ "path": { "regex": "/images/(?<rest>.*)" } }] });
    let template = json!({ "rewrite": { "pathTemplate": "/public/{rest}" } });
    shop.put("template", json!({ "match": matching, "filters": [template] }));
    for start in ["/files", "/images"] {
        shop.expect(&format!("GET {start}/..;/admin"), 400);
        shop.expect(&format!("GET {start}/..%5cadmin"), 400);
        assert_eq!(status(&shop.send(&format!("GET {start}/a..;b"))), 200);
        assert!(shop.origin.next().1.starts_with("GET /public/a..;b "));
    }
}

#[test]
fn a_request_that_a_rejected_rule_would_protect_gets_a_503() {
    let mut shop = Shop::start();
    let data = json!({ "match": under("/admin"), "filters": [only_from("::1")], "respond": {} });
    let readable = ReadablePart::read(&rule_data_from_json("admin", &data).unwrap().data).unwrap();
    let id = RuleId::parse("admin").unwrap();
    let (readable, created) = (Some(readable), WallTime(2));
    shop.proxy.state.set_rejected(&id, RejectedVersion { readable, created, is_exposed: false });
    shop.proxy.state.publish();
    shop.expect("GET //admin", 503);
    shop.expect("GET /", 200);
    let response = shop.send("GET /admin");
    assert!(field(&response, "proxy-status").unwrap().contains("proxy_configuration_error"));
    shop.proxy.state.clear_rejected(&id);
    shop.proxy.state.publish();
    shop.expect("GET /admin", 200);
}
