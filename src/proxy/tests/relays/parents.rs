//! Misses of the cache that go over a parent. The parents are in `fra`, and the other nodes in `sin`.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::protocol::purge::{AppliedPurges, LogId, Purge, PurgeScope};
use tradewind_model::rule::TargetAddress;
use tradewind_rules::documents::document::rule_data_from_json;

use super::requests::{address, credentials, node, renewable};
use crate::cache::store::CacheStore;
use crate::routes::active::RouteTraffic;
use crate::tests::test_proxy::{Origin, Setup, TestProxy, closed_port, eventually, field, status};
use crate::upstream::parents::{Parent, Parents};
use crate::upstream::relays::Relaying;

/// A node with what its control side would hold.
pub(crate) struct Node {
    pub(crate) proxy: TestProxy,
    store: Arc<CacheStore>,
    relaying: Relaying,
}

impl Node {
    fn start(data: &Value, setup: Setup) -> Node {
        let rule = rule_data_from_json("one", data).unwrap_or_else(|it| panic!("{it}")).rule;
        let (store, relaying) = (setup.cache_store.clone(), setup.relaying.clone());
        Node { proxy: TestProxy::set_up(rule, setup), store, relaying }
    }

    pub(crate) fn parent(data: &Value) -> Node {
        Node::start(data, relay_setup("fra"))
    }

    /// A node that knows these parents in `fra`.
    pub(crate) fn child(data: &Value, parents: &[SocketAddr]) -> Node {
        let child =
            Node::start(data, Setup { relaying: node("sin", &Arc::default()), ..Setup::default() });
        child.learn(parents.iter().map(|at| ("fra", *at)));
        child
    }

    fn learn<'a>(&self, parents: impl IntoIterator<Item = (&'a str, SocketAddr)>) {
        let parent = |(number, (region, at)): (usize, (&str, SocketAddr))| {
            let name = NodeId::parse(&format!("{region}{number}")).unwrap();
            Arc::new(Parent::new(name, region.to_owned(), at, Arc::default()))
        };
        let parents = Parents::new(parents.into_iter().enumerate().map(parent));
        self.relaying.parents.store(Arc::new(parents));
    }

    pub(crate) fn address(&self) -> SocketAddr {
        address(&self.proxy)
    }

    /// Applies the batch with this number, as the control side does.
    fn purge(&self, number: u64, scope: PurgeScope, soft: bool) {
        let positions = [(LogId(1), number)].into_iter().collect();
        let applied = Arc::new(AppliedPurges { positions, recent: vec![LogId(1)] });
        let (hosts, author, rule_prefixes) = (Vec::new(), String::new(), Vec::new());
        self.relaying.purges.announce(applied.clone());
        self.store
            .apply(&[Purge { hosts, scope, soft, author, rule_prefixes }], self.proxy.clock.now());
        self.relaying.purges.publish(applied);
    }

    /// `headers` are whole lines, most of them instructions for `scripted_response`.
    fn get(&self, path: &str, headers: &str) -> String {
        self.proxy
            .raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{headers}\r\n"))
    }
}

fn relay_setup(region: &str) -> Setup {
    let mut relaying = node(region, &Arc::default());
    relaying.listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    Setup { relaying, ..Setup::default() }
}

/// A target whose response the request describes, in headers that are not part of the key.
fn scripted_response(head: &str, stream: &mut TcpStream) -> bool {
    let told = |name: &str, default: &'static str| field(head, name).unwrap_or(default);
    let (version, tag, age) = (told("x-version", "1"), told("x-tag", "none"), told("x-age", "0"));
    let etag = format!("\"{version}\"");
    let is_confirmed = field(head, "if-none-match") == Some(&*etag);
    let code = told("x-status", if is_confirmed { "304" } else { "200" });
    let control = if code == "503" { "no-store" } else { told("x-control", "max-age=600") };
    let response = format!(
        "HTTP/1.1 {code} X\r\ncache-control: {control}\r\netag: {etag}\r\ncache-tag: {tag}\r\n\
         age: {age}\r\ncontent-length: 1\r\n\r\n{}",
        if code == "304" { "" } else { version }
    );
    stream.write_all(response.as_bytes()).is_ok()
}

