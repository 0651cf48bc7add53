//! When a fleet refuses its clients, `check` alone names the cause and a next step that works.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Fleet, Running, binary, eventually, http, http_with, ok, run};

const TIMEOUT: Duration = Duration::from_mins(1);

/// A fleet with the rule `shop`, whose clients come through a load balancer on loopback.
struct ShopFleet {
    fleet: Fleet,
    visits: AtomicU16,
}

impl ShopFleet {
    fn start(filters: &str) -> ShopFleet {
        let mut fleet = Fleet::prepare(1, None);
        fleet.start_orchestrator();
        fleet.nodes[0].start();
        let shop = ShopFleet { fleet, visits: AtomicU16::new(0) };
        shop.apply(&shop.rule("shop.example", filters));
        shop.wait_until_served();
        // On a busy machine, their summary could otherwise arrive long after the next commit.
        eventually(TIMEOUT, "the orchestrator knows of the served requests", || {
            let document = http(shop.fleet.http, "GET", "/v1/fleet", None)?.json();
            let series = document["history"]["byStatus"]["2xx"].as_array()?;
            let mut rates = series.iter().chain([&document["traffic"]["requestsPerSecond"]]);
            rates.any(|rate| rate.as_f64() > Some(0.0)).then_some(())
        });
        shop
    }

    fn rule(&self, host: &str, filters: &str) -> String {
        let target = self.fleet.targets[0].0;
        format!(
            "id: shop\ndata:\n  match: {{ hosts: [{host}] }}\n  filters: [{filters}]\n  \
             targets: [{{ url: 'http://{target}' }}]\n"
        )
    }

    fn tradewind(&self, arguments: &[&str]) -> String {
        ok(&[arguments, &["--orchestrator", &self.fleet.url()]].concat())
    }

    fn apply(&self, rules: &str) {
        self.tradewind(&["apply", "-f", &self.fleet.rules_file("rules.yaml", rules)]);
    }

    /// The statuses of the requests of ten clients.
    fn visit(&self) -> Vec<u16> {
        let request = |_| {
            let client = format!("203.0.113.{}", self.visits.fetch_add(1, Relaxed) % 50);
            let headers = [("host", "shop.example"), ("x-forwarded-for", &client)];
            let answer = http_with(self.fleet.nodes[0].traffic, "GET", "/", &headers, None);
            answer.map_or(0, |answer| answer.status)
        };
        (0..10).map(request).collect()
    }

    fn wait_until_served(&self) {
        eventually(TIMEOUT, "all clients are served", || (self.visit() == [200; 10]).then_some(()));
    }

    /// Sends requests until the fleet document has this property.
    fn document(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(TIMEOUT, what, || {
            self.visit();
            Some(http(self.fleet.http, "GET", "/v1/fleet", None)?.json()).filter(&holds)
        })
    }

    /// Sends requests until `check` fails with this kind of problem, and returns the problem.
    fn problem(&self, kind: &str) -> Value {
        eventually(TIMEOUT, &format!("check reports {kind}"), || {
            self.visit();
            let output = run(&["check", "-o", "json", "--orchestrator", &self.fleet.url()]);
            let printed: Value = serde_json::from_slice(&output.stdout).ok()?;
            let problem = printed["details"].as_array()?.iter().find(|it| it["kind"] == kind)?;
            (problem["severity"] == "error" && output.status.code() == Some(3))
                .then(|| problem.clone())
        })
    }

    /// Runs the command of a problem, and returns what it prints.
    fn run_command(&self, problem: &Value) -> String {
        let command = problem["command"].as_str().expect("the problem has a command");
        assert!(problem["next"].as_str().unwrap().ends_with(command), "{problem}");
        ok(&command.split(' ').skip(1).collect::<Vec<_>>())
    }

    /// Undoes a commit as its problem says. Afterwards clients are served and `check` passes.
    fn undo(&self, problem: &Value, expected_command: &str) {
        let expected = format!("{expected_command} --orchestrator {}", self.fleet.url());
        assert_eq!(problem["command"], expected, "{problem}");
        self.run_command(problem);
        self.wait_until_healthy();
    }

    fn wait_until_healthy(&self) {
        self.wait_until_served();
        eventually(TIMEOUT, "check passes", || {
            assert_eq!(self.visit(), [200; 10]);
            run(&["check", "--orchestrator", &self.fleet.url()]).status.success().then_some(())
        });
    }
}

const OFFICE_ONLY: &str = "{ access: { allow: [{ clientAddress: [192.168.7.0/24] }] } }";

fn office_site() -> String {
    format!("id: office\ndata:\n  site: {{}}\n  filters: [{OFFICE_ONLY}]\n")
}

