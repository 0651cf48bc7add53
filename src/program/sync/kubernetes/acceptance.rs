//! Whether the rules of a route work, as the conditions `Accepted` and `PartiallyInvalid` report
//! it.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::kubernetes::RouteState;
use tradewind_import::missing::Note;
use tradewind_import::translation::Import;

use crate::sync::fallbacks::Refusal;

/// Which rules of an import are closed, by their sources.
pub(super) struct ClosedRules<'a> {
    /// The first note that closes each source.
    closed: BTreeMap<&'a str, &'a Note>,
    /// The sources that serve at least one host.
    working: BTreeSet<&'a str>,
    refused: &'a BTreeMap<String, Refusal>,
}

/// How much of a route works, with a message about the rest.
pub(super) enum Acceptance {
    Whole,
    Partial(String),
    Nothing(String),
}

impl<'a> ClosedRules<'a> {
    pub(super) fn of(
        import: &'a Import,
        refused: &'a BTreeMap<String, Refusal>,
    ) -> ClosedRules<'a> {
        let mut closed = BTreeMap::new();
        for (source, note) in import.all_notes().filter(|(_, note)| note.closes) {
            closed.entry(source).or_insert(note);
        }
        let open = import.rules.iter().filter(|rule| !rule.notes.iter().any(|note| note.closes));
        ClosedRules { closed, working: open.map(|rule| rule.source.as_str()).collect(), refused }
    }

    pub(super) fn acceptance(&self, route: &RouteState) -> Acceptance {
        let mut reasons = Vec::new();
        let mut has_working_rule = false;
        for (index, source) in route.sources.iter().enumerate() {
            let note = self.closed.get(source.as_str());
            let refusal = self.refused.get(source);
            has_working_rule |= (note.is_none() || self.working.contains(source.as_str()))
                && refusal.is_none_or(Refusal::is_partial);
            if let Some(refusal) = refusal {
                reasons.push(format!("Rule {} was refused: {refusal}", index + 1));
            }
            if let Some(Note { what, instead, .. }) = note {
                reasons.push(format!("Rule {} responds 403: {what} ({instead})", index + 1));
            }
        }
        let message: String = reasons.join("; ").chars().take(MAX_MESSAGE_CHARS).collect();
        if reasons.is_empty() {
            Acceptance::Whole
        } else if has_working_rule {
            // The Gateway API requires the message to begin with "Dropped Rule".
            Acceptance::Partial(format!("Dropped {message}"))
        } else {
            Acceptance::Nothing(message)
        }
    }
}

/// The API server refuses a condition whose message has more than 32,768 bytes.
const MAX_MESSAGE_CHARS: usize = 4_000;
