//! A cluster with an authority: joining, roles, revocation, and what is refused.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use crate::harness::{
    DEADLINE, Process, Running, binary, eventually, free_ports, http, http_with, respond_rule,
};

/// An orchestrator with `--advertise`, and its command line.
pub struct Cluster {
    pub home: tempfile::TempDir,
    pub grpc: std::net::SocketAddr,
    pub http: std::net::SocketAddr,
    arguments: Vec<String>,
    orchestrator: Option<Process>,
}

impl Cluster {
    pub fn start() -> Cluster {
        Cluster::start_with(&[])
    }

    /// The same with more arguments for the orchestrator.
    pub fn start_with(more: &[&str]) -> Cluster {
        let home = tempfile::tempdir().unwrap();
        let ports = free_ports(2);
        let (grpc, http) = (ports[0], ports[1]);
        let data = home.path().join("orchestrator");
        let arguments = [
            "orchestrator",
            "--data",
            data.to_str().unwrap(),
            "--advertise",
            &grpc.to_string(),
            "--grpc-listen",
            &grpc.to_string(),
            "--http-listen",
            &http.to_string(),
        ];
        let arguments = arguments.iter().chain(more).map(ToString::to_string).collect();
        let mut cluster = Cluster { home, grpc, http, arguments, orchestrator: None };
        cluster.start_orchestrator();
        cluster
    }

    pub fn stop_orchestrator(&mut self) {
        self.orchestrator.take().expect("it runs").terminate();
    }

    pub fn start_orchestrator(&mut self) {
        self.orchestrator = Some(Process::start(&self.arguments));
        eventually(DEADLINE, "the orchestrator answers", || {
            self.run(&["status"]).status.success().then_some(())
        });
    }

    /// What the orchestrator has logged since it started last.
    pub fn log(&self) -> String {
        self.orchestrator.as_ref().expect("it runs").log()
    }

