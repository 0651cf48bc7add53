//! Commands talk to the server that was named: logins, several clusters, nodes without an
//! orchestrator, and requests as they pass.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::access::identity::{Cluster, rule};
use crate::harness::{
    DEADLINE, Fleet, Process, RulesNode, binary, eventually, http, http_with, ok, run,
};

/// A person with a home of their own.
pub struct CliUser(pub tempfile::TempDir);

impl CliUser {
    pub fn new() -> CliUser {
        CliUser(tempfile::tempdir().unwrap())
    }

    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = binary();
        command.args(words).stdin(Stdio::null()).current_dir(self.0.path());
        command.env("HOME", self.0.path());
        command
    }

    pub fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().unwrap()
    }

    /// What it printed, errors included.
    pub fn ok(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {}", all(&output));
        all(&output)
    }

    /// Runs a command on a pseudo-terminal, and returns what that shows. Uses util-linux's `script`.
    #[cfg(target_os = "linux")]
    pub fn on_terminal(&self, arguments: &str) -> String {
        let line = format!("'{}' {arguments}", env!("CARGO_BIN_EXE_tradewind"));
        let mut script = crate::harness::isolated("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.stdin(Stdio::null()).current_dir(self.0.path()).env("HOME", self.0.path());

        let output = script.output().unwrap();
        assert!(output.status.success(), "{arguments}: {}", all(&output));
        all(&output)
    }
}

pub fn all(output: &Output) -> String {
    [&output.stdout[..], &output.stderr].map(String::from_utf8_lossy).concat()
}

#[test]
#[ignore = "slow"]
fn explicit_orchestrator_takes_precedence_over_saved_login() {
    let (own, other, anna) = (Cluster::start(), Fleet::start(1), CliUser::new());
    let token = own.ok(&["token", "anna", "--role", "writer"]);
    let (url, node) = (other.url(), format!("http://{}", other.nodes[0].peer));
    let file = other.rules_file("one.yaml", &rule("one"));
    anna.ok(&["login", &token]);
    assert!(!anna.ok(&["rule", "list"]).contains("demo"), "the cluster of the login");

    // The other cluster has neither TLS nor tokens: named by flag, by variable, and through a node.
    let said = anna.ok(&["apply", "-f", &file, "--orchestrator", &url]);
    assert!(said.contains(&format!("cluster: {url}")), "{said}");
    let listed = anna.command(&["rule", "list"]).env("TRADEWIND_ORCHESTRATOR", &url).output();
    assert!(all(&listed.unwrap()).contains("one"));
    for words in [["latency", "--node"], ["status", "--node"], ["latency", "--orchestrator"]] {
        anna.ok(&[words[0], words[1], if words[1] == "--node" { &node } else { &url }]);
    }
    assert!(!own.ok(&["rule", "list"]).contains("one"), "nothing was written there");

    // So it is beside the data of an orchestrator.
    let data = anna.0.path().join("orchestrator");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("operator.token"), &token).unwrap();
    assert!(anna.ok(&["rule", "list", "--orchestrator", &url]).contains("one"));
    std::fs::remove_dir_all(data).unwrap();

    anna.ok(&["fleet", "add", "other", "--orchestrator", &url]);
    anna.ok(&["fleet", "use", "other"]);
    let said = anna.ok(&["apply", "-f", &file]);
    assert!(said.contains("cluster: other, ") && said.contains("unchanged"), "{said}");
    assert!(!anna.ok(&["rule", "list", "--orchestrator", "127.0.0.1"]).contains("one"));
    let known = anna.ok(&["fleet", "list", "-o", "json"]);
    let known: Value = serde_json::from_str(&known).unwrap();
    let names: Vec<&Value> = known.as_array().unwrap().iter().map(|one| &one["name"]).collect();
    assert_eq!(names, ["local", "127.0.0.1", "other"]);
    assert_eq!((&known[2]["current"], &known[1]["login"]), (&true.into(), &"anna".into()));

    anna.ok(&["logout", "127.0.0.1"]);
    let gone = anna.run(&["rule", "list", "--orchestrator", "127.0.0.1"]);
    assert_eq!(gone.status.code(), Some(2), "{}", all(&gone));
    assert!(!read(&anna.0.path().join(".config/tradewind/clusters.toml")).contains(token.trim()));
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn login_in_token_file_is_accepted() {
    let (own, anna) = (Cluster::start(), CliUser::new());
    let token = own.ok(&["token", "anna"]);
    let directory = anna.0.path().join(".config/tradewind");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("token"), &token).unwrap();
    anna.ok(&["status"]);
    anna.ok(&["logout"]);
    assert!(!directory.join("token").exists() && anna.ok(&["logout"]).contains("not logged in"));
}

