//! The commands as scripts use them: preconditions, machine output, pipes that close, signals.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

use serde_json::Value;

use crate::harness::{
    DEADLINE, Fleet, RulesNode, binary, eventually, http, http_with, ok, respond_rule, run,
};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("not JSON ({error}): {text}"))
}

fn rule(name: &str) -> String {
    format!("{{\"id\":\"{name}\",{}", &respond_rule(name)[1..])
}

#[test]
fn if_version_flag_is_enforced_by_node_and_orchestrator() {
    let fleet = Fleet::start(1);
    let file = fleet.rules_file("one.yaml", &rule("one"));
    let node = format!("http://{}", fleet.nodes[0].peer);
    let orchestrator = fleet.url();
    let doors = [["--node", &node], ["--orchestrator", &orchestrator]];

    let mut current = 0;
    for door in doors {
        let apply = ["apply", "-f", &file];
        let delete = ["rule", "delete", "one"];
        let attempt = |what: &[&str], version: u64| {
            run(&[what, &door, &["--if-version", &version.to_string()]].concat())
        };
        for (what, wrong) in [(&apply, 77), (&delete, 77)] {
            let output = attempt(what, wrong);
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!(output.status.code(), Some(1), "{said}");
        }

        // A retired rule does not exist: 0 lets it come back, above every earlier version.
        let output = attempt(&apply, 0);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        current += 1;

        let output = attempt(&apply, 0);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&format!("the current version is v{current}")), "{said}");

        assert!(attempt(&delete, current).status.success());
        current += 1;
    }
}

#[test]
fn explain_agrees_with_actual_routing() {
    let rules = "id: six
data: { match: { hosts: ['[2001:db8::1]'] }, respond: { body: six } }
---
id: beta
data:
  match: { hosts: [shop.example], any: [{ headers: { x-beta: '1' } }] }
  respond: { body: beta }
---
id: shop
data:
  match: { hosts: [shop.example], any: [{ path: { prefix: /a%20b } }] }
  respond: { body: shop }
";
    let node = RulesNode::serving("explaining", rules, DEADLINE);
    let peer = format!("http://{}", node.peer);
    let explained = |host: &str, path: &str, headers: &[&str]| {
        let url = format!("http://{host}{path}");
        let headers = headers.iter().flat_map(|header| ["-H", header]);
        let mut arguments = vec!["explain", &url, "--node", &peer, "-o", "json"];
        arguments.extend(headers);
        json(&ok(&arguments))
    };

    let cases = [
        ("[2001:DB8:0::1]", "/", None, "six"),
        ("[2001:db8::1]:80", "/", None, "six"),
        ("Shop.Example.", "/%61%20b", None, "shop"),
        ("shop.example", "/", Some("X-Beta: 1"), "beta"),
    ];
    for (host, path, header, rule) in cases {
        let mut headers = vec![("host", host)];
        headers.extend(header.and_then(|header: &str| header.split_once(": ")));
        let answer = http_with(node.traffic, "GET", path, &headers, None).expect("an answer");
        assert_eq!((answer.status, answer.body.as_str()), (200, rule), "{host}{path}");
        let explained = explained(host, path, header.as_slice());
        assert_eq!(explained["rule"], rule, "{host}{path}: {explained}");
    }

    // This request is rejected before rules are matched.
    let refused = explained("shop.example", "/a/%2e%2e/b", &[]);
    assert!(
        refused["why"].as_str().is_some_and(|why| why.starts_with("rejected with status 400")),
        "{refused}"
    );

    let headless = run(&["explain", "http://shop.example/", "--node", &peer, "-H", "x-beta"]);
    let said = String::from_utf8_lossy(&headless.stderr).into_owned();
    assert!(!headless.status.success() && said.contains("NAME: VALUE"), "{said}");
}

