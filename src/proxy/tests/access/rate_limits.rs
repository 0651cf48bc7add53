//! Rate limits at one node: several limits of a rule, keys that look like addresses, and edits.

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{TestProxy, field, status};

fn limited(limits: &[Value]) -> Rule {
    let filters: Vec<Value> = limits.iter().map(|limit| json!({ "rateLimit": limit })).collect();
    let data = json!({ "respond": {}, "filters": filters });
    rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn request(proxy: &TestProxy, headers: &str) -> String {
    proxy.raw(&format!("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{headers}\r\n"))
}

/// How many of twelve requests with these headers are admitted.
fn admitted(proxy: &TestProxy, headers: &str) -> usize {
    (0..12).filter(|_| status(&request(proxy, headers)) == 200).count()
}

#[test]
fn rate_limited_request_does_not_consume_other_limits() {
    for scope in ["node", "fleet"] {
        let quota = json!({ "rate": "5/day", "scope": scope });
        let by_key = json!({ "rate": "2/h", "scope": scope, "key": { "header": "x-key" } });
        for limits in [[quota.clone(), by_key.clone()], [by_key, quota]] {
            let proxy = TestProxy::start(limited(&limits));
            let counts = ["a", "b", "c"].map(|key| admitted(&proxy, &format!("x-key: {key}\r\n")));
            assert_eq!(counts, [2, 2, 1], "{limits:?}");
            let refused = request(&proxy, "x-key: a\r\n");
            let longest_wait = "\"limit\";q=5;w=86400";
            assert_eq!(field(&refused, "ratelimit-policy"), Some(longest_wait), "{limits:?}");
        }
    }
}

#[test]
fn exceeded_dry_run_limit_leaves_other_limits_enforced() {
    let limits = [json!({ "rate": "1/h", "dryRun": true }), json!({ "rate": "3/h" })];
    assert_eq!(admitted(&TestProxy::start(limited(&limits)), ""), 3);
}

#[test]
fn rate_limit_key_does_not_collide_with_client_address() {
    let (with_key, without_key) = ("x-key: 127.0.0.1\r\n", "");
    for scope in ["node", "fleet"] {
        for order in [[with_key, without_key], [without_key, with_key]] {
            let limit = json!({ "rate": "3/h", "scope": scope, "key": { "header": "x-key" } });
            let proxy = TestProxy::start(limited(&[limit]));
            assert_eq!(order.map(|headers| admitted(&proxy, headers)), [3, 3], "{scope} {order:?}");
            assert_eq!(order.map(|headers| admitted(&proxy, headers)), [0, 0], "{scope} {order:?}");
        }
    }
}

#[test]
fn editing_rate_limit_preserves_current_usage() {
    for scope in ["node", "fleet"] {
        let limit = |rate: &str| json!({ "rate": rate, "scope": scope });
        let mut proxy = TestProxy::start(limited(&[limit("4/h")]));
        assert_eq!(admitted(&proxy, ""), 4);
        let mut admitted_after = |edits: &[&[Value]]| {
            for limits in edits {
                assert!(proxy.put("one", limited(limits)).is_empty());
            }
            admitted(&proxy, "")
        };
        assert_eq!(admitted_after(&[&[limit("6/h")]]), 2, "a higher limit");
        assert_eq!(admitted_after(&[&[limit("7/h")], &[limit("9/day")]]), 3, "two edits");
        assert_eq!(admitted_after(&[&[limit("100/h"), limit("9/day")]]), 0, "another place");
        assert_eq!(admitted_after(&[&[limit("2/day")]]), 0, "a lower limit");
        let by_key = json!({ "rate": "5/h", "scope": scope, "key": { "header": "x-key" } });
        assert_eq!(admitted_after(&[&[by_key]]), 5, "another key counts other clients");
    }
}
