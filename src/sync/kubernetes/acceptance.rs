//! Decides how many rules of a route work, for its conditions `Accepted` and `PartiallyInvalid`.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::kubernetes::{RouteParent, RouteState};
use tradewind_import::missing::Note;
use tradewind_import::translation::{Import, Imported, SourceAtPort};

use crate::fallbacks::RuleRefusal;

/// An index of which translated rules work, and why the others do not. Its keys are sources, which
/// are the rules of Kubernetes routes that they were made from.
pub(super) struct ClosedRules<'a> {
    /// The first note that closes each source.
    closed: BTreeMap<&'a str, &'a Note>,
    /// The sources that serve at least one host.
    working: BTreeSet<SourceAtPort>,
    /// The sources that have at least one closed rule.
    impaired: BTreeSet<SourceAtPort>,
    displaced: &'a BTreeMap<SourceAtPort, Note>,
    refused: &'a BTreeMap<SourceAtPort, RuleRefusal>,
}

/// Whether all, some or none of a route's rules work. The message describes the rules that do not.
pub(super) enum Acceptance {
    Whole,
    Partial(String),
    Nothing(String),
}

impl<'a> ClosedRules<'a> {
    pub(super) fn of(
        import: &'a Import,
        refused: &'a BTreeMap<SourceAtPort, RuleRefusal>,
    ) -> ClosedRules<'a> {
        let mut closed = BTreeMap::new();
        for (source, note) in import.all_notes().filter(|(_, note)| note.closes) {
            closed.entry(source).or_insert(note);
        }

        let (impaired, working): (Vec<_>, Vec<_>) =
            import.rules.iter().partition(|rule| rule.notes.iter().any(|note| note.closes));
        ClosedRules {
            closed,
            working: working.into_iter().map(Imported::source_at_port).collect(),
            impaired: impaired.into_iter().map(Imported::source_at_port).collect(),
            displaced: &import.displaced,
            refused,
        }
    }

    /// How much of a route works at the ports of one parent.
    pub(super) fn acceptance(&self, route: &RouteState, parent: &RouteParent) -> Acceptance {
        let mut reasons = Vec::new();
        let mut has_working_rule = false;

        for (index, source) in route.sources.iter().enumerate() {
            for key in parent.ports.iter().map(|port| (source.clone(), port.clone())) {
                // Report a rule that has lost its port to another route. TCPRoutes are exempt,
                // because the Gateway API accepts one even if an older one has its listener.
                if let Some(Note { what, instead, .. }) = self.displaced.get(&key)
                    && route.route.0 != "TCPRoute"
                {
                    reasons.push(format!("Rule {}: {what} ({instead})", index + 1));
                    continue;
                }

                // Report a rule that is refused or closed. It may still work for some hosts.
                let is_working = self.working.contains(&key);
                let is_whole = is_working && !self.impaired.contains(&key);
                let note = if is_whole { None } else { self.closed.get(source.as_str()) };
                let refusal = self.refused.get(&key);
                has_working_rule |=
                    (note.is_none() || is_working) && refusal.is_none_or(RuleRefusal::is_partial);

                if let Some(refusal) = refusal {
                    reasons.push(format!("Rule {} was refused: {refusal}", index + 1));
                }
                if let Some(Note { what, instead, .. }) = note {
                    reasons.push(format!("Rule {} responds 403: {what} ({instead})", index + 1));
                }
            }
        }

        reasons.dedup();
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

/// The longest message of a status condition. The API server refuses more than 32,768 bytes.
const MAX_MESSAGE_CHARS: usize = 4_000;
