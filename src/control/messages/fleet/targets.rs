//! The keys `targets`, `regionTargets`, `flows` and `regionFlows` of the fleet document.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::latency::LatencySource;
use tradewind_model::reports::traffic::{Attempts, share};
use tradewind_model::rule::TargetAddress;
use tradewind_monitor::problems::target_problems::{faults, hanging};
use tradewind_monitor::traffic::overview::{
    Failure, Overview, TargetOverview, TargetState, failing_rules_by_target,
};

use super::document::traffic::{
    Flow, RegionFlow, RegionTargets, ReplicaEntry, ReplicaState, TargetEntry, TargetUser,
};
use super::facts::FleetFacts;
use super::stats::{connections, is_failing, quantile_ms, rate, rounded, rounded_ms};

/// The maximum number of targets in the whole document.
const MAX_TARGETS: usize = 300;
/// The maximum number of rules that are named for each target of a list.
const USERS_IN_LIST: usize = 3;
/// The maximum number of rules that are named for a target that is requested alone.
const USERS_IN_DETAIL: usize = 200;

type Known<'a> = (&'a TargetAddress, &'a TargetOverview);
/// What is wrong with each target, and since when.
type Reasons<'a> = BTreeMap<&'a TargetAddress, (String, Option<Moment>)>;

/// The targets in the document: flows and rules name them by their index.
pub(super) struct ListedTargets<'a> {
    pub(super) entries: Vec<TargetEntry>,
    /// The total number of targets that match the selection.
    pub(super) total: usize,
    pub(super) indexes: BTreeMap<&'a TargetAddress, usize>,
}

impl<'a> ListedTargets<'a> {
    /// Chooses the targets that the selection asks for. Without a selection of targets, chooses the
    /// faulty and the busiest targets, sorted by region.
    pub(super) fn choose(facts: &FleetFacts<'a>, seconds: f64) -> ListedTargets<'a> {
        let FleetFacts { overview, selection, .. } = *facts;
        let faults = reasons(facts);

        // Rank the targets: unreachable ones first, then faulty ones, then the busiest.
        let mut known: Vec<Known<'a>> = overview.targets.iter().collect();
        known.retain(|(_, of)| selection.includes_target(&of.region, of.state.kind()));
        known.sort_by_cached_key(|(address, of)| {
            let is_down = matches!(of.state, TargetState::Unreachable { .. });
            let is_fine = of.state <= TargetState::Draining && !faults.contains_key(address);
            (!is_down, is_fine, Reverse(of.attempts.total()))
        });

        let mut total = known.len();
        if !selection.is_of_targets() {
            known.truncate(MAX_TARGETS);
            known.sort_by_key(|(address, of)| (&of.region, *address));
        }

        // Build the entries. For a list of targets, apply its search, order and limit.
        let mut listed = entries(&known, &faults, facts, seconds);
        if selection.is_of_targets() {
            listed.retain(|(_, entry)| selection.includes(&entry.url, || search_text(entry)));
            total = listed.len();
            listed = selection.first_targets(listed.into_iter());
            add_details(&mut listed, facts, seconds);
        }

        if selection.is_of_targets() || selection.is_detailed() {
            for (_, entry) in &mut listed {
                entry.replicas = replicas(&entry.url, facts);
            }
        }

        let indexes = listed.iter().enumerate().map(|(at, (address, _))| (*address, at)).collect();
        ListedTargets {
            entries: listed.into_iter().map(|(_, entry)| entry).collect(),
            total,
            indexes,
        }
    }
}

fn reasons<'a>(facts: &FleetFacts<'a>) -> Reasons<'a> {
    let FleetFacts { overview, traffic, rules, now, .. } = *facts;
    let hanging = hanging(overview, traffic, rules, now).into_iter().map(|(address, since)| {
        (
            address,
            ("does not respond before clients time out or disconnect".to_owned(), Some(since)),
        )
    });

    let failing_rules = failing_rules_by_target(traffic, rules, now);
    let faults = faults(overview, traffic, rules, now).into_iter().map(|(address, mut fault)| {
        // Name the rule if a shared target is ejected for just one. Each rule has its own health
        // checks, so the target may be fine for the others.
        if let Some(target) = overview.targets.get(address)
            && let [rule] = Vec::from_iter(failing_rules.get(address).into_iter().flatten())[..]
            && target.rules > 1
            && matches!(target.state, TargetState::Ejected { .. })
        {
            fault.text = format!("for {rule}, it {}", fault.text);
        }
        (address, (fault.text, fault.since))
    });

    hanging.chain(faults).collect()
}