#[test]
fn commands_support_json_output() {
    let fleet = Fleet::start(1);
    let file = fleet.rules_file("one.yaml", &rule("one"));
    let orchestrator = fleet.url();
    let node = format!("http://{}", fleet.nodes[0].peer);
    let apply = ["apply", "-f", &file, "-o", "json"];
    let with = |more: &[&str]| json(&ok(&[&apply[..], more].concat()));

    let dry = with(&["--dry-run", "--orchestrator", &orchestrator]);
    assert_eq!(dry["dryRun"], true);
    let applied = with(&["--wait=all", "--orchestrator", &orchestrator]);
    assert_eq!(applied["rules"][0]["id"], "one");
    assert_eq!(applied["rules"][0]["version"], 1);
    assert_eq!(applied["rules"][0]["outcome"], "written");
    assert_eq!(applied["propagation"]["reached"], 1);
    let again = with(&["--orchestrator", &orchestrator]);
    assert_eq!(again["rules"][0]["outcome"], "unchanged");

    fleet.rules_file("one.yaml", &rule("one").replace("\"body\":\"one\"", "\"body\":\"two\""));
    let at_node = with(&["--node", &node]);
    assert_eq!(at_node["results"]["one"]["state"], "active", "{at_node}");
    let delete = ["rule", "delete", "one", "-o", "json", "--orchestrator", &orchestrator];
    assert_eq!(json(&ok(&delete))["rules"][0]["outcome"], "retired");
    for what in [&["status"][..], &["propagation"], &["rule", "list"], &["check"]] {
        json(&ok(&[what, &["-o", "json", "--orchestrator", &orchestrator]].concat()));
    }
    for what in [&["status"][..], &["latency"], &["neighbours"], &["rule", "list"]] {
        json(&ok(&[what, &["-o", "json", "--node", &node]].concat()));
    }
}

#[test]
fn rule_watch_streams_matching_changes() {
    let fleet = Fleet::start(0);
    let url = fleet.url();
    let mut watch = binary()
        .args(["rule", "watch", "w", "-o", "json", "--orchestrator", &url])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap());

    // The watch begins at some moment after the process does: write until it is seen.
    let seen = std::thread::spawn(move || {
        let mut line = String::new();
        lines.read_line(&mut line).unwrap();
        line
    });
    let mut round = 0;
    eventually(DEADLINE, "a change is seen", || {
        round += 1;
        for name in ["other", "watched"] {
            let status = format!("\"status\":{},\"body\"", 200 + round);
            let text = rule(name).replace("\"body\"", &status);
            ok(&["apply", "-f", &fleet.rules_file("w.yaml", &text), "--orchestrator", &url]);
        }
        seen.is_finished().then_some(())
    });

    let change = json(&seen.join().unwrap());
    assert_eq!(change["id"], "watched", "only what begins with w: {change}");

    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn cli_exits_quietly_on_broken_pipe() {
    let mut child = binary()
        .args(["completion", "bash"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(141), "{said}");
    assert_eq!(said, "");
}

#[test]
fn node_and_orchestrator_survive_sighup() {
    let fleet = Fleet::start(1);
    let node = fleet.nodes[0].process.as_ref().unwrap();
    let orchestrator = fleet.orchestrator.as_ref().unwrap();
    node.signal("HUP");
    orchestrator.signal("HUP");
    for _ in 0..3 {
        assert_eq!(http(fleet.nodes[0].traffic, "GET", "/", None).unwrap().status, 200);
        assert!(fleet.nodes[0].status().is_some());
    }
    ok(&["check", "--orchestrator", &fleet.url()]);
}

#[test]
fn stopped_orchestrator_can_be_backed_up_and_recovered() {
    let mut fleet = Fleet::start(1);
    let data = fleet.orchestrator_data().display().to_string();
    let key = ok(&["orchestrator", "keys", "--data", &data]);
    assert_eq!(key.trim().len(), 64, "{key}");
    let copy = fleet.directory.path().join("copy").display().to_string();
    let backup = ["orchestrator", "backup", &copy, "--data", &data];
    ok(&backup);
    std::fs::remove_file(&copy).unwrap();
    assert_eq!(fleet.orchestrator.take().unwrap().terminate(), Some(0));
    ok(&backup);
    assert_eq!(run(&backup).status.code(), Some(1), "there is one already");

    std::fs::remove_file(fleet.orchestrator_data().join("store.redb")).unwrap();
    let recover = ["orchestrator", "recover", "--data", &data];
    assert_eq!(run(&recover).status.code(), Some(2), "nobody to ask");
    let node = format!("http://{}", fleet.nodes[0].peer);
    let said = ok(&[&recover[..], &["--from", &node]].concat());
    assert!(said.contains("recovered 1 rule:"), "{said}");
    fleet.start_orchestrator();
    let listed = ok(&["rule", "list", "--orchestrator", &fleet.url()]);
    assert!(listed.contains("demo"), "{listed}");
}

#[test]
fn push_benchmark_reports_latency_percentiles() {
    let said = ok(&["bench", "push", "--rules", "3", "--pushes", "2"]);
    let stats = |line: &str| -> Vec<f64> {
        line.split_whitespace().filter_map(|word| word.parse().ok()).collect()
    };
    let rows: Vec<Vec<f64>> =
        said.lines().filter(|line| line.trim_start().starts_with("3 ")).map(stats).collect();
    // Rules, p50, p99, last and when the push was answered; with a disk also what that took.
    assert_eq!(rows.iter().map(Vec::len).collect::<Vec<_>>(), [5, 6], "{said}");
    assert!(rows.iter().flatten().all(|figure| *figure > 0.0), "{said}");
}

#[test]
fn proxy_benchmark_writes_cpu_times_as_json() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let command =
        "bench proxy --work keepalive,large --requests 8 --rounds 2 --peer pingora --json";
    let command: Vec<&str> = command.split(' ').collect();
    ok(&[&command[..], &[file.path().to_str().unwrap()]].concat());
    let works: serde_json::Value = serde_json::from_reader(&file).unwrap();
    assert_eq!(works[0]["work"], "keepalive");
    assert_eq!(works[1]["bytes"], 102_400);
    assert_eq!(works[1]["proxies"][0]["errors"], 0);
    assert_eq!(works[1]["proxies"][0]["cpuUs"].as_array().unwrap().len(), 2);

    let refused = run(&[&command[..], &[file.path().join("x").to_str().unwrap()]].concat());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--json: cannot write"));
}

