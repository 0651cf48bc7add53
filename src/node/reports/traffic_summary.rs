//! Summarises the requests of this node, for the orchestrator and for the node's own page.
//!
//! Reads the counters of all rules: two or three cache lines each, so that with very many rules it
//! is done less often. Invariant: a request is in one summary only, and never in an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED, OutcomeSummary, Outcomes, TargetError, TrafficReport,
};
use tradewind_model::reports::places::ReplicaFault;
use tradewind_model::reports::refusal::SiteRequests;
use tradewind_model::reports::traffic::{
    Attempts, Requests, RolloutFigures, RuleTraffic, TargetCondition, TargetTraffic, TrafficSummary,
};
use tradewind_model::rule::TargetAddress;
use tradewind_platform::telemetry::clock::Clock;
use tradewind_platform::telemetry::request_metrics::RequestMetrics;
use tradewind_platform::ticks;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::phases::rate_limit::limiter::RateLimiter;
use tradewind_proxy::routes::active::{
    ActiveRoute, ActiveRule, RouteTargets, RouteTraffic, Upstream,
};
use tradewind_proxy::routes::auth_sources::AuthSources;
use tradewind_proxy::routes::sites::Routes;
use tradewind_routing::balance::{RuleCells, Standing};

use super::cache_summary;
use super::dashboard::FleetPage;
use super::own_certificates::OwnCertificates;
use super::place_summary::PlaceSummarizer;
use super::recent_figures::RecentFigures;
use super::refusal_summary::RefusalSummarizer;
use super::relay_problems::RelayProblems;
use super::replica_summary::{ReplicaSummarizer, Replicas};
use super::site_figures::{SiteFigures, StageFigures};
use crate::activation::Activator;
use crate::message::Message;
use crate::reports::outcome_summary::PendingOutcomes;
use crate::view::View;

/// The parts of a node that summaries are made from.
pub(crate) struct SummarySources {
    pub(crate) routes: Arc<ArcSwap<Routes>>,
    pub(crate) requests: Arc<RequestMetrics>,
    pub(crate) limiter: Arc<RateLimiter>,
    pub(crate) auth_sources: Arc<AuthSources>,
    pub(crate) cache_store: Arc<CacheStore>,
    pub(crate) activator: Activator,
    pub(crate) view: Arc<ArcSwap<View>>,
    pub(crate) clock: Clock,
}

/// Makes the summaries.
pub(crate) struct Summarizer {
    node: SummarySources,
    relay_problems: RelayProblems,
    certificates: OwnCertificates,
    /// What was read before of the rules in the last summary, or of all if they are few.
    before: BTreeMap<RuleId, Vec<Reading>>,
    recent: RecentFigures,
    sites: SiteFigures,
    refusals: RefusalSummarizer,
    pending: PendingOutcomes,
    places: PlaceSummarizer,
    replicas: ReplicaSummarizer,
    /// The rule in a rollout with which the next summary begins: they take turns.
    turn: usize,
    last: Moment,
}

/// The counters of one target of a rule at a time.
#[derive(Clone)]
struct Reading {
    /// Its index in the rule when it was read.
    index: usize,
    target: Arc<TargetAddress>,
    attempts: Attempts,
    latencies: Latencies,
    /// Whether requests for the target ended at the relays of its region.
    is_hidden: bool,
}

/// The requests of all rules together, of each rule that had any, and of each site.
struct Counted<'r> {
    total: Outcomes,
    busy: Vec<(Requests, &'r Arc<ActiveRoute>)>,
    sites: Vec<(RuleId, SiteRequests)>,
}