#[test]
#[ignore = "slow"]
fn check_blames_site_for_refusals_even_after_restart() {
    let mut shop = ShopFleet::start("");
    shop.apply(&office_site());
    shop.apply("id: blog\ndata: { match: { hosts: [blog.example] }, respond: {} }\n");
    let problem = shop.problem("refusals_rose");
    assert_eq!(shop.visit(), [403; 10]);
    assert_eq!((&problem["rule"], &problem["revision"]), (&json!("office"), &json!(2)));
    let text = problem["text"].as_str().unwrap();
    // The share may include requests that were served just before the node had the site.
    assert!(text.starts_with("site office refuses "), "{text}");
    assert!(text.contains(" requests for shop since revision 2"), "{text}");
    assert!(text.contains("it applies to every host"), "{text}");

    shop.fleet.orchestrator.take().unwrap().kill();
    shop.fleet.start_orchestrator();
    let problem = shop.problem("refusals_rose");
    let document = shop.document("the chart has the refusals", |document| {
        let series = document["history"]["byStatus"]["4xx"].as_array();
        series.is_some_and(|series| series.iter().any(|rate| rate.as_f64() > Some(0.0)))
            && document["healthy"] == false
    });
    let command = document["problems"][0]["command"].as_str().unwrap();
    assert_eq!(problem["command"], format!("{command} --orchestrator {}", shop.fleet.url()));
    assert_eq!(document["refusals"][0]["cause"], "access");
    assert_eq!(document["refusals"][0]["rule"], "office");
    let rules = document["rules"].as_array().unwrap();
    let row = |id: &str| rules.iter().find(|rule| rule["id"] == id).unwrap();
    for stats in [&document["traffic"], &document["regions"][0], row("shop"), row("office")] {
        assert!(stats["refusedShare"].as_f64() > Some(0.9), "{stats}");
        assert_eq!(stats["failedShare"], 0.0, "{stats}");
    }
    assert_eq!(row("office")["labels"], json!([]));
    let top = shop.tradewind(&["top"]);
    assert!(
        top.lines().any(|line| line.trim().starts_with("access") && line.contains("office")),
        "{top}"
    );

    shop.undo(&problem, "tradewind rule delete office");
    let ended = eventually(TIMEOUT, "the journal has the ended problem", || {
        let output = run(&["check", "--since=1h", "-o=json", "--orchestrator", &shop.fleet.url()]);
        let printed: Value = serde_json::from_slice(&output.stdout).ok()?;
        let is_ended = |it: &&Value| it["id"] == problem["id"] && !it["ended"].is_null();
        printed["details"].as_array()?.iter().find(is_ended).cloned()
    });
    assert_eq!(ended["command"], "tradewind rule delete office");
}

#[test]
#[ignore = "slow"]
fn suggested_rollback_restores_moved_or_deleted_rule() {
    let shop = ShopFleet::start("");
    shop.apply(&shop.rule("shpo.example", ""));
    let problem = shop.problem("refusals_rose");
    assert_eq!(shop.visit(), [404; 10]);
    shop.undo(&problem, "tradewind rule rollback shop --to 1");

    shop.tradewind(&["rule", "delete", "shop"]);
    let problem = shop.problem("refusals_rose");
    assert!(problem["text"].as_str().unwrap().ends_with("which deleted it"), "{problem}");
    shop.undo(&problem, "tradewind rule rollback shop --to 3");
}

#[test]
#[ignore = "slow"]
fn suggested_rollback_restores_protection_moved_to_site() {
    let shop = ShopFleet::start("{ access: { deny: [{ path: { prefix: /admin } }] } }");
    shop.apply(&[shop.rule("shop.example", ""), office_site()].join("---\n"));
    shop.undo(&shop.problem("refusals_rose"), "tradewind rollback 2 --yes");
    assert!(shop.tradewind(&["get", "shop"]).contains("/admin"));
}

#[test]
#[ignore = "slow"]
fn suggested_rollback_removes_overly_strict_rate_limit() {
    let shop = ShopFleet::start("");
    shop.apply(&shop.rule("shop.example", "{ rateLimit: { rate: 1/min } }"));
    let problem = shop.problem("refusals_rose");
    assert!(shop.visit().contains(&429));
    assert!(problem["text"].as_str().unwrap().contains("rate limit"), "{problem}");
    shop.undo(&problem, "tradewind rule rollback shop --to 1");
}

#[test]
#[ignore = "slow"]
fn check_suggests_trusted_proxies_when_clients_share_rate_limit() {
    let mut shop = ShopFleet::start("{ rateLimit: { rate: 100/h, burst: 100 } }");
    shop.fleet.orchestrator.take().unwrap().kill();
    let node = format!("http://{}", shop.fleet.nodes[0].peer);
    let said = eventually(TIMEOUT, "the node reports the limit", || {
        shop.visit();
        let output = run(&["check", "--node", &node]);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code() == Some(3) && said.contains("--trusted-proxies")).then_some(said)
    });
    assert!(said.contains("the rate limit of shop is throttling most clients"), "{said}");

    let flag = said.split('`').find(|part| part.starts_with("--trusted-proxies")).unwrap();
    shop.fleet.nodes[0].kill();
    shop.fleet.nodes[0].arguments.extend(flag.split(' ').map(str::to_owned));
    shop.fleet.start_orchestrator();
    shop.fleet.nodes[0].start();
    shop.wait_until_served();
}

#[test]
fn tap_filters_by_client_and_shows_refusal_cause() {
    let shop = ShopFleet::start("");
    shop.apply(&office_site());
    let wrong = run(&["tap", "--client", "10.0.0"]);
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("expected an address or a network"));
    let arguments = ["tap", "--client", "127.0.0.0/8", "--rule", "office", "--orchestrator"];
    let tap = binary().args(arguments).arg(shop.fleet.url()).stdout(Stdio::piped()).spawn();
    let mut tap = Running(tap.unwrap());
    let output = BufReader::new(tap.0.stdout.take().unwrap());
    let reader = std::thread::spawn(move || output.lines().next());
    eventually(TIMEOUT, "tap shows a request", || {
        shop.visit();
        reader.is_finished().then_some(())
    });
    let line = reader.join().unwrap().unwrap().unwrap();
    assert!(
        line.contains("shop [127.0.0.1 refused by access of office] GET shop.example/"),
        "{line}"
    );
}
