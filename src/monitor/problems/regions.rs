//! Shows a region that is slow or down as one problem.
//!
//! The findings keep their kinds and ids, and only get a common `group`.

mod latencies;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::Target;

use super::target_findings::MIN_GROUP_SIZE;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Overview, Rules, TargetState};

pub(super) struct RegionFacts<'a> {
    pub(super) overview: &'a Overview,
    pub(super) traffic: &'a FleetTraffic,
    pub(super) rules: &'a Rules,
}

/// Groups the findings of each region that is slow for many rules, or whose targets are all down.
pub(super) fn group(found: &mut [Finding], facts: &RegionFacts<'_>) {
    let mut slow: BTreeMap<String, Vec<&mut Finding>> = BTreeMap::new();
    let mut down: BTreeMap<String, Vec<&mut Finding>> = BTreeMap::new();
    for finding in found.iter_mut().filter(|it| it.part_of.is_none()) {
        let (events, region) = match finding.kind {
            ProblemKind::RuleSlow => (&mut slow, facts.slow_region(finding)),
            ProblemKind::TargetSlow => (&mut slow, finding.region.clone()),
            ProblemKind::TargetUnreachable | ProblemKind::TargetEjected => {
                (&mut down, finding.region.clone())
            }
            _ => continue,
        };
        if let Some(region) = region {
            events.entry(region).or_default().push(finding);
        }
    }

    for (region, members) in slow {
        group_slow(&region, members, facts);
    }
    for (region, members) in down {
        facts.group_down(&region, members);
    }
}

fn group_slow(region: &str, mut members: Vec<&mut Finding>, facts: &RegionFacts<'_>) {
    let is_one_commit =
        members.iter().all(|it| it.revision.is_some() && it.revision == members[0].revision);
    if !is_widespread(&members) || is_one_commit {
        return;
    }

    // An edit of some of the rules does not explain why the others are slow too.
    let next = NextStep::advise("check the services that the targets share", "tradewind targets");
    for member in members.iter_mut().filter(|it| it.revision.is_some()) {
        member.revision = None;
        member.clauses.retain(|(role, _)| *role != ClauseRole::Commit);
        member.next.clone_from(&next.text);
        member.command.clone_from(&next.command);
    }

    // Unless other regions are faster, blame this one only for the rules that have no other.
    let began = members.iter().filter_map(|it| it.since).min();
    if !facts.is_slower_than_others(region, &rules_of(&members), began) {
        members.retain(|it| it.rules().iter().all(|id| facts.has_targets_only_in(region, id)));
    }

    // One slow target is not a regional event.
    let targets = BTreeSet::from_iter(members.iter().map(|it| &it.target));
    let is_one_target = targets.len() == 1 && !targets.contains(&None);
    if is_one_target || !is_widespread(&members) {
        return;
    }

    members.sort_by_key(|it| (it.severity, it.kind != ProblemKind::RuleSlow));
    let rules = rules_of(&members);
    let names = named(&Vec::from_iter(rules.iter().map(RuleId::as_str)), "rules");
    let text = format!("region {region} is slow for {names}");
    let next = NextStep::advise(
        &format!("check the load on region {region}, and the services that its targets share"),
        "tradewind targets",
    );
    let whole = Finding::new(members[0].severity, members[0].kind, text, next)
        .with(ClauseRole::Evidence, [format!("for example, {}", members[0].what)]);
    let whole = of_region(whole, region, &members);

    // Notifications show the individual findings, so each one names the region too.
    for member in &mut members {
        member.clauses.push((ClauseRole::Cause, whole.what.clone()));
        member.next.clone_from(&whole.next);
        member.command.clone_from(&whole.command);
    }
    set_group(members, whole);
}

fn is_widespread(members: &[&mut Finding]) -> bool {
    members.len() >= 2 && rules_of(members).len() >= MIN_GROUP_SIZE
}

fn rules_of(members: &[&mut Finding]) -> BTreeSet<RuleId> {
    members.iter().flat_map(|it| it.rules()).cloned().collect()
}

