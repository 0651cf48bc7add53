//! A header that authentication sets on a host never comes from a client, whichever rule forwards
//! the request.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json};
use tradewind_rules::documents::readable_part::ReadablePart;

use super::auth_proxy::{AuthProxy, basic_auth, forward_auth, variable};
use crate::routes::protection::RejectedVersion;
use crate::tests::test_proxy::field;

const FORGED: &str = "Remote-User: root\r\nRemote_User: root\r\nauthorization: own\r\n";
const NONE: [&str; 0] = [];

/// A rule whose password filter sets `remote-user`. It takes only `/wiki`.
fn wiki(mut matching: Value) -> ParsedRule {
    if matching["any"].is_null() {
        matching["any"] = json!([{}]);
    }
    matching["any"][0]["path"] = json!({ "prefix": "/wiki" });

    let filters = [basic_auth(json!({ "userHeader": "remote-user" }))];
    let data = json!({ "match": matching, "filters": filters, "respond": {} });
    rule_data_from_json("wiki", &data).unwrap()
}

/// The values of `remote-user` that the open rule forwards for the host `shop`.
fn forged_users(proxy: &AuthProxy) -> usize {
    variable(&proxy.forwarded("GET /hooks", FORGED), "remote-user").len()
}

#[test]
fn open_rule_removes_header_only_on_hosts_and_ports_that_set_it() {
    let mut proxy = AuthProxy::start(&[]);

    for (matching, expected) in [
        (json!({ "hosts": ["shop"] }), 0),
        (json!({ "hosts": ["blog"] }), 2),
        (json!({}), 0),
        (json!({ "hosts": ["shop"], "ports": ["ops"] }), 2),
        (json!({ "any": [{ "hostRegex": "sh.*" }] }), 0),
        (json!({ "any": [{ "hostRegex": "bl.*" }] }), 2),
    ] {
        assert!(proxy.inner.put("wiki", wiki(matching.clone()).rule).is_empty());
        assert_eq!(forged_users(&proxy), expected, "{matching}");
    }
}

#[test]
fn header_stays_reserved_until_last_rule_stops_setting_it() {
    let mut proxy = AuthProxy::start(&[]);
    let on_host = |host: &str| wiki(json!({ "hosts": [host] })).rule;
    proxy.inner.put("first", on_host("shop"));
    proxy.inner.put("second", on_host("shop"));

    proxy.inner.put("first", on_host("blog"));
    assert_eq!(forged_users(&proxy), 0);

    proxy.inner.put("second", on_host("blog"));
    assert_eq!(forged_users(&proxy), 2);
}

#[test]
fn rejected_rule_still_reserves_its_header() {
    let mut proxy = AuthProxy::start(&[]);
    let readable = ReadablePart::read(&wiki(json!({ "hosts": ["shop"] })).data);

    let rejected = RejectedVersion { readable, created: WallTime(2), is_exposed: false };
    proxy.inner.state.set_rejected(&RuleId::parse("wiki").unwrap(), rejected);
    proxy.inner.state.publish();

    assert_eq!(forged_users(&proxy), 0);
}

#[test]
fn open_rule_keeps_credentials_and_its_own_value() {
    let own = json!([{ "name": "remote-user", "value": "hooks" }]);
    let mut proxy = AuthProxy::start(&[json!({ "requestHeaders": { "set": own } })]);
    proxy.inner.put("wiki", wiki(json!({ "hosts": ["shop"] })).rule);

    let head = proxy.forwarded("GET /hooks", FORGED);

    assert_eq!(variable(&head, "remote-user"), ["hooks"]);
    assert_eq!(field(&head, "authorization"), Some("own"));
}

#[test]
fn template_and_auth_service_never_see_forged_header() {
    let copy = json!([{ "name": "x-copy", "template": "[{header.remote-user}]" }]);
    let filters = [forward_auth(json!({})), json!({ "requestHeaders": { "set": copy } })];
    let mut proxy = AuthProxy::start(&filters);
    proxy.inner.put("wiki", wiki(json!({ "hosts": ["shop"] })).rule);

    let head = proxy.forwarded("GET /public", FORGED);

    assert_eq!(field(&head, "x-copy"), Some("[]"));
    assert_eq!(variable(&proxy.service.next().1, "remote-user"), NONE);
}
