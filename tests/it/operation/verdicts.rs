//! What `check` and rollouts make of the requests of real clients.

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::fleet::outages::{chain, command, problems, rule_file};
use crate::harness::{DEADLINE, Fleet, eventually, http};

fn write(fleet: &Fleet, data: Value, flags: &[&str]) {
    command(fleet, &[&["apply", &rule_file(fleet, json!({ "data": data }))], flags].concat());
}

fn visit(fleet: &Fleet) {
    for node in fleet.nodes.iter().cycle().take(20) {
        http(node.traffic, "GET", "/", None);
    }
}

#[test]
#[ignore = "slow"]
fn check_blames_commit_for_failing_health_check() {
    let (fleet, _relay) = chain(1, 1);
    write(&fleet, json!({ "respond": { "status": 200 } }), &["--wait=all"]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let targets = json!([{ "url": format!("http://{}", silent.local_addr().unwrap()) }]);
    let health = json!({ "active": { "path": "/healthz", "interval": "1s", "timeout": "200ms" } });
    write(
        &fleet,
        json!({ "targets": targets, "health": health, "timeouts": { "request": "50ms" } }),
        &["--wait=all"],
    );

    let problem = eventually(DEADLINE, "the reason", || {
        visit(&fleet);
        problems(&fleet, "rule_fails")
            .pop()
            .filter(|it| it.to_string().contains("no response within 200ms"))
    });

    let rollback = format!("tradewind rule rollback shop --to 1 --orchestrator {}", fleet.url());
    assert_eq!(problem["command"], rollback, "{problem}");
    command(&fleet, &["rule", "rollback", "shop", "--to", "1"]);
    eventually(DEADLINE, "it is gone", || {
        visit(&fleet);
        problems(&fleet, "rule_fails").is_empty().then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn traffic_stats_include_abandoned_requests() {
    let (fleet, _relay) = chain(1, 1);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    write(&fleet, json!({ "targets": [{ "url": url }] }), &["--wait=all"]);
    let mut held = Vec::new();
    eventually(DEADLINE, "the figures have it", || {
        let mut client = TcpStream::connect(fleet.nodes[0].traffic).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
        held.push(silent.accept().unwrap());
        let top: Value = serde_json::from_str(&command(&fleet, &["top", "-o", "json"])).unwrap();
        (top["traffic"]["abandonedShare"] == 1.0 && top["rules"][0]["abandonedShare"] == 1.0)
            .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn rollout_pauses_once_when_all_clients_are_denied() {
    let (fleet, _relay) = chain(2, 2);
    let mut data = json!({ "respond": { "status": 200 } });
    write(&fleet, data.clone(), &["--wait=all"]);
    visit(&fleet);

    data["filters"] = json!([{ "access": { "allow": [{ "clientAddress": ["127.9.0.0/16"] }] } }]);
    write(&fleet, data, &["--rollout", "--stages", "node", "--stage-time", "5s"]);
    let shows = |words: &str| {
        eventually(DEADLINE, words, || {
            visit(&fleet);
            command(&fleet, &["rule", "history", "shop"]).contains(words).then_some(())
        })
    };

    shows("paused");
    assert!(command(&fleet, &["rollout", "status"]).contains("requests were refused"));
    command(&fleet, &["rollout", "resume", "shop"]);
    shows("completed");
}

#[test]
fn check_blames_commit_that_changed_pool() {
    let (fleet, _relay) = chain(1, 1);
    write(&fleet, json!({ "targets": [{ "pool": "web" }] }), &[]);
    for address in crate::harness::free_ports(2) {
        let data = json!({ "pool": { "name": "web" }, "targets": [{ "url": format!("http://{address}") }] });
        let file =
            fleet.rules_file("pods.json", &json!({ "id": "pods", "data": data }).to_string());
        command(&fleet, &["apply", &file, "--wait=all"]);
    }
    let problem = eventually(DEADLINE, "it fails", || {
        visit(&fleet);
        problems(&fleet, "rule_fails").pop()
    });
    let rollback = format!("tradewind rule rollback pods --to 1 --orchestrator {}", fleet.url());
    assert_eq!(problem["command"], rollback, "{problem}");
}

#[test]
#[ignore = "slow"]
fn check_reports_invalid_http_response_from_target() {
    let (fleet, _relay) = chain(1, 1);
    let garbled = crate::target::serve(|_| "220 mail.example ESMTP\r\n\r\n".to_owned());
    write(&fleet, json!({ "targets": [{ "url": format!("http://{garbled}") }] }), &["--wait=all"]);
    eventually(DEADLINE, "the reason", || {
        visit(&fleet);
        let checked = crate::harness::run(&["check", "--orchestrator", &fleet.url()]);
        let said = String::from_utf8_lossy(&checked.stderr).into_owned();
        let first = said.lines().next()?;
        (first.starts_with("error: shop: ") && first.contains("not valid HTTP")).then_some(())
    });
}
