//! Every documented metric exists, every metric is documented, and so are those that the alerts and
//! the dashboard in `docs/observability` use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::harness::{Fleet, eventually, free_ports, http, ok};

/// Documented metrics that have samples only after an event that does not happen here.
const RARE: [&str; 9] = [
    // A peer or an orchestrator sends something that is not believed.
    "tradewind_verification_failures_total",
    // There are no certificates, no tokens, no groups and no etcd here.
    "tradewind_own_certificate_expiry_timestamp_seconds",
    "tradewind_token_expiry_timestamp_seconds",
    "tradewind_group_nodes",
    "tradewind_etcd_member_up",
    // Nor is there a relay or a `sync`.
    "tradewind_relays",
    "tradewind_relay_cut_off_nodes",
    "tradewind_sync_up",
    // No request is late; `hedging` has this one.
    "tradewind_hedged_requests_total",
];

#[test]
fn metrics_are_documented_and_exist() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let reference = fs::read_to_string(docs.join("reference/metrics.md")).unwrap();
    let documented = names(&reference);
    let rows = reference.lines().filter(|line| line.starts_with("| `tradewind_"));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let in_tables: BTreeSet<&str> = cells.flat_map(names).collect();
    assert!(in_tables.len() > 40, "the tables were not found: {in_tables:?}");

    let folders = ["observability", "operate", "guides"];
    for file in folders.iter().flat_map(|folder| fs::read_dir(docs.join(folder)).unwrap()) {
        let path = file.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        let unknown: Vec<&str> = names(&text).difference(&documented).copied().collect();
        assert!(unknown.is_empty(), "{}: not in metrics.md: {unknown:?}", path.display());
    }

    let fleet = start();
    let dead = free_ports(1)[0];
    let rules = format!(
        "{}  filters: [{{ cache: {{}} }}]\n  \
         health: {{ active: {{ tcp: true, interval: 1s, timeout: 1s }} }}\n---\n\
         id: ready\ndata: {{ match: {{ any: [{{ path: {{ exact: /ready }} }}] }}, ready: {{}} }}\n---\n\
         id: dead\ndata:\n  match: {{ any: [{{ path: {{ exact: /dead }} }}] }}\n  \
         filters: [{{ rateLimit: {{ rate: 1/h, dryRun: true }} }}]\n  \
         targets: [{{ url: \"http://{dead}\" }}]\n",
        fleet.demo_rule()
    );
    let rules = fleet.rules_file("rules.yaml", &rules);
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    fleet.all_forward(PATIENCE);
    for name in in_tables.iter().filter(|name| !RARE.contains(name)) {
        eventually(PATIENCE, &format!("there is a sample of {name}"), || {
            // Until the target is ejected. Repeats are counted for ten seconds.
            http(fleet.nodes[0].traffic, "GET", "/dead", None)?;
            // A node refuses this method.
            http(fleet.nodes[0].traffic, "TRACE", "/", None)?;
            names(&samples(&fleet)?).contains(name).then_some(())
        });
    }
    let samples = samples(&fleet).unwrap();
    let missing: Vec<&str> = names(&samples).difference(&documented).copied().collect();
    assert!(missing.is_empty(), "not in metrics.md: {missing:?}");
}

