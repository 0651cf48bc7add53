//! Reads the health and the attempts of targets for one summary.
//!
//! Targets are covered even if their rules have no traffic. A target list that several rules share
//! is searched only once.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use tradewind_balancer::RuleCells;
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::ReplicaFault;
use tradewind_model::reports::latency::Availability;
use tradewind_model::reports::outcome_counts::{MAX_LISTED, MAX_LISTED_TARGETS, TargetError};
use tradewind_model::reports::summary::NodeDetails;
use tradewind_model::reports::traffic::{TargetCondition, TargetTraffic};
use tradewind_model::rule::target::TargetAddress;
use tradewind_monitor::traffic::rule_target::EVIDENCE_TTL;
use tradewind_proxy::routes::active::{ActiveRoute, ActiveRule, Upstream, Upstreams};
use tradewind_proxy::routes::route_targets::RouteTargets;

use super::relay_problems::RelayProblems;
use super::replica_summary::Replicas;

/// The conditions of a target, the best first. A DNS name has the condition of its best replica.
const CONDITIONS: [TargetCondition; 4] = [
    TargetCondition::Used,
    TargetCondition::Failing,
    TargetCondition::Ejected,
    TargetCondition::Down,
];

/// How many failing health checks fit into a message.
const FITTING_CHECKS: usize = 3;

/// The most targets of one rule whose attempts are read. The same limit applies separately to its
/// unhealthy targets.
const MAX_TARGETS: usize = 64;
/// The most rules without traffic under which the same unhealthy target is reported.
const MAX_IDLE_RULES: usize = 16;

/// The targets whose health is unknown, because requests to them already fail at the relays.
pub(super) type Hidden = BTreeSet<Arc<TargetAddress>>;

pub(super) struct TargetReader<'a> {
    relays: &'a RelayProblems,
    hidden_before: &'a Hidden,
    now: Moment,
    /// The notable targets of each long target list, cached by the list's address in memory.
    lists: HashMap<usize, Rc<List>>,
    /// For how many idle rules each target was reported.
    idle_rules: BTreeMap<&'a TargetAddress, usize>,
    pub(super) health: TargetHealth<'a>,
}

/// The health of targets in a summary, independent of individual rules.
#[derive(Default)]
pub(super) struct TargetHealth<'a> {
    pub(super) hidden: Hidden,
    /// The replicas of each name. A replica is reported as out of use if any rule avoids it.
    pub(super) replicas: BTreeMap<Arc<TargetAddress>, Replicas>,
    errors: BTreeMap<&'a TargetAddress, TargetError>,
    down: BTreeMap<&'a TargetAddress, &'a Upstream>,
    planned_downtimes: BTreeSet<&'a TargetAddress>,
    fallbacks: BTreeSet<&'a TargetAddress>,
}

/// The indexes of the notable targets in a list: those that are unhealthy, and those whose attempts
/// are read.
struct List {
    unhealthy: Vec<usize>,
    closest: OnceCell<Vec<usize>>,
}

