//! The labels in the fleet document that describe a rule's standby targets, region preferences and
//! sticky cookie, and the last changes in its load balancing.

use tradewind_model::ids::RuleId;
use tradewind_model::rule::Rule;
use tradewind_model::rule::balance::{RegionName, RegionPreference};
use tradewind_model::text::plural::plural;
use tradewind_monitor::problems::level_problems::standbys_in_use;
use tradewind_monitor::traffic::overview::Overview;
use tradewind_rules::documents::explanation::BalanceChangeEntry;

use super::document::rules::Label;
use super::facts::FleetFacts;

/// The maximum number of `balance.regions` entries that get a label, and of names in one label.
const MAX_LISTED: usize = 4;

/// Lists the last changes that nodes have reported for a rule, the oldest first.
pub(super) fn changes(id: &RuleId, facts: &FleetFacts<'_>) -> Vec<BalanceChangeEntry> {
    let reported = facts.traffic.balance_changes(id);
    let mut changes = Vec::from_iter(reported.map(|(node, change)| BalanceChangeEntry {
        node: Some(node.to_string()),
        ..change.into()
    }));
    changes.sort_by_key(|change| change.at);
    changes
}

/// Builds a human-readable label for each of the rule's balancing settings.
pub(super) fn labels(id: &RuleId, rule: &Rule, overview: &Overview) -> Vec<Label> {
    let mut labels = Vec::new();

    let used = || rule.targets().iter().filter(|target| target.weight > 0);
    let first = used().map(|target| target.priority).min();
    let standbys = used().filter(|target| Some(target.priority) > first).count();
    if standbys > 0 {
        let in_use = standbys_in_use(id, rule, overview).len();
        let state = if in_use == 0 { "none".to_owned() } else { in_use.to_string() };
        let text = format!("{}, {state} in use", plural(standbys, "standby target"));
        labels.push(Label::with_text("standby", text, in_use > 0));
    }

    for entry in rule.region_preferences().iter().take(MAX_LISTED) {
        let is_only = rule.region_preferences().len() == 1;
        labels.push(Label::with_text("regions", describe(entry, is_only, rule), false));
    }

    if let Some(sticky) = rule.sticky() {
        labels.push(Label::with_text("sticky", format!("sticky cookie {}", sticky.cookie), false));
    }

    let leaving = used().filter(|target| target.leaving).count();
    if leaving > 0 {
        labels.push(Label::with_text("leaving", plural(leaving, "leaving target"), false));
    }

    labels
}

/// Describes a region preference, such as `nodes in fra, ams use own, then fra, ams; never iad`.
fn describe(entry: &RegionPreference, is_only: bool, rule: &Rule) -> String {
    let nodes = match (entry.from.is_empty(), is_only) {
        (true, true) => "nodes".to_owned(),
        (true, false) => "other nodes".to_owned(),
        (false, _) => format!("nodes in {}", list(entry.from.iter().map(String::as_str).collect())),
    };
    let step = |step: &Vec<RegionName>| list(step.iter().map(RegionName::as_str).collect());
    let steps: Vec<String> = entry.steps.iter().map(step).collect();

    let is_excluded = |region: &&str| {
        let allows = |node: &str| entry.step(node, region).is_some();
        if entry.from.is_empty() {
            !allows(region)
        } else {
            !entry.from.iter().any(|it| allows(it))
        }
    };
    let regions = rule.targets().iter().map(|target| target.region.as_str()).filter(is_excluded);
    let mut never: Vec<&str> =
        regions.map(|it| if it.is_empty() { "targets without a region" } else { it }).collect();
    never.sort_unstable();
    never.dedup();

    let never = if never.is_empty() { String::new() } else { format!("; never {}", list(never)) };
    format!("{nodes} use {}{never}", steps.join(", then "))
}

fn list(mut names: Vec<&str>) -> String {
    let more = names.len().saturating_sub(MAX_LISTED);
    names.truncate(MAX_LISTED);
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{rest}", names.join(", "))
}
