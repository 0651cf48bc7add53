//! Finds the regions that a version of a rule reaches through relays.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;
use tradewind_monitor::problems::relay_warnings::RelayUse;
use tradewind_rules::documents::version::RuleVersion;

/// Returns the regions that a rule reaches through relays, and the nodes that do so. Returns `None`
/// if the rule uses no relay.
pub fn relay_use(rule: &RuleId, version: &RuleVersion) -> Option<RelayUse> {
    let targets = if version.has_via { &version.message()?.targets } else { return None };
    let relayed = targets.iter().filter(|it| it.via == "region" && it.weight != Some(0));
    let regions: BTreeSet<String> = relayed.map(|target| target.region.clone()).collect();

    (!regions.is_empty()).then(|| RelayUse {
        rule: rule.clone(),
        nodes: version.nodes(),
        regions,
        preferences: version.region_preferences(),
    })
}