/// Sends a summary to the driver at every interval, until the node ends.
pub(crate) async fn run(
    mut summarizer: Summarizer,
    page: Arc<FleetPage>,
    messages: mpsc::Sender<Message>,
    mut ended: watch::Receiver<bool>,
) {
    // Requests from before the first summary are no news.
    summarizer.summarize();
    loop {
        tokio::select! {
            () = ticks::sleep(summarizer.interval()) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        let summary = Box::new(summarizer.summarize());
        page.note_own(&summary);
        if messages.send(Message::Traffic(summary)).await.is_err() {
            return;
        }
    }
}

impl Summarizer {
    pub(crate) fn new(
        node: SummarySources,
        relay_problems: RelayProblems,
        certificates: OwnCertificates,
    ) -> Summarizer {
        let last = node.clock.now();
        Summarizer {
            node,
            relay_problems,
            certificates,
            before: BTreeMap::new(),
            recent: RecentFigures::default(),
            sites: SiteFigures::default(),
            refusals: RefusalSummarizer::default(),
            pending: PendingOutcomes::default(),
            places: PlaceSummarizer::default(),
            replicas: ReplicaSummarizer::default(),
            turn: 0,
            last,
        }
    }

    fn interval(&self) -> Duration {
        let rules = u32::try_from(self.node.routes.load().len()).unwrap_or(u32::MAX);
        let mut wanted = self.node.view.load().summary_interval.max(MIN_INTERVAL);
        let staged = self.node.activator.staged();
        if staged.iter().any(|(_, staged)| staged.uses_new && staged.is_single) {
            // A rollout waits for this node.
            wanted = MIN_INTERVAL;
        }
        wanted.max(MIN_INTERVAL * (rules / RULES_PER_SECOND))
    }

    /// What happened since the last summary.
    fn summarize(&mut self) -> TrafficReport {
        let now = self.node.clock.now();
        let routes = self.node.routes.load_full();
        let relay_problems = self.relay_problems.update(&routes, now);
        let is_small = routes.len() <= SMALL;
        let Counted { total, mut busy, sites } = self.take_counters(&routes, is_small);
        let refusals = self.refusals.summarize(&self.node.requests, &busy, sites, now);
        let cookies = cache_summary::cookies(&busy);
        let cache = cache_summary::summarize(&busy, self.node.cache_store.statistics());
        busy.sort_by_key(|(new, _)| std::cmp::Reverse((new.failed, new.answered)));
        if !is_small {
            busy.truncate(SHOWN);
        }
        let mut before = std::mem::take(&mut self.before);
        let mut latencies = Latencies::default();
        let (mut rules, mut errors) = (Vec::new(), BTreeMap::new());
        for (requests, route) in busy {
            let counters = &route.payload.stats.counters;
            let readings = readings(route, &self.relay_problems);
            // A busy rule whose counters were not read before has no news yet but its requests.
            let earlier = before
                .remove(&route.id)
                .unwrap_or_else(|| if is_small { Vec::new() } else { readings.clone() });
            let targets = targets(&readings, &earlier, route, &mut errors, now);
            targets.iter().for_each(|target| latencies += &target.latencies);
            self.before.insert(route.id.clone(), readings);
            if rules.len() < SHOWN && (requests.answered > 0 || !targets.is_empty()) {
                let failed_with = if requests.failed > 0 { counters.take_failed_with() } else { 0 };
                let (rule, version) = (route.id.clone(), route.payload.version);
                rules.push(RuleTraffic { rule, version, requests, failed_with, targets });
            }
        }
        let window = now.since(std::mem::replace(&mut self.last, now));
        let (rollouts, distances) = (self.rollouts(&routes, &mut rules), self.distances());
        let made = self.node.clock.wall();
        let staged = rollouts.iter().map(|(figures, outcomes)| (figures.rule.clone(), *outcomes));
        let outcomes = OutcomeSummary {
            total,
            rollouts: staged.collect(),
            target_errors: errors.into_iter().take(MAX_LISTED).collect(),
            cookies,
            ..self.outcomes(&routes, now)
        };
        let summary = TrafficSummary {
            window,
            total: total.answered(),
            latencies,
            rules,
            distances,
            rollouts: rollouts.into_iter().map(|(figures, _)| figures).collect(),
            takes_rollouts: true,
            made,
            expiring: self.certificates.expiring(now, made),
            refused: self.node.limiter.refused(),
            refusals: Some(refusals),
            auth_problems: self.node.auth_sources.problems(&routes, now),
            relay_problems,
            not_ready: routes.readiness.answers(&routes).find_map(|(_, answer)| answer),
            file_certificates: Some(self.certificates.files()),
            cache,
        };
        TrafficReport { summary, outcomes: Some(outcomes) }
    }

    /// The outcomes of rules and connections, and the health of the targets that were just read.
    fn outcomes(&mut self, routes: &Routes, now: Moment) -> OutcomeSummary {
        let rules = self.pending.take();
        let failing_checks = self.failing_checks(routes);
        let replicas = self.read_replicas(routes, now);
        let has_read_all =
            routes.len() <= SMALL && self.before.values().all(|it| it.len() < TARGETS);
        OutcomeSummary {
            places: self.places.summarize(&rules, routes, now),
            rules,
            lists_all_checks: has_read_all
                && !self.before.is_empty()
                && failing_checks.len() <= FITTING_CHECKS,
            failing_checks,
            planned_downtimes: self
                .urls_where(routes, |all| all.iter().all(|it| it.is_planned_downtime(now))),
            fallbacks: self.urls_where(routes, |all| {
                all.iter().any(|it| it.takes_fallback() && !it.is_down())
            }),
            replicas: self.replicas.summarize(replicas),
            tunnels: self.node.requests.tunnels.take(),
            auth_failures: self.node.requests.take_auth_failures(),
            connections: self.certificates.connections(&self.node.requests, routes),
            ..OutcomeSummary::default()
        }
    }

    /// A replica is out of use if any rule does not use it.
    fn read_replicas(
        &self,
        routes: &Routes,
        now: Moment,
    ) -> BTreeMap<Arc<TargetAddress>, Replicas> {
        let mut names: BTreeMap<_, Replicas> = BTreeMap::new();
        for (id, readings) in &self.before {
            let Some(route) = routes.route(id) else { continue };
            let (upstreams, cells) = (&route.payload.upstreams, route.payload.cells());
            for Reading { index, target, .. } in
                readings.iter().filter(|it| it.target.literal().is_none())
            {
                let replicas = names.entry(target.clone()).or_default();
                for upstream in &upstreams[upstreams.replicas_of(*index)] {
                    let Some(address) = upstream.replica() else { continue };
                    let fault = replicas.entry(address).or_default();
                    *fault = fault.or_else(|| replica_fault(upstream, &cells, now));
                }
            }
        }
        names
    }

    /// The requests since the last summary. Of a small list, the idle rules are `busy` too.
    fn take_counters<'r>(&mut self, routes: &'r Routes, is_small: bool) -> Counted<'r> {
        let mut total = self.node.requests.unrouted.take_outcomes();
        let mut busy: Vec<(Requests, &Arc<ActiveRoute>)> = Vec::new();
        let mut sites = Vec::new();
        for route in routes.routes() {
            let counters = &route.payload.stats.counters;
            let (ended, new) = (counters.take_ended(), counters.take_outcomes());
            if !route.forwards() {
                sites.extend(counters.take_site_requests().map(|it| (route.id.clone(), it)));
            }
            if new != Outcomes::default() || ended > 0 || is_small {
                total.add(&new);
                self.pending.add(route, &new, ended);
                busy.push((new.answered(), route));
            }
        }
        Counted { total, busy, sites }
    }

    /// The targets that were just read, each with its replicas.
    fn read_targets<'a>(
        &'a self,
        routes: &'a Routes,
    ) -> impl Iterator<Item = (&'a TargetAddress, &'a [Upstream])> {
        let rules =
            self.before.iter().filter_map(|(id, readings)| Some((routes.route(id)?, readings)));
        rules.flat_map(|(route, readings)| {
            let upstreams = &route.payload.upstreams;
            readings.iter().map(|it| (&*it.target, &upstreams[upstreams.replicas_of(it.index)]))
        })
    }

    /// The health checks that fail.
    fn failing_checks(&self, routes: &Routes) -> Vec<(String, String)> {
        let down = self
            .read_targets(routes)
            .filter(|(_, replicas)| replicas.iter().all(Upstream::is_down));
        let failing: BTreeMap<_, _> = down
            .filter_map(|(target, replicas)| Some((target, replicas.first()?.check_failure()?)))
            .collect();
        failing
            .into_iter()
            .take(MAX_LISTED)
            .map(|(target, reason)| (target.to_string(), reason))
            .collect()
    }

    /// The URLs of the targets with such replicas.
    fn urls_where(&self, routes: &Routes, is_meant: impl Fn(&[Upstream]) -> bool) -> Vec<String> {
        let meant = self.read_targets(routes).filter(|(_, replicas)| is_meant(replicas));
        let meant: BTreeSet<_> = meant.map(|(target, _)| target).collect();
        meant.into_iter().map(ToString::to_string).collect()
    }

    /// The figures of all rules in a rollout, those with requests first. A summary may have no room for
    /// all: another one is the first each time.
    fn rollouts(&mut self, routes: &Routes, rules: &mut [RuleTraffic]) -> Vec<StageFigures> {
        let staged = self.node.activator.staged();
        if let Some(ledger) = &self.node.view.load().status.rule_set.ledger {
            self.sites.follow(ledger);
        }
        // Before the next reading, which may have requests of a new version already.
        let of_sites = self.sites.read(routes, &staged, &self.recent);
        self.recent.update(routes, &staged, self.last);
        if staged.is_empty() && of_sites.is_empty() {
            return Vec::new();
        }
        for rule in rules {
            let held = staged.binary_search_by(|(id, _)| id.cmp(&rule.rule));
            if held.is_ok_and(|at| staged[at].1.uses_new) {
                // The places of targets are those of the old version.
                rule.version = None;
            }
        }
        let figures = staged.iter().filter_map(|(rule, staged)| {
            let route = routes.route(rule).filter(|_| !self.sites.contains(rule))?;
            let ActiveRule { upstreams, version, .. } = &route.payload;
            let waiting = upstreams.iter().map(|one| one.known.cell.in_flight()).sum();
            let (now, before) =
                (route.observed().since(&staged.from), self.recent.before(rule, staged));
            let figures = RolloutFigures {
                rule: rule.clone(),
                version: staged.version,
                uses_new: staged.uses_new,
                now: now.figures,
                before: before.figures,
                waiting,
            };
            (*version == Some(staged.version)).then_some((figures, [now.outcomes, before.outcomes]))
        });
        let mut figures: Vec<StageFigures> = figures.chain(of_sites).collect();
        self.turn = (self.turn + TURN) % figures.len().max(1);
        figures.rotate_left(self.turn);
        figures.sort_by_key(|(one, [now, _])| now.requests == 0 && one.waiting == 0);
        figures
    }

    /// The shortest round trip to a neighbour in each other region.
    fn distances(&self) -> Vec<(String, Duration)> {
        let mut shortest: BTreeMap<String, Duration> = BTreeMap::new();
        for neighbour in &self.node.view.load().neighbours {
            if let Some(rtt) = neighbour.rtt.filter(|_| !neighbour.card.region.is_empty()) {
                let held = shortest.entry(neighbour.card.region.clone()).or_insert(rtt);
                *held = rtt.min(*held);
            }
        }
        shortest.into_iter().collect()
    }
}

