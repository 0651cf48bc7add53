//! Hedging over shared HTTP/2 connections: from the client, to targets, to relays and to parents.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_balancer::hedge::MIN_RESPONSES;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::downstream::http2::{ask, connect, get, whole};
use crate::tests::relays::parents::Node;
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::test_proxy::{TestProxy, with_runtime};
use crate::tests::upstream::targets::{Http2Origin, fine};

/// A hedged rule with two such targets, and their count of `/late`, whose first attempt never ends.
fn hedged(target: &Value) -> (Value, Arc<AtomicUsize>) {
    let attempts = Arc::<AtomicUsize>::default();
    let targets = [target.clone(), target.clone()].map(|mut target| {
        let attempts = attempts.clone();
        let origin = Http2Origin::start(move |number, request, respond| {
            let hangs = request.uri().path() == "/late" && attempts.fetch_add(1, Relaxed) == 0;
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                } else if request.uri().path().starts_with("/usual") {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                fine(number, request, respond).await;
            }
        });
        target["url"] = json!(format!("h2c://{}", origin.address));
        target
    });
    // Over a shared connection, responses stand in for the distance at first. A target that got only
    // the slower ones would seem too far away for a copy.
    let balance = json!({ "policy": "round_robin" });
    (json!({ "targets": targets, "retry": { "hedge": true }, "balance": balance }), attempts)
}

fn assert_one_copy_wins(proxy: &TestProxy, attempts: &AtomicUsize) {
    // The last responses are quicker than the median, also on a busy machine. Hedging begins only
    // after them, so a pause of the machine cannot spend the budget on another copy.
    const QUICK: u16 = 12;
    let usual = (0..MIN_RESPONSES - QUICK).map(|number| format!("usual/{number}"));
    let quick = (0..QUICK).map(|number| format!("quick/{number}"));
    with_runtime(async {
        let client = connect(proxy, &h2::client::Builder::new()).await;
        for path in usual.chain(quick).chain(["late".to_owned(), "beside-the-loser".to_owned()]) {
            let response = ask(&client, get(&format!("http://a/{path}"))).await.unwrap();
            assert_eq!(whole(response.into_body()).await.unwrap().0, "ok", "{path}");
        }
    });
    assert_eq!(attempts.load(Relaxed), 2);
}

#[test]
fn relayed_request_is_hedged_only_once() {
    let (data, attempts) = hedged(&json!({ "region": "sin", "via": "region" }));
    let rule = rule_data_from_json("one", &data).unwrap().rule;
    let relay = relay(rule.clone(), &Arc::default());
    assert_one_copy_wins(&first(rule, &[address(&relay)]), &attempts);
}

#[test]
fn hedged_request_bypasses_slow_fetch_at_parent_cache() {
    let (mut data, attempts) = hedged(&json!({ "region": "fra" }));
    data["filters"] = json!([{ "cache": {} }]);
    let parent = Node::parent(&data);
    assert_one_copy_wins(&Node::child(&data, &[parent.address()]).proxy, &attempts);
    assert!(parent.proxy.records.lock().unwrap().try_recv().is_ok(), "the parent was not used");
}

#[test]
fn possible_login_callback_is_not_hedged() {
    let (data, _) = hedged(&json!({}));
    let proxy = TestProxy::start(rule_data_from_json("one", &data).unwrap().rule);
    let routes = proxy.state.published().load_full();
    let rule = &routes.routes().next().unwrap().payload;
    for (uri, mode, site, gets_copy) in [
        ("/callback?state=s&code=c", "cors", "same-origin", false),
        ("/", "navigate", "cross-site", false),
        ("/", "navigate", "same-site", false),
        ("/", "navigate", "none", false),
        ("/", "navigate", "same-origin", true),
        ("/logo.png", "no-cors", "cross-site", true),
        ("/shops?zipcode=1&state=ny", "cors", "same-origin", true),
    ] {
        let request = http::Request::get(uri).header("sec-fetch-mode", mode);
        let (parts, ()) = request.header("sec-fetch-site", site).body(()).unwrap().into_parts();
        let exclusion = crate::forward::hedge::exclusion(rule, &parts, false, Default::default());
        assert_eq!(exclusion.is_none(), gets_copy, "{uri} {mode} {site}");
    }
}