#[test]
fn cli_explains_wrong_port_or_missing_url_scheme() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let cases = [
        ("--orchestrator", format!("http://{}", fleet.http), "gRPC port"),
        ("--orchestrator", format!("http://{}", node.peer), "gRPC port"),
        ("--orchestrator", fleet.grpc.to_string(), "not a URL (such as http://"),
        ("--node", node.peer.to_string(), "expected a URL such as http://HOST:7500"),
        ("--node", format!("http://{}", fleet.http), "peer port"),
        ("--node", format!("http://{}", node.traffic), "peer port"),
        ("--node", fleet.url(), "peer port"),
    ];
    for (flag, value, expected) in cases {
        let output = run(&["status", flag, &value]);
        let said = all(&output);
        assert!(!output.status.success() && said.contains(expected), "{flag} {value}: {said}");
    }
    let said = all(&run(&["get", "nothing", "--orchestrator", &fleet.url()]));
    assert!(!said.contains("requested entity") && said.contains("nothing"), "{said}");
}

#[test]
fn node_responds_to_cli_while_orchestrator_is_down() {
    let mut fleet = Fleet::start(2);
    fleet.orchestrator.take().unwrap().kill();
    let (url, node) = (fleet.url(), format!("http://{}", fleet.nodes[0].peer));
    for command in ["check", "top", "status"] {
        let failed = all(&run(&[command, "--orchestrator", &url]));
        assert!(failed.contains(&format!("tradewind {command} --node http://")), "{failed}");
        eventually(DEADLINE, "the node tells of its neighbour", || {
            let output = run(&[command, "--node", &node]);
            let said = all(&output);
            assert!(output.status.success(), "{said}");
            let expected = match command {
                "status" => "n2",
                _ => "only this node and its neighbours",
            };
            said.contains(expected).then_some(())
        });
    }
}

#[test]
fn explain_lists_rules_that_almost_match() {
    let rules = "id: docs
data: { match: { hosts: [store.example.com], any: [{ path: { prefix: /docs } }] }, respond: {} }
---
id: api
data: { match: { hosts: [store.example.com], any: [{ path: { prefix: /api } }] }, respond: {} }
---
id: closed
data: { match: { hosts: [old.example] }, maintenance: { status: 410 } }
";
    let node = RulesNode::serving("explaining", rules, DEADLINE);
    let peer = format!("http://{}", node.peer);
    let explain = |url: &str| ok(&["explain", url, "--node", &peer]);
    let found = explain("store.example.com/docs");
    assert!(found.contains("of the rule `docs`"), "{found}");
    assert!(found.contains("rule api does not match: "), "{found}");
    let none = explain("store.example.com/");
    assert!(none.contains("rule api does not match: "), "{none}");
    assert!(none.contains("rule docs does not match: "), "{none}");
    let closed = explain("old.example/");
    assert!(closed.contains("410") && !closed.contains("in maintenance"), "{closed}");
}

#[test]
fn tap_streams_requests_with_secrets_redacted() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let mut tap = binary()
        .args(["tap", "--host", "shop.example", "-o", "json", "--orchestrator", &url])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(tap.stdout.take().unwrap());
    let seen = std::thread::spawn(move || {
        let mut line = String::new();
        lines.read_line(&mut line).unwrap();
        line
    });

    eventually(DEADLINE, "a request is seen", || {
        for host in ["blog.example", "shop.example"] {
            let headers = [
                ("host", host),
                ("cookie", "session=secret"),
                ("authorization", "Bearer secret"),
                ("user-agent", "tests/1"),
                ("referer", "http://me:secret@shop.example/cart?key=secret"),
            ];
            http_with(fleet.nodes[0].traffic, "GET", "/a?key=secret", &headers, None);
        }
        seen.is_finished().then_some(())
    });

    let line = seen.join().unwrap();
    let request: Value = serde_json::from_str(&line).unwrap();
    assert!(!line.contains("secret"), "{line}");
    let expected = [
        ("node", "n1"),
        ("host", "shop.example"),
        ("path", "/a"),
        ("rule", "demo"),
        ("user_agent", "tests/1"),
        ("referrer", "http://shop.example/cart"),
    ];
    for (name, value) in expected {
        assert_eq!(request[name], value, "{line}");
    }

    tap.kill().unwrap();
    tap.wait().unwrap();

    let wrong = http(fleet.nodes[0].peer, "GET", "/v1/requests?status=teapot", None).unwrap();
    assert_eq!(wrong.status, 400);
}