impl<'a> TargetReader<'a> {
    pub(super) fn new(
        relays: &'a RelayProblems,
        hidden_before: &'a Hidden,
        now: Moment,
    ) -> TargetReader<'a> {
        TargetReader {
            relays,
            hidden_before,
            now,
            lists: HashMap::new(),
            idle_rules: BTreeMap::new(),
            health: TargetHealth::default(),
        }
    }

    /// The targets of a rule that have had attempts since the last summary, or are unhealthy.
    pub(super) fn read(
        &mut self,
        route: &'a ActiveRoute,
        is_busy: bool,
    ) -> Vec<(Arc<TargetAddress>, TargetTraffic)> {
        let upstreams = &route.payload.upstreams;
        let shared = (upstreams.len() > MAX_LISTED_TARGETS).then(|| self.list(upstreams));
        let mut indexes =
            shared.as_ref().map_or_else(|| self.search(upstreams), |list| list.unhealthy.clone());

        let cells = route.payload.cells();
        if is_busy || !cells.is_empty() {
            match &shared {
                Some(list) => indexes.extend(list.closest.get_or_init(|| closest(route))),
                None => indexes.extend(closest(route)),
            }
            indexes.sort_unstable();
            indexes.dedup();
        } else {
            indexes.retain(|index| {
                let count =
                    self.idle_rules.entry(&upstreams[*index].known.endpoint.address).or_default();
                *count += 1;
                *count <= MAX_IDLE_RULES
            });
        }

        indexes.into_iter().filter_map(|index| self.read_target(route, index, &cells)).collect()
    }

    fn list(&mut self, upstreams: &'a Upstreams) -> Rc<List> {
        let key = upstreams.as_ptr().addr();
        if !self.lists.contains_key(&key) {
            let list = List { unhealthy: self.search(upstreams), closest: OnceCell::new() };
            self.lists.insert(key, Rc::new(list));
        }
        self.lists[&key].clone()
    }

    /// Notes the health of all targets in a list, and returns the indexes of the unhealthy ones.
    fn search(&mut self, upstreams: &'a Upstreams) -> Vec<usize> {
        let cells = RuleCells::default();
        let mut unhealthy = Vec::new();
        for indexes in upstreams.by_name() {
            let replicas = &upstreams[indexes.clone()];
            // Another role is not a fault of the target. A vacant role is reported for its rule.
            if replicas.iter().all(Upstream::has_other_role) {
                continue;
            }

            self.health.note(replicas, self.now);
            self.health.note_replicas(replicas, &cells, self.now);
            if self.relays.hides(&replicas[0].known) {
                self.health.hidden.insert(replicas[0].known.endpoint.address.clone());
            }

            let has_errors = |it: &Upstream| {
                condition(it, &cells, self.now) != TargetCondition::Used
                    || it.known.cell.is_stalled(self.now)
                    || it.has_lost_name()
            };
            if unhealthy.len() < MAX_TARGETS && replicas.iter().any(has_errors) {
                unhealthy.push(indexes.start);
            }
        }
        unhealthy
    }

    fn read_target(
        &mut self,
        route: &'a ActiveRoute,
        index: usize,
        cells: &RuleCells,
    ) -> Option<(Arc<TargetAddress>, TargetTraffic)> {
        let ActiveRule { upstreams, stats, .. } = &route.payload;
        let replicas = &upstreams[upstreams.replicas_of(index)];
        let address = &replicas[0].known.endpoint.address;
        if !cells.is_empty() {
            self.health.note_replicas(replicas, cells, self.now);
        }

        // Take the target's attempts, and the condition of its best replica.
        let (mut attempts, latencies) = stats.counters.take_attempts(address).unwrap_or_default();
        let has = |best: &TargetCondition| {
            replicas.iter().any(|it| condition(it, cells, self.now) == *best)
        };
        let mut state = CONDITIONS.into_iter().find(has).unwrap_or_default();

        // Do not blame the target for failures of its relays, which are reported separately.
        let is_hidden =
            self.health.hidden.contains(address) || self.hidden_before.contains(address);
        if is_hidden {
            attempts.unconnected = 0;
            attempts.timed_out = 0;
            state = TargetCondition::Used;
        }

        // Record why the target fails, or that it is stalled.
        let fails = attempts.unsuccessful() > 0 || state != TargetCondition::Used;
        if let Some(error) = replicas.iter().filter_map(|it| it.error(fails)).min() {
            self.health.errors.insert(address, error);
        } else if !fails
            && !is_hidden
            && replicas.iter().any(|it| cells.of(&it.known.cell).is_stalled(self.now))
        {
            self.health.errors.entry(address).or_insert(TargetError::Stalled);
        }

        // Report the target only if it had attempts or is unhealthy.
        (attempts.total() > 0 || state != TargetCondition::Used).then(|| {
            (
                address.clone(),
                TargetTraffic { number: route.reported_index(index), attempts, latencies, state },
            )
        })
    }
}

