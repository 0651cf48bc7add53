//! The results of `ready` rules and the drained regions, for the metrics and the dashboard.

use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::rule::Action;
use tradewind_monitor::problems::readiness::DrainedRegion;
use tradewind_proxy::routes::sites::Routes;
use tradewind_telemetry::metric_text::samples;

/// The most `ready` rules that get their own series in the metric `tradewind_ready`.
const MAX_SERIES: usize = 100;

/// Writes the gauge with the result of each `ready` rule.
pub(crate) fn write_metrics(routes: &Routes, text: &mut String) {
    let answers = routes.readiness.answers(routes).take(MAX_SERIES);
    let series = answers.map(|(id, answer)| ([("rule", id.as_str())], u8::from(answer.is_none())));
    samples(
        "tradewind_ready",
        "gauge",
        "Whether the `ready` rule responds with 200 (1) or not (0).",
        series,
        text,
    );
}

/// Returns the drained regions. The author of a drain is known only if it was written at a node, as
/// an override.
pub(super) fn drained_regions(routes: &Routes, rules: &RuleSet) -> Vec<DrainedRegion> {
    let drains = routes.readiness_rules().filter_map(|route| {
        let Action::Drain(drain) = &route.rule.action else { return None };
        let author = rules.overrides.of(&route.id).map(|held| held.author().to_owned());
        let author = author.unwrap_or_default();
        Some(DrainedRegion { drain: drain.clone(), since: route.created, author })
    });
    drains.collect()
}