fn entries<'a>(
    known: &[Known<'a>],
    faults: &Reasons<'_>,
    facts: &FleetFacts<'_>,
    seconds: f64,
) -> Vec<(&'a TargetAddress, TargetEntry)> {
    // Collect each target's latencies from all regions.
    let mut from_regions: BTreeMap<_, Vec<&Latencies>> =
        known.iter().map(|(address, _)| (*address, Vec::new())).collect();
    for ((_, address), (_, latencies)) in &facts.overview.flows {
        if let Some(all) = from_regions.get_mut(address) {
            all.push(latencies);
        }
    }

    let connections = connections(facts, |tunnels| &tunnels.url);
    let roles = super::roles::by_target(facts);
    let entry = |&(address, of): &Known<'a>| {
        let mut latencies = Latencies::default();
        for more in &from_regions[address] {
            latencies += more;
        }

        let attempts = of.attempts.total();
        let fault = faults.get(address);
        let url = address.to_string();

        // The counts do not show why connections fail, but the target's error does.
        let detail = match (&of.state, fault) {
            (TargetState::Unreachable { how: Failure::Refusal }, Some((text, _))) => text.clone(),
            (state, _) => state.detail(),
        };
        let entry = TargetEntry {
            connections: connections.get(&url).copied(),
            roles: roles.get(url.as_str()).cloned().unwrap_or_default(),
            url,
            region: of.region.clone(),
            rules: of.rules,
            requests_per_second: rate(attempts, seconds),
            failed_share: (attempts > 0).then(|| failed_share(of.attempts)),
            failing: is_failing(of.attempts.unsuccessful(), of.attempts.total()),
            p99_ms: quantile_ms(&latencies, 0.99),
            state: of.state.kind().into(),
            detail,
            fault: fault.map(|(text, _)| text.clone()),
            since: fault.and_then(|(_, since)| *since).map(|at| facts.wall_at(at)),
            ..TargetEntry::default()
        };
        (address, entry)
    };

    known.iter().map(entry).collect()
}

fn search_text(target: &TargetEntry) -> String {
    let TargetEntry { url, region, state, .. } = target;
    format!("{url} {region} {state} {}", target.fault.as_deref().unwrap_or_default()).to_lowercase()
}

/// Adds the rules that use each target, failing rules first and then the busiest. If a single
/// target is requested, also adds the nodes' latency estimates.
fn add_details(listed: &mut [(&TargetAddress, TargetEntry)], facts: &FleetFacts<'_>, seconds: f64) {
    let mut users: BTreeMap<&TargetAddress, BTreeMap<&RuleId, u64>> =
        listed.iter().map(|(address, _)| (*address, BTreeMap::new())).collect();
    let written = facts.rules.iter().flat_map(|(id, (_, rule))| {
        rule.targets().iter().map(move |target| (id, &target.address, 0))
    });
    let used = facts.overview.shares.iter().map(|((id, address), count)| (id, address, *count));
    for (id, address, attempts) in written.chain(used) {
        if let Some(rules) = users.get_mut(address) {
            rules.insert(id, attempts);
        }
    }

    let is_detailed = facts.selection.is_detailed();
    let mut failing_by_target = failing_rules_by_target(facts.traffic, facts.rules, facts.now);
    for (address, entry) in listed {
        let mut rules = Vec::from_iter(&users[address]);
        let failing_rules = failing_by_target.remove(*address).unwrap_or_default();
        rules.sort_by_key(|(id, attempts)| Reverse((failing_rules.contains(**id), **attempts)));
        rules.truncate(if is_detailed { USERS_IN_DETAIL } else { USERS_IN_LIST });

        let user = |(id, attempts): (&&RuleId, &u64)| TargetUser {
            rule: id.to_string(),
            requests_per_second: rate(*attempts, seconds),
            failing: failing_rules.contains(*id).then_some(true),
        };
        entry.used_by = Some(rules.into_iter().map(user).collect());
        entry.estimates_ms = is_detailed.then(|| estimates(&entry.url, facts));
    }
}

