//! Links findings to the error that causes them, so that one cause is reported as one problem.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding};
use crate::fleet::problem_kind::ProblemKind::{self, *};

/// Which kinds of problems can explain which others, as `(causes, effects)`. Root causes come
/// first.
const CAUSES: [(&[ProblemKind], &[ProblemKind]); 6] = [
    (&[RelayMissing, RelayUnreachable, RelayRefuses, RelayNeedsCertificate], &[RuleFails]),
    (&[AuthUnavailable], &[RuleFails, RuleHangs, TargetUnreachable, TargetNameGone, NoTargets]),
    (&[NoTargets, RoleVacant, RoleConflict, InternalRuleMissing], &[RuleFails, NotReady]),
    (&[ClientCaExpires], &[CredentialsRefused]),
    (&[CertificateExpires, CertificateNotRenewed], &[CertificateRejected]),
    (&[RuleFails, TargetUnreachable, TargetNameGone], &[NotReady]),
];
/// The maximum number of effects that the text of a cause names.
const NAMED_EFFECTS: usize = 2;

/// Makes each finding a part of the error that explains it.
pub(super) fn link_effects(found: &mut [Finding]) {
    for (causes, effects) in CAUSES {
        let of_kinds = |kinds: &[ProblemKind]| {
            Vec::from_iter(
                (0..found.len())
                    .filter(|at| kinds.contains(&found[*at].kind) && found[*at].part_of.is_none()),
            )
        };
        let mut effects = of_kinds(effects);

        for index in of_kinds(causes) {
            if effects.is_empty() || found[index].severity != Severity::Error {
                continue;
            }

            let mut cause = found[index].clone().about(found[index].subject());
            let rules = found[index].rules();
            let explained =
                Vec::from_iter(effects.extract_if(.., |at| explains(&cause, &rules, &found[*at])));

            for at in explained {
                let effect = &mut found[at];
                effect.part_of = Some(cause.id());
                include(&mut cause, effect);
                name_effect(&mut cause, &effect.group.as_deref().unwrap_or(effect).what);
            }
            found[index] = cause;
        }
    }
}

fn explains(cause: &Finding, rules: &BTreeSet<&RuleId>, effect: &Finding) -> bool {
    let rules_of_effect = || effect.rule.iter().chain(&effect.rules);
    let has_its_rules = || rules_of_effect().all(|id| rules.contains(id));
    // A finding that names a failing target already has its explanation.
    let is_unexplained = effect.target.is_none();

    match cause.kind {
        RelayMissing | RelayUnreachable | RelayRefuses | RelayNeedsCertificate => {
            is_unexplained && effect.cut_off == cause.region
        }
        AuthUnavailable => {
            let is_of_service = rules_of_effect().all(|id| cause.subject() == id.as_str());
            let is_of_clients =
                effect.kind == RuleHangs || effect.kind == RuleFails && is_unexplained;
            is_of_service || is_of_clients && has_its_rules()
        }
        CertificateExpires | CertificateNotRenewed => effect.subject() == cause.subject(),
        InternalRuleMissing => is_unexplained && has_its_rules(),
        _ => has_its_rules(),
    }
}

/// Adds the affected rules, the request rate and the suspected commit of the finding `part` to
/// `whole`.
pub(super) fn include(whole: &mut Finding, part: &Finding) {
    whole.rules.extend(part.rules().into_iter().cloned());
    whole.public_rules.extend(part.public_rules.iter().cloned());
    whole.affected += part.affected;
    whole.since = whole.since.or(part.since);

    if whole.revision.is_none() && part.revision.is_some() {
        // Only the part names the suspected commit, so its advice on undoing the commit is used
        // too.
        whole.revision = part.revision;
        whole.next.clone_from(&part.next);
        whole.command.clone_from(&part.command);
        whole.clauses.extend(
            part.clauses
                .iter()
                .filter(|(role, _)| *role == ClauseRole::Commit)
                .map(|(_, it)| (ClauseRole::Cause, it.clone())),
        );
    }
}

pub(super) fn name_effect(cause: &mut Finding, effect: &str) {
    let mut named = cause.clauses.iter().filter(|(role, _)| *role == ClauseRole::Effect);
    if named.clone().count() < NAMED_EFFECTS && named.all(|(_, known)| known != effect) {
        cause.clauses.push((ClauseRole::Effect, effect.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    fn error(kind: ProblemKind, rule: &str, target: Option<&str>) -> Finding {
        let found = Finding::new(Severity::Error, kind, format!("{rule}: {}", kind.as_str()), "")
            .with(ClauseRole::Cause, ["why"]);
        Finding { target: target.map(str::to_owned), ..found.with_rule(RuleId::parse(rule)) }
    }

    fn merged(mut problems: Vec<Finding>) -> Vec<String> {
        link_effects(&mut problems);
        problems.iter().filter(|it| it.part_of.is_none()).map(|it| it.text()).collect()
    }

    #[test]
    fn auth_service_outage_is_reported_as_one_error() {
        let auth = error(AuthUnavailable, "wiki", None).about("sso");
        let all = vec![error(RuleFails, "wiki", None), error(RuleFails, "sso", Some("a")), auth];
        assert_eq!(merged(all), ["wiki: auth_unavailable; why; wiki: rule_fails; sso: rule_fails"]);
    }

    #[test]
    fn unrelated_errors_are_not_merged() {
        for other in [
            error(RuleFails, "shop", None),
            error(RuleFails, "wiki", Some("a")),
            error(TargetUnreachable, "wiki", Some("a")),
        ] {
            let auth = error(AuthUnavailable, "wiki", None).about("sso");
            let relay = error(RelayMissing, "wiki", None).with_region("sin".to_owned());
            assert_eq!(merged(vec![other, auth, relay]).len(), 3);
        }
    }
}
