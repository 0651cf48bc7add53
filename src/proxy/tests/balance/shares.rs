//! A rule that hangs leaves a part of each budget of the node to other rules.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_from_json;

use crate::exchange::bounds::Bounds;
use crate::exchange::shedding::Shedding;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, eventually, field, forward, ok, read_until, silent, status, vast,
};
use crate::transport::buffers::Buffers;

const LIMIT: usize = 72;

/// Setups in which one budget has `LIMIT`, each with that budget's name in a refusal.
fn small_budgets() -> [(Setup, &'static str); 2] {
    let bounds = Bounds { connections: LIMIT, ..Bounds::default() };
    let shedding = Shedding::beyond(LIMIT as u32, Buffers::default()).into();
    [
        (Setup { bounds, ..Setup::default() }, "client connections"),
        (Setup { shedding, ..Setup::default() }, "concurrent requests"),
    ]
}

/// Adds a rule for the host `id`, with these further fields.
fn put(proxy: &mut TestProxy, id: &str, origin: &Origin, mut data: Value) {
    data["match"] = json!({ "hosts": [id] });
    data["targets"] = json!([{ "url": format!("http://{}", origin.address) }]);
    assert!(proxy.put(id, rule_data_from_json(id, &data).unwrap().rule).is_empty());
}

fn send(proxy: &TestProxy, host: &str) -> TcpStream {
    let mut client = proxy.client();
    client.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).unwrap();
    client
}

fn response_head(client: &mut TcpStream) -> String {
    read_until(client, "\r\n\r\n").unwrap()
}

/// Sends requests that hang at `origin` until one is refused. Returns the waiting clients and the
/// head of the refusal.
fn fill(proxy: &TestProxy, host: &str, origin: &Origin) -> (Vec<TcpStream>, String) {
    let mut waiting = Vec::new();
    loop {
        let mut client = send(proxy, host);
        let is_refused = || proxy.metrics.shed.load(Relaxed) > 0;
        eventually("the request is forwarded or refused", || is_refused() || origin.soon().is_ok());
        if is_refused() {
            return (waiting, response_head(&mut client));
        }
        waiting.push(client);
    }
}