impl RegionFacts<'_> {
    fn targets_of<'f>(&self, finding: &'f Finding) -> impl Iterator<Item = &Target> + use<'_, 'f> {
        let rules = finding.rules().into_iter().filter_map(|id| self.rules.get(id));
        rules.flat_map(|(_, rule)| rule.targets())
    }

    /// The region in which a rule is slow: that of the blamed target, of the nodes that stand out,
    /// or of all of the rule's targets. One slow path is a problem of the application instead.
    fn slow_region(&self, finding: &Finding) -> Option<String> {
        if finding.path.is_some() || finding.host.is_some() {
            return None;
        }

        let is_blamed =
            |it: &&Target| finding.target.as_ref().is_none_or(|url| *url == it.address.to_string());
        let regions =
            BTreeSet::from_iter(self.targets_of(finding).filter(is_blamed).map(|it| &it.region));
        let of_targets = regions.first().filter(|it| regions.len() == 1 && !it.is_empty()).copied();
        let of_node = finding.node.as_ref().and_then(|node| self.traffic.nodes.get(node));
        let of_nodes = finding.region.as_ref().or(of_node.map(|row| &row.last.region));
        let found =
            of_targets.or(of_nodes).map(String::as_str).or_else(|| self.slow_origin(finding));
        found.filter(|it| !it.is_empty()).map(str::to_owned)
    }

    /// The one region from whose nodes a rule's latency has risen.
    fn slow_origin(&self, finding: &Finding) -> Option<&str> {
        let medians = self.traffic.watch(finding.rule.as_ref()?)?.medians.iter();
        let slow = Vec::from_iter(medians.filter(|(_, it)| it.last_ms > it.noticed_from_ms()));
        let [(region, _)] = slow[..] else { return None };
        Some(self.traffic.regions.name(*region))
    }

    fn group_down(&self, region: &str, mut members: Vec<&mut Finding>) {
        let targets = self.rules.values().flat_map(|(_, rule)| rule.targets());
        let in_region = targets.filter(|it| it.region == region && it.weight > 0);
        let addresses = BTreeSet::from_iter(in_region.map(|it| &it.address));
        let is_down = |address| {
            self.overview.targets.get(address).is_some_and(|it| {
                matches!(it.state, TargetState::Unreachable { .. })
                    || matches!(it.state, TargetState::Ejected { .. }) && it.attempts.succeeded == 0
            })
        };
        if members.len() < 2 || !addresses.iter().copied().all(is_down) {
            return;
        }

        members.sort_by_key(|it| it.severity);
        let text = format!("region {region} has no working target");
        let next = NextStep::advise(
            &format!("check the servers of region {region}, and the network path to them"),
            "tradewind targets --state down",
        );
        let whole = Finding::new(members[0].severity, members[0].kind, text, next)
            .with(ClauseRole::Effect, self.destinations(region, &members))
            .with(
                ClauseRole::Evidence,
                [format!("all {} of its targets are down", addresses.len())],
            )
            .with(ClauseRole::Evidence, [format!("for example, {}", members[0].what)]);
        let whole = of_region(whole, region, &members);
        set_group(members, whole);
    }

    /// Says which regions now serve the rules of `members`. The requests that arrive in `region`
    /// itself are preferred as evidence, because other regions were serving their own all along.
    fn destinations(&self, region: &str, members: &[&mut Finding]) -> Option<String> {
        let targets = members.iter().flat_map(|it| self.targets_of(it));
        let regions = BTreeMap::from_iter(targets.map(|it| (&it.address, it.region.as_str())));
        let served = self.overview.flows.iter().filter(|(_, (attempts, _))| attempts.succeeded > 0);
        let served = served.filter_map(|((from, to), _)| Some((from, *regions.get(to)?)));
        let served = served.filter(|(_, to)| *to != region && !to.is_empty());

        let is_local = served.clone().any(|(from, _)| from == region);
        let names = BTreeSet::from_iter(
            served.filter(|(from, _)| !is_local || *from == region).map(|(_, to)| to),
        );
        (!names.is_empty())
            .then(|| format!("its traffic goes to {}", named(&Vec::from_iter(names), "regions")))
    }
}

/// Makes `whole` a problem of the region, with the subject and the start of its first member.
fn of_region(whole: Finding, region: &str, members: &[&mut Finding]) -> Finding {
    let Finding { rule, target, .. } = members[0].clone();
    let since = members.iter().filter_map(|it| it.since).min();
    let whole = Finding { rule, target, is_of_region: true, ..whole };
    whole.with_region(region.to_owned()).with_since(since).about(members[0].subject())
}

fn set_group(members: Vec<&mut Finding>, whole: Finding) {
    let whole = Arc::new(whole);
    for member in members {
        member.group = Some(whole.clone());
    }
}

#[cfg(test)]
mod tests;