/// A cached rule for this target in `fra`, with further fields.
fn cached(target: SocketAddr, more: &Value) -> Value {
    let targets = json!([{ "url": format!("http://{target}"), "region": "fra" }]);
    let mut data = json!({ "filters": [{ "cache": {} }], "targets": targets });
    for (key, value) in more.as_object().unwrap() {
        data[key] = value.clone();
    }
    data
}

/// A target, its parent, and two other nodes.
fn fleet(more: &Value) -> (Origin, Node, [Node; 2]) {
    let origin = Origin::start(scripted_response);
    let data = cached(origin.address, more);
    let parent = Node::parent(&data);
    let children = [0, 1].map(|_| Node::child(&data, &[parent.address()]));
    (origin, parent, children)
}

/// The entries of `Cache-Status` without the names of the nodes, that of the parent first.
fn statuses(answer: &str) -> Vec<&str> {
    answer.lines().filter_map(|line| line.strip_prefix("cache-status: \"edge\"; ")).collect()
}

fn body(answer: &str) -> &str {
    answer.split_once("\r\n\r\n").unwrap().1
}

fn requests(origin: &Origin) -> usize {
    std::iter::from_fn(|| origin.soon().ok()).count()
}

#[test]
fn second_node_gets_cache_hit_from_parent() {
    let (origin, _parent, [first, second]) = fleet(&json!({}));
    let forged = "x-age: 100\r\ntradewind-cache: revalidate\r\ntradewind-purged: 1\r\n";
    let answer = first.get("/", forged);
    assert_eq!(statuses(&answer), ["fwd=uri-miss; stored"; 2], "{answer}");
    let (_, seen) = origin.next();
    assert!(!seen.contains("\ntradewind-") && !answer.contains("\ntradewind-"), "{seen}{answer}");

    let answer = second.get("/", forged);
    assert!(statuses(&answer)[0].starts_with("hit") && body(&answer) == "1", "{answer}");
    let hit = second.get("/", "");
    assert!(field(&hit, "age").unwrap().parse::<u32>().unwrap() >= 100, "{hit}");
    assert!(statuses(&hit).len() == 1 && !hit.contains("cache-tag"), "{hit}");
    assert_eq!(requests(&origin), 0);
}

#[test]
fn parent_cache_hit_is_excluded_from_target_stats() {
    let (_origin, _parent, nodes) = fleet(&json!({}));

    let [miss, hit] = nodes.map(|node| {
        assert_eq!(status(&node.get("/", "")), 200);
        let routes = node.proxy.state.published().load_full();
        let route = routes.route(&RuleId::parse("one").unwrap()).unwrap();
        let cell = &route.payload.upstreams[0].known.cell;
        assert_eq!(cell.in_flight(), 0);
        let stats = route.observed().stats;
        let is_counted =
            stats.latencies != Default::default() || stats.responses != Default::default();
        (cell.is_sampled(node.proxy.clock.now()), is_counted)
    });

    let (is_miss_sampled, is_miss_counted) = miss;
    assert!(is_miss_sampled);
    assert!(is_miss_counted);

    let (is_hit_sampled, is_hit_counted) = hit;
    assert!(!is_hit_sampled);
    assert!(!is_hit_counted);
}

#[test]
fn lagging_parent_does_not_refill_purged_cache() {
    let (origin, parent, [purged, other]) = fleet(&json!({}));
    assert_eq!(body(&purged.get("/", "x-version: 1\r\n")), "1");
    purged.purge(1, PurgeScope::All, false);
    let answer = purged.get("/", "x-version: 2\r\n");
    assert_eq!((body(&answer), statuses(&answer)[0]), ("2", "fwd=bypass; detail=purges_behind"));
    assert_eq!(body(&other.get("/", "x-version: 2\r\n")), "1", "the parent still has the old one");
    assert_eq!(requests(&origin), 2);

    // Once the parent has caught up, it serves nodes that are at its position and behind it.
    parent.purge(1, PurgeScope::All, false);
    assert_eq!(body(&purged.get("/b", "x-version: 3\r\n")), "3");
    assert_eq!(body(&other.get("/b", "x-version: 4\r\n")), "3");
}

