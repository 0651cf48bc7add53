//! Every documented metric exists, every metric is documented, and so are those that the alerts and
//! the dashboard in `docs/observability` use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::harness::{Fleet, eventually, free_ports, http, ok};

/// Documented metrics that have samples only after an event that does not happen here.
const RARE: [&str; 5] = [
    // A peer or an orchestrator sends something that is not believed.
    "tradewind_verification_failures_total",
    // There are no certificates, no tokens, no groups and no etcd here.
    "tradewind_own_certificate_expiry_timestamp_seconds",
    "tradewind_token_expiry_timestamp_seconds",
    "tradewind_group_nodes",
    "tradewind_etcd_member_up",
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
        "{}  health: {{ active: {{ tcp: true, interval: 1s, timeout: 1s }} }}\n---\n\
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
const CAUSES: [Cause; 10] = [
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
];

/// The series of that fleet: name, labels, where they are, and their usual value.
const SERIES: [(&str, &str, &str, &str); 9] = [
    ("nodes", ",state=\"gone\"", "o", "0"),
    ("fenced", "", "o", "0"),
    ("store_failing", "", "o", "0"),
    ("etcd_member_up", ",member=\"a:2379\"", "o", "1"),
    ("disk_failing", "", "on", "0"),
    ("clock_difference_seconds", "", "o", "0"),
    ("token_expiry_timestamp_seconds", ",holder=\"anna\"", "o", "99999999"),
    ("own_certificate_expiry_timestamp_seconds", "", "on", "99999999"),
    ("up", "", "on", "1"),
];

#[test]
fn one_cause_raises_one_alert() {
    if Command::new("promtool").arg("--version").output().is_err() {
        crate::harness::skip_without("promtool", "prometheus");
        return;
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/observability/alerts.yml");
    let alerts = fs::read_to_string(&path).unwrap();
    let alerts = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let alerts: Vec<&str> = alerts.collect();
    let mut tests = format!("rule_files: [{path:?}]\ntests:\n");
    for (cause, changed, expected) in CAUSES {
        tests += &format!("  - name: {cause}\n    interval: 1m\n    input_series:\n");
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
                tests += &format!("      - {{ series: '{series}', values: '{value}x30' }}\n");
            }
        }
        tests += "    promql_expr_test:\n";
        let firing = "count(ALERTS{alertstate=\"firing\"}) by (alertname)";
        tests += &format!("      - {{ expr: '{firing}', eval_time: 25m, exp_samples: [");
        if !expected.is_empty() {
            assert!(alerts.contains(&expected), "{expected}");
            tests += &format!("{{ labels: '{{alertname=\"{expected}\"}}', value: 1 }}");
        }
        tests += "] }\n";
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tests.yml");
    fs::write(&file, tests).unwrap();
    let output = Command::new("promtool").args(["test", "rules"]).arg(&file).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{said}");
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

/// The metrics that a text names.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|mark: char| !mark.is_ascii_alphanumeric() && mark != '_');
    words.filter(|word| word.starts_with("tradewind_")).map(family).collect()
}

/// The name of a metric without what a histogram adds to it.
fn family(name: &str) -> &str {
    let endings = ["_bucket", "_sum", "_count"];
    endings.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

const PATIENCE: Duration = Duration::from_secs(60);