/// Measures the site at this program, and at a copy of its description with one text replaced.
fn measure_site_beside_copy(text: &str, replacement: &str) -> std::process::Output {
    let shown = ok(&["bench", "proxy", "--show-config"]);
    let (_, ours) = shown.split("### ").nth(1).unwrap().split_once('\n').unwrap();
    assert!(ours.contains(text), "{ours}");
    let program = format!("{:?},", binary().get_program());
    let copy = ours.replace("\"tradewind\",", &program).replace("\"tradewind\"", "'copy'");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, copy.replace(text, replacement)).unwrap();
    let file = file.path().to_str().unwrap();
    let site = ["bench", "proxy", "--work", "site", "--requests", "80", "--rounds", "1"];
    run(&[&site[..], &["--connections", "2", "--peer", "copy", "--peer-file", file]].concat())
}

#[test]
#[ignore = "slow"]
fn site_benchmark_rejects_misconfigured_proxy() {
    let output = measure_site_beside_copy("One traffic thread", "A copy");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for name in ["tradewind", "copy"] {
        let lines: Vec<&str> = said.lines().filter(|line| line.starts_with(name)).collect();
        assert!(lines[0].ends_with(" 0"), "no request failed: {said}");
        assert!(lines[2].contains("bytes per page view"), "{said}");
    }
    for (text, replacement, reason) in [
        ("[gzip]", "[zstd]", "expected content encoding gzip, got zstd"),
        ("security: true", "remove: [server]", "missing header strict-transport-security"),
        ("1000000/s", "1/day", "429"),
    ] {
        let output = measure_site_beside_copy(text, replacement);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{replacement}");
        assert!(said.contains("copy: /shop/") && said.contains(reason), "{said}");
    }
}

#[test]
fn binary_embeds_jemalloc_settings() {
    let output = binary().arg("version").env("_RJEM_MALLOC_CONF", "confirm_conf:true").output();
    let said = String::from_utf8(output.unwrap().stderr).unwrap();
    let own = said.lines().find(|line| line.contains("the global variable malloc_conf)"));
    assert!(own.is_some_and(|line| line.contains("tcache_max:131072")), "{said}");

    // jemalloc silently ignores the options that it has dropped.
    let settings = own.unwrap().rsplit('"').nth(1).unwrap();
    for setting in settings.split(',') {
        assert!(said.contains(&format!("Set conf value: {setting}\n")), "{setting}: {said}");
    }
}

