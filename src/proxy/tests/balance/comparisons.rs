//! A standby takes over from a target that fails alone, and not in a gap that hits both.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_from_json;

use crate::exchange::bounds::Bounds;
use crate::exchange::shedding::Shedding;
use crate::tests::link::{drop_packets, pass_packets};
use crate::tests::relays::requests::{address, first, post, relay};
use crate::tests::test_proxy::{
    Origin, Setup, TEST_TIMEOUT, TestProxy, closed_port, eventually, field, forward, read_until,
    status,
};
use crate::transport::buffers::Buffers;

/// A server whose network can go away. It keeps no connection.
struct Server {
    listener: TcpListener,
    origin: Origin,
}

/// A primary that has answered once, and its standby.
struct FailoverPair {
    primary: Server,
    standby: Server,
    node: TestProxy,
    _relay: Option<TestProxy>,
}

impl Server {
    fn start() -> Server {
        fn named(_: &str, stream: &mut TcpStream) -> bool {
            let port = stream.local_addr().unwrap().port();
            write!(stream, "HTTP/1.1 200 OK\r\nx-port: {port}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").is_ok()
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        Server { origin: Origin::at(listener.try_clone().unwrap(), named), listener }
    }

    fn vanish(&self) {
        drop_packets(&self.listener);
    }

    fn come_back(&self) {
        pass_packets(&self.listener);
    }

    fn has_sent(&self, response: &str) -> bool {
        field(response, "x-port") == Some(&self.origin.address.port().to_string())
    }
}

impl FailoverPair {
    fn start(is_relayed: bool, mut data: Value) -> FailoverPair {
        let [primary, standby] = [(); 2].map(|()| Server::start());
        data["targets"] = json!([
            { "url": format!("http://{}", primary.origin.address), "region": "sin" },
            { "url": format!("http://{}", standby.origin.address), "priority": 1 },
        ]);
        if is_relayed {
            data["targets"][0]["via"] = json!("region");
        }
        let rule = rule_data_from_json("one", &data).unwrap().rule;

        let sin = is_relayed.then(|| relay(rule.clone(), &Arc::default()));
        let node = match &sin {
            Some(sin) => first(rule, &[address(sin)]),
            None => TestProxy::start(rule),
        };
        assert!(primary.has_sent(&node.get()));
        FailoverPair { primary, standby, node, _relay: sin }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn unreachable_primary_fails_over_to_standby() {
    for is_relayed in [false, true] {
        let pair = FailoverPair::start(is_relayed, json!({}));
        pair.primary.vanish();
        assert!(pair.standby.has_sent(&post(&pair.node, "order")), "{is_relayed}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn network_outage_does_not_trigger_failover() {
    for is_relayed in [false, true] {
        let pair = FailoverPair::start(is_relayed, json!({}));
        pair.primary.vanish();
        pair.standby.vanish();
        let mut client = pair.node.client();
        client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n").unwrap();
        client.set_read_timeout(Some(Duration::from_millis(6_500))).unwrap();
        assert!(client.read(&mut [0]).is_err(), "the request waits");

        pair.primary.come_back();
        pair.standby.come_back();
        client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        assert!(pair.primary.has_sent(&read_until(&mut client, "\r\n\r\n").unwrap()));
        assert!(pair.standby.origin.is_left_alone());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn explicit_connect_timeout_applies_during_network_outage() {
    let data = json!({ "timeouts": { "connect": "3s" }, "retry": { "attempts": 1 } });
    let pair = FailoverPair::start(false, data);
    pair.primary.vanish();
    pair.standby.vanish();
    assert_eq!(status(&pair.node.get()), 504);
    let route =
        pair.node.state.published().load().route(&tradewind_model::samples::id("one")).cloned();
    assert!(route.unwrap().payload.upstreams[0].known.cell.is_failing(), "a gap would not count");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn sticky_session_returns_to_recovered_primary() {
    for is_relayed in [false, true] {
        let data = json!({
            "balance": { "sticky": { "cookie": "at" } },
            "health": { "outlier": { "consecutive": 1 } },
        });
        let pair = FailoverPair::start(is_relayed, data);
        pair.primary.vanish();
        let response = pair.node.get();
        assert!(pair.standby.has_sent(&response));

        pair.primary.come_back();
        let cookie = field(&response, "set-cookie").unwrap().split(';').next().unwrap();
        let request =
            format!("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncookie: {cookie}\r\n\r\n");
        eventually("the client is back", || pair.primary.has_sent(&pair.node.raw(&request)));
    }
}

/// Fills a node with two kept-alive requests of the rule `shop`, and returns their clients. The node
/// also has a healthy rule for the host `blog`.
fn fill_node(node: &mut TestProxy) -> Vec<TcpStream> {
    let blog = json!({ "match": { "hosts": ["blog"] }, "respond": {} });
    node.put("blog", rule_data_from_json("blog", &blog).unwrap().rule);
    eventually("earlier clients have left", || node.metrics.connections.get() == 0);

    let mut clients = Vec::new();
    for count in 1..=2 {
        let mut client = node.client();
        client.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
        eventually("the request waits", || node.metrics.in_flight.get() == count);
        clients.push(client);
    }
    clients
}

fn is_blog_served(node: &TestProxy) -> bool {
    let mut client = node.client();
    let _ = client.write_all(b"GET / HTTP/1.0\r\nhost: blog\r\n\r\n");
    read_until(&mut client, "\r\n\r\n").is_some_and(|head| status(&head) == 200)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn full_node_sheds_request_waiting_for_network() {
    let two_connections = Bounds { connections: 2, ..Bounds::default() };
    let two_requests = Shedding::beyond(2, Buffers::default()).into();
    for setup in [
        Setup { bounds: two_connections, ..Setup::default() },
        Setup { shedding: two_requests, ..Setup::default() },
    ] {
        let shop = Server::start();
        let mut node = TestProxy::set_up(forward(&[shop.origin.address]), setup);
        assert!(shop.has_sent(&node.get()));
        shop.vanish();
        let mut clients = fill_node(&mut node);
        assert!(!is_blog_served(&node), "the requests are within their connect timeout");

        eventually("the blog is served", || is_blog_served(&node));

        assert_eq!(status(&read_until(&mut clients[0], "\r\n\r\n").unwrap()), 504);
        assert!(node.shown().contains("\"displaced\"} 1"), "{}", node.shown());
        shop.come_back();
        assert!(shop.has_sent(&read_until(&mut clients[1], "\r\n\r\n").unwrap()));
    }
}

#[test]
fn full_node_sheds_request_waiting_for_target() {
    let targets = [json!({ "url": format!("http://{}", closed_port()) })];
    let shop = rule_data_from_json("one", &json!({ "targets": targets, "waitForTarget": "50s" }));
    let shedding = Shedding::beyond(2, Buffers::default()).into();
    let mut node = TestProxy::set_up(shop.unwrap().rule, Setup { shedding, ..Setup::default() });
    let _clients = fill_node(&mut node);

    eventually("the blog is served", || is_blog_served(&node));

    eventually("one request has given way", || node.shown().contains("\"displaced\"} 1"));
}
