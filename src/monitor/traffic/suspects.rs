//! Selects the rules whose stats are needed to find problems. Summing the stats of 10,000 rules
//! would take a second.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::roles::RoleState;
use tradewind_model::rule::{Rule, Target};

use super::fleet_traffic::FleetTraffic;
use super::medians::is_slow;
use super::overview::Rules;
use crate::detector::MIN_BASELINE;

/// The rules with any sign of a problem, and those that share a target with them.
pub(super) fn suspects(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Rules {
    // Collect the rules with unused, failing or slow targets, or with unanswered requests.
    let unused = traffic.nodes(now).flat_map(|(_, node)| node.unused_targets.keys());
    let slow = traffic
        .rule_targets()
        .filter(|target| target.medians.iter().any(|(_, it)| is_slow(it.last_ms, it.usual_ms)));
    let targets =
        unused.chain(traffic.refused(now).map(|(key, _)| key)).chain(slow.map(|it| &it.key));
    let mut unanswered = traffic.recent_unanswered(now).rules;
    unanswered.retain(|_, count| *count as f64 >= MIN_BASELINE);
    let mut ids: BTreeSet<&RuleId> =
        targets.map(|key| &key.rule).chain(unanswered.keys()).collect();
    let roles = traffic.roles(now).map(|(_, role, _)| role);
    ids.extend(roles.filter(|role| role.state != RoleState::Held).map(|role| &role.rule));

    // Also suspect rules with stalled fetches, region preferences, reported target faults or
    // standbys in use.
    let unhealthy = traffic.targets.iter().filter(|(_, row)| row.has_errors());
    let urls: BTreeSet<&str> =
        unhealthy.map(|(url, _)| &**url).chain(traffic.fallbacks().into_keys()).collect();
    let is_reported =
        |target: &Target| !urls.is_empty() && urls.contains(&*target.address.to_string());
    let is_suspect = |id: &RuleId, rule: &Rule| {
        let is_standby = |index| rule.target_at(index).is_some_and(|it| it.priority > 0);
        ids.contains(id)
            || traffic.hang_behind_cache(id, now).is_some()
            || !rule.region_preferences().is_empty()
            || rule.targets().iter().any(is_reported)
            || rule.targets().iter().any(|it| it.priority > 0)
                && traffic
                    .rules
                    .get(id)
                    .is_some_and(|row| row.targets.iter().any(|it| is_standby(it.key.number)))
    };

    // Add the rules that share a target with a suspect.
    let suspects = rules.iter().filter(|(id, (_, rule))| is_suspect(id, rule));
    let addresses: BTreeSet<_> =
        suspects.flat_map(|(_, (_, rule))| rule.targets()).map(|it| &it.address).collect();
    let needed = rules.iter().filter(|(id, (_, rule))| {
        ids.contains(id) || rule.targets().iter().any(|it| addresses.contains(&it.address))
    });
    needed.map(|(id, rule)| (id.clone(), rule.clone())).collect()
}
