//! What a node counts for a target that is slow, hangs or fails behind a cache parent.

use std::io::Write;
use std::sync::Arc;

use serde_json::json;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::reports::traffic::Attempts;

use super::scripted::{Client, FRESH, STALE, Target};
use crate::routes::active::ActiveRoute;
use crate::tests::relays::parents::Node;
use crate::tests::test_proxy::eventually;

/// The parent and the child `warm` have a stale entry, and the child `cold` has none.
struct Fleet {
    target: Target,
    _parent: Node,
    warm: Node,
    cold: Node,
}

impl Fleet {
    /// A fetch stalls after a quarter of `timeout`.
    fn start(timeout: &str) -> Fleet {
        let target = Target::start();
        let data = json!({
            "filters": [{ "cache": {} }],
            "targets": [{ "url": target.url(), "region": "fra" }],
            "timeouts": { "request": timeout },
            "retry": { "attempts": 1 },
        });
        let parent = Node::parent(&data);
        let [warm, cold] = [0, 1].map(|_| Node::child(&data, &[parent.address()]));

        let client = send(&warm);
        target.next().respond(200, STALE, "old");
        assert_eq!(client.reply().text(), "old");
        assert_eq!(take_attempts(&warm).succeeded, 1);

        Fleet { target, _parent: parent, warm, cold }
    }
}

fn send(node: &Node) -> Client {
    let mut stream = node.proxy.client();
    stream.write_all(b"GET / HTTP/1.0\r\nhost: shop\r\n\r\n").unwrap();
    Client(stream)
}

fn route(node: &Node) -> Arc<ActiveRoute> {
    let routes = node.proxy.state.published().load();
    routes.route(&RuleId::parse("one").unwrap()).unwrap().clone()
}

/// The attempts since the last call, once the node's fetches have ended.
fn take_attempts(node: &Node) -> Attempts {
    eventually("the fetches have ended", || node.proxy.metrics.in_flight.get() == 0);

    let rule = &route(node).payload;
    let address = &rule.upstreams[0].known.endpoint.address;
    rule.stats.counters.take_attempts(address).unwrap_or_default().0
}

fn take_stalled_fetches(node: &Node) -> u64 {
    route(node).payload.stats.counters.take_events()[RuleCounter::StalledFetches]
}

#[test]
fn slow_revalidation_through_parent_counts_as_success() {
    let fleet = Fleet::start("4s");
    let client = send(&fleet.warm);
    let slow = fleet.target.next();
    assert_eq!(client.reply().text(), "old");
    assert_eq!(send(&fleet.cold).reply().text(), "old", "the parent's fetch has stalled too");

    slow.respond(200, FRESH, "new");

    assert_eq!(take_attempts(&fleet.warm), Attempts { succeeded: 1, ..Attempts::default() });
    assert_eq!(send(&fleet.warm).reply().text(), "new");
}

#[test]
fn stale_response_of_stalled_parent_is_not_a_failure() {
    let fleet = Fleet::start("4s");
    let client = send(&fleet.cold);
    let _slow = fleet.target.next();

    let reply = client.reply();

    assert_eq!(reply.text(), "old");
    assert!(!reply.head.contains("stale_if_error"), "{}", reply.head);
    assert!(!reply.head.contains("\ntradewind-"), "{}", reply.head);
    assert_eq!(take_attempts(&fleet.cold), Attempts::default());
}

#[test]
fn hanging_target_behind_parent_counts_as_unsuccessful() {
    let fleet = Fleet::start("2s");
    let client = send(&fleet.warm);
    let _hanging = fleet.target.next();

    assert_eq!(client.reply().text(), "old");
    assert_eq!(take_stalled_fetches(&fleet.warm), 1);
    assert_eq!(take_attempts(&fleet.warm).unsuccessful(), 1);
}

#[test]
fn error_hidden_by_parent_counts_as_failure() {
    let fleet = Fleet::start("60s");
    let client = send(&fleet.cold);

    fleet.target.next().respond(503, "", "down");

    assert_eq!(client.reply().text(), "old");
    assert_eq!(take_attempts(&fleet.cold).failed, 1);
}