    /// A command with the credential of the data directory.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// The same, not yet started.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let orchestrator = format!("http://{}", self.grpc);
        let mut command = binary();
        command.args(arguments).args(["--orchestrator", &orchestrator]);
        command.current_dir(self.home.path()).env("HOME", self.home.path());
        command
    }

    pub fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", said(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    pub fn node(&self, name: &str, token: &str) -> (Process, std::net::SocketAddr) {
        let ports = free_ports(2);
        let data = self.home.path().join(name);
        let arguments = [
            "node",
            "--data",
            data.to_str().unwrap(),
            "--join",
            token,
            "--listen",
            &ports[0].to_string(),
            "--peer-listen",
            &ports[1].to_string(),
        ];
        (Process::start(&arguments.map(str::to_owned)), ports[1])
    }

    /// Archives a version of a rule: the orchestrator is restored from a backup, and gets another
    /// version than the node `fra1` has. Both rules are files. Returns the node, and its peer port.
    pub fn archive_one_of(&mut self, rules: [&str; 2]) -> (Process, std::net::SocketAddr) {
        let token = self.ok(&["join-token", "--id", "fra1"]);
        let (node, peer) = self.node("fra1", &token);
        let timeout = Duration::from_secs(30);
        eventually(timeout, "fra1 follows", || self.live("fra1").then_some(()));
        let [data, backup] = ["orchestrator", "backup"].map(|name| self.home.path().join(name));
        self.stop_orchestrator();
        assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
        self.start_orchestrator();
        eventually(timeout, "fra1 is back", || self.live("fra1").then_some(()));
        self.ok(&["apply", "-f", rules[0], "--wait"]);
        node.signal("STOP");
        self.orchestrator.take().expect("it runs").kill();
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&backup, &data).unwrap();
        self.start_orchestrator();
        self.ok(&["apply", "-f", rules[1]]);
        node.signal("CONT");
        eventually(timeout, "a version is archived", || {
            (self.ok(&["rule", "archived", "-o", "json"]) != "[]").then_some(())
        });
        (node, peer)
    }

    pub fn live(&self, name: &str) -> bool {
        let status = self.ok(&["status", "-o", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().any(|node| node["node"] == name && node["connected"] == true)
    }

    pub fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub fn rule(id: &str) -> String {
    format!("{{\"id\":\"{id}\",{}", &respond_rule(id)[1..])
}

#[test]
#[ignore = "slow"]
fn fleet_enforces_single_use_join_tokens_and_user_roles() {
    let cluster = Cluster::start();
    let wait = Duration::from_secs(20);
    let token = cluster.ok(&["join-token", "--id", "fra1", "--region", "fra"]);
    let (fra1, _) = cluster.node("fra1", &token);
    eventually(wait, "fra1 follows", || cluster.live("fra1").then_some(()));

    // The same token again, another cluster's, and a second node of that name.
    let (mut again, _) = cluster.node("other", &token);
    assert_eq!(again.ended(wait), Some(78));
    let taken = cluster.run(&["join-token", "--id", "fra1"]);
    assert!(said(&taken).contains("node fra1 already exists"), "{}", said(&taken));
    let elsewhere = Cluster::start();
    let foreign = elsewhere.ok(&["token", "eve", "--role", "operator"]);
    let foreign = cluster.file("foreign", &foreign);
    assert!(!cluster.run(&["status", "--token-file", &foreign]).status.success());

    // A restart needs no token, and the used one does not disturb.
    drop(fra1);
    let (_fra1, peer) = cluster.node("fra1", &token);
    eventually(wait, "fra1 is back", || cluster.live("fra1").then_some(()));

    let reader = cluster.file("reader", &cluster.ok(&["token", "bob"]));
    let writer = ["token", "anna", "--role", "writer", "--prefix", "shop-"];
    let writer = cluster.file("writer", &cluster.ok(&writer));
    let for_host =
        "{\"id\":\"shop-a\",\"data\":{\"match\":{\"hosts\":[\"shop.example\"]},\"respond\":{}}}";
    let (own, other) = (cluster.file("a.json", for_host), cluster.file("b.json", &rule("b")));
    let everywhere = cluster.file("c.json", &rule("shop-c"));
    let apply = |file: &str, token: &str| {
        let output = cluster.run(&["apply", "-f", file, "--token-file", token, "--author", "eve"]);
        (output.status.success(), said(&output))
    };
    let (done, why) = apply(&own, &reader);
    assert!(!done && why.contains("reader bob may not perform this action"), "{why}");
    let (done, why) = apply(&other, &writer);
    assert!(!done && why.contains("writer anna may not write rule b"), "{why}");
    let (done, why) = apply(&everywhere, &writer);
    assert!(!done && why.contains("rules without hosts"), "{why}");
    assert!(apply(&own, &writer).0);
    assert!(cluster.ok(&["rule", "history", "shop-a"]).contains("anna"), "the token says who");
    cluster.ok(&["revoke", "anna"]);
    assert!(!apply(&own, &writer).0, "her token counts no more");

    // Without credentials there is health only.
    for at in [cluster.http, peer] {
        assert_eq!(http(at, "GET", "/livez", None).unwrap().status, 200);
        assert_eq!(http(at, "GET", "/metrics", None).unwrap().status, 401);
    }
    let reserved = cluster.file("mark.json", &rule("tradewind.revoked.node.fra1"));
    assert!(!cluster.run(&["apply", "-f", &reserved]).status.success(), "a rule revokes nothing");
    cluster.ok(&["revoke", "fra1"]);
    eventually(wait, "fra1 is cut off", || (!cluster.live("fra1")).then_some(()));
    let [first, second] = [(); 2].map(|()| cluster.ok(&["join-token", "--id", "fra1"]));
    drop(_fra1);
    let (_fra1, _) = cluster.node("fra1", &first);
    eventually(wait, "a newer token lets it in again", || cluster.live("fra1").then_some(()));
    let (mut twin, _) = cluster.node("twin", &second);
    assert_eq!(twin.ended(wait), Some(78), "one node for one name");
    assert_private(&cluster.home.path().join("fra1").join("membership"));
    assert_private(&cluster.home.path().join("orchestrator").join("operator.token"));
}

#[test]
#[ignore = "slow"]
fn node_write_permissions_are_enforced_during_outage() {
    let mut cluster = Cluster::start();
    let wait = Duration::from_secs(30);
    let limited = cluster.ok(&["join-token", "--id", "fra1", "--write", "shop-"]);
    let (fra1, at_fra1) = cluster.node("fra1", &limited);
    let (_fra2, at_fra2) = cluster.node("fra2", &cluster.ok(&["join-token", "--id", "fra2"]));
    for name in ["fra1", "fra2"] {
        eventually(wait, name, || cluster.live(name).then_some(()));
    }
    let operator = cluster.home.path().join("orchestrator").join("operator.token");
    let operator = format!("Bearer {}", std::fs::read_to_string(operator).unwrap());
    let headers = [("authorization", &*operator), ("content-type", "application/json")];
    let has = |at, id: &str| {
        let path = format!("/v1/configuration/{id}");
        http_with(at, "GET", &path, &headers, None).is_some_and(|answer| answer.status == 200)
    };

    cluster.orchestrator = None;
    let write = |id: &str, query: &str| {
        let path = format!("/v1/configuration/{id}{query}");
        http_with(at_fra1, "POST", &path, &headers, Some(&respond_rule(id)))
    };
    for query in ["", "?dry_run=true"] {
        let refusal = eventually(wait, "an answer", || write("blog", query));
        assert_eq!(refusal.status, 403, "{}", refusal.body);
        assert!(refusal.body.contains("join-token --write blog"), "{}", refusal.body);
    }
    assert!(!has(at_fra1, "blog"));
    let overlay = eventually(wait, "an answer", || write("blog", "?scope=node&ttl=1m"));
    assert_eq!(overlay.status, 200, "an overlay stays at its node: {}", overlay.body);
    eventually(wait, "a write without an orchestrator", || {
        write("shop-a", "").filter(|answer| answer.status == 200)
    });
    eventually(wait, "its neighbour has it", || has(at_fra2, "shop-a").then_some(()));
    drop(fra1);
    cluster.start_orchestrator();
    let known = |id| cluster.run(&["rule", "get", id]).status.success();
    eventually(wait, "the orchestrator takes what fra1 may write", || {
        known("shop-a").then_some(())
    });
    assert!(!known("blog"));
}

#[test]
fn history_records_author_of_write_during_outage() {
    let mut cluster = Cluster::start();
    let wait = Duration::from_secs(30);
    let (_fra1, at) = cluster.node("fra1", &cluster.ok(&["join-token", "--id", "fra1"]));
    eventually(wait, "fra1 follows", || cluster.live("fra1").then_some(()));
    let anna = cluster.ok(&["token", "anna", "--role", "writer"]);
    let anna = format!("Bearer {anna}");
    let headers = [("authorization", &*anna), ("content-type", "application/json")];

    cluster.orchestrator = None;
    eventually(wait, "a write without an orchestrator", || {
        let rule = respond_rule("shop");
        let answer = http_with(at, "POST", "/v1/configuration/shop", &headers, Some(&rule))?;
        (answer.status == 200).then_some(())
    });

    cluster.start_orchestrator();
    let history = eventually(wait, "the orchestrator has it", || {
        let history = cluster.run(&["rule", "history", "shop"]);
        history.status.success().then(|| String::from_utf8(history.stdout).unwrap())
    });
    assert!(history.contains("anna"), "{history}");
}

#[test]
fn local_operator_token_is_regenerated_after_revocation() {
    let cluster = Cluster::start();
    let path = cluster.home.path().join("orchestrator").join("operator.token");
    let leaked = cluster.file("leaked", &std::fs::read_to_string(&path).unwrap());
    cluster.ok(&["revoke", "local"]);
    eventually(DEADLINE, "commands work again", || {
        cluster.run(&["rule", "list"]).status.success().then_some(())
    });
    assert!(!cluster.run(&["rule", "list", "--token-file", &leaked]).status.success());
    assert_private(&path);
}

fn assert_private(path: &Path) {
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
}

/// The cookie that the form of the page gives for a token; none where it is refused.
fn log_in(at: std::net::SocketAddr, token: &str) -> Option<String> {
    let form = format!("token={token}");
    let kind = [("content-type", "application/x-www-form-urlencoded")];
    let answer = http_with(at, "POST", "/login", &kind, Some(&form)).unwrap();
    let cookie = answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
    assert_eq!(answer.status, if cookie.is_some() { 303 } else { 403 });
    cookie.map(|cookie| cookie.split(';').next().unwrap().to_owned())
}

#[test]
fn dashboard_requires_login_and_enforces_roles() {
    let cluster = Cluster::start();
    let at = cluster.http;
    for id in ["shop-a", "blog"] {
        cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule(id))]);
        let changed = rule(id).replace("\"body\":\"", "\"body\":\"new ");
        cluster.ok(&["apply", "-f", &cluster.file("rule.json", &changed)]);
    }
    let page = http(at, "GET", "/", None).unwrap();
    assert!(page.status == 200 && !page.body.contains("id=\"content\""), "{}", page.body);
    let join = cluster.ok(&["join-token", "--id", "fra1"]);
    for wrong in ["", "x", &join] {
        assert_eq!(log_in(at, wrong), None, "{wrong}");
    }

    let reader = log_in(at, &cluster.ok(&["token", "bob"])).unwrap();
    let writer = ["token", "anna", "--role", "writer", "--prefix", "shop-"];
    let writer = log_in(at, &cluster.ok(&writer)).unwrap();
    let own = format!("http://{at}");
    let ask = |method: &str, path: &str, cookie: &str| {
        let headers = [("cookie", cookie), ("origin", own.as_str())];
        http_with(at, method, path, &headers, None).unwrap()
    };
    assert!(ask("GET", "/", &reader).body.contains("id=\"content\""));
    assert!(ask("GET", "/v1/fleet", &reader).body.contains("shop-a"));
    let back = "/v1/rules/shop-a/rollback?to=1";
    assert_eq!(ask("POST", back, &reader).status, 403);
    assert_eq!(ask("POST", "/v1/rules/blog/rollback?to=1", &writer).status, 403, "her prefix");
    assert_eq!(ask("POST", back, &writer).status, 200);
    assert!(cluster.ok(&["rule", "history", "shop-a"]).contains("anna"), "the login says who");
    assert_eq!(ask("POST", "/v1/nodes/fra1/drain", &writer).status, 403);
    cluster.ok(&["revoke", "anna"]);
    assert_eq!(ask("GET", "/v1/fleet", &writer).status, 401);
}

