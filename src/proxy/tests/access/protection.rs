//! The protection of sites and of other rules, as clients and targets see it.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_rules::documents::readable_part::ReadablePart;

use super::auth_proxy::variable;
use crate::routes::protection::RejectedVersion;
use crate::tests::test_proxy::{Origin, TestProxy, field, ok, status};

/// A proxy whose first rule forwards everything to a target.
struct ForwardingProxy {
    inner: TestProxy,
    origin: Origin,
}

impl ForwardingProxy {
    fn start() -> ForwardingProxy {
        let origin = Origin::start(ok);
        let inner = TestProxy::start(crate::tests::test_proxy::forward(&[origin.address]));
        ForwardingProxy { inner, origin }
    }

    /// Adds a rule, which forwards unless it is a site or a redirect.
    fn put(&mut self, id: &str, mut data: Value) {
        if data["site"].is_null() && data["redirect"].is_null() {
            data["targets"] = json!([{ "url": format!("http://{}", self.origin.address) }]);
        }
        assert!(self.inner.put(id, rule(&data)).is_empty());
    }

    fn send(&self, method_and_path: &str) -> String {
        self.inner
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
fn obfuscated_path_inherits_protection_of_matching_rule() {
    let mut proxy = ForwardingProxy::start();
    let password = json!({ "basicAuth": { "users": ["anna:$apr1$a$b"] } });
    proxy.put("admin", json!({ "match": under("/admin"), "filters": [password] }));
    proxy.put("help", json!({ "match": under("/admin/help") }));
    let deletions = json!({ "any": [{ "methods": ["DELETE"] }] });
    proxy.put("delete", json!({ "match": deletions, "filters": [only_from("10.0.0.0/8")] }));
    proxy.put("local", json!({ "match": under("/local"), "filters": [only_from("127.0.0.1")] }));
    for path in ["/admin", "//admin", "/ADMIN/x", "/admin;x", "/x/..;/admin", "/admin/help/..;/x"] {
        proxy.expect(&format!("GET {path}"), 401);
    }
    proxy.expect("delete /x", 403);
    // A client that satisfies the protection passes, and so does what comes near none.
    for path in ["//LOCAL;x", "/admin/help/a%2Fb", "/bucket//a%2Fadmin;v=1", "/a/..;/b"] {
        proxy.expect(&format!("GET {path}"), 200);
    }
}

#[test]
fn duplicate_query_parameter_cannot_bypass_access_rule() {
    let mut proxy = ForwardingProxy::start();
    proxy.put("api", json!({ "match": under("/api"), "filters": [only_from("10.0.0.0/8")] }));
    let path = json!({ "prefix": "/api" });
    let public = json!([
        { "path": path, "query": { "mode": "public" } },
        { "path": path, "queryText": [{ "name": "file", "contains": "public" }] },
    ]);
    proxy.put("public", json!({ "match": { "any": public } }));
    for (query, expected) in [
        ("mode=public&mode=public&a=1&a=2", 200),
        ("mode=public&mode=secret", 403),
        ("file=public1&file=public2", 200),
        ("file=secret&file=public", 403),
    ] {
        proxy.expect(&format!("GET /api?{query}"), expected);
    }
}

#[test]
fn redirect_to_protected_path_is_allowed() {
    let mut proxy = ForwardingProxy::start();
    let exact = |path: &str| json!({ "any": [{ "path": { "exact": path } }] });
    proxy.put("docs", json!({ "match": exact("/docs/"), "filters": [only_from("10.0.0.0/8")] }));
    proxy.expect("GET /docs", 403);
    proxy.put("slash", json!({ "match": exact("/docs"), "redirect": { "path": "/docs/" } }));
    proxy.expect("GET /docs", 302);
}

#[test]
fn every_matching_site_enforces_its_access_rules() {
    let mut proxy = ForwardingProxy::start();
    let site = |name: &str, denied: &str| {
        let deny = json!({ "access": { "deny": [{ "path": { "prefix": denied } }] } });
        let set = json!({ "responseHeaders": { "set": [{ "name": name, "value": "1" }] } });
        json!({ "site": {}, "match": { "hosts": ["a.x"] }, "filters": [deny, set] })
    };
    proxy.put("first", site("x-first", "/a"));
    proxy.put("second", site("x-second", "/b"));
    proxy.expect("GET /a", 403);
    proxy.expect("GET /b", 403);
    let response = proxy.send("GET /c");
    assert_eq!((field(&response, "x-first"), field(&response, "x-second")), (Some("1"), Some("1")));
}

#[test]
fn path_traversal_out_of_matched_prefix_is_rejected() {
    let mut proxy = ForwardingProxy::start();
    proxy.put("prefix", json!({ "match": under("/app/public") }));
    proxy.put("regex", json!({ "match": { "any": [{ "path": { "regex": "/images/.*" } }] } }));
    let spellings = "..; ..;a=1 %2e%2E; .%2e%3b ..%5c a/..;/..; /..; ;/..; .;/..; a%2f..;%2f..;";
    for start in ["/app/public", "/images"] {
        for up in spellings.split(' ') {
            proxy.expect(&format!("GET {start}/{up}/admin"), 400);
        }
        proxy.expect(&format!("GET {start}/a..;b/c;jsessionid=1?d=/..;/"), 200);
    }
    proxy.expect("GET /app/public/a/..;/b", 200);
}

#[test]
fn setting_header_strips_its_alternative_spellings() {
    let mut proxy = ForwardingProxy::start();
    let set = json!({ "requestHeaders": { "set": [{ "name": "x-tenant", "value": "shop" }] } });
    proxy.put("tenant", json!({ "match": under("/a"), "filters": [set] }));
    let headers = "X_Tenant: bank\r\nx.tenant: bank\r\nx_other: kept\r\nconnection: close";
    proxy.inner.raw(&format!("GET /a HTTP/1.1\r\nhost: a.x\r\n{headers}\r\n\r\n"));
    let head = proxy.origin.next().1;
    assert_eq!(variable(&head, "x-tenant"), ["shop"]);
    assert_eq!(variable(&head, "x-other"), ["kept"]);
}

#[test]
fn path_traversal_out_of_rewritten_prefix_is_rejected() {
    let mut proxy = ForwardingProxy::start();
    let prefix = json!({ "rewrite": { "prefix": "/public" } });
    proxy.put("prefix", json!({ "match": under("/files"), "filters": [prefix] }));
    let matching = json!({ "any": [{ "path": { "regex": "/images/(?<rest>.*)" } }] });
    let template = json!({ "rewrite": { "pathTemplate": "/public/{rest}" } });
    proxy.put("template", json!({ "match": matching, "filters": [template] }));
    for start in ["/files", "/images"] {
        proxy.expect(&format!("GET {start}/..;/admin"), 400);
        proxy.expect(&format!("GET {start}/..%5cadmin"), 400);
        assert_eq!(status(&proxy.send(&format!("GET {start}/a..;b"))), 200);
        assert!(proxy.origin.next().1.starts_with("GET /public/a..;b "));
    }
}

#[test]
fn rejected_access_rule_fails_closed_with_503() {
    let mut proxy = ForwardingProxy::start();
    let data = json!({ "match": under("/admin"), "filters": [only_from("::1")], "respond": {} });
    let readable = ReadablePart::read(&rule_data_from_json("admin", &data).unwrap().data).unwrap();
    let id = RuleId::parse("admin").unwrap();
    let (readable, created) = (Some(readable), WallTime(2));
    proxy.inner.state.set_rejected(&id, RejectedVersion { readable, created, is_exposed: false });
    proxy.inner.state.publish();
    proxy.expect("GET //admin", 503);
    proxy.expect("GET /", 200);
    let response = proxy.send("GET /admin");
    assert!(field(&response, "proxy-status").unwrap().contains("proxy_configuration_error"));
    proxy.inner.state.clear_rejected(&id);
    proxy.inner.state.publish();
    proxy.expect("GET /admin", 200);
}
