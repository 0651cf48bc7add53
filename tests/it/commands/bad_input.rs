//! What is wrong is refused with every problem named, nothing changes, and the process lives.

use std::time::Duration;

use crate::harness::{
    DEADLINE, Fleet, NodeProcess, Process, RulesNode, eventually, http, http_with, respond_rule,
    run,
};

#[test]
fn node_rejects_invalid_writes_without_side_effects() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let tag = |node: &NodeProcess| http(node.peer, "GET", "/v1/configuration", None).unwrap().head;
    let etag = |head: &str| {
        head.lines().find(|line| line.to_ascii_lowercase().starts_with("etag")).map(str::to_string)
    };
    let before = etag(&tag(node));
    let post = |path: &str, body: &str| http(node.peer, "POST", path, Some(body)).unwrap();

    let five = r#"{"bad": {"data": {"targts": [], "balance": {"policy": "latncy"},
        "timeouts": {"connect": "3 seconds"}, "match": {"hosts": ["a b"]},
        "limits": {"maxInFlight": "many"}}}}"#;
    let answer = post("/v1/configuration", five);
    assert_eq!(answer.status, 422, "{answer:?}");
    assert!(answer.head.contains("application/problem+json"));
    let problem = answer.json();
    let errors = problem["errors"].as_array().unwrap();
    assert!(errors.len() >= 5, "{errors:?}");
    assert!(errors.iter().any(|error| error["pointer"] == "/bad/data/targts"), "{errors:?}");
    let bare = post("/v1/configuration/x", r#"{"respond": {}}"#).json();
    let places = bare["errors"].as_array().unwrap().iter().map(|error| &error["pointer"]);
    assert!(places.eq(["/x/respond"]), "a rule without data is one problem: {bare}");
    assert!(bare["errors"][0]["hint"].as_str().unwrap().contains("data: { respond: {} }"));

    let expectations = [
        ("/v1/configuration/x", r#"{"data": {"targets": []}}"#, 422),
        ("/v1/configuration/x", r#"{"data": {"targets": [{"url": "ftp://a:1"}]}}"#, 422),
        ("/v1/configuration/x", r#"{"version": 0.5, "data": {"respond": {}}}"#, 422),
        ("/v1/configuration/x", r#"{"version": -1, "data": {"respond": {}}}"#, 422),
        ("/v1/configuration/UPPER", r#"{"data": {"respond": {}}}"#, 422),
        ("/v1/configuration/x", r#"{"data": {"respond": {}, "respond": {"status": 404}}}"#, 422),
        ("/v1/configuration/x", "not json", 400),
        ("/v1/configuration", "[1, 2]", 400),
        ("/v1/configuration/x?scope=node", r#"{"data": {"respond": {}}}"#, 400),
        ("/v1/configuration/x?nonsense=1", r#"{"data": {"respond": {}}}"#, 400),
        ("/v1/nowhere", "{}", 404),
    ];
    for (path, body, status) in expectations {
        let answer = post(path, body);
        assert_eq!(answer.status, status, "{path} {body}: {answer:?}");
        assert!(answer.head.contains("application/problem+json"), "{path}: {}", answer.head);
    }
    let headers = [("if-match", "\"v9\"")];
    let body = respond_rule("demo");
    let stale =
        http_with(node.peer, "POST", "/v1/configuration/demo", &headers, Some(&body)).unwrap();
    assert_eq!(stale.status, 412, "{stale:?}");
    assert_eq!(stale.json()["currentVersion"], 1);
    let low = post("/v1/configuration/demo", r#"{"version": 9999, "data": {"respond": {}}}"#);
    assert!((400..500).contains(&low.status), "a version far ahead: {low:?}");
    let text = [("content-type", "text/plain")];
    let plain = http_with(node.peer, "POST", "/v1/configuration/x", &text, Some("{}")).unwrap();
    assert_eq!(plain.status, 415);
    let rebound = [("host", "evil.example")];
    let host = http_with(node.peer, "GET", "/v1/configuration", &rebound, None).unwrap();
    assert_eq!(host.status, 421);
    assert_eq!(etag(&tag(node)), before, "nothing changed");
}

#[test]
fn node_survives_malicious_peer_digests() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let from = "http://127.0.0.1:65001";
    let post = |body: &str| {
        let path = "/v1/configuration-update";
        http(node.peer, "POST", path, Some(body)).map_or(0, |answer| answer.status)
    };

    let deep = format!("{}{}", "[".repeat(50_000), "]".repeat(50_000));
    let large = format!(
        "{{\"from\": \"{from}\", \"versions\": {{}}, \"x\": \"{}\"}}",
        "x".repeat(11 << 20)
    );
    let hostile = [
        "{}".to_string(),
        deep,
        format!("{{\"from\": \"{from}\", \"versions\": {{\"demo\": 1.5}}}}"),
        format!("{{\"from\": \"{from}\", \"versions\": {{\"demo\": -1}}}}"),
        format!("{{\"from\": \"{from}\", \"versions\": {{\"demo\": 18446744073709551615}}}}"),
        format!("{{\"from\": \"{from}\", \"versions\": {{\"Not An Id\": 1}}}}"),
        "{\"from\": \"http://169.254.169.254:80\", \"versions\": {}}".to_string(),
        "{\"from\": \"http://name.example:7500\", \"versions\": {}}".to_string(),
        large,
    ];

    for body in &hostile {
        let status = post(body);
        assert!(
            (400..500).contains(&status) || status == 0,
            "{status}: {}",
            &body[..60.min(body.len())]
        );
    }

    // A well-formed but false digest gets a response, and changes no rule because it is unsigned.
    let lie = format!("{{\"from\": \"{from}\", \"versions\": {{\"demo\": 900, \"new\": 3}}}}");
    assert_eq!(post(&lie), 200);

    let status = node.status().unwrap();
    assert_eq!(status["known"], status["active"]);
    let held = http(node.peer, "GET", "/v1/configuration", None).unwrap().json();
    assert_eq!(held["demo"]["version"], 1);
    assert!(held.get("new").is_none());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn oversized_digest_is_rejected_with_bounded_memory() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let path = "/v1/configuration-update";
    let ids = |count: u32| -> String {
        (0..count).map(|number| format!("\"r{number}\":{number}")).collect::<Vec<_>>().join(",")
    };
    let digest = |versions: &str| {
        format!("{{\"from\":\"http://127.0.0.1:65001\",\"versions\":{{{versions}}}}}")
    };

    let expectations = [
        (digest(&ids(1_000_000)), 413, "too_large"),
        (digest(&ids(50_000)), 400, "bad_digest"),
        (digest("\"a\":99999999999999999999999"), 400, "bad_digest"),
        (digest("\"a\":0"), 400, "bad_digest"),
        (digest("\"a\":1,\"\\ud800\":1"), 400, "bad_digest"),
    ];

    let before = node.process.as_ref().unwrap().resident_kib();
    let post_all = |may_time_out: bool| {
        for (body, status, code) in &expectations {
            // A server that refuses a body early may close the connection before the response is read.
            let Some(answer) = http(node.peer, "POST", path, Some(body)) else { continue };
            let timed_out = may_time_out && answer.status == 408;
            let (status, code) = if timed_out { (408, "too_slow") } else { (*status, *code) };
            assert_eq!((answer.status, answer.json()["code"].as_str()), (status, Some(code)));
            assert!(answer.head.contains("application/problem+json"));
        }
    };

    post_all(false);
    // Digests wait for each other, and on a slow machine some of them reach the node's deadline.
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| post_all(true));
        }
    });

    let grown = node.process.as_ref().unwrap().resident_kib().saturating_sub(before);
    assert!(grown < 100 << 10, "{grown} KiB more");

    let zipped = [("content-type", "application/json"), ("content-encoding", "gzip")];
    let answer = http_with(node.peer, "POST", path, &zipped, Some("{}")).unwrap();
    assert_eq!((answer.status, answer.json()["code"].as_str()), (415, Some("encoded")));
    let held = http(node.peer, "GET", "/v1/configuration", None).unwrap().json();
    assert_eq!(held.as_object().unwrap().len(), 1, "nothing changed");
}

#[test]
fn stalled_request_bodies_time_out_without_blocking_others() {
    use std::io::{Read, Write};
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let slow: Vec<std::net::TcpStream> = (0..100)
        .map(|_| {
            let mut stream = std::net::TcpStream::connect(node.peer).unwrap();
            let head = "POST /v1/configuration-update HTTP/1.1\r\nhost: localhost\r\n\
                        content-type: application/json\r\ncontent-length: 100000\r\n\r\n{";
            stream.write_all(head.as_bytes()).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            stream
        })
        .collect();

    let lie = r#"{"from": "http://127.0.0.1:65001", "versions": {}}"#;
    let answer = http(node.peer, "POST", "/v1/configuration-update", Some(lie)).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");

    for mut stream in slow {
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"HTTP/1.1 408");
    }
}

#[test]
#[ignore = "slow"]
fn slow_rule_parsing_does_not_block_health_checks() {
    let rules = "id: one\ndata: { respond: {} }\n";
    let node = RulesNode::serving("reading", rules, DEADLINE);
    let rule = |number: usize| {
        let path = r#"{ "regex": "/\\p{L}{9}" }"#;
        format!(
            r#""r{number}": {{ "data": {{ "match": {{ "any": [{{ "path": {path} }}] }},
                "respond": {{}} }} }}"#
        )
    };
    let rules = format!("{{{}}}", (0..40).map(rule).collect::<Vec<_>>().join(","));

    std::thread::scope(|scope| {
        let path = "/v1/configuration?dry_run=true";
        let reading = scope.spawn(|| http(node.peer, "POST", path, Some(&rules)));
        let mut meanwhile = 0;
        while !reading.is_finished() {
            assert_eq!(http(node.peer, "GET", "/livez", None).unwrap().status, 200);
            meanwhile += 1;
        }
        let read = reading.join().unwrap().unwrap();
        assert_eq!(read.json()["valid"].as_array().map(Vec::len), Some(40), "{read:?}");
        // Some may be answered before the rules have come, and one after.
        assert!(meanwhile > 20, "{meanwhile} answers while rules were read");
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn concurrent_config_reads_use_few_threads() {
    let rule = |number| format!("---\nid: r{number}\ndata: {{ respond: {{}} }}\n");
    let rules: String = (0..500).map(rule).collect();
    let node = RulesNode::serving("asked", &rules, DEADLINE);
    let threads = || std::fs::read_dir(format!("/proc/{}/task", node.id())).unwrap().count();
    let before = threads();

    std::thread::scope(|scope| {
        for _ in 0..64 {
            scope.spawn(|| {
                let answer = http(node.peer, "GET", "/v1/configuration", None).unwrap();
                assert_eq!(answer.json().as_object().map(serde_json::Map::len), Some(500));
            });
        }
    });

    // Idle threads stay alive for a few seconds.
    let more = threads() - before;
    assert!(more < 10, "{more} threads more: each takes its share of the processors from traffic");
}

#[test]
fn cli_reports_errors_with_documented_exit_codes() {
    let fleet = Fleet::start(1);
    let bad = fleet.rules_file(
        "bad.yaml",
        "id: Bad_Id-\ndata:\n  targets: [{ url: ftp://x, wieght: 2 }]\n\
         \x20 balance: { policy: fast }\n---\nid: two\ndata: { targets: [] }\n",
    );

    for command in ["validate", "apply"] {
        let arguments: Vec<&str> =
            if command == "apply" { vec!["apply", "-f", &bad] } else { vec!["validate", &bad] };
        let output = run(&arguments);
        assert_eq!(output.status.code(), Some(78), "{command}");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        for part in ["/id", "/data/targets/0/url", "wieght", "weight", "fast", "/1/data/targets"] {
            assert!(said.contains(part), "{part} is not named in:\n{said}");
        }
    }

    assert_eq!(run(&["apply"]).status.code(), Some(2));
    let nobody = run(&["status", "--orchestrator", "http://127.0.0.1:1"]);
    assert_eq!(nobody.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&nobody.stderr).contains("next:"));

    let same = fleet.rules_file("same.yaml", &fleet.demo_rule());
    assert_eq!(run(&["diff", "-f", &same, "--orchestrator", &fleet.url()]).status.code(), Some(0));
    let other = fleet.rules_file("other.yaml", "id: demo\ndata: { respond: { status: 204 } }\n");
    assert_eq!(run(&["diff", "-f", &other, "--orchestrator", &fleet.url()]).status.code(), Some(3));

    let stale = run(&["apply", "-f", &other, "--if-version", "7", "--orchestrator", &fleet.url()]);
    assert_eq!(stale.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&stale.stderr).contains("current version is v1"));
}

