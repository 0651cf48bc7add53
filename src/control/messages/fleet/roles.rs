//! The roles of targets in the fleet document, merged over all nodes.

use std::collections::BTreeMap;

use tradewind_model::reports::roles::RuleRole;

use super::document::traffic::TargetRole;
use super::facts::FleetFacts;

/// The maximum number of roles that are listed for one target.
const MAX_ROLES: usize = 16;

/// The roles that each target holds or claims, by URL. With a selected rule, only its role is listed.
pub(super) fn by_target<'a>(facts: &FleetFacts<'a>) -> BTreeMap<&'a str, Vec<TargetRole>> {
    let selected = &facts.selection.rule;
    let roles = facts.traffic.roles(facts.now).map(|(_, role, _)| role);

    let mut holds: BTreeMap<_, bool> = BTreeMap::new();
    for role in roles.filter(|role| selected.is_empty() || role.rule.as_str() == selected) {
        for target in role.holders.iter().chain(&role.rivals) {
            let key = (RuleRole::split(target), &role.rule);
            *holds.entry(key).or_default() |= role.holders.contains(target);
        }
    }

    let mut by_target: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (((url, replica), rule), holds) in holds {
        let roles = by_target.entry(url).or_default();
        if roles.len() < MAX_ROLES {
            roles.push(TargetRole {
                rule: rule.to_string(),
                replica: replica.map(str::to_owned),
                holds,
            });
        }
    }
    by_target
}
