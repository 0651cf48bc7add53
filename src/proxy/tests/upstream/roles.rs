//! Health checks that select a role, and those of standbys.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tradewind_model::moment::WallTime;
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::rule::{Balance, Exclusivity};
use tradewind_model::samples::id;

use super::health_checks::rule;
use crate::routes::checks::rounds::ProbeRound;
use crate::routes::probe_failure::ProbeFailure;
use crate::routes::roles::role_of_rule;
use crate::routes::table::RouteChange;
use crate::tests::balance::replicas::{self, at, named, resolve, servers};
use crate::tests::relays::health::{checks, start_prober};
use crate::tests::test_proxy::{
    Origin, TestProxy, block_on, closed_port, eventually, forward, ok, read_all,
};
use crate::upstream::relays::Relaying;

type ProbeResult = Result<(), ProbeFailure>;

pub(crate) const PRIMARY: ProbeResult = Ok(());
pub(crate) const REPLICA: ProbeResult = Err(ProbeFailure::UnexpectedAnswer);
pub(crate) const ERROR: ProbeResult = Err(ProbeFailure::Status(StatusCode::SERVICE_UNAVAILABLE));
pub(crate) const DEAD: ProbeResult = Err(ProbeFailure::TimedOut(Duration::from_secs(1)));

/// The settings of a rule with an exclusive role.
pub(crate) fn exclusive(interval: &str) -> Value {
    let check =
        json!({ "path": "/", "selectsRole": true, "exclusive": true, "interval": interval });
    json!({ "health": { "active": check }, "waitForTarget": "30s" })
}

/// Records three rounds of these results for the proxy's targets, in place of its prober. Two confirm
/// a change, and the third is newer than it.
pub(in crate::tests) fn observe(proxy: &TestProxy, results: &[ProbeResult]) {
    for number in 1..=3 {
        for (check, result) in checks(proxy).iter().zip(results) {
            let round = ProbeRound { check: check.check.clone(), number, clock: proxy.clock };
            block_on(round.run_shared(async |_| Some(*result)));
            if let Some(relay_routes) = proxy.state.relay_routes() {
                relay_routes.failing.note(&check.check);
            }
        }
    }
}

fn role(proxy: &TestProxy) -> RuleRole {
    role_of_rule(proxy.state.published().load().route(&id("one")).unwrap()).unwrap()
}

#[test]
fn only_holder_behind_dns_name_receives_requests() {
    let (port, _servers) = servers(&[named, named]);
    let proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    let assert_served_by = |last: u8| (0..10).for_each(|_| assert_eq!(at(&proxy.get()), last));

    observe(&proxy, &[DEAD, PRIMARY]);
    observe(&proxy, &[PRIMARY, PRIMARY]);
    assert_served_by(3);
    assert_eq!(role(&proxy).state, RoleState::Contested);
    assert_eq!(role(&proxy).holders, [format!("http://shop.test:{port} (127.0.0.3)")]);

    observe(&proxy, &[REPLICA, PRIMARY]);
    assert_eq!(role(&proxy).state, RoleState::Held);

    observe(&proxy, &[PRIMARY, PRIMARY]);
    assert_served_by(2);
}