#[test]
fn parent_cache_purge_skips_ignored_query_parameters() {
    let filters = json!({ "filters": [{ "cache": { "ignoreQuery": ["utm_*"] } }] });
    let (_origin, parent, [child, _]) = fleet(&filters);
    for url in ["/?id=7", "/?id=8"] {
        assert_eq!(body(&child.get(url, "x-version: 1\r\n")), "1");
    }
    for node in [&parent, &child] {
        let query = Some("utm_source=mail&id=7".to_owned());
        node.purge(1, PurgeScope::Url { path: "/".to_owned(), query }, false);
    }
    assert_eq!(body(&child.get("/?id=7", "x-version: 2\r\n")), "2");
    assert_eq!(body(&child.get("/?id=8", "x-version: 2\r\n")), "1");
}

#[test]
fn parent_cache_serves_stale_only_if_target_fails() {
    let (origin, parent, [first, second]) = fleet(&json!({}));
    let lenient = "x-control: max-age=600, stale-while-revalidate=600\r\n";
    for path in ["/a", "/b"] {
        first.get(path, lenient);
    }
    for node in [&parent, &second] {
        node.purge(1, PurgeScope::All, true);
    }
    assert_eq!(body(&second.get("/a", "x-version: 2\r\n")), "2");

    let answer = second.get("/b", "x-status: 503\r\n");
    assert_eq!((status(&answer), body(&answer)), (200, "1"), "{answer}");
    assert!(statuses(&answer).iter().all(|it| it.ends_with("stale_if_error")), "{answer}");
    assert_eq!(requests(&origin), 4);
    eventually("the node revalidates", || body(&second.get("/b", "x-version: 2\r\n")) == "2");
}

#[test]
fn revalidation_through_parent_updates_cache_tags() {
    let (_origin, parent, [child, _]) = fleet(&json!({}));
    child.get("/", "x-tag: old\r\n");
    for node in [&parent, &child] {
        node.purge(1, PurgeScope::All, true);
    }
    let answer = child.get("/", "x-tag: new\r\n");
    assert!(body(&answer) == "1" && statuses(&answer)[1].contains("fwd-status=304"), "{answer}");
    for node in [&parent, &child] {
        node.purge(2, PurgeScope::Tag("new".to_owned()), false);
    }
    assert_eq!(body(&child.get("/", "x-version: 2\r\n")), "2");
}

#[test]
fn post_makes_parent_cache_revalidate() {
    let (_origin, _parent, [child, _]) = fleet(&json!({}));
    child.get("/", "");
    let post = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    assert_eq!(status(&child.proxy.raw(post)), 200);
    assert_eq!(body(&child.get("/", "x-version: 2\r\n")), "2");
}

#[test]
fn parent_cache_does_not_serve_standby_response_for_primary() {
    fn failing(head: &str, stream: &mut TcpStream) -> bool {
        let told = head.replace("x-primary-status", "x-status");
        scripted_response(&told, stream)
    }
    let (primary, standby) = (Origin::start(failing), Origin::start(scripted_response));
    let target = |origin: &Origin, priority: u8| json!({ "url": format!("http://{}", origin.address), "region": "fra", "priority": priority });
    let more = json!({ "targets": [target(&primary, 0), target(&standby, 1)],
                       "retry": { "on": ["503"] }, "health": { "outlier": { "maxEjected": "0%" } } });
    let data = cached(primary.address, &more);
    let parent = Node::parent(&data);
    let [first, second] = [0, 1].map(|_| Node::child(&data, &[parent.address()]));
    let from_standby = first.get("/", "x-primary-status: 503\r\n");
    assert_eq!((body(&from_standby), statuses(&from_standby).len()), ("1", 2), "{from_standby}");
    assert_eq!(body(&second.get("/", "x-version: 2\r\n")), "2");
}

