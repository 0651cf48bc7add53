//! Which alternative and which interpretation of a path decide a protecting condition.
//!
//! This is used only for explanations. It compiles the conditions again, and is never on the
//! request path.

use tradewind_model::rule::Alternative;

use super::conditions::{ProtectingCondition, RegexMode, Sense};
use super::interpretations::{Interpretation, PathInterpretations};
use crate::matcher::MatchInput;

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
    /// The path is too long to compare all its interpretations, so the condition is decided against
    /// the request.
    TooManyReadings,
}

/// The evidence for conditions that hold if one interpretation meets them, such as `deny` and
/// `when`.
pub fn possibly(alternatives: &[Alternative], request: &MatchInput<'_>) -> MatchEvidence {
    let conditions = compile(alternatives, Sense::Possibly);
    let Some(interpretations) = interpretations(&conditions, request) else {
        return MatchEvidence::TooManyReadings;
    };

    for interpretation in interpretations.iter() {
        let Some(alternative) = first_met(&conditions, request, &interpretation) else { continue };

        let as_written = compile(&alternatives[alternative..=alternative], Sense::Certainly);
        // Report the folded path if the match relies on ignoring case, encoding or a trailing
        // slash.
        let is_literal = first_met(&as_written, request, &interpretation).is_some();
        let path = if is_literal || interpretation.folded.is_empty() {
            interpretation.path
        } else {
            &interpretation.folded
        };

        let differs = conditions[alternative].has_path() && path != request.path;
        return MatchEvidence::Met { alternative, reading: differs.then(|| path.to_owned()) };
    }

    MatchEvidence::Unmet { reading: None }
}

/// The evidence for conditions that every interpretation has to meet, such as `allow`.
pub fn certainly(alternatives: &[Alternative], request: &MatchInput<'_>) -> MatchEvidence {
    let conditions = compile(alternatives, Sense::Certainly);
    let Some(interpretations) = interpretations(&conditions, request) else {
        return MatchEvidence::TooManyReadings;
    };

    let mut met = None;
    for interpretation in interpretations.iter() {
        match first_met(&conditions, request, &interpretation) {
            Some(alternative) => met = met.or(Some(alternative)),
            // Name the interpretation only if an earlier one was met, because the first
            // interpretation is the path itself.
            None => {
                return MatchEvidence::Unmet {
                    reading: met.map(|_| interpretation.path.to_owned()),
                };
            }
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

fn interpretations<'r>(
    conditions: &[ProtectingCondition],
    request: &MatchInput<'r>,
) -> Option<PathInterpretations<'r>> {
    let has_paths = conditions.iter().any(ProtectingCondition::has_path);
    PathInterpretations::of(if has_paths { request.path } else { "" })
}

fn first_met(
    conditions: &[ProtectingCondition],
    request: &MatchInput<'_>,
    interpretation: &Interpretation<'_>,
) -> Option<usize> {
    conditions.iter().position(|condition| condition.holds(request, interpretation))
}
