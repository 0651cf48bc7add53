//! An unsafe combination of rules, with its description and its remedy.

use std::fmt;

use tradewind_model::ids::RuleId;

use super::facts::SafetyFacts;
use super::{forged_headers, hidden_settings, opened_paths};

/// An unsafe combination of two rules, which may be the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hazard {
    pub kind: HazardKind,
    /// The rule that does not work as its author expects.
    pub rule: RuleId,
    /// The rule that causes this.
    pub other: RuleId,
    /// The header, setting or path. It tells apart the hazards of the same two rules.
    pub(super) subject: String,
    pub text: String,
    pub remedy: String,
}

/// What is unsafe about a combination of rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HazardKind {
    /// A condition reads the client's value of a header that authentication sets.
    ForgedHeader,
    /// An older site always hides a setting of this site.
    HiddenSetting,
    /// Another site hides a setting of this site if it is older, which is not known.
    PossiblyHiddenSetting,
    /// A rule for a more specific host serves a protected path without its protection.
    OpenedPath,
}

/// Returns all hazards among these rules.
pub fn hazards(rules: &[&SafetyFacts]) -> Vec<Hazard> {
    let mut found = forged_headers::find(rules);
    found.extend(hidden_settings::find(rules));
    found.extend(opened_paths::find(rules));
    found
}

impl Hazard {
    /// What identifies the hazard before and after a write. A header may have many setters, and the
    /// hazard stays the same whichever of them is named.
    pub(super) fn key(&self) -> (HazardKind, &RuleId, Option<&RuleId>, &str) {
        let other = (self.kind != HazardKind::ForgedHeader).then_some(&self.other);
        (self.kind, &self.rule, other, &self.subject)
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.text, self.remedy)
    }
}
