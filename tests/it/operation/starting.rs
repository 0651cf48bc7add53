//! Node startup: unresolved target names do not delay other rules.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use crate::harness::{
    self, DEADLINE, Process, RulesNode, eventually, free_ports, http, isolated, with_rules,
};
use crate::target::{response, serve};

fn start(name: &str, directory: &Path, ports: (SocketAddr, SocketAddr), more: &[&str]) -> Process {
    let rules = directory.join("rules.yaml");
    std::fs::write(&rules, "id: one\ndata: { respond: { body: here } }\n").unwrap();
    Process::start(&with_rules(name, ports, &directory.join(name), &rules, more))
}

#[test]
fn unresolvable_seed_is_reported_without_blocking_startup() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(4);
    let _first = start("first", directory.path(), (ports[0], ports[1]), &[]);
    let named = format!("http://localhost:{}", ports[1].port());
    let seeds = ["--seed", "http://no-such-name.invalid:7500", "--seed", &named];
    let _second = start("second", directory.path(), (ports[2], ports[3]), &seeds);
    eventually(DEADLINE, "it serves", || {
        http(ports[2], "GET", "/", None).filter(|answer| answer.body == "here")
    });
    let status = || http(ports[3], "GET", "/v1/status", None).map(|answer| answer.json());
    eventually(DEADLINE, "the name is told", || {
        status()?["unresolved"]["http://no-such-name.invalid:7500"].as_str().map(str::to_string)
    });
    eventually(DEADLINE, "the other name has become a neighbour", || {
        (status()?["neighbours"] == 1).then_some(())
    });
}

#[test]
fn static_neighbour_can_be_hostname() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(4);
    let _first = start("first", directory.path(), (ports[0], ports[1]), &[]);
    let named = format!("http://localhost:{}", ports[1].port());
    let more = ["--neighbours", named.as_str()];
    let _second = start("second", directory.path(), (ports[2], ports[3]), &more);
    eventually(DEADLINE, "the name is the neighbour", || {
        let list = http(ports[3], "GET", "/v1/neighbours", None)?.json();
        let kind = list[0]["kind"].as_str()?.to_string();
        (kind == "fixed" && list[0]["address"] == format!("http://{}", ports[1])).then_some(())
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn node_sheds_requests_when_low_on_memory() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let _node = start("tight", directory.path(), (ports[0], ports[1]), &["--max-memory", "1MiB"]);
    eventually(DEADLINE, "requests are refused", || {
        http(ports[0], "GET", "/", None).filter(|answer| answer.status == 503)
    });
    assert_eq!(http(ports[1], "GET", "/livez", None).unwrap().status, 200);
    let metrics = http(ports[1], "GET", "/metrics", None).unwrap().body;
    assert!(!metrics.contains("tradewind_requests_shed_total 0"), "{metrics}");
    assert!(metrics.contains("tradewind_requests_shed_total"), "{metrics}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn node_refuses_connections_near_file_descriptor_limit() {
    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let rules = directory.path().join("rules.yaml");
    std::fs::write(&rules, "id: one\ndata: { respond: { body: here } }\n").unwrap();
    let mut command = isolated("prlimit");
    command.arg("--nofile=256:256").arg(harness::binary().get_program());
    command.args(["node", "--id", "few", "--listen", &ports[0].to_string()]);
    command.args(["--peer-listen", &ports[1].to_string(), "--rules"]).arg(&rules);
    command.arg("--data").arg(directory.path().join("few"));
    let _node = Process::of(command);

    let serves = || http(ports[0], "GET", "/", None).filter(|answer| answer.body == "here");
    eventually(DEADLINE, "it serves", serves);

    let crowd: Vec<TcpStream> = (0..400).map(|_| TcpStream::connect(ports[0]).unwrap()).collect();
    let told = || http(ports[1], "GET", "/metrics", None).map(|answer| answer.body);
    eventually(DEADLINE, "some are turned away, and operators are answered", || {
        let count = told()?;
        let (_, count) = count.split_once("\ntradewind_connections_refused_total ")?;
        count.lines().next()?.parse::<u64>().ok().filter(|count| *count > 100)
    });

    drop(crowd);
    eventually(DEADLINE, "it serves again", serves);
}

/// Keeps each connection.
fn keep_alive_origin() -> u16 {
    let listener = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                while stream.read(&mut [0; 4096]).is_ok_and(|read| read > 0) {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok");
                }
            });
        }
    });
    port
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn idle_upstream_connections_are_closed_to_free_descriptors() {
    const TARGETS: usize = 300;
    let port = keep_alive_origin();
    let rule = |number: usize| {
        let address = format!("127.0.{}.{}", 1 + number / 200, 1 + number % 200);
        let data = format!(
            "match: {{ hosts: [h{number}] }}, targets: [{{ url: \"http://{address}:{port}\" }}]"
        );
        format!("---\nid: r{number}\ndata: {{ {data} }}\n")
    };
    let rules: String = (0..TARGETS).map(rule).collect();

    let directory = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let file = directory.path().join("rules.yaml");
    std::fs::write(&file, rules).unwrap();
    let mut command = isolated("prlimit");
    command.arg("--nofile=256:256").arg(harness::binary().get_program());
    let data = directory.path().join("data");
    let more = ["--traffic-threads", "1"];
    command.args(with_rules("tour", (ports[0], ports[1]), &data, &file, &more));
    let _node = Process::of(command);

    eventually(DEADLINE, "it serves", || {
        http(ports[0], "GET", "/", None).filter(|answer| answer.status == 404)
    });

    for number in 0..TARGETS {
        let host = format!("h{number}");
        let answer = harness::http_with(ports[0], "GET", "/", &[("host", &host)], None).unwrap();
        assert_eq!(answer.status, 200, "{host}: {}", answer.body);
    }
    assert_eq!(http(ports[1], "GET", "/livez", None).unwrap().status, 200);
}