#[test]
fn parent_cache_does_not_share_private_responses() {
    let (_origin, _parent, [first, second]) = fleet(&json!({}));
    for (path, private) in [
        ("/a", "authorization: Bearer a\r\n"),
        ("/b", "cookie: session=a\r\n"),
        ("/c", "x-control: private, max-age=600\r\n"),
    ] {
        assert_eq!(statuses(&first.get(path, private)).len(), 2);
        assert_eq!(body(&second.get(path, "x-version: 2\r\n")), "2", "{private}");
        assert_eq!(statuses(&first.get(path, private)).len(), 1, "the key is known as unstorable");
    }
}

#[test]
fn parent_cache_shares_response_only_for_same_api_key() {
    let (_origin, _parent, [first, second]) = fleet(&json!({}));

    assert_eq!(statuses(&first.get("/", "x-api-key: a\r\n")).len(), 2);

    assert_eq!(body(&second.get("/", "x-api-key: b\r\nx-version: 2\r\n")), "2");
    assert_eq!(body(&second.get("/", "x-version: 3\r\n")), "3");
    assert_eq!(body(&second.get("/", "x-api-key: a\r\nx-version: 4\r\n")), "1");
}

#[test]
fn parent_cache_does_not_vary_by_hash_key() {
    let (_origin, _parent, [first, second]) = fleet(&json!({
        "balance": { "policy": "hash", "hash": { "cookie": "user" } },
        "filters": [{ "cache": { "sessionCookies": ["none"] } }],
    }));

    first.get("/", "cookie: user=a\r\n");

    assert_eq!(body(&second.get("/", "cookie: user=b\r\nx-version: 2\r\n")), "1");
}

#[test]
fn cache_miss_skips_dead_parent() {
    let origin = Origin::start(scripted_response);
    let data = cached(origin.address, &json!({ "retry": { "attempts": 1 } }));
    let parent = Node::parent(&data);
    for (parents, caches) in [
        ([closed_port(), parent.address()], 2),
        ([parent.address(), closed_port()], 2),
        ([closed_port(), closed_port()], 1),
    ] {
        let answer = Node::child(&data, &parents).get("/", "");
        assert_eq!((status(&answer), statuses(&answer).len()), (200, caches), "{answer}");
    }
}

#[test]
fn unresponsive_parent_is_bypassed_before_request_timeout() {
    let (origin, frozen) =
        (Origin::start(scripted_response), TcpListener::bind("127.0.0.1:0").unwrap());
    let data = cached(origin.address, &json!({ "timeouts": { "request": "3s" } }));
    let answer = Node::child(&data, &[frozen.local_addr().unwrap()]).get("/", "");
    assert_eq!((status(&answer), statuses(&answer).len()), (200, 1), "{answer}");
    frozen.set_nonblocking(true).unwrap();
    assert!(frozen.accept().is_ok(), "the parent was asked");
}

#[test]
fn parent_serves_only_targets_that_its_rule_caches() {
    let origin = Origin::start(scripted_response);
    let data = cached(origin.address, &json!({}));
    let elsewhere = json!({ "regions": [{ "from": ["sin"], "use": [["fra"]] }] });
    for own in [
        cached(closed_port(), &json!({})),
        cached(origin.address, &json!({ "filters": [] })),
        cached(origin.address, &json!({ "balance": elsewhere })),
    ] {
        let parent = Node::parent(&own);
        let answer = Node::child(&data, &[parent.address()]).get("/", "");
        assert_eq!((status(&answer), statuses(&answer).len()), (200, 1), "{own}: {answer}");
        assert!(
            parent.proxy.shown().contains("tradewind_relayed_requests_total 1"),
            "it was asked"
        );
        assert_eq!(requests(&origin), 1);
    }
}

#[test]
fn parent_honours_cache_filter_of_site() {
    let (origin, mut parent, mut children) = fleet(&json!({ "filters": [] }));
    let site = json!({ "match": { "hosts": ["a"] }, "site": {}, "filters": [{ "cache": {} }] });
    for node in children.iter_mut().chain([&mut parent]) {
        assert!(
            node.proxy.put("site", rule_data_from_json("site", &site).unwrap().rule).is_empty()
        );
    }
    assert!(children.iter().all(|child| body(&child.get("/", "")) == "1"));
    assert_eq!(requests(&origin), 1);
}

