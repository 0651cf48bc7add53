//! Health checks that select a role, and those of standbys.

use std::io::Write;

use serde_json::json;

use super::health_checks::rule;
use crate::tests::relays::health::{checks, start_prober};
use crate::tests::test_proxy::{Origin, TestProxy, closed_port, eventually, ok, read_all};
use crate::upstream::relays::Relaying;

#[test]
fn role_check_routes_requests_only_to_primary() {
    let replica = Origin::start(|_, stream| stream.write_all(b"role:slave").is_ok());
    let primary = Origin::start(|head, stream| {
        if head.starts_with("INFO") {
            stream.write_all(b"role:master").is_ok()
        } else {
            ok(head, stream)
        }
    });
    let targets =
        [replica.address, closed_port(), primary.address].map(|it| format!("http://{it}"));
    let check = json!({ "tcp": true, "send": "INFO\r\n\r\n", "expect": "master", "selectsRole": true, "timeout": "10s" });
    let data = json!({ "targets": targets, "balance": { "policy": "first" }, "health": { "active": check } });
    let mut proxy = TestProxy::start(rule(&data));
    let checks = checks(&proxy);

    let mut client = proxy.client();
    write!(client, "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
    eventually("the request waits", || proxy.metrics.in_flight.get() == 1);
    let _prober = start_prober(&mut proxy, Relaying::default());
    assert!(read_all(&mut client).ends_with("ok"));

    eventually("all have a result", || checks.iter().all(|it| !it.is_unchecked()));
    let [replica_check, dead_check, primary_check] = &checks[..] else {
        panic!("expected three checks")
    };
    assert!(replica_check.is_down());
    assert!(replica_check.has_other_role());
    assert!(dead_check.is_down());
    assert!(!dead_check.has_other_role());
    assert!(!primary_check.is_down());
    assert!(!primary_check.has_other_role());
    assert!(
        !replica_check.failure().unwrap().to_string().contains("slave"),
        "answers are never shown"
    );
}

#[test]
fn standby_uses_separate_health_check() {
    let origins = [Origin::start(ok), Origin::start(ok)];
    let targets = [0, 1]
        .map(|at| json!({ "url": format!("http://{}", origins[at].address), "priority": at }));
    let health = json!({ "active": { "path": "/main" }, "standby": { "path": "/spare" } });
    let mut proxy = TestProxy::start(rule(&json!({ "targets": targets, "health": health })));
    let _prober = start_prober(&mut proxy, Relaying::default());

    assert!(origins[0].next().1.starts_with("GET /main "));
    assert!(origins[1].next().1.starts_with("GET /spare "));
}
