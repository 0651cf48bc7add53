//! Rate limits and hashes by the identity that authentication has established.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::auth_proxy::{ANNA, AuthProxy, forward_auth};
use crate::tests::downstream::passthrough::rule;
use crate::tests::test_proxy::{Origin, ok};

const BOB: &str = "cookie: session=bob\r\n";

fn copying_identity() -> Value {
    forward_auth(json!({ "copyHeaders": ["remote-user", "remote-groups"] }))
}

fn per_user(rate: &str, only_for: Value) -> Value {
    let mut limit = json!({ "rate": rate, "key": { "identity": "remote-user" } });
    if only_for != json!({}) {
        limit["onlyFor"] = only_for;
    }
    json!({ "rateLimit": limit })
}

/// Sends six requests, each with another forged identity, and counts those that pass.
fn admitted(proxy: &AuthProxy, request: &str, credentials: &str) -> usize {
    let send = |number| {
        let forged = format!("remote-user: u{number}\r\nremote_groups: g{number}\r\n");
        proxy.status(request, &format!("{credentials}{forged}"))
    };
    (0..6).filter(|number| send(*number) == 200).count()
}

#[test]
fn each_user_has_a_quota_that_forged_headers_do_not_change() {
    let proxy = AuthProxy::start(&[per_user("2/day", json!({})), copying_identity()]);

    assert_eq!(admitted(&proxy, "GET /", ""), 0, "refused requests use no quota");
    assert_eq!(admitted(&proxy, "GET /", BOB), 2);
    assert_eq!(admitted(&proxy, "GET /", ANNA), 2);
    assert_eq!(admitted(&proxy, "GET /public", ""), 2, "without a user, the address is the key");
}

#[test]
fn client_cannot_supply_an_identity_that_no_filter_sets() {
    let proxy = AuthProxy::start(&[per_user("2/day", json!({}))]);

    assert_eq!(admitted(&proxy, "GET /", ""), 2);
}

#[test]
fn client_without_a_plan_gets_the_limits_of_all_plans() {
    let proxy = AuthProxy::start(&[
        copying_identity(),
        per_user("1/day", json!({ "remote-groups": "guests" })),
        per_user("4/day", json!({ "remote-groups": "staff" })),
    ]);

    assert_eq!(admitted(&proxy, "GET /", ANNA), 4);
    assert_eq!(admitted(&proxy, "GET /", BOB), 1);
}

#[test]
fn hash_keeps_an_authenticated_user_at_one_target() {
    let mut proxy = AuthProxy::start(&[]);
    let origins = [(); 4].map(|()| Origin::start(ok));
    let data = json!({
        "filters": [copying_identity()],
        "targets": origins.each_ref().map(|it| format!("http://{}", it.address)),
        "balance": { "policy": "hash", "hash": { "header": "remote-user" } },
    });
    assert!(proxy.inner.put("one", rule(&data)).is_empty());

    assert_eq!((0..4).map(|_| admitted(&proxy, "GET /", BOB)).sum::<usize>(), 24);

    let used =
        BTreeSet::from_iter(origins.iter().filter(|it| !it.is_left_alone()).map(|it| it.address));
    assert_eq!(used.len(), 1);
}