#[test]
fn rule_controls_whether_parent_cache_is_used() {
    let origin = Origin::start(scripted_response);
    let only = |regions: Value| json!({ "regions": [{ "use": [regions] }] });
    let in_ams = json!([{ "cache": { "parent": "ams" } }]);
    for (more, caches) in [
        (json!({ "filters": in_ams }), 2),
        (json!({ "filters": in_ams, "balance": only(json!(["fra", "ams"])) }), 2),
        (json!({ "filters": in_ams, "balance": only(json!(["fra"])) }), 1),
        (json!({ "balance": only(json!(["fra"])) }), 1),
        (json!({ "filters": [{ "cache": { "parent": "none" } }] }), 1),
    ] {
        let data = cached(origin.address, &more);
        let (parent, child) = (Node::start(&data, relay_setup("ams")), Node::child(&data, &[]));
        child.learn([("ams", parent.address())]);
        assert_eq!(statuses(&child.get("/", "")).len(), caches, "{more}");
    }
}

#[test]
fn falls_back_to_parent_cache_nearest_to_target() {
    let origin = Origin::start(scripted_response);
    let data = cached(origin.address, &json!({}));
    let port = origin.address.port();
    let at_distance = |setup: Setup, millis: u64| {
        let distance = move |to: &TargetAddress| {
            Duration::from_millis(if to.port == port { millis } else { 0 })
        };
        Node::start(&data, Setup { distance: Some(Arc::new(distance)), ..setup })
    };
    let (far, near) = (at_distance(relay_setup("ams"), 150), at_distance(relay_setup("iad"), 0));
    let child =
        at_distance(Setup { relaying: node("sin", &Arc::default()), ..Setup::default() }, 200);
    child.learn([("ams", far.address()), ("iad", near.address())]);
    let mut paths = (0..).map(|number| format!("/{number}"));
    eventually("the nearer parent stores a response", || {
        assert_eq!(status(&child.get(&paths.next().unwrap(), "")), 200);
        near.store.statistics().entries > 0
    });
    assert_eq!(far.store.statistics().entries, 0, "no miss takes a detour before the measurement");
}

#[test]
fn target_latency_excludes_round_trip_to_parent() {
    let origin = Origin::start(scripted_response);
    let data = cached(origin.address, &json!({}));
    let parent = Node::parent(&data);
    let port = parent.address().port();
    let one_way =
        move |to: &TargetAddress| Duration::from_millis(if to.port == port { 200 } else { 0 });
    let relaying = node("sin", &Arc::default());
    let child = Node::start(
        &data,
        Setup { relaying, distance: Some(Arc::new(one_way)), ..Setup::default() },
    );
    child.learn([("fra", parent.address())]);

    assert_eq!(statuses(&child.get("/", "")).len(), 2, "the miss goes through the parent");

    let rows = child.proxy.state.latency_rows(child.proxy.clock.now());
    assert!(rows[0].latency_ms < 400.0 && rows[0].net_ms == 0.0, "{rows:?}");
}

#[test]
fn node_bypasses_cache_until_it_has_certificate() {
    let origin = Origin::start(scripted_response);
    let mut relaying = node("sin", &Arc::default());
    let tls = renewable(&mut relaying, None);
    let setup = Setup { relaying, ..Setup::default() };
    let node = Node::start(&cached(origin.address, &json!({})), setup);
    assert_eq!(statuses(&node.get("/", "")), ["fwd=bypass; detail=provisional"]);
    assert_eq!(body(&node.get("/", "x-version: 2\r\n")), "2");
    tls.renew(credentials("sin")).unwrap();
    assert_eq!(body(&node.get("/", "x-version: 3\r\n")), "3");
    assert_eq!(body(&node.get("/", "x-version: 4\r\n")), "3");
}
