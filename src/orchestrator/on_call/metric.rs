//! The open problems as metrics, on which `docs/observability/alerts.yml` is built.
//!
//! A problem has a series for each of its subjects, or for each rule of its only subject. Alerts can
//! then be routed by rule, and orchestrators that group subjects differently still agree.

use std::collections::BTreeMap;

use tradewind_engine::fleet::node_state::Severity;
use tradewind_platform::telemetry::metric_text::samples;

use super::journal::Entry;

const MAX_SERIES_PER_PROBLEM: usize = 20;
const MAX_SERIES: usize = 1_000;
const MAX_LABEL_CHARACTERS: usize = 256;

/// Writes the metrics of these open entries, each with whether it is silenced.
pub(super) fn write(open: &[(&Entry, bool)], now: u64, text: &mut String) {
    let mut series = Vec::new();
    let mut counts = Vec::new();
    for severity in Severity::ALL.map(Severity::as_str) {
        let entries = open.iter().filter(|(entry, _)| entry.alert_severity() == Some(severity));
        counts.push((format!("severity={}", quoted(severity)), entries.clone().count()));
        for (entry, is_silenced) in entries {
            let seconds = now.saturating_sub(entry.opened) / 1_000;
            let pairs = subjects_with_rules(entry).into_iter().take(MAX_SERIES_PER_PROBLEM);
            for (number, (subject, rule)) in pairs.enumerate() {
                let [kind, subject, rule] = [entry.kind(), subject, rule].map(quoted);
                let state = format!("severity=\"{severity}\",silenced=\"{is_silenced}\"");
                series.push((
                    number,
                    format!("kind={kind},subject={subject},rule={rule},{state}"),
                    seconds,
                ));
            }
        }
    }
    // Every problem gets its first series before any gets a second one.
    series.sort_by_key(|(number, ..)| *number);
    let series = series.into_iter().take(MAX_SERIES).map(|(_, labels, seconds)| (labels, seconds));
    let help = "For how long a problem has been open.";
    samples("tradewind_problem_open_seconds", "gauge", help, BTreeMap::from_iter(series), text);
    samples("tradewind_problems", "gauge", "Open problems.", counts, text);
}

fn subjects_with_rules(entry: &Entry) -> Vec<(&str, &str)> {
    let rules = &entry.problem.rules;
    let subjects: Vec<&String> = entry.subjects.keys().collect();
    match subjects[..] {
        [only] if !rules.is_empty() && !rules.contains(only) => {
            rules.iter().map(|rule| (only.as_str(), rule.as_str())).collect()
        }
        _ => {
            let rule_of = |subject| rules.iter().find(|it| *it == subject || rules.len() == 1);
            subjects
                .into_iter()
                .map(|it| (it.as_str(), rule_of(it).map_or("", String::as_str)))
                .collect()
        }
    }
}

fn quoted(value: &str) -> String {
    let value: String =
        value.chars().filter(|it| !it.is_control()).take(MAX_LABEL_CHARACTERS).collect();
    format!("\"{}\"", value.replace('\\', r"\\").replace('"', "\\\""))
}
