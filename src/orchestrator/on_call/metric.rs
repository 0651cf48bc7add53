//! The open problems as metrics, on which `docs/observability/alerts.yml` is built.
//!
//! A problem has a series for each of its rules, so that alerts can be routed by rule.

use std::collections::BTreeMap;

use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Urgency;
use tradewind_rules::word::Word;
use tradewind_telemetry::metric_text::samples;

use super::entry::{JournalEntry, grouped};

const MAX_SERIES_PER_PROBLEM: usize = 20;
/// The limit on the series of a metric, which only urgent problems may exceed. Older problems take
/// precedence, so that a new one does not end an alert that is firing.
const MAX_SERIES: usize = 1_000;
const MAX_URGENT_SERIES: usize = 10_000;
const MAX_LABEL_CHARACTERS: usize = 256;

/// The names and values of the labels of one series.
type Labels = [(&'static str, String); 6];

/// Writes the metrics of the open entries. The flag beside each entry is whether it is silenced.
pub(super) fn write(open: &[(&JournalEntry, bool)], now: u64, text: &mut String) {
    let (parts, wholes): (Vec<_>, Vec<_>) =
        open.iter().copied().partition(|(entry, _)| entry.is_part);
    samples(
        "tradewind_problem_open_seconds",
        "gauge",
        "How long a problem has been open.",
        series(&wholes, now),
        text,
    );
    let help = "How long a sub-problem of a larger problem has been open.";
    samples("tradewind_problem_part_open_seconds", "gauge", help, series(&parts, now), text);

    let counts = Severity::ALL.map(|severity| {
        let entries = wholes
            .iter()
            .map(|(entry, _)| *entry)
            .filter(|it| it.alert_severity() == Some(severity.into()));
        ([("severity", severity.as_str())], grouped(entries).len())
    });
    samples("tradewind_problems", "gauge", "Open problems.", counts, text);
}

fn series(open: &[(&JournalEntry, bool)], now: u64) -> BTreeMap<Labels, u64> {
    let mut all = Vec::new();
    for (entry, is_silenced) in open {
        let Some(severity) = entry.alert_severity() else { continue };
        // Every problem gets its first series before any gets a second one.
        for (number, rule) in rules_of(entry).into_iter().enumerate() {
            let order = (number, !entry.was_urgent(), severity.known());
            all.push((order, *entry, rule, severity.clone(), is_silenced));
        }
    }

    all.sort_by_key(|(order, ..)| *order);
    let urgent = open.iter().filter(|(entry, _)| entry.was_urgent()).count();
    all.truncate(urgent.clamp(MAX_SERIES, MAX_URGENT_SERIES));

    let labelled = all.into_iter().map(|(_, entry, rule, severity, is_silenced)| {
        let open_seconds = now.saturating_sub(entry.opened) / 1_000;
        (labels(entry, rule, &severity, *is_silenced), open_seconds)
    });
    labelled.collect()
}

fn labels(
    entry: &JournalEntry,
    rule: &str,
    severity: &Word<Severity>,
    is_silenced: bool,
) -> Labels {
    let can_page = *severity == Severity::Error || entry.has_deadline;
    let urgency = if entry.was_urgent() && can_page { Urgency::High } else { Urgency::Low };

    [
        ("kind", label_value(entry.kind())),
        ("subject", label_value(entry.subject())),
        ("rule", label_value(rule)),
        ("severity", severity.to_string()),
        ("silenced", is_silenced.to_string()),
        ("urgency", urgency.as_str().to_owned()),
    ]
}

/// The values of the label `rule`.
fn rules_of(entry: &JournalEntry) -> Vec<&str> {
    let rules = &entry.problem.rules;
    if rules.is_empty() {
        vec![""]
    } else if rules.iter().any(|it| it == entry.subject()) {
        vec![entry.subject()]
    } else {
        rules.iter().take(MAX_SERIES_PER_PROBLEM).map(String::as_str).collect()
    }
}

/// Shortens a text and removes its control characters, because alerts show it to people.
fn label_value(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(MAX_LABEL_CHARACTERS).collect()
}
