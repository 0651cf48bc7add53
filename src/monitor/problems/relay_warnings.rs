//! Warnings about written rules whose targets some nodes will not reach over relays.
//!
//! Cost: O(nodes) for each distinct pair of a region and a `nodes` selector in the write.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::relay_problem::{RelayFault, RelayProblem};
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::balance::RegionPreference;

use super::relay_problems::reported;
use super::relay_regions::{Diagnosis, RelayRegions, names, relay_address};
use crate::fleet::followers::Follower;
use crate::protection_warnings::Warning;
use crate::traffic::fleet_traffic::FleetTraffic;

/// The parts of a rule that decide which relays it needs.
#[derive(Clone, Debug, PartialEq)]
pub struct RelayUse {
    /// The id of the rule.
    pub rule: RuleId,
    /// The nodes to which the rule applies.
    pub nodes: NodeSelector,
    /// The regions of the rule's targets that have `via: region` and get traffic.
    pub regions: BTreeSet<String>,
    /// The rule's `balance.regions`, which may prevent some nodes from using the relayed targets.
    pub preferences: Vec<RegionPreference>,
}

/// Returns the warnings for the `written` rules. A warning that applies to several rules is
/// attached to the first of them.
pub fn relay_warnings(
    written: &[RelayUse],
    regions: &RelayRegions<'_>,
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<Warning> {
    // Group the rules that need the same region from the same nodes.
    let mut alike: BTreeMap<_, Vec<&RelayUse>> = BTreeMap::new();
    for one in written {
        for region in &one.regions {
            let key = (region, &one.nodes.regions, &one.nodes.labels, &one.preferences);
            alike.entry(key).or_default().push(one);
        }
    }

    // Check each group once.
    let mut warnings = Vec::new();
    for ((region, ..), rules) in alike {
        let others = match rules.len() - 1 {
            0 => String::new(),
            1 => " (this also affects 1 more rule)".to_owned(),
            more => format!(" (this also affects {more} more rules)"),
        };

        for (nodes, Diagnosis { cause, next }) in obstacles(rules[0], region, regions, traffic, now)
        {
            let text = format!(
                "{nodes} cannot reach the targets in region {region}{others}: {cause}; next: {next}"
            );
            warnings.push((rules[0].rule.clone(), text));
        }
    }

    warnings
}

/// Returns the reasons why nodes that use a rule cannot reach `region`, each with the names of the
/// affected nodes.
fn obstacles(
    written: &RelayUse,
    region: &str,
    regions: &RelayRegions<'_>,
    traffic: &FleetTraffic,
    now: Moment,
) -> Vec<(String, Diagnosis)> {
    // Find the nodes that need a relay for this rule.
    let needs_relay = |node: &&Follower| {
        let hello = &node.hello;
        let is_selected = written.nodes.selects(&hello.region, &hello.labels)
            && RegionPreference::allows(&written.preferences, &hello.region, region);
        is_selected && !node.shut_down && hello.region != region
    };

    // Every relay has a certificate. If one has not shown it, as in the demo, then the nodes do not
    // use their certificates with the orchestrator.
    let has_shown_certificate = |node: &Follower| node.hello.certified_by.is_some();
    let mut relays = regions.followers.iter().filter(|node| relay_address(node).is_some());
    let are_certificates_shown = relays.all(has_shown_certificate);
    let (certified, uncertified): (Vec<&Follower>, Vec<&Follower>) = regions
        .followers
        .iter()
        .filter(needs_relay)
        .partition(|node| has_shown_certificate(node) || !are_certificates_shown);

    // Report the nodes that lack a certificate.
    let mut found = Vec::new();
    if !uncertified.is_empty() {
        let problem = RelayProblem::new(RelayFault::NoCertificate, region, &written.rule, &[]);
        found.push((names(&uncertified), Diagnosis::from(&problem)));
    }

    // For the other nodes, report a missing relay, or else the relays that they cannot reach.
    if certified.is_empty() {
        return found;
    }
    if let Some(diagnosis) = regions.missing_relay(region) {
        found.push((names(&certified), diagnosis));
        return found;
    }

    let is_unreachable =
        |_: &str, it: &RelayProblem| it.fault == RelayFault::Unreachable && it.region == region;
    for mut report in reported(traffic, now, is_unreachable) {
        report.nodes.retain(|node| regions.followers.get(node).is_some_and(|it| needs_relay(&it)));
        if !report.nodes.is_empty() {
            found.push((report.node_names(), Diagnosis::from(&report.problem)));
        }
    }

    found
}
