//! `tradewind validate`: checks rule files without a fleet. For an export of a fleet, it also lists
//! what an upgrade changes.

use std::collections::BTreeMap;

use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::say;
use tradewind_control::messages::rules::readiness::check_health_checks;
use tradewind_control::messages::rules::safety::facts::SafetyFacts;
use tradewind_control::messages::rules::safety::hazard::{HazardKind, hazards};
use tradewind_control::messages::rules::safety::upgrade::{ChangeKind, upgrade_changes};
use tradewind_control::messages::rules::safety::write_check::is_synced;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::Action;
use tradewind_model::text::plural::plural;
use tradewind_replication::protection::auth_services::auth_service_warning;
use tradewind_rules::documents::document::ParsedRule;
use tradewind_rules::documents::version::RuleVersion;

use super::rule_files::{RulePaths, is_export, read_to_validate, warn};

pub(crate) fn validate(paths: &RulePaths) -> Result<(), CommandFailure> {
    let (rules, mut errors) = read_to_validate(paths)?;
    let written = rules.iter().map(|rule| (&rule.id, Some(&rule.data))).collect();
    errors.extend(check_health_checks(&written, &[], |_| None).err().map(|why| why.to_string()));

    warn(&rules);
    warn_of_protected_auth_services(&rules);

    let facts =
        Vec::from_iter(rules.iter().filter_map(|it| SafetyFacts::of(&it.id, None, &it.data)));
    let facts = Vec::from_iter(&facts);
    errors.extend(check_across_rules(&rules, &facts));
    if is_export(&rules) {
        warn_of_upgrade(&facts);
    }

    if !errors.is_empty() {
        let mut cause = plural(errors.len(), "problem");
        if is_export(&rules) {
            cause.push_str("; stored rules keep running, but changes to them may be refused");
        }
        let lines = errors.iter().map(|error| one_line(error).into_owned());
        return Err(CommandFailure::configuration(cause).evidence(output::lines(lines)));
    }

    match rules.len() {
        1 => say!("1 rule is valid"),
        count => say!("{count} rules are valid"),
    }
    Ok(())
}

/// Returns the hazards for which a write would be refused, and warns about the others.
fn check_across_rules(rules: &[ParsedRule], facts: &[&SafetyFacts]) -> Vec<String> {
    let by_id = BTreeMap::from_iter(rules.iter().map(|rule| (&rule.id, &rule.data)));
    let is_synced = |id| is_synced(id, |marker| by_id.get(marker).copied().cloned());

    let mut errors = Vec::new();
    let found = hazards(facts);
    for hazard in &found {
        let is_of_sync = is_synced(&hazard.rule) && is_synced(&hazard.other);
        if is_of_sync || hazard.kind == HazardKind::PossiblyHiddenSetting {
            eprintln!("warning: {}: {}", hazard.rule, one_line(&hazard.to_string()));
        } else {
            errors.push(hazard.to_string());
        }
    }
    errors
}

fn warn_of_upgrade(facts: &[&SafetyFacts]) {
    // A missing audience already has a warning, which applies to any file.
    for change in upgrade_changes(facts).iter().filter(|it| it.kind != ChangeKind::Audience) {
        let text = format!("after the upgrade, it {} ({})", change.effect, change.kind.step());
        eprintln!("warning: {}: {}", change.rule, one_line(&text));
    }
}

/// Warns about sites that protect their own auth service. A write gets this warning from the server,
/// which also knows the rules that are not in the files.
fn warn_of_protected_auth_services(rules: &[ParsedRule]) {
    let outline_of = |id: &RuleId| {
        RuleVersion::oldest(&rules.iter().find(|rule| rule.id == *id)?.data).outline()
    };

    for site in rules.iter().filter(|rule| rule.rule.action == Action::Site) {
        let outline = RuleVersion::oldest(&site.data).outline();
        if let Some(warning) = outline.and_then(|it| auth_service_warning(&it, outline_of)) {
            eprintln!("warning: {}: {warning}", site.id);
        }
    }
}
