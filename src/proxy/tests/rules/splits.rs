//! What differs between the shares of a rule: `groupHeaders` and `abort`.

use serde_json::{Value, json};

use crate::tests::downstream::passthrough::rule;
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, field, ok, status};

fn track(value: &str) -> Value {
    json!([{ "name": "x-track", "value": value }])
}

#[test]
fn target_gets_its_group_headers_even_after_retry() {
    let [stable, canary, pooled] = [(); 3].map(|()| Origin::start(ok));
    let url = |origin: &Origin| format!("http://{}", origin.address);
    let mut proxy = TestProxy::start(rule(&json!({
        "filters": [
            { "groupHeaders": { "group": "canary", "set": track("canary") } },
            { "groupHeaders": { "group": "dead", "set": track("dead") } },
            { "groupHeaders": { "pool": "next", "remove": ["x-track"] } },
            { "requestHeaders": { "set": track("any") } },
        ],
        "targets": [
            { "url": url(&stable) },
            { "url": url(&canary), "group": "canary" },
            { "url": format!("http://{}", closed_port()), "group": "dead" },
            { "pool": "next" },
        ],
    })));
    proxy.put("next", rule(&json!({ "pool": { "name": "next" }, "targets": [url(&pooled)] })));

    (0..20).for_each(|_| assert_eq!(status(&proxy.get()), 200));

    for (origin, expected) in [(stable, Some("any")), (canary, Some("canary")), (pooled, None)] {
        for (_, head) in std::iter::successors(Some(origin.next()), |_| origin.soon().ok()) {
            assert_eq!(field(&head, "x-track"), expected);
        }
    }
}

#[test]
fn abort_filter_fails_configured_share_of_requests() {
    for (percent, expected) in [("0%", 0..=0), ("50%", 20..=80), ("100%", 100..=100)] {
        let origin = Origin::start(ok);
        let proxy = TestProxy::start(rule(&json!({
            "filters": [{ "abort": { "percent": percent } }],
            "targets": [format!("http://{}", origin.address)],
        })));
        let failed = (0..100).filter(|_| status(&proxy.get()) == 500).count();
        assert!(expected.contains(&failed), "{percent}: {failed}");
        assert_eq!(std::iter::from_fn(|| origin.soon().ok()).count(), 100 - failed);
    }
}