/// What has happened, the series that show it (`NAME@PLACE`, value), and the alert.
type Cause = (&'static str, &'static [(&'static str, &'static str)], &'static str);

/// What Prometheus reads after something has happened, in a fleet of three orchestrators and two nodes.
/// Series that are not named say that all is well.
const CAUSES: [Cause; 18] = [
    ("nothing", &[], ""),
    ("a node is killed", &[("nodes@*", "1"), ("up@n1", "0")], "TradewindNodeGone"),
    ("an orchestrator is killed", &[("up@o1", "0")], "TradewindOrchestratorGone"),
    ("a member of etcd is killed", &[("etcd_member_up@*", "0")], "TradewindEtcdMemberGone"),
    (
        "etcd has no majority",
        &[("etcd_member_up@*", "0"), ("store_failing@*", "1"), ("fenced@*", "1")],
        "TradewindWritesRefused",
    ),
    (
        "the disk of an orchestrator is full",
        &[("disk_failing@o2", "1"), ("fenced@o2", "1")],
        "TradewindDiskFailing",
    ),
    ("an orchestrator waits for its nodes", &[("fenced@o2", "1")], "TradewindOrchestratorFenced"),
    ("a clock is wrong", &[("clock_difference_seconds@*", "90")], "TradewindClockWrong"),
    ("a token ends", &[("token_expiry_timestamp_seconds@*", "86400")], "TradewindTokenExpires"),
    (
        "a certificate is not renewed",
        &[("own_certificate_expiry_timestamp_seconds@n1", "3600")],
        "TradewindOwnCertificateExpires",
    ),
    ("a sync has died", &[("sync_up@*", "0")], "TradewindSyncDown"),
    ("one orchestrator gets no heartbeats", &[("sync_up@o2", "0")], ""),
    ("the port of one relay is blocked", &[("relays@*", "1")], "TradewindRelayUnreachable"),
    (
        "the ports of all relays are blocked",
        &[("relays@*", "2"), ("relay_cut_off_nodes@*", "2")],
        "TradewindRegionCutOff",
    ),
    ("the CA is down", &[("acme_certificates@*", "3")], "TradewindCertificateOrderFails"),
    ("an order is repeated", &[("acme_certificates@*", "1x10 0")], ""),
    ("a sync is restarted", &[("sync_up@*", "1x23 0 1")], ""),
    ("a relay is restarted", &[("relays@*", "0x23 1 1 0")], ""),
];

/// The series of that fleet: name, labels, where they are, and their usual value.
const SERIES: [(&str, &str, &str, &str); 13] = [
    ("nodes", ",state=\"gone\"", "o", "0"),
    ("fenced", "", "o", "0"),
    ("store_failing", "", "o", "0"),
    ("etcd_member_up", ",member=\"a:2379\"", "o", "1"),
    ("disk_failing", "", "on", "0"),
    ("clock_difference_seconds", "", "o", "0"),
    ("token_expiry_timestamp_seconds", ",holder=\"anna\"", "o", "99999999"),
    ("own_certificate_expiry_timestamp_seconds", "", "on", "99999999"),
    ("sync_up", ",prefix=\"a-\",kind=\"docker\"", "o", "1"),
    ("relays", ",region=\"sin\",state=\"unreachable\"", "o", "0"),
    ("relay_cut_off_nodes", ",region=\"sin\"", "o", "0"),
    ("acme_certificates", ",state=\"failing\"", "o", "0"),
    ("up", "", "on", "1"),
];

#[test]
fn one_cause_raises_one_alert() {
    let mut tests = String::new();
    for (cause, changed, expected) in CAUSES {
        let mut input = Vec::new();
        for (name, labels, places, usual) in SERIES {
            for at in ["o1", "o2", "o3", "n1", "n2"].iter().filter(|at| places.contains(&at[..1])) {
                let is_changed = |(series, _): &&(&str, &str)| {
                    let (series, place) = series.split_once('@').unwrap();
                    series == name && [at, &"*"].contains(&&place)
                };
                let value = changed.iter().find(is_changed).map_or(usual, |(_, value)| value);
                let job = if at.starts_with('o') { "orchestrator" } else { "nodes" };
                let name = if name == "up" { "up" } else { &format!("tradewind_{name}") };
                let series = format!("{name}{{instance=\"{at}\",job=\"tradewind-{job}\"{labels}}}");
                input.push((series, format!("{value}x30")));
            }
        }
        tests += &alert_test(cause, &input, 25, expected);
    }
    run_alert_tests(&tests);
}

/// What has happened, the cause of the refusals, and the alert. The numbers are the requests per minute
/// that the rule `shop` served and that its site refused, for three hours and then for ten minutes.
type Refusals = (&'static str, &'static str, [u32; 2], [u32; 2], &'static str);

const REFUSALS: [Refusals; 12] = [
    ("the usual 401", "no_credentials", [600, 600], [600, 600], ""),
    ("more visitors sign in", "no_credentials", [600, 30], [1_800, 900], ""),
    ("a scanner", "access", [600, 0], [600, 6_000], ""),
    ("a scanner guesses hosts", "no_rule", [600, 0], [100, 6_000], ""),
    ("one client exceeds its limit", "rate_limit", [600, 0], [610, 6_000], ""),
    ("the evening", "access", [600, 30], [100, 30], ""),
    ("hardly any traffic", "access", [2, 0], [0, 2], ""),
    ("a site on the wrong hosts", "access", [600, 0], [0, 600], "TradewindClientsRefused"),
    ("another audience", "authentication", [600, 30], [0, 630], "TradewindClientsRefused"),
    ("a password by mistake", "no_credentials", [600, 0], [0, 600], "TradewindClientsRefused"),
    ("a limit refuses 45 %", "rate_limit", [600, 0], [330, 270], ""),
    ("a limit refuses 55 %", "rate_limit", [600, 0], [270, 330], "TradewindRateLimitTooLow"),
];

#[test]
fn refusals_raise_an_alert_only_if_they_replace_served_requests() {
    let mut tests = String::new();
    for (name, cause, before, after, expected) in REFUSALS {
        // A counter that stays at zero has no series.
        let values = |before: u32, after: u32| match before {
            0 => format!("_x180 0+{after}x10"),
            _ => format!("0+{before}x179 {}+{after}x10", before * 180),
        };
        let (served, refused) = (values(before[0], after[0]), values(before[1], after[1]));
        let (rule, site) = if cause == "no_rule" { ("_none", "_none") } else { ("shop", "office") };
        let requests = |rule: &str, class: &str| {
            format!("tradewind_requests_total{{rule=\"{rule}\",code_class=\"{class}\"}}")
        };
        let refusals =
            format!("tradewind_refused_requests_total{{rule=\"{site}\",cause=\"{cause}\"}}");
        let input = [
            (requests("shop", "2xx"), served),
            (requests(rule, "4xx"), refused.clone()),
            (refusals, refused),
        ];
        tests += &alert_test(name, &input, 190, expected);
    }
    run_alert_tests(&tests);
}

#[test]
fn failed_calls_and_hangs_raise_an_alert_and_long_polls_do_not() {
    let mut tests = String::new();
    for (outcome, values, expected) in [
        ("failed", "_x180 0+75x10", "TradewindRuleFailing"),
        ("abandoned", "_x180 0+200x10", "TradewindRuleHanging"),
        ("abandoned_late", "0+900x190", ""),
    ] {
        let input = [
            ("requests_total{rule=\"shop\",code_class=\"2xx\"}", "0+600x190"),
            ("upstream_attempts_total{rule=\"shop\"}", "0+600x190"),
            (
                &format!("unsuccessful_requests_total{{rule=\"shop\",outcome=\"{outcome}\"}}"),
                values,
            ),
        ]
        .map(|(series, values)| (format!("tradewind_{series}"), values.to_owned()));
        tests += &alert_test(outcome, &input, 190, expected);
    }
    run_alert_tests(&tests);
}

/// A test for `promtool`: after so many minutes of these series, only the `expected` alert fires.
fn alert_test(name: &str, input: &[(String, String)], minutes: u32, expected: &str) -> String {
    let mut test = format!("  - name: {name}\n    interval: 1m\n    input_series:\n");
    for (series, values) in input {
        test += &format!("      - {{ series: '{series}', values: '{values}' }}\n");
    }
    test += "    promql_expr_test:\n";
    let firing = "count(ALERTS{alertstate=\"firing\"}) by (alertname)";
    test += &format!("      - {{ expr: '{firing}', eval_time: {minutes}m, exp_samples: [");
    if !expected.is_empty() {
        test += &format!("{{ labels: '{{alertname=\"{expected}\"}}', value: 1 }}");
    }
    test + "] }\n"
}

fn run_alert_tests(tests: &str) {
    if Command::new("promtool").arg("--version").output().is_err() {
        crate::harness::skip_without("promtool", "prometheus");
        return;
    }
    let alerts = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/observability/alerts.yml");
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tests.yml");
    fs::write(&file, format!("rule_files: [{alerts:?}]\ntests:\n{tests}")).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(&file).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{said}");
}

#[test]
fn the_fleet_document_has_the_certificate_files_of_nodes_and_the_tls_of_rules() {
    let fleet = start();
    let rule =
        |id| format!("id: {id}\ndata: {{ match: {{ hosts: [{id}.example] }}, respond: {{}} }}\n");
    let rules = fleet.rules_file("rules.yaml", &[rule("a"), rule("b")].join("---\n"));
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    let document = eventually(PATIENCE, "the document has the file", || {
        let document = http(fleet.http, "GET", "/v1/fleet", None)?.json();
        (document["certificatesTotal"] == 1 && document["rulesTotal"] == 2).then_some(document)
    });
    let certificate = &document["certificates"][0];
    assert!(certificate["name"] == "a.example" && certificate["node"] == "n1", "{certificate}");
    let valid =
        json!({ "state": "valid", "expiresAt": certificate["expiresAt"].as_u64().unwrap() });
    let rules = document["rules"].as_array().unwrap();
    let tls = |id: &str| &rules.iter().find(|rule| rule["id"] == id).unwrap()["tls"];
    assert_eq!(*tls("a"), valid);
    assert_eq!(*tls("b"), json!({ "state": "none" }));
}

/// Two nodes, the first one also with TLS.
fn start() -> Fleet {
    let mut fleet = Fleet::prepare(2, None);
    let made = rcgen::generate_simple_self_signed(vec!["a.example".to_string()]).unwrap();
    let certificate = made.cert.pem() + &made.signing_key.serialize_pem();
    let certificate = fleet.rules_file("a.pem", &certificate);
    let address = free_ports(1)[0].to_string();
    let tls = ["--listen-tls", &address, "--certificate", &certificate];
    fleet.nodes[0].arguments.extend(tls.map(str::to_string));
    fleet.nodes[0].arguments.push("--metrics-status-codes".to_owned());
    fleet.start_orchestrator();
    for node in &mut fleet.nodes {
        node.start();
    }
    fleet
}

/// The samples of the first node and of the orchestrator, without comments.
fn samples(fleet: &Fleet) -> Option<String> {
    let mut samples = String::new();
    for at in [fleet.nodes[0].peer, fleet.http] {
        let text = http(at, "GET", "/metrics", None)?.body;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            samples.extend([line, "\n"]);
        }
    }
    Some(samples)
}

/// The metrics that a text names. Rust paths, such as `tradewind_proxy::cache`, are left out.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|mark: char| !mark.is_ascii_alphanumeric() && !"_:".contains(mark));
    let words = words.filter(|word| !word.contains("::")).flat_map(|word| word.split(':'));
    words.filter(|word| word.starts_with("tradewind_")).map(family).collect()
}

/// The name of a metric without what a histogram adds to it.
fn family(name: &str) -> &str {
    let endings = ["_bucket", "_sum", "_count"];
    endings.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

const PATIENCE: Duration = Duration::from_secs(60);
