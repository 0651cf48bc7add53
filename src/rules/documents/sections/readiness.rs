//! Reads `ready` and `drain`. Through these rules, nodes report to external health checkers whether
//! they should receive clients.
//!
//! A `ready` rule takes precedence over all other rules, so it may match exact paths only. A drain
//! matches no request, and is valid only under the id of its region.

use tradewind_model::ids::RuleId;
use tradewind_model::limits::COMMIT_MESSAGE_BYTES;
use tradewind_model::readiness::{Drain, MAX_REQUIRED_RULES, drain_rule_id};
use tradewind_model::rule::{Action, Alternative, PathMatch};

use crate::filters::{self, AllowedIn, KINDS};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::{Section, pointer_to};
use crate::syntax::text;

/// Reads `ready`, and returns the rules that it names.
pub(super) fn ready(data: &mut Section<'_>, findings: &mut Findings) -> Option<Vec<RuleId>> {
    let mut section = data.section("ready", findings)?;
    let ids = section.read_list("rules", MAX_REQUIRED_RULES, required_rule, findings);
    Some(ids.iter().filter_map(|id| RuleId::parse(id)).collect())
}

pub(super) fn drain(data: &mut Section<'_>, findings: &mut Findings) -> Option<Drain> {
    let mut section = data.section("drain", findings)?;
    section.require("region", findings);
    let region = section.read("region", text::label, findings);

    let message = section.text("message", findings).unwrap_or_default().to_owned();
    if message.len() > COMMIT_MESSAGE_BYTES {
        let detail = format!("the message must not exceed {COMMIT_MESSAGE_BYTES} bytes");
        findings.note(&section.pointer_to("message"), ProblemCode::TooLarge, detail);
    }

    Some(Drain { region: region?, message })
}

/// Refuses a `ready` rule that could capture application traffic, or that has a filter without
/// effect.
pub(super) fn check_ready(
    data: &Section<'_>,
    alternatives: &[Alternative],
    findings: &mut Findings,
) {
    let is_exact =
        |alternative: &Alternative| matches!(alternative.path, Some(PathMatch::Exact(_)));
    if !alternatives.iter().all(is_exact) {
        let detail = "requires an exact path in every alternative of `match`, because it takes \
                      precedence over all other rules";
        let hint = "for example match: { any: [{ path: { exact: /.well-known/ready } }] }";
        let error = InvalidValue::new(detail).code(ProblemCode::Conflict).hint(hint);
        findings.add(&data.pointer_to("ready"), error);
    }

    for at in filters::pointers(data, |kind| kind.allowed_in != AllowedIn::AllRules) {
        let allowed = KINDS.iter().filter(|kind| kind.allowed_in == AllowedIn::AllRules);
        let allowed = allowed.map(|kind| kind.name).collect::<Vec<_>>().join(" and ");
        let detail = format!("has no effect in a rule with `ready`, which only supports {allowed}");
        findings.note(&at, ProblemCode::Conflict, detail);
    }
}

/// Refuses every other field beside `drain`.
pub(super) fn check_drain(data: &Section<'_>, findings: &mut Findings) {
    let keys = "match filters balance timeouts retry health limits buffering nodes home \
                hostHeader waitForTarget connections notify";
    for key in keys.split(' ').filter(|key| data.has(key)) {
        findings.note(
            &data.pointer_to(key),
            ProblemCode::Conflict,
            "has no effect in a rule with `drain`",
        );
    }
}

/// Refuses a drain whose rule id is not the id reserved for its region. `at` is the pointer to the
/// rule's data.
pub(in crate::documents) fn check_drain_id(
    id: &RuleId,
    action: &Action,
    at: &str,
    findings: &mut Findings,
) {
    let Action::Drain(Drain { region, .. }) = action else { return };
    if let Some(expected) = drain_rule_id(region).filter(|expected| expected != id) {
        let error = InvalidValue::new(format!("is valid only in the rule with id {expected}"));
        let hint = format!("create this rule with `tradewind drain --region {region}`");
        findings.add(&pointer_to(at, "drain"), error.code(ProblemCode::Conflict).hint(hint));
    }
}

fn required_rule(text: &str) -> Result<String, InvalidValue> {
    if RuleId::parse(text).is_some() {
        return Ok(text.to_owned());
    }
    let error = InvalidValue::new(format!("{} is not a valid rule id", quoted(text)));
    Err(error.hint("use the id of a rule that has targets and health.active"))
}

#[cfg(test)]
mod tests {
    use crate::documents::document::rules_from_yaml_or_json;

    const MATCH: &str = "match: { any: [{ path: { exact: /ready } }] }";

    /// The problems of a rule; empty if it is valid.
    fn problems(id: &str, data: &str) -> String {
        let parsed = rules_from_yaml_or_json(&format!("{{ id: {id}, data: {{ {data} }} }}"));
        parsed.err().map(|problems| problems.to_string()).unwrap_or_default()
    }

    #[test]
    fn readiness_rule_rejects_unsupported_settings() {
        let rules =
            |count: usize| (0..count).map(|n| format!("r{n}")).collect::<Vec<_>>().join(",");
        let access = "filters: [{ access: { allow: [{ clientAddress: [10.0.0.0/8] }] } }]";

        for valid in [
            format!("{MATCH}, ready: {{}}"),
            format!("{MATCH}, ready: {{ rules: [{}] }}", rules(16)),
            format!("{MATCH}, ready: {{}}, {access}, nodes: {{ regions: [fra] }}"),
        ] {
            assert_eq!(problems("ready", &valid), "");
        }

        for (invalid, cause) in [
            ("ready: {}".to_owned(), "requires an exact path"),
            ("match: { any: [{ path: { prefix: /a } }] }, ready: {}".to_owned(), "an exact path"),
            (format!("{MATCH}, ready: {{ rules: [{}] }}", rules(17)), "16"),
            (format!("{MATCH}, ready: {{ rules: [a, a] }}"), "twice"),
            (format!("{MATCH}, ready: {{ rules: ['A b'] }}"), "not a valid rule id"),
            (
                format!("{MATCH}, ready: {{}}, filters: [{{ compression: {{}} }}]"),
                "only supports access",
            ),
            (format!("{MATCH}, ready: {{}}, retry: {{ attempts: 1 }}"), "rules with targets"),
            (format!("{MATCH}, ready: {{}}, respond: {{}}"), "only one of"),
        ] {
            let found = problems("ready", &invalid);
            assert!(found.contains(cause), "{invalid}: {found}");
        }
    }

    #[test]
    fn drain_rule_requires_region_id_and_no_other_settings() {
        let id = "tradewind.drain.sin";
        assert_eq!(problems(id, "drain: { region: SIN, message: power work }"), "");
        for (id, invalid, cause) in [
            ("shop-drain", "drain: { region: sin }", "only in the rule with id"),
            (id, "drain: { region: fra }", "tradewind.drain.fra"),
            (id, "drain: {}", "is required"),
            (id, "drain: { region: sin }, hostHeader: target", "has no effect"),
            (id, "drain: { region: sin }, waitForTarget: 30s", "has no effect"),
            (id, "drain: { region: sin }, connections: { reuse: false }", "has no effect"),
            (id, "drain: { region: sin }, notify: false", "has no effect"),
            (id, "drain: { region: sin }, nodes: { regions: [sin] }", "has no effect"),
        ] {
            let found = problems(id, invalid);
            assert!(found.contains(cause), "{invalid}: {found}");
        }
    }
}
