//! `docs/observability/alerts.yml` raises one alert for each problem, under its released name.

use std::fs;
use std::path::Path;
use std::process::Command;

const RELEASED: &str = include_str!("../../data/released/alerts.txt");

/// The name, the labels and the kinds of each released alert.
fn released() -> impl Iterator<Item = Vec<&'static str>> {
    RELEASED
        .lines()
        .filter(|it| !it.starts_with('#'))
        .map(|it| it.split('|').map(str::trim).collect())
}

fn series(name: &str, values: &str) -> (String, String) {
    (name.to_owned(), values.to_owned())
}

/// The other metric from which the alert of a kind gets labels.
fn companion(kind: &str) -> Option<(String, String)> {
    let (name, values) = match kind {
        "refusals_rose" | "credentials_refused" => {
            (r#"refused_requests_total{rule="a",cause="access"}"#, "0+9x30")
        }
        "target_unreachable" => (r#"target_healthy{target="a",check="GET /"}"#, "0x30"),
        "node_overloaded" | "node_full" => {
            (r#"node_info{node="a",instance="n",job="nodes"}"#, "1x30")
        }
        "sync_failing" | "sync_silent" => (r#"sync_up{prefix="a",kind="docker"}"#, "0x30"),
        "disk_full" | "orchestrator_trouble" => {
            (r#"disk_failing{instance="o0",job="tradewind-orchestrator"}"#, "1x30")
        }
        _ => return None,
    };
    Some(series(&format!("tradewind_{name}"), values))
}

/// The series of two orchestrators, of which so many have this problem.
fn fleet(reporters: usize, kind: &str, severity: &str, is_silenced: bool) -> Vec<(String, String)> {
    let mut series = Vec::new();
    for number in 0..2 {
        let instance = format!("instance=\"o{number}\",job=\"tradewind-orchestrator\"");
        series.push((
            format!("tradewind_problems{{{instance},severity=\"error\"}}"),
            "0x30".to_owned(),
        ));
        if number < reporters {
            let state = format!("severity=\"{severity}\",silenced=\"{is_silenced}\"");
            let labels = format!("{instance},kind=\"{kind}\",subject=\"a\",rule=\"a\",{state}");
            series.push((
                format!("tradewind_problem_open_seconds{{{labels}}}"),
                "0+60x30".to_owned(),
            ));
        }
    }
    series
}

fn with_urgency(mut series: Vec<(String, String)>, urgency: &str) -> Vec<(String, String)> {
    for (name, _) in &mut series {
        *name = name.replace("silenced", &format!("urgency={urgency:?},silenced"));
    }
    series
}

#[test]
#[ignore = "slow"]
fn every_error_kind_fires_one_alert_unless_silenced() {
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/problems.md");
    let reference = fs::read_to_string(reference).unwrap();
    let rows = reference.lines().filter(|line| {
        line.starts_with("| `") && line.split('|').nth(2).unwrap().contains("error")
    });
    let kinds: Vec<&str> =
        rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).collect();
    assert!(kinds.len() > 40, "{kinds:?}");
    let mut tests = String::new();
    for kind in kinds {
        // An unlisted cell fails requests, and so has the alert of any failing rule.
        let alerting_kind = if kind == "unlisted_cell" { "rule_fails" } else { kind };
        let named = released().find(|it| it[2].split(' ').any(|it| it == alerting_kind));
        let alert = format!("Tradewind{}", named.map_or("Problem", |it| it[0]));
        for (is_silenced, expected) in [(false, &*alert), (true, "")] {
            let mut input = fleet(2, kind, "error", is_silenced);
            input.extend(companion(kind));
            tests += &alert_test(kind, &input, 2, expected);
        }
    }
    run_alert_tests(&tests);
}

#[test]
fn alerts_ignore_brief_warnings_and_deployments() {
    let mut tests = String::new();
    for (kind, severity, minutes, alert) in [
        ("clock", "warning", 1, ""),
        ("clock", "warning", 4, "TradewindClockWrong"),
        ("certificate_not_renewed", "warning", 4, "TradewindCertificateOrderFails"),
        ("standby_in_use", "warning", 12, ""),
        ("standby_in_use", "warning", 20, "TradewindProblem"),
        ("target_out_of_service", "warning", 20, ""),
        ("maintenance", "notice", 20, ""),
        ("fenced", "error", 4, "TradewindOrchestratorFenced"),
    ] {
        tests += &alert_test(kind, &fleet(1, kind, severity, false), minutes, alert);
    }
    run_alert_tests(&tests);
}

#[test]
fn low_urgency_downgrades_only_unhealthy_target_alert() {
    let mut tests = String::new();
    for (kind, urgency, alert, severity) in [
        ("rule_fails", "low", "RuleFailing", "critical"),
        ("node_gone", "low", "NodeGone", "critical"),
        ("target_unreachable", "low", "TargetUnhealthy", "warning"),
        ("target_unreachable", "high", "TargetUnhealthy", "critical"),
    ] {
        let mut input = with_urgency(fleet(2, kind, "error", false), urgency);
        input.extend(companion(kind));
        tests += &alert_test(kind, &input, 3, &format!("Tradewind{alert}"));
        tests += &without_result(
            &format!("ALERTS unless ALERTS{{urgency={urgency:?},severity={severity:?}}}"),
            3,
        );
    }
    run_alert_tests(&tests);
}

#[test]
fn imminent_expiry_of_certificate_is_urgent_although_only_a_warning() {
    let mut tests = String::new();
    for (kind, alert) in [
        ("certificate_expires", "TradewindCertificateExpires"),
        ("certificate_not_renewed", "TradewindCertificateOrderFails"),
    ] {
        for urgency in ["low", "high"] {
            let input = with_urgency(fleet(2, kind, "warning", false), urgency);
            tests += &alert_test(kind, &input, 4, alert);
            tests += &without_result(&format!("ALERTS{{urgency!={urgency:?}}}"), 4);
        }
    }
    run_alert_tests(&tests);
}

#[test]
#[ignore = "slow"]
fn node_metrics_fire_alerts_without_orchestrator() {
    let mut tests = String::new();
    for (name, values, alert) in [
        (
            r#"tradewind_unsuccessful_requests_total{rule="a",outcome="failed"}"#,
            "0+75x20",
            "RuleFailing",
        ),
        ("tradewind_own_certificate_expiry_timestamp_seconds", "3600x20", "OwnCertificateExpires"),
        (r#"tradewind_disk_failing{instance="n",job="tradewind-nodes"}"#, "1x20", "DiskFailing"),
        (r#"tradewind_target_healthy{target="a",check="GET /"}"#, "0x20", "TargetUnhealthy"),
        (r#"tradewind_target_ejected{target="a"}"#, "1x20", "TargetEjected"),
        (r#"tradewind_target_response_seconds_sum{rule="a"}"#, "0+1x10 40+30x10", "RuleSlow"),
        (r#"up{instance="n",job="tradewind-nodes"}"#, "0x20", "NotScraped"),
    ] {
        let mut input = vec![
            series(r#"tradewind_requests_total{rule="a"}"#, "0+600x20"),
            series(r#"tradewind_target_response_seconds_count{rule="a"}"#, "0+100x20"),
            series(name, values),
        ];
        let expected = format!("Tradewind{alert}");
        tests += &alert_test(alert, &input, 19, &expected);
        input.extend(fleet(0, "", "", false));
        tests +=
            &alert_test(alert, &input, 19, if alert == "RuleFailing" { "" } else { &expected });
    }

    let mut input = fleet(2, "orchestrator_gone", "error", false);
    input.push(series("up{instance=\"o2\",job=\"tradewind-orchestrator\"}", "0x20"));
    tests += &alert_test("one of three is killed", &input, 5, "TradewindOrchestratorGone");
    run_alert_tests(&tests);
}

#[test]
fn alert_survives_orchestrator_restart_but_not_long_outage() {
    let mut input = fleet(2, "rule_hangs", "error", false);
    input.iter_mut().for_each(|(_, values)| *values = "60x4 stale".to_owned());
    run_alert_tests(
        &(alert_test("restart", &input, 5, "TradewindRuleHanging")
            + &alert_test("death", &input, 7, "")),
    );
}

/// A test for `promtool`: after so many minutes of these series, only the `expected` alert fires,
/// with its released labels.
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
    test += "] }\n";

    let labels = released()
        .find(|it| expected.strip_prefix("Tradewind") == Some(it[0]))
        .map_or("", |it| it[1]);
    for label in labels.split_whitespace().chain(["severity", "urgency"]) {
        test += &without_result(&format!("ALERTS{{{label}=\"\"}}"), minutes);
    }
    test
}

/// A further line of such a test: this expression selects nothing.
fn without_result(expression: &str, minutes: u32) -> String {
    format!("      - {{ expr: '{expression}', eval_time: {minutes}m, exp_samples: [] }}\n")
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
