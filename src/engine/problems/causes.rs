//! One cause makes one problem: an error takes in the problems that only follow from it.

use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;

/// The kinds that can explain others. Those that are closer to the root come first.
const CAUSES: [&str; 11] = [
    "relay_missing",
    "relay_unreachable",
    "relay_refuses",
    "relay_needs_certificate",
    "auth_unavailable",
    "no_targets",
    "client_ca_expires",
    "certificate_expires",
    "certificate_not_renewed",
    "rule_fails",
    "target_unreachable",
];
/// The effects that the text of their cause names.
const NAMED_EFFECTS: usize = 2;

/// Merges each problem into the error that explains it.
pub fn merge_effects(problems: &mut Vec<Finding>) {
    for kind in CAUSES {
        let is_cause = |it: &mut Finding| it.kind == kind && it.severity == Severity::Error;
        let causes: Vec<Finding> = problems.extract_if(.., is_cause).collect();
        for mut cause in causes {
            cause.subjects = cause.subjects();
            let effects: Vec<Finding> =
                problems.extract_if(.., |it| explains(&cause, it)).collect();
            for effect in effects.iter().take(NAMED_EFFECTS) {
                // The rest of the text is about the cause.
                cause.text.extend(["; ", effect.text.split("; ").next().unwrap_or_default()]);
            }
            problems.push(effects.into_iter().fold(cause, with_effect));
        }
    }
}

fn explains(cause: &Finding, effect: &Finding) -> bool {
    let has_its_rules = || effect.rules().is_subset(&cause.rules());
    // A target that fails is a cause of its own.
    let is_unexplained = effect.target.is_none();
    match (cause.kind, effect.kind) {
        (_, "rule_fails") if cause.kind.starts_with("relay_") => {
            is_unexplained && effect.cut_off == cause.region
        }
        ("auth_unavailable", "rule_fails" | "rule_hangs" | "target_unreachable" | "no_targets") => {
            let is_of_service = effect.rules().iter().all(|id| cause.subjects == [id.as_str()]);
            let is_of_clients =
                effect.kind == "rule_hangs" || effect.kind == "rule_fails" && is_unexplained;
            is_of_service || is_of_clients && has_its_rules()
        }
        ("no_targets", "rule_fails") | ("client_ca_expires", "credentials_refused") => {
            has_its_rules()
        }
        ("no_targets" | "rule_fails" | "target_unreachable", "not_ready") => has_its_rules(),
        ("certificate_expires" | "certificate_not_renewed", "certificate_rejected") => {
            effect.subjects.iter().all(|host| cause.subjects.contains(host))
        }
        _ => false,
    }
}

fn with_effect(mut cause: Finding, effect: Finding) -> Finding {
    cause = cause.with_rules(effect.rules());
    cause.affected += effect.affected;
    cause.since = cause.since.or(effect.since);
    if cause.revision.is_none() && effect.revision.is_some() {
        // It knows the commit, and how to undo it.
        cause.revision = effect.revision;
        cause.next = effect.next;
        cause.command = effect.command;
    }
    cause
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    fn error(kind: &'static str, rule: &str, target: Option<&str>) -> Finding {
        let found = Finding::new(Severity::Error, kind, format!("{rule}: {kind}; why"), "");
        Finding { target: target.map(str::to_owned), ..found.with_rule(RuleId::parse(rule)) }
    }

    fn merged(mut problems: Vec<Finding>) -> Vec<String> {
        merge_effects(&mut problems);
        problems.into_iter().map(|it| it.text).collect()
    }

    #[test]
    fn an_auth_service_that_is_down_is_one_error() {
        let auth = error("auth_unavailable", "wiki", None).about(["sso"]);
        let all =
            vec![error("rule_fails", "wiki", None), error("rule_fails", "sso", Some("a")), auth];
        assert_eq!(merged(all), ["wiki: auth_unavailable; why; wiki: rule_fails; sso: rule_fails"]);
    }

    #[test]
    fn an_error_hides_neither_another_rule_nor_a_second_cause() {
        for other in [
            error("rule_fails", "shop", None),
            error("rule_fails", "wiki", Some("a")),
            error("target_unreachable", "wiki", Some("a")),
        ] {
            let auth = error("auth_unavailable", "wiki", None).about(["sso"]);
            let relay = error("relay_missing", "wiki", None).with_region("sin".to_owned());
            assert_eq!(merged(vec![other, auth, relay]).len(), 3);
        }
    }
}
