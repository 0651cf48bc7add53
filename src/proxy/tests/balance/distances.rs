//! How a node learns the distances of targets, and which rules share what they learn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_balancer::RuleGroup;
use tradewind_balancer::prior::Prior;
use tradewind_model::ids::RuleId;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::routes::active::{KnownTarget, Upstreams};
use crate::tests::relays::health::start_prober;
use crate::tests::test_proxy::{Origin, TestProxy, echo, eventually};
use crate::upstream::relays::Relaying;

fn start(data: &Value) -> TestProxy {
    TestProxy::start(rule_data_from_json("one", data).unwrap().rule)
}

fn url(origin: &Origin) -> String {
    format!("http://{}", origin.address)
}

fn known_targets(proxy: &TestProxy) -> Vec<Arc<KnownTarget>> {
    let routes = proxy.state.published().load_full();
    let route = routes.route(&RuleId::parse("one").unwrap()).unwrap();
    route.payload.upstreams.iter().map(|upstream| upstream.known.clone()).collect()
}

#[test]
fn health_check_measures_round_trip_time() {
    for check in [json!({ "path": "/" }), json!({ "tcp": true })] {
        let origin = Origin::start(echo);
        let mut proxy = start(&json!({ "targets": [url(&origin)], "health": { "active": check } }));
        let target = known_targets(&proxy).remove(0);

        let _prober = start_prober(&mut proxy, Relaying::default());

        eventually("the distance is known", || target.cell.net_ms() > 0.0);
    }
}

#[test]
fn imported_rtt_is_remeasured_except_for_standby() {
    let origins = [(); 2].map(|()| Origin::start(echo));
    let targets = json!([{ "url": url(&origins[0]) }, { "url": url(&origins[1]), "priority": 1 }]);
    let mut proxy = start(&json!({ "targets": targets }));
    let known = known_targets(&proxy);
    let prior = Prior { net_ms: 50_000.0, svc_ms: 10.0, err: 0.0, age: Duration::ZERO };
    let priors: BTreeMap<_, _> =
        known.iter().map(|target| (target.endpoint.address.clone(), prior)).collect();

    assert_eq!(proxy.state.import(&priors, proxy.clock.now()), 2);
    assert!(!known[1].cell.is_unvisited(proxy.clock.now()));
    let _prober = start_prober(&mut proxy, Relaying::default());

    eventually("the primary is measured", || known[0].cell.net_ms() < prior.net_ms);
}

#[test]
fn rules_with_same_targets_share_balancer_state() {
    let [a, b, c] = ["http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"];
    let mut proxy = start(&json!({ "targets": [a, b] }));
    let mut group_of = |id: &str, data: Value| -> Option<Arc<RuleGroup>> {
        proxy.put(id, rule_data_from_json(id, &data).unwrap().rule);
        let routes = proxy.state.published().load_full();
        match &routes.route(&RuleId::parse(id).unwrap())?.payload.upstreams {
            Upstreams::Many(_, state) => state.group.clone(),
            _ => None,
        }
    };

    let first = group_of("first", json!({ "targets": [a, b] })).unwrap();
    let reordered = group_of("reordered", json!({ "targets": [b, a] })).unwrap();
    let other = group_of("other", json!({ "targets": [a, c] })).unwrap();
    let in_turn =
        group_of("turn", json!({ "targets": [a, b], "balance": { "policy": "round_robin" } }));

    assert!(Arc::ptr_eq(&first, &reordered));
    assert!(!Arc::ptr_eq(&first, &other));
    assert!(in_turn.is_none());
}