#[test]
fn dashboard_hides_actions_that_role_cannot_perform() {
    let cluster = Cluster::start();
    let offered = |arguments: &[&str]| {
        let authorization = format!("Bearer {}", cluster.ok(arguments));
        let headers = [("authorization", authorization.as_str())];
        let page = http_with(cluster.http, "GET", "/", &headers, None).unwrap();
        let from = page.body.find("<main id=\"content\"").expect("the page");
        page.body[from..].split_once('>').unwrap().0.to_owned()
    };

    let reader = offered(&["token", "bob"]);
    assert!(!reader.contains("data-"), "{reader}");
    let writer = ["token", "anna", "--role", "writer", "--prefix", "shop-", "--prefix", "blog"];
    let writer = offered(&writer);
    assert!(writer.contains("data-writes=\"shop- blog\"") && !writer.contains("data-operates"));
    let operator = offered(&["token", "eve", "--role", "operator"]);
    assert!(operator.contains("data-operates") && operator.contains("data-writes"), "{operator}");
}

#[test]
#[ignore = "slow"]
fn prometheus_scrapes_tls_fleet_with_documented_config() {
    if std::process::Command::new("prometheus").arg("--version").output().is_err() {
        crate::harness::skip_without("Prometheus", "prometheus");
        return;
    }

    let cluster = Cluster::start();
    let joining = cluster.ok(&["join-token", "--id", "fra1"]);
    let _fra1 = cluster.node("fra1", &joining);
    let token = cluster.home.path().join("prometheus.token");
    let token = token.to_str().unwrap();
    let made = ["token", "prometheus", "--role", "reader", "--valid", "365d", "--out", token];
    cluster.ok(&made);

    let documented = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/observability");
    let alerts = documented.join("alerts.yml");
    let text = std::fs::read_to_string(documented.join("prometheus-certificates.yml")).unwrap();
    let mut config = text.clone();
    let ca = cluster.home.path().join("orchestrator/ca.pem");
    for (example, here) in [
        ("/etc/prometheus/tradewind-ca.pem", ca.to_str().unwrap()),
        ("/etc/prometheus/tradewind.token", token),
        ("- alerts.yml", &format!("- {}", alerts.display())),
        ("- url: ", "- refresh_interval: 1s\n        url: "),
        ("one.example.com:7401", &cluster.http.to_string()),
        ("scrape_interval: 15s", "scrape_interval: 1s"),
    ] {
        assert!(config.contains(example), "{example}");
        config = config.replace(example, here);
    }
    let config = cluster.file("prometheus.yml", &config);

    let at = free_ports(1)[0];
    let mut command = std::process::Command::new("prometheus");
    command.arg("--config.file").arg(config).arg("--web.listen-address").arg(at.to_string());
    command.arg("--storage.tsdb.path").arg(cluster.home.path().join("series"));
    command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    let _prometheus = Running(command.spawn().unwrap());

    eventually(Duration::from_secs(40), "the node and the orchestrator are read", || {
        let up = http(at, "GET", "/api/v1/query?query=sum(up)", None)?;
        let up = Some(up).filter(|answer| answer.status == 200)?.json();
        (up["data"]["result"][0]["value"][1] == "2").then_some(())
    });
}
