//! Who answers a `PURGE`. `tests/it/fleet/purges.rs` has the purges that succeed.

use serde_json::json;

use super::scripted::CachingProxy;

#[test]
fn a_purge_that_is_not_issued_is_an_error_and_reaches_no_target() {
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
fn without_purge_from_the_target_answers() {
    assert_eq!(CachingProxy::start().miss("PURGE /a", "", "", "page").text(), "page");
}