fn readings(route: &ActiveRoute, relays: &RelayProblems) -> Vec<Reading> {
    let ActiveRule { upstreams, stats, .. } = &route.payload;
    let mut indexes: Vec<usize> = upstreams.by_name().map(|replicas| replicas.start).collect();
    if indexes.len() > TARGETS && route.rule.pools.is_some() {
        // The targets of the node's own region have no hint of distance, and get most requests.
        indexes.sort_by_key(|index| route.target(*index).latency_hint);
    }
    let read = |index: usize| {
        let upstream = &upstreams[index];
        let target = upstream.known.endpoint.address.clone();
        let counted = stats.counters.find(&target).map(|at| stats.counters.readings(&at));
        let (attempts, latencies) = counted.unwrap_or_default();
        Reading { index, target, attempts, latencies, is_hidden: relays.hides(&upstream.known) }
    };
    indexes.into_iter().take(TARGETS).map(read).collect()
}

/// The targets with news or in trouble, those in trouble first. Their errors are added to `errors`.
fn targets(
    readings: &[Reading],
    earlier: &[Reading],
    route: &ActiveRoute,
    errors: &mut BTreeMap<String, TargetError>,
    now: Moment,
) -> Vec<TargetTraffic> {
    let mut found: Vec<TargetTraffic> = Vec::new();
    let cells = route.payload.cells();
    for reading in readings {
        let same = earlier.iter().find(|earlier| earlier.target == reading.target);
        let mut attempts =
            same.map_or(reading.attempts, |same| reading.attempts.since(same.attempts));
        let latencies =
            same.map_or(reading.latencies, |same| reading.latencies.since(&same.latencies));
        // Failures of relays are reported as such, and not as those of the target.
        let is_hidden = reading.is_hidden || same.is_some_and(|same| same.is_hidden);
        if is_hidden {
            attempts.unconnected = 0;
            attempts.timed_out = 0;
        }
        let upstreams = &route.payload.upstreams;
        let replicas = upstreams[upstreams.replicas_of(reading.index)].iter();
        let conditions = replicas.clone().map(|it| condition(it, &cells, now));
        let best = CONDITIONS.into_iter().find(|best| conditions.clone().any(|it| it == *best));
        let state = best.filter(|_| !is_hidden).unwrap_or(TargetCondition::Used);
        let fails = attempts.unsuccessful() > 0 || state != TargetCondition::Used;
        let is_stalled = !fails
            && !is_hidden
            && replicas.clone().any(|it| cells.of(&it.known.cell).is_stalled(now));
        let error = replicas.clone().filter_map(|it| it.error(fails)).min();
        let error = error.or(is_stalled.then_some(TargetError::Stalled));
        errors.extend(error.map(|error| (reading.target.to_string(), error)));
        if attempts.total() > 0 || state != TargetCondition::Used {
            let place = route.reported_index(reading.index);
            found.push(TargetTraffic { place, attempts, latencies, state });
        }
    }
    found.sort_by_key(|target| {
        let is_fine = target.state == TargetCondition::Used;
        (is_fine, std::cmp::Reverse(target.attempts.total()))
    });
    found
}

