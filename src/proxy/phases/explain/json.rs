//! The part of the response to `GET /v1/explain` that nodes and orchestrators have in common.

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_rules::wire::combined_settings::{Level, combined, settings_json};

use crate::phases::explain::explanation::{Explanation, Step, StepResult};

/// An explanation as JSON. `level` finds the data of a rule or site, without its passwords.
pub fn explanation_json(found: &Explanation, level: impl Fn(&RuleId) -> Option<Level>) -> Value {
    let verdict = &found.verdict;
    let status = verdict.status_code();
    let other = |(rule, why): &(RuleId, String)| json!({ "rule": rule.as_str(), "why": why });
    let mut body = json!({
        "rule": found.rule.as_ref().map(RuleId::as_str),
        "version": found.version.map(|version| version.get()),
        "why": why(found),
        "rejected": found.other_rules.iter().map(other).collect::<Vec<_>>(),
        "sites": found.sites.iter().map(RuleId::as_str).collect::<Vec<_>>(),
        "protectedBy": found.protecting.iter().map(RuleId::as_str).collect::<Vec<_>>(),
        "settings": settings(found, level),
        "steps": found.trace.steps.iter().map(step_json).collect::<Vec<_>>(),
        "verdict": {
            "text": found.summary(),
            "status": status,
            "forwarded": verdict.is_forwarded(),
            "from": verdict.step.from.as_ref().map(|owner| owner.id.as_str()),
            "assumes": found.trace.assumptions,
            "next": verdict.next,
        },
        "notes": found.trace.notes,
    });
    if found.rule.is_some() {
        body["alternative"] = json!(found.alternative);
        body["action"] = json!(verdict.action);
        // Earlier releases of the command show the targets only if there is no status.
        if !verdict.is_forwarded() {
            body["status"] = json!(status);
            body["location"] = json!(verdict.location);
        }
    }
    body
}

fn step_json(step: &Step) -> Value {
    let result = match step.result {
        StepResult::Passes => "passes",
        StepResult::Depends => "depends",
        StepResult::Refuses => "refuses",
        StepResult::Responds => "responds",
        StepResult::Skipped => "skipped",
    };
    json!({
        "phase": step.phase,
        "from": step.from.as_ref().map(|owner| owner.id.as_str()),
        "fromKind": step.from.as_ref().map(|owner| owner.noun),
        "result": result,
        "text": step.text,
    })
}

/// Why the request has this rule, or none.
fn why(found: &Explanation) -> String {
    let text = match (found.verdict.action, &found.rule) {
        ("invalid", None) => {
            let (why, status) =
                (&found.verdict.step.text, found.verdict.status_code().unwrap_or(0));
            return format!("rejected before a rule is looked up, {why}: {status}");
        }
        (_, None) => "no rule matches this request: 404",
        ("maintenance", _) => "maintenance takes precedence over all other rules of the host",
        ("rejected", _) => "it would protect the request, and this node rejects it",
        _ => "the first match by host, path, method, scheme, headers, query, home and age",
    };
    text.to_owned()
}

/// The settings of the rule and its sites together, each with its source; empty without a site.
fn settings(found: &Explanation, level: impl Fn(&RuleId) -> Option<Level>) -> Value {
    if found.sites.is_empty() {
        return json!([]);
    }
    let rule = found.rule.iter().filter(|rule| !found.sites.contains(rule));
    let levels: Vec<Level> = rule.chain(&found.sites).filter_map(level).collect();
    settings_json(&combined(&levels))
}
