//! Every documented metric exists, every metric is documented, and so are those that the alerts and
//! the dashboard in `docs/observability` use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use std::time::Duration;

use serde_json::json;

use crate::harness::{Fleet, eventually, free_ports, http, ok};

/// Documented metrics that have samples only after an event that does not happen here.
const RARE: [&str; 17] = [
    // No connection is passed through here. The tests of passthrough read it.
    "tradewind_mirrored_requests_total",
    "tradewind_passed_connections",
    // A peer or an orchestrator sends data that fails verification.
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
    // No rule has capacities, zones, `waitForTarget` or roles. The tests of those features read these.
    "tradewind_overflow_requests_total",
    "tradewind_cross_zone_bytes_total",
    "tradewind_requests_waiting",
    "tradewind_target_role",
    // No rule dispatches or replays. The tests of those filters read these.
    "tradewind_dispatched_requests_total",
    "tradewind_replayed_requests_total",
];

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn exported_metrics_match_documentation() {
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
    fleet.all_forward(TIMEOUT);
    for name in in_tables.iter().filter(|name| !RARE.contains(name)) {
        eventually(TIMEOUT, &format!("there is a sample of {name}"), || {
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

#[test]
fn fleet_api_reports_certificates_and_tls_state() {
    let fleet = start();
    let rule =
        |id| format!("id: {id}\ndata: {{ match: {{ hosts: [{id}.example] }}, respond: {{}} }}\n");
    let rules = fleet.rules_file("rules.yaml", &[rule("a"), rule("b")].join("---\n"));
    ok(&["apply", "-f", &rules, "--orchestrator", &fleet.url()]);
    let document = eventually(TIMEOUT, "the document has the file", || {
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

const TIMEOUT: Duration = Duration::from_mins(1);