/// Answers each connection once.
fn closing_origin() -> SocketAddr {
    serve(|_| response(200, &[], "ok"))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn file_descriptor_exhaustion_does_not_penalise_targets() {
    let rules =
        format!("id: one\ndata: {{ targets: [{{ url: \"http://{}\" }}] }}\n", closing_origin());
    let node = RulesNode::serving("dry", &rules, DEADLINE);
    let limit = |soft: &str| {
        let mut command = isolated("prlimit");
        command.args(["--pid", &node.id().to_string(), &format!("--nofile={soft}:")]);
        assert!(command.status().unwrap().success());
    };

    let mut client = TcpStream::connect(node.traffic).unwrap();
    let mut ask = |until: &str| {
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        let mut answer = String::new();
        while !answer.ends_with(until) {
            let mut bytes = [0; 1024];
            let read = client.read(&mut bytes).unwrap();
            assert!(read > 0, "{answer}");
            answer.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
        }
        answer
    };

    assert!(ask("ok").starts_with("HTTP/1.1 200 "));

    limit("8");
    let refused = ask("\n");
    assert!(refused.starts_with("HTTP/1.1 503 "), "{refused}");
    assert!(refused.contains("error=http_request_denied"), "RFC 9209 2.3.14: {refused}");

    limit("1024");
    eventually(DEADLINE, "it serves again", || {
        http(node.traffic, "GET", "/", None).filter(|answer| answer.body == "ok")
    });

    let info = http(node.peer, "GET", "/v1/latency-info", None).unwrap().json();
    let targets = info["targets"].as_object().unwrap();
    assert!(targets.values().all(|target| target["err"] == 0.0), "{info}");
}

#[test]
fn node_is_unready_until_rules_file_loads() {
    let node = RulesNode::start("broken", "id: [", &["--traffic-threads", "1"]);
    let ready = || http(node.peer, "GET", "/readyz", None);
    let answer = eventually(DEADLINE, "the reason is known", || {
        ready().filter(|answer| answer.body.contains("rules: document: syntax: invalid YAML"))
    });
    assert_eq!(answer.status, 503, "{answer:?}");
    // An empty rule set counts as loaded.
    std::fs::write(&node.rules, "[]").unwrap();
    eventually(DEADLINE, "it is ready", || ready().filter(|answer| answer.status == 200));
    // Rules that were loaded stay.
    std::fs::write(&node.rules, "id: [").unwrap();
    eventually(DEADLINE, "the problem is known", || {
        let status = http(node.peer, "GET", "/v1/status", None)?.json();
        (status["rulesFile"] != "ok").then_some(())
    });
    assert_eq!(ready().unwrap().status, 200);
}

#[test]
fn config_warnings_are_logged() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = harness::binary();
    command.args(["node", "--id", "a", "--region", "fra 1", "--data"]).arg(directory.path());
    // Ends the process after the settings are read.
    let output = command.args(["--drain-delay", "soon"]).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("region name cannot be used in a rule"), "{log}");
}

#[test]
fn config_tolerates_whitespace_case_and_empty_values() {
    let rules =
        "id: one\ndata: { nodes: { regions: [fra], labels: { Disk: fast } }, respond: {} }\n";
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    std::fs::write(at("rules.yaml"), rules).unwrap();
    std::fs::write(at("node.toml"), "\u{feff}access-log = false\nregion = \" FRA\"\n").unwrap();
    let ports = free_ports(2);

    let mut command = harness::binary();
    command.args(["node", "--id", "odd", "--config"]).arg(at("node.toml"));
    command.args(["--listen", &format!("localhost:{}", ports[0].port())]);
    command.args(["--label", "disk = Fast, rack=7,", "--rules"]).arg(at("rules.yaml"));
    command.arg("--data").arg(at("data")).current_dir(directory.path());
    command.env("TRADEWIND_PEER_LISTEN", format!(" localhost:{}", ports[1].port()));
    for empty in ["SEED", "TOKEN_FILE", "ORCHESTRATOR", "REGION", "NEAR", "MAX_MEMORY"] {
        command.env(format!("TRADEWIND_{empty}"), "");
    }
    for limit in ["CONNECTIONS", "REQUESTS", "REQUEST_BODY"] {
        command.env(format!("TRADEWIND_MAX_{limit}"), "0");
    }

    let _node = Process::of(command);
    eventually(DEADLINE, "the rule is for this node", || {
        http(ports[0], "POST", "/", Some("body")).filter(|answer| answer.status == 200)
    });

    assert!(!at("false").exists(), "`access-log = false` names no file");
    let marked = "\u{feff}{\"data\": {\"respond\": {\"status\": 204}}}";
    let answer = http(ports[1], "POST", "/v1/configuration/two", Some(marked)).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
}

#[test]
fn only_unoptimised_build_prints_warning() {
    let is_unoptimised = env!("TRADEWIND_OPT_LEVEL") == "0";
    let node = harness::RulesNode::serving("a", "id: a\ndata: { respond: {} }\n", DEADLINE);
    let benchmark = harness::ok(&["bench", "push", "--rules", "1", "--pushes", "1"]);
    for said in [node.process.log(), benchmark] {
        assert_eq!(said.contains("this build is not optimised"), is_unoptimised, "{said}");
    }
}