#[test]
fn rule_rollback_restores_earlier_version() {
    let fleet = Fleet::start(0);
    let url = fleet.url();
    let with = |words: &[&str]| ok(&[words, &["--orchestrator", &url]].concat());
    let write = |body: &str| {
        let text = rule("one").replace("\"body\":\"one\"", &format!("\"body\":\"{body}\""));
        with(&["apply", "-f", &fleet.rules_file("one.yaml", &text)])
    };
    write("first");
    write("second");
    let first = json(&with(&["rule", "get", "one", "--version", "1", "-o", "json"]));
    assert_eq!(first["data"]["respond"]["body"], "first", "{first}");

    with(&["rule", "rollback", "one"]);
    let current = json(&with(&["get", "one", "-o", "json"]));
    assert_eq!((&current["version"], &current["data"]), (&3.into(), &first["data"]));
    with(&["rule", "delete", "one"]);
    let back = json(&with(&["rule", "rollback", "one", "--to", "2", "-o", "json"]));
    assert_eq!(back["rules"][0]["version"], 5, "{back}");
    let text = with(&["get", "one"]);
    assert!(text.contains("second"), "{text}");

    assert_eq!(json(&with(&["rule", "archived", "-o", "json"])), serde_json::json!([]));
    let nothing = run(&["rule", "restore", "one", "--orchestrator", &url]);
    assert_eq!(nothing.status.code(), Some(1), "no version of it is archived");

    let unknown = run(&["rule", "rollback", "one", "--to", "99", "--orchestrator", &url]);
    let said = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(unknown.status.code() == Some(1) && said.contains("available versions: v5"), "{said}");
}

#[test]
fn orchestrator_flag_overrides_node_environment_variable() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let with_variable = |words: &[&str]| {
        binary().args(words).env("TRADEWIND_NODE", "http://127.0.0.1:1").output().unwrap()
    };
    let status = with_variable(&["status", "-o", "json", "--orchestrator", &url]);
    let status = json(&String::from_utf8(status.stdout).unwrap());
    let name = status["nodes"][0]["node"].as_str().expect("the fleet, not a node");
    assert_eq!(with_variable(&["status"]).status.code(), Some(1), "the variable counts alone");
    assert!(with_variable(&["check", "--orchestrator", &url]).status.success());

    let by_name = ["status", "--node", name, "-o", "json", "--orchestrator", &url];
    assert_eq!(json(&ok(&by_name))["node"], name);
    ok(&["latency", "--node", name, "--orchestrator", &url]);
    ok(&["check", "--node", name, "--orchestrator", &url]);
}

#[test]
fn cli_rejects_https_url_without_connecting() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    for words in [["status", "--node", &url], ["status", "--orchestrator", &url]] {
        let output = run(&words);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            output.status.code() == Some(2) && said.contains("HTTPS requires a fleet token"),
            "{said}"
        );
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "nothing connects");
}

#[test]
fn diff_supports_json_output() {
    let fleet = Fleet::start(0);
    let url = fleet.url();
    let file = fleet.rules_file("one.yaml", &rule("one"));
    let diff = || run(&["diff", "-f", &file, "-o", "json", "--orchestrator", &url]);

    let new = diff();
    assert_eq!(new.status.code(), Some(3));
    let new = json(&String::from_utf8(new.stdout).unwrap());
    assert_eq!(
        (&new["differences"][0]["id"], &new["differences"][0]["version"]),
        (&"one".into(), &Value::Null)
    );

    ok(&["apply", "-f", &file, "--orchestrator", &url]);
    let same = diff();
    assert!(same.status.success());
    assert_eq!(
        json(&String::from_utf8(same.stdout).unwrap())["differences"],
        serde_json::json!([])
    );
}

#[test]
fn stricter_validation_only_warns_for_unchanged_rule() {
    let api = "id: api\ndata: { match: { any: [{ path: { prefix: '/api/*' } }] }, respond: { body: one } }\n";
    // A rules file stays valid if it only fails newer checks.
    let node = RulesNode::serving("solo", api, DEADLINE);
    let file = tempfile::NamedTempFile::new().unwrap();
    let url = format!("http://{}", node.peer);
    let apply = |api: &str| {
        std::fs::write(&file, format!("{api}---\n{}", rule("other"))).unwrap();
        run(&["apply", file.path().to_str().unwrap(), "--node", &url, "--dry-run"])
    };
    let output = apply(api);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.contains("warning: api: unchanged rule accepted"),
        "{said}"
    );
    assert_eq!(apply(&api.replace("one", "two")).status.code(), Some(78));
}

#[test]
fn prune_at_node_warns_that_nothing_is_deleted() {
    let fleet = Fleet::start(1);
    let file = fleet.rules_file("one.yaml", &rule("one"));
    let node = format!("http://{}", fleet.nodes[0].peer);
    let output = run(&["apply", "-f", &file, "--prune", "--node", &node]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("--prune is ignored"), "{said}");
}
