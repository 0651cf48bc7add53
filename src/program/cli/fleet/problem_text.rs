//! Formats problems for `check` and `status`. Text from nodes and rules cannot inject line breaks.

use serde_json::Value;
use tradewind_client::escape::one_line;
use tradewind_client::output::time;
use tradewind_control::messages::fleet::document::problems::{ProblemEntry, Silence};

use crate::cli::suggestions::addressed;

/// Formats a problem, with its next step and its silence on further lines.
pub(super) fn problem_line(problem: &ProblemEntry) -> String {
    let mut text = one_line(&problem.text).into_owned();
    if let Some(first) = problem.first_seen
        && problem.recurrences > 0
    {
        text.push_str(&format!(
            " (occurred {} times since {})",
            problem.recurrences + 1,
            time(first)
        ));
    }

    if let Some(next) = &problem.next
        && problem.ended.is_none()
    {
        text.push_str(&format!("\n  next: {}", one_line(&addressed(next))));
    }
    if problem.is_error() && !problem.is_urgent() && problem.silence.is_none() {
        text.push_str("\n  not urgent");
    }

    if let Some(Silence { until, author, reason, .. }) = &problem.silence {
        let author = one_line(author);
        let reason = one_line(reason);
        text.push_str(&format!("\n  silenced until {} by {author}: {reason}", time(*until)));
    }

    text
}

/// Returns the JSON of a problem, in which the next step names this command's destination. An ended
/// problem has no next step to take, so it is shown as the journal recorded it.
pub(super) fn problem_json(problem: &ProblemEntry) -> Value {
    let mut entry = problem.with_nulls();
    if problem.ended.is_some() {
        return entry;
    }

    for key in ["next", "command"] {
        if let Some(Value::String(advice)) = entry.get_mut(key) {
            *advice = addressed(advice);
        }
    }
    entry
}

/// Formats a problem below a heading with its times, severity and id.
pub(super) fn journal_entry(problem: &ProblemEntry) -> String {
    let begun = problem.first_seen.or(problem.since).map_or("just now".to_owned(), time);
    let end = problem.ended.map_or("open".to_owned(), |at| format!("ended {}", time(at)));
    format!(
        "{begun}, {end}: {} {}\n  {}",
        problem.severity,
        one_line(&problem.id),
        problem_line(problem)
    )
}
