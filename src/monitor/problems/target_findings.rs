//! Turns the faults of targets into findings, with the rules that they concern.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::traffic::TargetCondition;
use tradewind_model::rule::target::{Target, TargetAddress};

use super::target_problems::{TargetFault, TargetFaultKind, TargetFaults};
use crate::detector::harm::Harm;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Rules;
use crate::traffic::rule_target::RuleTargetKey;

/// The minimum number of targets with the same fault that are shown as one problem.
pub(super) const MIN_GROUP_SIZE: usize = 3;

/// Returns the problems of targets. The problem of a target in `blamed` becomes part of the problem
/// whose id is stored there.
pub(super) fn findings(
    faults: &TargetFaults<'_>,
    blamed: &BTreeMap<&TargetAddress, String>,
    traffic: &FleetTraffic,
    rules: &Rules,
    now: Moment,
) -> Vec<Finding> {
    if faults.is_empty() {
        return Vec::new();
    }

    // Group the targets that have the same fault and belong to the same problem.
    let mut alike: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (address, fault) in faults {
        let detail = (fault.kind != TargetFaultKind::Slow).then_some(&fault.text);
        alike.entry((fault.kind, detail, blamed.get(address))).or_default().push((*address, fault));
    }

    // Show a large group as one problem, and other targets separately.
    let users = users(faults, traffic, rules, now);
    let mut found = Vec::new();
    for ((.., whole), mut same) in alike {
        // The text describes the first target, so the most recent fault goes first.
        same.sort_by_key(|(_, fault)| Reverse(fault.since));
        for group in same.chunks(if same.len() < MIN_GROUP_SIZE { 1 } else { same.len() }) {
            found.extend(Finding::each(group, |some| Finding {
                part_of: whole.cloned(),
                ..finding(some, &users)
            }));
        }
    }

    found
}

/// Warns about `localhost` targets that nodes may not connect to, whether or not they get requests.
pub(super) fn forbidden(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let mut by_url: BTreeMap<&str, (BTreeSet<&RuleId>, BTreeSet<&NodeId>)> = BTreeMap::new();
    for (node, row) in traffic.node_rows(now) {
        for (rule, url) in &row.watch.forbidden_targets {
            let (rules, nodes) = by_url.entry(url).or_default();
            rules.insert(rule);
            nodes.insert(node);
        }
    }

    let finding = |(url, (rules, nodes)): (&str, (BTreeSet<&RuleId>, BTreeSet<&NodeId>))| {
        let text = format!(
            "{}: {} may not connect to the loopback target {url}",
            named(&Vec::from_iter(rules.iter().map(|id| id.as_str())), "rules"),
            named(&Vec::from_iter(nodes.iter().map(|id| id.as_str())), "nodes"),
        );
        let next = "start these nodes with --allow-target 127.0.0.1, or use another address";
        let found = Finding::new(Severity::Warning, ProblemKind::TargetForbidden, text, next);
        let found = Finding { target: Some(url.to_owned()), ..found };
        found.with_rules(rules).with_nodes(nodes).about(url)
    };
    by_url.into_iter().map(finding).collect()
}

/// The rules that use a faulty target, and how the fault affects them.
#[derive(Default)]
struct Users<'a> {
    rules: Vec<&'a RuleId>,
    region: Option<&'a String>,
    /// Whether at least one of the rules is not muted and has no working target.
    is_last_target: bool,
    fails_check: bool,
    /// The harm to the rule with the most failed attempts or stalled fetches.
    harm: Harm,
}

impl Users<'_> {
    fn add_harm(&mut self, harm: Harm) {
        if harm.requests > self.harm.requests {
            self.harm = harm;
        }
    }
}

fn users<'a>(
    faults: &TargetFaults<'a>,
    traffic: &FleetTraffic,
    rules: &'a Rules,
    now: Moment,
) -> BTreeMap<&'a TargetAddress, Users<'a>> {
    let mut by_target: BTreeMap<_, _> =
        faults.keys().map(|address| (*address, Users::default())).collect();
    let works = |it: &Target| {
        it.weight > 0
            && faults.get(&it.address).is_none_or(|it| it.kind != TargetFaultKind::Unreachable)
    };

    // Add each rule to the users of its faulty targets.
    for (id, (version, rule)) in rules {
        let is_stranded = LazyCell::new(|| !rule.is_muted && !rule.targets().iter().any(works));
        let hang = LazyCell::new(|| traffic.hang_behind_cache(id, now));
        for (index, target) in rule.targets().iter().enumerate() {
            let Some(users) = by_target.get_mut(&target.address) else { continue };
            users.rules.push(id);
            users.is_last_target |= *is_stranded;
            if !target.region.is_empty() {
                users.region.get_or_insert(&target.region);
            }

            if let Some(harm) = *hang {
                users.add_harm(harm);
            }

            // Add the failed health checks and attempts that nodes report for this rule.
            let key = RuleTargetKey {
                rule: id.clone(),
                version: Some(*version),
                number: rule.number_of(index),
            };
            let Some(evidence) = traffic.rule_target(&key) else { continue };
            users.fails_check |=
                evidence.refused(now).is_some_and(|it| it.state == TargetCondition::Down);
            users.add_harm(evidence.harm());
        }
    }

    by_target
}

fn finding(
    same: &[(&TargetAddress, &TargetFault<'_>)],
    all_users: &BTreeMap<&TargetAddress, Users<'_>>,
) -> Finding {
    let (address, fault) = same[0];
    let users = &all_users[address];
    let (severity, kind, mut next) = fault.problem(address);
    if let Some(advice) = &fault.hot_key {
        next = format!("{next}; {advice}");
    }

    // Describe the first target, and list the others.
    let colon = if fault.kind == TargetFaultKind::Slow { ":" } else { "" };
    let mut found = Finding::new(severity, kind, format!("{address}{colon} {}", fault.text), next);
    if same.len() > 1 {
        let others: Vec<String> =
            same[1..].iter().map(|(address, _)| address.to_string()).collect();
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        found = found.with(
            ClauseRole::Evidence,
            [format!("this also affects {}", named(&others, "more targets"))],
        );
    }

    // Name the target's rules and region.
    let in_region = users.region.map(|region| format!(" in region {region}")).unwrap_or_default();
    if let TargetFaultKind::Rejects(id) = fault.kind {
        found.what.push_str(&in_region);
        found.rule = Some(id.clone());
    } else {
        let ids: Vec<&str> = users.rules.iter().map(|id| id.as_str()).collect();
        found = found.with(
            ClauseRole::Place,
            [format!("it is a target of {}{in_region}", named(&ids, "rules"))],
        );
        found.rule = users.rules.first().copied().cloned();
    }

    // Fill in the facts that decide the urgency.
    found.target = Some(address.to_string());
    found.affected = same.iter().map(|(_, fault)| fault.affected).sum();
    found.is_of_last_target = users.is_last_target;
    found.harm =
        (fault.kind == TargetFaultKind::Unreachable && !users.fails_check).then_some(users.harm);

    let rules = same.iter().flat_map(|(address, _)| &all_users[address].rules);
    found
        .with_rules(rules.copied())
        .with_region(users.region.cloned())
        .with_since(fault.since)
        .about(address)
}
