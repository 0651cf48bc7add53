//! An unsafe setting or combination of rules, with its description and its remedy.

use std::fmt;

use tradewind_model::ids::RuleId;
use tradewind_rules::documents::document::unsafe_settings;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::problems::Problem;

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

/// What is unsafe about a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HazardKind {
    /// A setting of the rule is unsafe by itself. The parser refuses it in a new rule.
    Setting,
    /// A condition reads the client's value of a header that authentication sets.
    ForgedHeader,
    /// An older site always hides a setting of this site.
    HiddenSetting,
    /// Another site hides a setting of this site if it is older, which is not known.
    PossiblyHiddenSetting,
    /// A rule for a more specific host serves a protected path without its protection.
    OpenedPath,
}

/// Returns the unsafe settings of one stored version of a rule. This may validate the rule,
/// which is slow.
pub fn of_settings(id: &RuleId, version: &RuleVersion) -> Vec<Hazard> {
    let problems =
        if version.may_be_unsafe() { unsafe_settings(version.bytes()) } else { Vec::new() };
    let hazard = |Problem { pointer, detail, hint, .. }| Hazard {
        kind: HazardKind::Setting,
        rule: id.clone(),
        other: id.clone(),
        text: format!("{pointer} of rule {id} {detail}"),
        subject: pointer,
        remedy: hint.unwrap_or_default(),
    };
    problems.into_iter().map(hazard).collect()
}

/// Returns the hazards that arise between the settings of these rules.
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