fn condition(upstream: &Upstream, cells: &RuleCells, now: Moment) -> TargetCondition {
    let cell = cells.of(&upstream.known.cell);
    match upstream.standing(cells, now) {
        Standing::Down => TargetCondition::Down,
        Standing::Ejected | Standing::HalfOpen => TargetCondition::Ejected,
        _ if cell.is_reported_as_ejected(now) => TargetCondition::Ejected,
        _ if cell.is_failing() => TargetCondition::Failing,
        _ => TargetCondition::Used,
    }
}

fn replica_fault(upstream: &Upstream, cells: &RuleCells, now: Moment) -> Option<ReplicaFault> {
    match condition(upstream, cells, now) {
        TargetCondition::Used | TargetCondition::Failing => None,
        _ if upstream.is_planned_downtime(now) => Some(ReplicaFault::Planned),
        // Its ejection is over, and no request has tried it since.
        _ if upstream.standing(cells, now) == Standing::HalfOpen => None,
        TargetCondition::Ejected => Some(ReplicaFault::Ejected),
        TargetCondition::Down => Some(ReplicaFault::Down),
    }
}

/// The best first. A name has the condition of its best replica.
const CONDITIONS: [TargetCondition; 4] = [
    TargetCondition::Used,
    TargetCondition::Failing,
    TargetCondition::Ejected,
    TargetCondition::Down,
];
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Above it, summaries are made less often: reading so many rules takes about 5 ms.
const RULES_PER_SECOND: u32 = 25_000;
/// Up to so many rules all of their counters are remembered.
const SMALL: usize = 1_000;
/// Rules in a summary; fewer fit into a message.
const SHOWN: usize = 64;
/// Rules in a rollout that a summary has room for in any case.
const TURN: usize = 3;
/// So many failing health checks fit into a message.
const FITTING_CHECKS: usize = 3;
/// Targets of one rule that are looked at.
const TARGETS: usize = 64;
