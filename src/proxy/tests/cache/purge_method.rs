//! Tests whether the node or the target handles a `PURGE`. `tests/it/fleet/purges.rs` has the
//! purges that succeed.

use serde_json::json;

use super::scripted::CachingProxy;

#[test]
fn failed_purge_request_is_not_forwarded() {
    // This proxy has no node that could issue a purge.
    for (network, request, headers, status) in [
        ("127.0.0.1", "PURGE /a", "", 503),
        ("127.0.0.1", "PURGE http://shop/a", "", 503),
        ("127.0.0.1", "PURGE /a", "host: *.shop\r\n", 400),
        ("10.0.0.0/8", "PURGE /a", "x-forwarded-for: 10.0.0.1\r\n", 403),
    ] {
        let proxy = CachingProxy::with(&json!({
            "match": { "any": [{ "scheme": "https", "methods": ["GET"] }] },
            "filters": [{ "cache": { "purgeFrom": [network] } }],
        }));
        assert_eq!(proxy.send(request, headers).reply().status(), status, "{request} {headers}");
        assert!(proxy.target.is_left_alone());
    }
}

#[test]
fn purge_request_is_forwarded_when_purging_is_disabled() {
    assert_eq!(CachingProxy::start().miss("PURGE /a", "", "", "page").text(), "page");
}
