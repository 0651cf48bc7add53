//! `docs/observability/alerts.yml` raises one alert for each problem, under its released name.

use std::fs;
use std::path::Path;
use std::process::Command;

/// The kinds whose errors have an alert of their own, with its name after `Tradewind`.
const NAMED: [(&str, &str); 24] = [
    ("rule_fails no_targets auth_unavailable", "RuleFailing"),
    ("rule_hangs", "RuleHanging"),
    ("rule_slow", "RuleSlow"),
    ("refusals_rose credentials_refused", "ClientsRefused"),
    ("limit_refuses_most", "RateLimitTooLow"),
    ("rule_rejected", "RuleRejected"),
    ("target_unreachable", "TargetUnhealthy"),
    ("target_ejected", "TargetEjected"),
    ("node_overloaded node_full", "RequestsShed"),
    ("node_gone node_silent", "NodeGone"),
    ("node_behind", "NodeBehind"),
    ("alarm", "NodeAlarm"),
    ("group_lost", "GroupLost"),
    ("relay_missing relay_unreachable relay_refuses relay_needs_certificate", "RegionCutOff"),
    ("relay_degraded", "RelayUnreachable"),
    ("sync_failing sync_silent", "SyncDown"),
    ("certificate_expires", "CertificateExpires"),
    ("certificate_missing", "CertificateOrderFails"),
    ("certificate_not_renewed", "CertificateExpired"),
    ("token_expires", "TokenExpires"),
    ("clock", "ClockWrong"),
    ("etcd_member_gone", "EtcdMemberGone"),
    ("disk_full orchestrator_trouble", "DiskFailing"),
    ("fenced store_unavailable", "WritesRefused"),
];

/// The series of two orchestrators, of which so many have this problem.
fn fleet(witnesses: usize, kind: &str, severity: &str, is_silenced: bool) -> Vec<(String, String)> {
    let mut series = Vec::new();
    for number in 0..2 {
        let instance = format!("instance=\"o{number}\"");
        series.push((
            format!("tradewind_problems{{{instance},severity=\"error\"}}"),
            "0x30".to_owned(),
        ));
        if number < witnesses {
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

#[test]
fn every_kind_of_error_raises_one_alert_unless_it_is_silenced() {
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
        let named = NAMED.iter().find(|(kinds, _)| kinds.split(' ').any(|it| it == kind));
        let alert = format!("Tradewind{}", named.map_or("Problem", |(_, name)| name));
        tests += &alert_test(kind, &fleet(2, kind, "error", false), 1, &alert);
        tests += &alert_test(kind, &fleet(2, kind, "error", true), 1, "");
    }
    run_alert_tests(&tests);
}

#[test]
fn a_warning_has_to_last_and_a_deployment_raises_nothing() {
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
fn the_metrics_of_nodes_raise_alerts_only_without_an_orchestrator() {
    let series = |name: &str, values: &str| (name.to_owned(), values.to_owned());
    let mut tests = String::new();
    for (name, values, alert) in [
        ("unsuccessful_requests_total{rule=\"a\",outcome=\"failed\"}", "0+75x20", "RuleFailing"),
        ("own_certificate_expiry_timestamp_seconds", "3600x20", "OwnCertificateExpires"),
        ("disk_failing", "1x20", "DiskFailing"),
    ] {
        let mut input = vec![
            series("tradewind_requests_total{rule=\"a\"}", "0+600x20"),
            series(&format!("tradewind_{name}"), values),
        ];
        tests += &alert_test(alert, &input, 15, &format!("Tradewind{alert}"));
        input.extend(fleet(0, "", "", false));
        tests += &alert_test(alert, &input, 15, "");
    }
    let mut input = fleet(2, "orchestrator_gone", "error", false);
    input.push(series("up{job=\"tradewind-orchestrator\"}", "0x20"));
    tests += &alert_test("one of three is killed", &input, 5, "TradewindOrchestratorGone");
    run_alert_tests(&tests);
}

#[test]
fn an_alert_outlasts_a_restart_of_the_orchestrator_but_not_its_death() {
    let mut input = fleet(2, "rule_hangs", "error", false);
    input.iter_mut().for_each(|(_, values)| *values = "60x4 stale".to_owned());
    run_alert_tests(
        &(alert_test("restart", &input, 5, "TradewindRuleHanging")
            + &alert_test("death", &input, 7, "")),
    );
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