#[test]
fn new_node_holds_requests_until_one_claimant_remains() {
    let (port, servers) = servers(&[named, named]);
    let proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    observe(&proxy, &[PRIMARY, PRIMARY]);

    let mut client = proxy.client();
    write!(client, "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
    eventually("the request waits", || proxy.state.waiting_requests(1) == [(id("one"), 1)]);
    assert!(servers.iter().all(Origin::is_left_alone));
    assert_eq!(role(&proxy).rivals.len(), 2);

    observe(&proxy, &[REPLICA, PRIMARY]);
    assert_eq!(at(&read_all(&mut client)), 3);
}

#[test]
fn busy_holder_is_still_reported_as_holder() {
    let (port, _servers) = servers(&[named, named]);
    let proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    observe(&proxy, &[PRIMARY, REPLICA]);

    observe(&proxy, &[Err(ProbeFailure::Busy), REPLICA]);

    assert_eq!(role(&proxy).state, RoleState::Held);
    assert_eq!(role(&proxy).holders.len(), 1);
}

#[test]
fn holder_survives_rule_edit_and_new_address() {
    let (port, _servers) = servers(&[named, named, named]);
    let mut proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    observe(&proxy, &[DEAD, PRIMARY]);
    observe(&proxy, &[PRIMARY, PRIMARY]);

    proxy.put("one", replicas::rule(port, json!({}), exclusive("2h")));
    assert_eq!(at(&proxy.get()), 3);

    resolve(&mut proxy, &[2, 3, 4]);
    observe(&proxy, &[PRIMARY, PRIMARY, PRIMARY]);
    assert_eq!(at(&proxy.get()), 3);
}

#[test]
fn old_primary_that_recovers_from_error_is_not_promoted() {
    let (port, _servers) = servers(&[named, named]);
    let proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    observe(&proxy, &[PRIMARY, ERROR]);
    observe(&proxy, &[ERROR, PRIMARY]);

    observe(&proxy, &[PRIMARY, PRIMARY]);
    assert_eq!(at(&proxy.get()), 3);

    observe(&proxy, &[PRIMARY, ERROR]);
    assert_eq!((role(&proxy).state, role(&proxy).holders.len()), (RoleState::Contested, 0));
}

#[test]
fn all_passing_servers_of_holding_region_are_used() {
    let (_, origins) = servers(&[named, named, named, named]);
    let mut data = exclusive("1h");
    data["health"]["active"]["exclusiveBy"] = json!("region");
    data["balance"] = json!({ "policy": "round_robin" });
    data["targets"] = (origins.iter().zip(["fra", "FRA", "sin", "sin"]))
        .map(|(it, region)| json!({ "url": format!("http://{}", it.address), "region": region }))
        .collect();
    let proxy = TestProxy::start(rule(&data));
    let used = || Vec::from_iter(BTreeSet::from_iter((0..8).map(|_| at(&proxy.get()))));

    observe(&proxy, &[PRIMARY, PRIMARY, REPLICA, REPLICA]);
    assert_eq!((used(), role(&proxy).state), (vec![2, 3], RoleState::Held));

    observe(&proxy, &[DEAD, PRIMARY, REPLICA, REPLICA]);
    assert_eq!(used(), [3]);

    observe(&proxy, &[PRIMARY, PRIMARY, PRIMARY, PRIMARY]);
    assert_eq!(used(), [4, 5]);
}

#[test]
fn holder_survives_edited_check_and_rename() {
    let (port, _servers) = servers(&[named, named]);
    let mut proxy = replicas::start(replicas::rule(port, json!({}), exclusive("1h")), &[2, 3]);
    observe(&proxy, &[REPLICA, PRIMARY]);

    let mut edited = exclusive("1h");
    edited["health"]["active"]["path"] = json!("/edited");
    let edited = replicas::rule(port, json!({}), edited);
    proxy.put("one", edited.clone());
    observe(&proxy, &[PRIMARY, PRIMARY]);
    assert_eq!(at(&proxy.get()), 3);

    let change =
        |name, rule| RouteChange { id: id(name), version: None, rule, created: WallTime(1) };
    proxy.state.apply(vec![change("one", None), change("two", Some(Arc::new(edited)))]);
    proxy.state.publish();
    assert_eq!(at(&proxy.get()), 3);
    assert_eq!(Vec::from_iter(proxy.state.elections().snapshot().into_keys()), ["two"]);
}

#[test]
fn rival_stays_out_when_edit_renames_members() {
    let (port, _servers) = servers(&[named, named]);
    let with_addresses = |regions: [&str; 2], by: Option<&str>| {
        let target = |(last, region)| json!({ "url": format!("http://127.0.0.{last}:{port}"), "region": region });
        let mut data = exclusive("1h");
        data["targets"] = (2..).zip(regions).map(target).collect();
        if let Some(by) = by {
            data["health"]["active"]["exclusiveBy"] = json!(by);
        }
        rule(&data)
    };
    let mut proxy = TestProxy::start(with_addresses(["a", "b"], None));
    observe(&proxy, &[DEAD, PRIMARY]);
    observe(&proxy, &[PRIMARY, PRIMARY]);

    for (regions, by, holder) in [
        (["a", "b"], Some("region"), "region b".to_owned()),
        (["c", "d"], Some("region"), "region d".to_owned()),
        (["c", "d"], None, format!("http://127.0.0.3:{port}")),
    ] {
        proxy.put("one", with_addresses(regions, by));
        observe(&proxy, &[PRIMARY, DEAD]);
        assert_eq!(role(&proxy).down_holder, holder);
    }

    proxy.put("one", replicas::rule(port, json!({}), exclusive("1h")));
    resolve(&mut proxy, &[2, 3]);
    observe(&proxy, &[PRIMARY, DEAD]);
    observe(&proxy, &[PRIMARY, PRIMARY]);
    assert_eq!(at(&proxy.get()), 3);
}

#[test]
fn saved_holder_outlasts_first_lookup_of_its_name() {
    let (port, _servers) = servers(&[named, named]);
    let database = replicas::rule(port, json!({}), exclusive("1h"));
    let before = replicas::start(database.clone(), &[2, 3]);
    observe(&before, &[DEAD, PRIMARY]);
    observe(&before, &[PRIMARY, PRIMARY]);
    let saved = before.state.elections().snapshot();

    let mut after = TestProxy::start(forward(&[closed_port()]));
    after
        .state
        .elections()
        .restore(saved.into_iter().map(|(id, it)| (id, it.restarted())).collect());
    after.put("one", database);
    observe(&after, &[DEAD]);
    resolve(&mut after, &[2, 3]);
    observe(&after, &[PRIMARY, PRIMARY]);

    assert_eq!(at(&after.get()), 3);
}

#[test]
fn stored_rule_without_exclusive_is_shared_only_if_several_pass_at_first() {
    for (first, expected) in [([PRIMARY, PRIMARY], &[2, 3][..]), ([DEAD, PRIMARY], &[3])] {
        let (port, _servers) = servers(&[named, named]);
        let mut stored = replicas::rule(port, json!({}), exclusive("1h"));
        stored.health.active.as_mut().unwrap().options.exclusivity = Exclusivity::Unstated;
        stored.balance = Balance::RoundRobin;
        let proxy = replicas::start(stored, &[2, 3]);
        let used = || Vec::from_iter(BTreeSet::from_iter((0..20).map(|_| at(&proxy.get()))));

        observe(&proxy, &first);
        observe(&proxy, &[PRIMARY, PRIMARY]);
        assert_eq!((&used()[..], role(&proxy).state), (expected, RoleState::Held));

        observe(&proxy, &[PRIMARY, DEAD]);
        assert_eq!(used(), [2]);
    }
}

#[test]
fn busy_target_keeps_connections_but_receives_no_new_ones() {
    let proxy = TestProxy::start(rule(&json!({
        "targets": [format!("http://{}", closed_port())],
        "health": { "active": { "tcp": true, "expect": "master", "selectsRole": true, "exclusive": false } },
    })));
    let routes = proxy.state.published().load_full();
    let route = routes.route(&id("one")).unwrap();
    let target = &route.payload.upstreams[0];
    observe(&proxy, &[PRIMARY]);

    observe(&proxy, &[Err(ProbeFailure::Busy)]);
    assert!(target.is_down());
    assert!(!target.has_left_service());
    assert_eq!(role_of_rule(route), None);

    observe(&proxy, &[REPLICA]);
    assert!(target.has_left_service());
    assert_eq!(role(&proxy).state, RoleState::Vacant);
}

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
    let check = json!({ "tcp": true, "send": "INFO\r\n\r\n", "expect": "master", "selectsRole": true, "exclusive": false, "timeout": "10s" });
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