impl<'a> TargetHealth<'a> {
    /// Fills in the lists of targets in `details`.
    pub(super) fn write(&self, details: &mut NodeDetails) {
        let checks = self
            .down
            .iter()
            .filter_map(|(address, it)| Some((address.to_string(), it.check_failure()?)));
        details.failing_checks = checks.take(MAX_LISTED).collect();
        details.lists_all_checks = details.failing_checks.len() <= FITTING_CHECKS;

        let errors = self.errors.iter().map(|(address, error)| (address.to_string(), *error));
        details.target_errors = errors.take(MAX_LISTED).collect();
        details.planned_downtimes =
            self.planned_downtimes.iter().map(ToString::to_string).collect();
        details.fallbacks = self.fallbacks.iter().map(ToString::to_string).collect();
    }

    fn note(&mut self, replicas: &'a [Upstream], now: Moment) {
        let address = &*replicas[0].known.endpoint.address;
        if replicas.iter().all(|it| it.is_down() && !it.has_other_role()) {
            self.down.insert(address, &replicas[0]);
        }
        if replicas.iter().all(|it| it.is_planned_downtime(now)) {
            self.planned_downtimes.insert(address);
        }
        if replicas.iter().any(|it| it.takes_fallback() && !it.is_down()) {
            self.fallbacks.insert(address);
        }
    }

    fn note_replicas(&mut self, replicas: &[Upstream], cells: &RuleCells, now: Moment) {
        for upstream in replicas {
            let Some(ip) = upstream.replica() else { continue };
            let of_name = self.replicas.entry(upstream.known.endpoint.address.clone()).or_default();
            let fault = of_name.entry(ip).or_default();
            *fault = fault.or_else(|| replica_fault(upstream, cells, now));
        }
    }
}

/// The indexes of the targets whose attempts are read.
fn closest(route: &ActiveRoute) -> Vec<usize> {
    let mut indexes: Vec<usize> =
        route.payload.upstreams.by_name().map(|replicas| replicas.start).collect();
    if indexes.len() > MAX_TARGETS && route.rule.pools.is_some() {
        // Prefer the targets in the node's own region, which get most requests. They have no
        // latency hint, so they sort first.
        indexes.sort_by_key(|index| route.target(*index).latency_hint);
    }
    indexes.truncate(MAX_TARGETS);
    indexes
}

fn condition(upstream: &Upstream, cells: &RuleCells, now: Moment) -> TargetCondition {
    let cell = cells.of(&upstream.known.cell);
    match upstream.availability(cells, now) {
        Availability::Down if upstream.has_other_role() => TargetCondition::Used,
        Availability::Down => TargetCondition::Down,
        Availability::Ejected | Availability::HalfOpen => TargetCondition::Ejected,
        _ if cell.is_reported_as_ejected(now) => TargetCondition::Ejected,
        _ if cell.is_failing() => TargetCondition::Failing,
        _ => TargetCondition::Used,
    }
}

fn replica_fault(upstream: &Upstream, cells: &RuleCells, now: Moment) -> Option<ReplicaFault> {
    match condition(upstream, cells, now) {
        TargetCondition::Used => None,
        TargetCondition::Down | TargetCondition::Ejected if upstream.is_planned_downtime(now) => {
            Some(ReplicaFault::Planned)
        }
        TargetCondition::Down => Some(ReplicaFault::Down),
        TargetCondition::Ejected if upstream.availability(cells, now) != Availability::HalfOpen => {
            Some(ReplicaFault::Ejected)
        }
        // Retries hide a dead replica from clients, and it is seldom tried again. It may have
        // recovered unnoticed, so only a recent failure counts.
        TargetCondition::Failing | TargetCondition::Ejected => {
            let is_recent = |at: &Moment| now.since(*at) < EVIDENCE_TTL;
            upstream.last_unconnected().filter(is_recent).map(|_| ReplicaFault::Ejected)
        }
    }
}