#[test]
fn public_control_port_requires_token() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("n").display().to_string();
    let node = run(&["node", "--id", "a", "--peer-listen", "0.0.0.0:0", "--data", &data]);
    assert_eq!(node.status.code(), Some(78));
    assert!(String::from_utf8_lossy(&node.stderr).contains("--token-file"));

    let token = directory.path().join("token").display().to_string();
    assert!(run(&["token", "--out", &token]).status.success());
    let ports = crate::harness::free_ports(2);
    let (traffic, peer) = (ports[0].to_string(), ports[1].to_string());
    let arguments = [
        "node",
        "--id",
        "a",
        "--listen",
        &traffic,
        "--peer-listen",
        &peer,
        "--data",
        &data,
        "--token-file",
        &token,
    ];
    let _node = Process::start(&arguments.map(str::to_string));
    let answer =
        eventually(DEADLINE, "the node is up", || http(ports[1], "GET", "/v1/configuration", None));
    assert_eq!(answer.status, 401);
    assert_eq!(http(ports[1], "GET", "/readyz", None).unwrap().status, 200);
    let secret = std::fs::read_to_string(&token).unwrap();
    let bearer = format!("Bearer {}", secret.trim());
    let with = [("authorization", bearer.as_str())];
    let answer = http_with(ports[1], "GET", "/v1/configuration", &with, None).unwrap();
    assert_eq!(answer.status, 200);
}

