//! The part of the response to `GET /v1/explain` that nodes and orchestrators have in common.

use tradewind_model::ids::RuleId;
use tradewind_rules::documents::combined_settings::{Setting, SettingsLevel, combined};
use tradewind_rules::documents::explanation::{
    ExplanationDocument, OtherRule, StepEntry, VerdictEntry,
};
use tradewind_rules::filters::applied::Extent;

use crate::phases::explain::explanation::{ExplainedStep, Explanation};

/// Converts an explanation to its JSON document. `level` looks up the data of a rule or site,
/// without its passwords.
pub fn explanation_document(
    found: &Explanation,
    level: impl Fn(&RuleId) -> Option<SettingsLevel>,
) -> ExplanationDocument {
    let verdict = &found.verdict;
    let status = verdict.status_code();
    let other =
        |(rule, why): &(RuleId, String)| OtherRule { rule: rule.to_string(), why: why.clone() };

    let mut document = ExplanationDocument {
        rule: found.rule.as_ref().map(RuleId::to_string),
        version: found.version.map(|version| version.get()),
        internal_rule: found.internal_rule.as_ref().map(RuleId::to_string),
        why: why(found),
        rejected: found.other_rules.iter().map(other).collect(),
        sites: found.sites.iter().map(RuleId::to_string).collect(),
        protected_by: found.protecting.iter().map(RuleId::to_string).collect(),
        settings: settings(found, level),
        steps: found.trace.steps.iter().map(step_entry).collect(),
        verdict: VerdictEntry {
            text: found.summary(),
            status,
            forwarded: verdict.is_forwarded(),
            from: verdict.step.from.as_ref().map(|owner| owner.id.to_string()),
            assumes: found.trace.assumptions.clone(),
            next: verdict.next.clone(),
        },
        notes: found.trace.notes.clone(),
        ..ExplanationDocument::default()
    };

    if found.rule.is_some() {
        document.alternative = Some(found.alternative);
        document.action = Some(verdict.action.to_owned());
        // Omit the status of a forwarded request, because readers of the document may show the
        // targets only if there is no status.
        if !verdict.is_forwarded() {
            document.status = Some(status);
            document.location = Some(verdict.location.clone());
        }
    }

    document
}

fn step_entry(step: &ExplainedStep) -> StepEntry {
    StepEntry {
        phase: step.phase.to_owned(),
        from: step.from.as_ref().map(|owner| owner.id.to_string()),
        from_kind: step.from.as_ref().map(|owner| owner.noun.to_owned()),
        result: step.result.into(),
        text: step.text.clone(),
    }
}

/// Describes why the rule was chosen, or why none was.
fn why(found: &Explanation) -> String {
    let text = match (found.verdict.action, &found.rule) {
        ("invalid", None) => {
            let why = &found.verdict.step.text;
            let status = found.verdict.status_code().unwrap_or(0);
            return format!("rejected with status {status} before rule matching: {why}");
        }
        (_, None) => "no rule matches this request: 404",
        ("maintenance", _) => "maintenance takes precedence over all other rules for the host",
        ("rejected", _) => {
            "this rule restricts access to the request, but was rejected by this node"
        }
        _ => {
            "best match, ranked by host, path, method, scheme, headers, query, `home` and rule age"
        }
    };
    text.to_owned()
}

/// The combined settings of the rule and its sites, each with its source. Empty if there is no
/// site.
fn settings(found: &Explanation, level: impl Fn(&RuleId) -> Option<SettingsLevel>) -> Vec<Setting> {
    if found.sites.is_empty() {
        return Vec::new();
    }

    let rule = found.rule.iter().filter(|rule| !found.sites.contains(rule));
    let mut levels: Vec<SettingsLevel> = rule.chain(&found.sites).filter_map(&level).collect();
    let protecting = found.protecting.iter().filter_map(level);
    levels.extend(protecting.map(|level| SettingsLevel { extent: Extent::Protection, ..level }));
    combined(&levels)
}