#[test]
fn hanging_target_or_auth_service_leaves_room_for_other_rules() {
    for host in ["hanging", "protected"] {
        for (setup, budget) in small_budgets() {
            let hanging = Origin::start(silent);
            let healthy = Origin::start(ok);
            let mut proxy = TestProxy::set_up(forward(&[healthy.address]), setup);
            put(&mut proxy, "hanging", &hanging, json!({}));
            let filters = json!([{ "forwardAuth": { "rule": "hanging", "path": "/" } }]);
            put(&mut proxy, "protected", &healthy, json!({ "filters": filters }));

            let (waiting, refusal) = fill(&proxy, host, &hanging);

            assert_eq!(status(&refusal), 503, "{refusal}");
            assert_eq!(field(&refusal, "retry-after"), Some("1"));
            assert!(field(&refusal, "proxy-status").unwrap().contains(budget), "{refusal}");
            if budget == "client connections" {
                assert_eq!(field(&refusal, "connection"), Some("close"));
            }
            assert!(proxy.shown().contains("\"fair_share\"} 1"), "{}", proxy.shown());
            assert!(proxy.metrics.in_flight.get() as usize >= LIMIT * 8 / 9);
            assert_eq!(status(&proxy.get()), 200, "{host}, {budget}");

            drop(waiting);
            eventually("the clients have left", || proxy.metrics.connections.get() == 0);
            let _client = send(&proxy, host);
            hanging.next();
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn hanging_target_leaves_file_descriptors_for_other_rules() {
    // Run in a process of its own, because other tests open and close descriptors.
    const IS_ALONE: &str = "TRADEWIND_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        alone.args(["--exact", std::thread::current().name().unwrap()]).env(IS_ALONE, "1");
        let output = String::from_utf8(alone.output().unwrap().stdout).unwrap();
        assert!(output.contains(" 1 passed"), "{output}");
        return;
    }

    let hanging = Origin::start(silent);
    let healthy = Origin::start(ok);
    let bounds = Bounds { descriptors: 900, ..Bounds::default() };
    let mut proxy = TestProxy::within(forward(&[healthy.address]), bounds);
    put(&mut proxy, "hanging", &hanging, json!({}));

    let (_waiting, refusal) = fill(&proxy, "hanging", &hanging);

    assert_eq!(status(&refusal), 503, "{refusal}");
    assert!(refusal.contains("connections to targets"), "{refusal}");
    assert_eq!(status(&proxy.get()), 200);
}

#[test]
fn requests_waiting_for_one_cache_fetch_leave_room_for_other_rules() {
    for (setup, budget) in small_budgets() {
        let hanging = Origin::start(silent);
        let healthy = Origin::start(ok);
        let mut proxy = TestProxy::set_up(forward(&[healthy.address]), setup);
        put(&mut proxy, "cached", &hanging, json!({ "filters": [{ "cache": {} }] }));

        let mut waiting = vec![send(&proxy, "cached")];
        hanging.next();
        let is_refused = || proxy.metrics.shed.load(Relaxed) > 0;
        while !is_refused() {
            let before = proxy.metrics.in_flight.get();
            waiting.push(send(&proxy, "cached"));
            eventually("the request waits or is refused", || {
                is_refused() || proxy.metrics.in_flight.get() > before
            });
        }

        eventually("a share is used up", || !proxy.shown().contains("\"fair_share\"} 0"));
        assert_eq!(status(&proxy.get()), 200, "{budget}");
    }
}

#[test]
fn paused_downloads_leave_half_of_buffers_for_request_bodies() {
    const BUDGET: usize = 4 << 20;
    let files = Origin::start(vast);
    let shedding = Arc::new(Shedding::beyond(100, Buffers::of(BUDGET)));
    let setup = Setup { shedding: shedding.clone(), ..Setup::default() };
    let mut proxy = TestProxy::set_up(forward(&[files.address]), setup);
    put(&mut proxy, "files", &files, json!({ "buffering": { "response": "8MiB" } }));
    let is_free = |bytes| shedding.buffers.hold(bytes).is_some();

    let _paused = send(&proxy, "files");

    eventually("the download is read ahead", || !is_free(BUDGET * 3 / 4));
    for _ in 0..20 {
        assert_eq!(status(&response_head(&mut send(&proxy, "files"))), 200);
        assert!(is_free(BUDGET / 2));
    }
}

#[test]
fn only_forwarding_rule_reaches_limits_of_node() {
    for (setup, _) in small_budgets() {
        let hanging = Origin::start(silent);
        let proxy = TestProxy::set_up(forward(&[hanging.address]), setup);

        let waiting = Vec::from_iter((0..LIMIT).map(|_| (send(&proxy, "a"), hanging.next())));

        assert_eq!(proxy.metrics.in_flight.get() as usize, waiting.len());
    }
}

#[test]
fn max_in_flight_counts_wait_for_auth_service() {
    let service = Origin::start(silent);
    let target = Origin::start(ok);
    let mut proxy = TestProxy::start(forward(&[service.address]));
    let filters = json!([{ "forwardAuth": { "rule": "one", "path": "/" } }]);
    put(&mut proxy, "shop", &target, json!({ "filters": filters, "limits": { "maxInFlight": 1 } }));
    let _waiting = send(&proxy, "shop");
    service.next();

    let refusal = response_head(&mut send(&proxy, "shop"));

    assert_eq!(status(&refusal), 503, "{refusal}");
    assert!(refusal.contains("error=http_request_denied"), "{refusal}");
}

#[test]
fn hanging_target_leaves_memory_for_other_rules() {
    const MOST: u64 = 16 << 20;
    // With no free memory, a 64th of it still counts as free: four requests.
    for (used, most_waiting) in [(MOST - (512 << 10), 72), (2 * MOST, 40)] {
        let hanging = Origin::start(silent);
        let healthy = Origin::start(ok);
        let shedding = Arc::new(Shedding::default());
        shedding.set_memory(used, MOST);
        let mut proxy =
            TestProxy::set_up(forward(&[healthy.address]), Setup { shedding, ..Setup::default() });
        put(&mut proxy, "hanging", &hanging, json!({}));

        let (waiting, refusal) = fill(&proxy, "hanging", &hanging);

        assert_eq!((waiting.len(), status(&refusal)), (most_waiting, 503));
        assert_eq!(status(&proxy.get()), 200);
    }
}