#[test]
fn validate_accepts_file_as_argument_flag_or_variable() {
    let anna = CliUser::new();
    std::fs::write(anna.0.path().join("one.yaml"), rule("one")).unwrap();
    for words in [&["validate", "one.yaml"][..], &["validate", "-f", "one.yaml"]] {
        assert!(anna.ok(words).contains("1 rule is valid"), "{words:?}");
    }
    let by_variable = anna.command(&["validate"]).env("TRADEWIND_FILE", "one.yaml").output();
    assert!(by_variable.unwrap().status.success());
}

#[test]
fn login_with_shared_token_works_for_orchestrator_and_nodes() {
    let (anna, mut fleet) = (CliUser::new(), Fleet::prepare(1, None));
    let token = "0123456789abcdef0123456789abcdef";
    let file = anna.0.path().join("token").display().to_string();
    std::fs::write(&file, token).unwrap();
    let (url, node) = (fleet.url(), format!("http://{}", fleet.nodes[0].peer));
    let [grpc, http_listen] = [fleet.grpc, fleet.http].map(|address| address.to_string());
    let mut orchestrator = anna.command(&["orchestrator", "--token-file", &file]);
    orchestrator.args(["--grpc-listen", &grpc, "--http-listen", &http_listen]);
    let _orchestrator = Process::of(orchestrator);
    fleet.nodes[0].arguments.extend(["--token-file".to_owned(), file.clone()]);
    fleet.nodes[0].start();
    eventually(DEADLINE, "the node follows", || {
        let status = anna.run(&["status", "--orchestrator", &url, "--token-file", &file]);
        all(&status).contains("live").then_some(())
    });

    for words in [["status", "--orchestrator", &url], ["latency", "--node", &node]] {
        let refused = all(&anna.run(&words));
        assert!(refused.contains("next: run `tradewind login TOKEN`"), "{refused}");
    }
    for wrong in ["another token of enough length", "tw1-cut-off-but-long-enough", "short"] {
        assert!(!anna.run(&["login", wrong, "--orchestrator", &url]).status.success());
    }
    assert!(!anna.run(&["token", "--show"]).status.success(), "nothing was saved");

    anna.ok(&["login", token, "--orchestrator", &url]);
    assert_eq!(anna.ok(&["token", "--show"]).trim(), token);
    assert!(anna.ok(&["status"]).contains("n1"));
    for words in [&["latency"][..], &["latency", "--node", "n1"], &["latency", "--node", &node]] {
        anna.ok(words);
    }
}

#[test]
fn commands_read_rules_from_multiple_paths() {
    let (anna, fleet) = (CliUser::new(), Fleet::start(1));
    let [a, b] = ["a", "b"].map(|id| fleet.rules_file(&format!("{id}.json"), &rule(id)));
    let (notes, url) = (fleet.rules_file("notes.yaml", "# none yet\n"), fleet.url());
    assert_eq!(anna.ok(&["validate", &a, &b, &notes, &a]).trim(), "2 rules are valid");
    let twice = all(&anna.run(&["validate", &a, &fleet.rules_file("c.json", &rule("a"))]));
    assert!(twice.contains("c.json: rule a is also defined in"), "{twice}");
    assert_eq!(anna.run(&["validate"]).status.code(), Some(2));
    let with_variable = |words: &[&str]| {
        all(&anna.command(words).env("TRADEWIND_FILE", &a).output().unwrap()).trim().to_owned()
    };
    assert_eq!(with_variable(&["validate"]), "1 rule is valid");
    assert_eq!(with_variable(&["validate", &b]), "1 rule is valid", "a path takes precedence");

    assert_eq!(anna.run(&["diff", &a, &b, "--orchestrator", &url]).status.code(), Some(3));
    anna.ok(&["apply", &a, "-f", &b, "--wait", "--orchestrator", &url]);
    assert!(anna.ok(&["diff", &a, &b, "--orchestrator", &url]).contains("no differences in 2"));
}