#[test]
fn node_reloads_rules_file_on_change() {
    let first = "id: one\ndata: { respond: { body: first } }\n";
    let node = RulesNode::start("solo", first, &[]);
    let says = |body: &str| {
        eventually(DEADLINE, body, || {
            http(node.traffic, "GET", "/", None).filter(|answer| answer.body == body)
        });
    };
    says("first");
    std::fs::write(&node.rules, "id: one\ndata: { respond: { body: second } }\n").unwrap();
    says("second");
    std::fs::write(&node.rules, "id: one\ndata: { respnd: {} }\n").unwrap();
    eventually(DEADLINE, "the problem shows in the status", || {
        let status = http(node.peer, "GET", "/v1/status", None)?.json();
        status["rulesFile"].as_str()?.contains("respnd").then_some(())
    });
    says("second");
}

#[test]
fn rejected_overlay_keeps_previous_rule_active() {
    let first = "id: one\ndata: { respond: { body: first } }\n";
    // Reachable from elsewhere: targets on this machine are not allowed.
    let node = RulesNode::start("solo", first, &["--listen", "0.0.0.0:0"]);
    let says = |body: &str| http(node.traffic, "GET", "/", None).filter(|a| a.body == body);
    eventually(DEADLINE, "the rule is in force", || says("first"));
    let path = "/v1/configuration/one?scope=node&ttl=10m";
    let set = |method, body: Option<&str>| {
        let answer = http(node.peer, method, path, body).unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()["results"]["one"].clone()
    };
    let rejected = |count: usize| {
        eventually(DEADLINE, "what is rejected is known", || {
            let status = http(node.peer, "GET", "/v1/status", None)?.json();
            let listed = status["rejected"].as_array()?.len();
            (listed == count && status["rules"]["rejected"] == count).then_some(())
        });
    };

    let refused = set("POST", Some(r#"{"data": {"targets": [{"url": "http://127.0.0.1:9000"}]}}"#));
    assert_eq!(refused["state"], "rejected", "{refused}");
    assert!(refused["why"].as_str().unwrap().contains("127.0.0.1:9000"), "{refused}");
    rejected(1);
    assert!(says("first").is_some(), "the last good version stays");

    assert_eq!(set("DELETE", None)["state"], "ended");
    rejected(0);

    let elsewhere = r#"{"data": {"nodes": {"regions": ["x"]}, "respond": {"body": "x"}}}"#;
    let elsewhere = set("POST", Some(elsewhere));
    assert_eq!(elsewhere["state"], "not_for_this_node", "{elsewhere}");

    let taken = set("POST", Some(r#"{"data": {"respond": {"body": "over"}}}"#));
    assert_eq!(taken["state"], "active", "{taken}");
    assert!(says("over").is_some());
    assert_eq!(set("DELETE", None)["state"], "ended");
    assert!(says("first").is_some());
}
