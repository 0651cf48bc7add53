//! Reports problems of rules with priorities, `balance.regions` or zones: standbys that get
//! requests, lasting overflow, regions whose nodes may use no target, and nodes without a zone.
//!
//! Pure. Cost: O(regions times targets) for each such rule with traffic.

use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::rule::balance::RegionPreference;
use tradewind_model::rule::{Rule, Target};

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Overview, Rules};

/// Overflow is what a `capacity` is for, so it is reported only once it has lasted this long.
const LASTING_OVERFLOW: Duration = Duration::from_mins(10);

/// Returns warnings about standbys in use and regions without a target, for the rules with traffic.
pub(crate) fn level_problems(overview: &Overview, rules: &Rules) -> Vec<Finding> {
    let with_traffic = rules.iter().filter(|(id, _)| overview.rules.contains_key(*id));
    let problems = with_traffic.flat_map(|(id, (_, rule))| {
        [without_target(id, rule, overview), on_standby(id, rule, overview)]
    });
    problems.flatten().collect()
}

/// Removes the warnings about standbys that receive overflow, and adds notices of lasting overflow.
pub(super) fn account_for_overflow(found: &mut Vec<Finding>, traffic: &FleetTraffic, now: Moment) {
    let overflows = |id: &RuleId| traffic.rules.get(id).and_then(|it| it.overflowing_since(now));
    found.retain(|finding| {
        finding.kind != ProblemKind::StandbyInUse
            || finding.rule.as_ref().and_then(overflows).is_none()
    });

    for (id, row) in traffic.rules.iter() {
        let since = row.overflowing_since(now).filter(|it| now.since(*it) >= LASTING_OVERFLOW);
        if since.is_some() {
            let text = format!(
                "{id}: requests keep overflowing to a standby or another region, because the \
                 preferred targets are at their capacity"
            );
            let next = "add targets or raise their capacity, unless this overflow is intended";
            let notice = Finding::new(Severity::Notice, ProblemKind::Overflowing, text, next);
            found.push(notice.with_rule(id.clone()).with_since(since));
        }
    }
}

/// Returns a notice if nodes have no zone, although targets in their region do.
pub(super) fn missing_zones(traffic: &FleetTraffic, now: Moment) -> Option<Finding> {
    let rows = traffic.node_rows(now);
    let lacking =
        rows.filter_map(|(node, row)| Some((node, row.watch.rule_needing_zone.as_ref()?)));
    let (nodes, rules): (Vec<_>, Vec<_>) = lacking.unzip();

    let text = format!(
        "{}: no zone is set, so requests for {} do not stay in their availability zone",
        named(&Vec::from_iter(nodes.iter().map(|node| node.as_str())), "nodes"),
        rules.first()?
    );
    let next = "start these nodes with --zone or TRADEWIND_ZONE";
    Some(Finding::new(Severity::Notice, ProblemKind::ZoneMissing, text, next).with_nodes(nodes))
}

/// Returns the targets of a rule that have recently received requests as standbys.
pub fn standbys_in_use<'r>(id: &RuleId, rule: &'r Rule, overview: &Overview) -> Vec<&'r Target> {
    let has_requests = |target: &&Target| {
        target.priority > 0
            && overview.shares.get(&(id.clone(), target.address.clone())).is_some_and(|it| *it > 0)
    };
    let mut standbys: Vec<&Target> = rule.targets().iter().filter(has_requests).collect();
    if standbys.is_empty() {
        return standbys;
    }

    // Keep only targets that a region uses although it may use a better priority. If
    // `balance.regions` excludes all targets of priority 0 for a region, the next priority is not a
    // standby there.
    let first = |region: &String| allowed(rule, region).map(|target| target.priority).min();
    let firsts: Vec<(&String, u8)> =
        overview.regions.keys().filter_map(|region| Some((region, first(region)?))).collect();
    standbys.retain(|target| {
        firsts.iter().any(|(region, first)| {
            let flow = overview.flows.get(&((*region).clone(), target.address.clone()));
            *first < target.priority && flow.is_some_and(|(attempts, _)| attempts.total() > 0)
        })
    });
    standbys
}

fn on_standby(id: &RuleId, rule: &Rule, overview: &Overview) -> Option<Finding> {
    let standbys = standbys_in_use(id, rule, overview);
    let Target { address, priority, .. } = standbys.first()?;

    let others = match standbys.len() - 1 {
        0 => String::new(),
        more => format!(" and to {more} more"),
    };
    let is_leaving = rule.targets().iter().any(|it| it.leaving && it.priority < *priority);
    let leaving =
        if is_leaving { "; targets marked `leaving` do not accept new sessions" } else { "" };
    let text = format!(
        "{id}: requests are sent to standby target {address} (priority {priority}){others} because \
         too few higher-priority targets are available{leaving}"
    );

    let next =
        "check the higher-priority targets; `tradewind explain URL` shows their state".to_owned();
    let problem = Finding::new(Severity::Warning, ProblemKind::StandbyInUse, text, next);
    Some(problem.with_rule(id.clone()))
}

fn without_target(id: &RuleId, rule: &Rule, overview: &Overview) -> Option<Finding> {
    let entries = rule.region_preferences();
    let fails = overview.rules.get(id).is_some_and(|sums| sums.requests.failed > 0);
    if entries.is_empty() || !fails || rule.targets().iter().all(|target| target.weight == 0) {
        return None;
    }

    let lacks_target = |region: &&str| {
        // Summaries do not include node labels, so the selector's labels are assumed to match.
        rule.nodes.selects(region, &rule.nodes.labels) && allowed(rule, region).next().is_none()
    };
    let regions: Vec<&str> =
        overview.regions.keys().map(String::as_str).filter(lacks_target).collect();
    let why = match RegionPreference::of_node(entries, regions.first()?) {
        None => "no entry in balance.regions applies to these nodes",
        Some(_) => "balance.regions excludes every target with a non-zero weight",
    };

    let text =
        format!("{id}: the nodes in {} return 503 because {why}", named(&regions, "regions"));
    let next = NextStep::advise(
        "allow these nodes to use a region that has a target",
        format!("tradewind rule get {id}"),
    );
    let problem = Finding::new(Severity::Warning, ProblemKind::NoAllowedTarget, text, next);
    Some(problem.with_rule(id.clone()))
}

/// Returns the targets with a non-zero weight that the nodes of `region` may use.
fn allowed<'r>(rule: &'r Rule, region: &'r str) -> impl Iterator<Item = &'r Target> {
    let targets = rule.targets().iter();
    targets.filter(move |target| target.weight > 0 && rule.allows_region(region, &target.region))
}
