//! The key `history`: the last hour of the fleet, or a period of one rule or node.

use tradewind_model::moment::{Moment, millis};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::traffic::Requests;
use tradewind_monitor::traffic::timelines::{ChartOutcome, Interval, TimelineSubject};
use tradewind_monitor::traffic::window::STEP;

use super::document::traffic::History;
use super::facts::FleetFacts;
use super::stats::{quantile_ms, rate, rounded};
use super::{cache, refusals};

/// The maximum number of points in a chart.
const MAX_POINTS: u32 = 180;

/// Builds the history that the selection asks for. Steps without reports are `null`.
pub(super) fn history(facts: &FleetFacts<'_>) -> History {
    let elapsed = millis(facts.now.since(Moment::START));
    let history = match facts.selection.timeline() {
        Some((subject, steps)) => of_subject(facts, &subject, steps, elapsed / millis(STEP)),
        None => of_fleet(facts),
    };
    History { end: facts.wall.0.saturating_sub(elapsed % millis(STEP)), ..history }
}

fn of_fleet(facts: &FleetFacts<'_>) -> History {
    let hour = facts.traffic.hour(facts.now);
    let seconds = STEP.as_secs_f64();
    let series = |of: &dyn Fn(&Requests, &Latencies) -> Option<f64>| -> Vec<Option<f64>> {
        hour.iter().map(|step| step.and_then(|step| of(&step.requests, &step.latencies))).collect()
    };
    let details = facts.traffic.detailed_hour(facts.now);

    let mut history = History {
        step_ms: millis(STEP),
        requests_per_second: series(&|requests, _| Some(rate(requests.answered, seconds))),
        failed_share: series(&|requests, _| {
            (requests.answered > 0).then(|| rounded(requests.failed_share(), 1e5))
        }),
        p50_ms: series(&|_, latencies| quantile_ms(latencies, 0.5)),
        p99_ms: series(&|_, latencies| quantile_ms(latencies, 0.99)),
        nodes: details.iter().map(|step| step.and_then(|step| step.nodes)).collect(),
        hit_share: details
            .iter()
            .map(|step| step.and_then(|it| cache::hit_share(&it.cache)))
            .collect(),
        ..History::default()
    };

    refusals::add_history(&mut history, &facts.traffic.refusal_hour(facts.now));
    history
}

/// Builds the history of one rule or node. Time is counted in units of `STEP`: the history covers
/// `steps` of them, and ends at `end`.
fn of_subject(facts: &FleetFacts<'_>, subject: &TimelineSubject, steps: u32, end: u64) -> History {
    let length = steps.div_ceil(MAX_POINTS);
    let end = u32::try_from(end).unwrap_or(u32::MAX);
    let intervals = facts.traffic.series(subject, end, length, steps / length);

    let series = |parts: f64, of: &dyn Fn(&Interval) -> Option<f32>| -> Vec<Option<f64>> {
        intervals.iter().map(|it| Some(rounded(of(it.as_ref()?)?.into(), parts))).collect()
    };
    let measured = |ms: f32| (ms > 0.0).then_some(ms);
    let by_outcome = ChartOutcome::ALL
        .map(|outcome| (outcome.as_str().to_owned(), series(1e3, &|it| Some(it.rate(outcome)))));

    History {
        step_ms: millis(STEP * length),
        requests_per_second: series(1e3, &|it| Some(it.total_rate())),
        failed_share: series(1e5, &|it| it.share(ChartOutcome::Failed)),
        refused_share: Some(series(1e5, &|it| it.share(ChartOutcome::Refused))),
        p50_ms: series(10.0, &|it| measured(it.p50_ms)),
        p99_ms: series(10.0, &|it| measured(it.p99_ms)),
        by_outcome: Some(by_outcome.into()),
        unusable_targets: Some(intervals.iter().map(|it| Some((*it)?.unusable_targets)).collect()),
        ..History::default()
    }
}
