//! Which alternative and which reading of a path decide a protecting condition.
//!
//! This is used only for explanations. It compiles the conditions again, and is never on the
//! request path.

use tradewind_model::rule::Alternative;

use super::conditions::{ProtectingCondition, RegexMode, Sense};
use super::interpretations::{PathInterpretations, Reading};
use crate::matching::matcher::MatchInput;

/// Why protecting conditions hold or not. `reading` is the interpretation of the path that decided,
/// and is set only if it differs from the request's own path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MatchEvidence {
    /// An alternative holds.
    Met {
        /// The index of the alternative.
        alternative: usize,
        /// The interpretation of the path that meets the alternative, unless it is the path itself.
        reading: Option<String>,
    },
    /// No alternative holds.
    Unmet {
        /// The interpretation of the path that meets no alternative, if the path itself does meet
        /// one.
        reading: Option<String>,
    },
    /// The path is too long to compare all its readings, so the condition is decided against the
    /// request.
    TooManyReadings,
}

/// The evidence for conditions that hold if one reading meets them, such as `deny` and `when`.
pub fn possibly(alternatives: &[Alternative], request: &MatchInput<'_>) -> MatchEvidence {
    let conditions = compile(alternatives, Sense::Possibly);
    let Some(readings) = readings(&conditions, request) else {
        return MatchEvidence::TooManyReadings;
    };

    for reading in readings.iter() {
        let Some(alternative) = first_met(&conditions, request, &reading) else { continue };

        let as_written = compile(&alternatives[alternative..=alternative], Sense::Certainly);
        // Report the folded path if the match relies on ignoring case, encoding or a trailing
        // slash.
        let is_literal = first_met(&as_written, request, &reading).is_some();
        let path =
            if is_literal || reading.folded.is_empty() { reading.path } else { &reading.folded };

        let differs = conditions[alternative].has_path() && path != request.path;
        return MatchEvidence::Met { alternative, reading: differs.then(|| path.to_owned()) };
    }

    MatchEvidence::Unmet { reading: None }
}

/// The evidence for conditions that every reading has to meet, such as `allow`.
pub fn certainly(alternatives: &[Alternative], request: &MatchInput<'_>) -> MatchEvidence {
    let conditions = compile(alternatives, Sense::Certainly);
    let Some(readings) = readings(&conditions, request) else {
        return MatchEvidence::TooManyReadings;
    };

    let mut met = None;
    for reading in readings.iter() {
        match first_met(&conditions, request, &reading) {
            Some(alternative) => met = met.or(Some(alternative)),
            // Name the reading only if an earlier one was met, because the first reading is the
            // path itself.
            None => return MatchEvidence::Unmet { reading: met.map(|_| reading.path.to_owned()) },
        }
    }

    match met {
        Some(alternative) => MatchEvidence::Met { alternative, reading: None },
        None => MatchEvidence::Unmet { reading: None },
    }
}

fn compile(alternatives: &[Alternative], sense: Sense) -> Vec<ProtectingCondition> {
    let compile = |alternative| ProtectingCondition::new(alternative, sense, RegexMode::Compiled);
    alternatives.iter().map(compile).collect()
}

fn readings<'r>(
    conditions: &[ProtectingCondition],
    request: &MatchInput<'r>,
) -> Option<PathInterpretations<'r>> {
    let has_paths = conditions.iter().any(ProtectingCondition::has_path);
    PathInterpretations::of(if has_paths { request.path } else { "" })
}

fn first_met(
    conditions: &[ProtectingCondition],
    request: &MatchInput<'_>,
    reading: &Reading<'_>,
) -> Option<usize> {
    conditions.iter().position(|condition| condition.holds(request, reading))
}