fn replicas(url: &str, facts: &FleetFacts<'_>) -> Vec<ReplicaEntry> {
    let rows = facts.traffic.replicas(url, facts.now).into_iter();
    let entries = rows.map(|(address, nodes)| ReplicaEntry {
        address: address.to_string(),
        state: nodes
            .first()
            .map_or(ReplicaState::Used, |(_, fault)| ReplicaState::Unused(*fault))
            .into(),
        unused_at: nodes.iter().map(|(node, _)| node.to_string()).collect(),
    });
    entries.collect()
}

/// Returns each region's median latency estimate for a target. Nodes have an estimate even without
/// requests.
fn estimates(url: &str, facts: &FleetFacts<'_>) -> BTreeMap<String, f64> {
    let mut by_region: BTreeMap<&String, Vec<_>> = BTreeMap::new();
    for node in &facts.nodes {
        let links = node.reported_links.iter().flat_map(|(_, links)| &links.targets);
        for link in links.filter(|it| it.url == url && it.source != LatencySource::Default.as_str())
        {
            by_region.entry(&node.region).or_default().push(link.latency);
        }
    }

    let medians = by_region.into_iter().map(|(region, mut latencies)| {
        latencies.sort();
        (region.clone(), rounded_ms(latencies[latencies.len() / 2]))
    });
    medians.collect()
}

/// Summarises the targets of each region, including targets that the document does not list.
pub(super) fn region_targets(overview: &Overview, seconds: f64) -> Vec<RegionTargets> {
    let mut sums: BTreeMap<&str, (BTreeMap<&str, usize>, u64)> = BTreeMap::new();
    for target in overview.targets.values() {
        let (states, attempts) = sums.entry(&target.region).or_default();
        *states.entry(target.state.kind().as_str()).or_default() += 1;
        *attempts += target.attempts.total();
    }

    let listed = sums.into_iter().map(|(region, (states, attempts))| RegionTargets {
        region: region.to_owned(),
        states: states.into_iter().map(|(state, count)| (state.to_owned(), count)).collect(),
        requests_per_second: rate(attempts, seconds),
    });
    listed.collect()
}

fn failed_share(attempts: Attempts) -> f64 {
    rounded(share(attempts.unsuccessful(), attempts.total()), 1e4)
}

pub(super) fn flows(overview: &Overview, targets: &ListedTargets<'_>, seconds: f64) -> Vec<Flow> {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for ((region, _), (attempts, _)) in &overview.flows {
        *totals.entry(region).or_default() += attempts.total();
    }

    let listed = overview.flows.iter().filter_map(|((region, address), (attempts, latencies))| {
        let target = *targets.indexes.get(address)?;
        let total = totals.get(region.as_str()).copied().unwrap_or_default();
        Some(Flow {
            region: region.clone(),
            target,
            share: rounded(share(attempts.total(), total), 1e4),
            requests_per_second: rate(attempts.total(), seconds),
            failed_share: failed_share(*attempts),
            failing: is_failing(attempts.unsuccessful(), attempts.total()),
            latency_ms: quantile_ms(latencies, 0.5),
            p99_ms: quantile_ms(latencies, 0.99),
        })
    });
    listed.collect()
}

/// Sums the traffic between each pair of regions, including targets that the document does not
/// list.
pub(super) fn region_flows(overview: &Overview, seconds: f64) -> Vec<RegionFlow> {
    let mut sums: BTreeMap<(&str, &str), Attempts> = BTreeMap::new();
    for ((from, address), (attempts, _)) in &overview.flows {
        if let Some(target) = overview.targets.get(address) {
            sums.entry((from, &target.region)).or_default().add(*attempts);
        }
    }

    let listed = sums.into_iter().map(|((from, to), attempts)| RegionFlow {
        from: from.to_owned(),
        to: to.to_owned(),
        requests_per_second: rate(attempts.total(), seconds),
        failed_share: failed_share(attempts),
        failing: is_failing(attempts.unsuccessful(), attempts.total()),
    });
    listed.collect()
}
