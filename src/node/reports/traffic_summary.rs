//! Summarises the requests of this node, for the orchestrator and for the node's own dashboard.
//!
//! A summary reads the counters of all rules, at two or three cache lines each. With very many
//! rules, summaries are therefore less frequent.
//!
//! Invariant: each request appears in only one summary, and is never added to an earlier one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::budget;
use tradewind_model::reports::clients::{MAX_CLIENT_TAGS, client_tag};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{MAX_LISTED, Outcomes, RuleOutcomes, Symptom};
use tradewind_model::reports::refusal::SiteRequests;
use tradewind_model::reports::summary::{NodeDetails, RolloutStats, RuleSummary, TrafficSummary};
use tradewind_model::reports::tenants::TenantTable;
use tradewind_model::reports::traffic::Requests;
use tradewind_model::rule::{Action, Balance};
use tradewind_monitor::fault_locations::sampler::Sampler;
use tradewind_monitor::traffic::turns::{RuleUpdate, Turns};
use tradewind_platform::ticks;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::phases::rate_limit::limiter::RateLimiter;
use tradewind_proxy::routes::active::{ActiveRoute, ActiveRule, RouteTraffic};
use tradewind_proxy::routes::auth_sources::AuthSources;
use tradewind_proxy::routes::roles::role_of_rule;
use tradewind_proxy::routes::route_targets::RouteTargets;
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::RequestMetrics;

use super::balance_changes::BalanceChanges;
use super::dashboard::FleetPage;
use super::own_certificates::OwnCertificates;
use super::recent_stats::RecentStats;
use super::refusal_summary::{self, RefusalSummarizer};
use super::relay_problems::RelayProblems;
use super::replica_summary::ReplicaSummarizer;
use super::site_stats::SiteStats;
use super::target_summary::{Hidden, TargetReader};
use super::thread_load::ThreadLoad;
use super::{cache_summary, forbidden_targets};
use crate::activation::{Activator, StagedRuleState};
use crate::message::DriverMessage;
use crate::view::NodeView;

/// How many tenants a summary lists for each measure. Together they take about 1 KiB.
const TENANTS_PER_MEASURE: usize = 8;

/// The parts of a node that summaries are made from.
pub(crate) struct SummarySources {
    pub(crate) routes: Arc<ArcSwap<Routes>>,
    pub(crate) requests: Arc<RequestMetrics>,
    pub(crate) limiter: Arc<RateLimiter>,
    pub(crate) auth_sources: Arc<AuthSources>,
    pub(crate) cache_store: Arc<CacheStore>,
    pub(crate) activator: Activator,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    pub(crate) clock: Clock,
    pub(crate) targets: Arc<AddressPolicy>,
    pub(crate) region: String,
}

/// Builds traffic summaries, and keeps the state between them.
pub(crate) struct Summarizer {
    node: SummarySources,
    relay_problems: RelayProblems,
    certificates: OwnCertificates,
    hidden: Hidden,
    recent: RecentStats,
    sites: SiteStats,
    refusals: RefusalSummarizer,
    turns: Turns,
    load: ThreadLoad,
    places: Sampler,
    replicas: ReplicaSummarizer,
    balance_changes: BalanceChanges,
    /// The usage of tenants that no summary has listed yet.
    tenants: TenantTable,
    /// The offset by which the list of rollout stats is rotated, so that the rules take turns.
    turn: usize,
    last: Moment,
}

/// The counters since the last summary: the combined latencies, and the requests of each busy rule
/// and of each site.
struct IntervalCounters<'r> {
    latencies: Latencies,
    busy: Vec<(Requests, &'r Arc<ActiveRoute>)>,
    sites: Vec<(RuleId, SiteRequests)>,
}

/// Sends a summary to the driver at every interval, until the node ends.
pub(crate) async fn run(
    mut summarizer: Summarizer,
    page: Arc<FleetPage>,
    messages: mpsc::Sender<DriverMessage>,
    mut ended: watch::Receiver<bool>,
) {
    // The first summary is discarded, because it only sets the baseline.
    summarizer.summarize();

    let mut interval = summarizer.interval();
    loop {
        // Pause for a random time when the interval grows. All nodes receive the new interval
        // together, and would otherwise all report at the same moment.
        let before = std::mem::replace(&mut interval, summarizer.interval());
        let pause =
            if interval > before { rand::random_range(MIN_INTERVAL..=interval) } else { interval };
        tokio::select! {
            () = ticks::sleep(pause) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }

        let summary = Box::new(summarizer.summarize());
        page.note_own(&summary);
        if messages.send(DriverMessage::Traffic(summary)).await.is_err() {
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
            hidden: Hidden::new(),
            recent: RecentStats::default(),
            sites: SiteStats::default(),
            refusals: RefusalSummarizer::default(),
            turns: Turns::default(),
            load: ThreadLoad::default(),
            places: Sampler::default(),
            replicas: ReplicaSummarizer::default(),
            balance_changes: BalanceChanges::default(),
            tenants: TenantTable::default(),
            turn: 0,
            last,
        }
    }

    fn interval(&self) -> Duration {
        let rules = u32::try_from(self.node.routes.load().len()).unwrap_or(u32::MAX);
        let mut wanted = self.node.view.load().summary_budget.interval.max(MIN_INTERVAL);

        let staged = self.node.activator.staged();
        if staged.iter().any(|(_, staged)| staged.uses_new && staged.is_single) {
            // A rollout is waiting for this node's stats.
            wanted = MIN_INTERVAL;
        }
        wanted.max(MIN_INTERVAL * (rules / RULES_PER_SECOND))
    }

    /// Summarises the traffic since the last summary.
    fn summarize(&mut self) -> TrafficSummary {
        // Take the counts since the last summary.
        let now = self.node.clock.now();
        let routes = self.node.routes.load_full();
        let relay_problems = self.relay_problems.update(&routes, now);
        let mut details = NodeDetails::default();
        let IntervalCounters { latencies, busy, sites } =
            self.take_counters(&routes, &mut details, now);
        let refusals = self.refusals.summarize(&self.node.requests, &busy, &mut self.turns, now);

        // Add the details that help to diagnose problems.
        details.lacks_cpu = !busy.is_empty() && self.load.is_saturated(now);
        details.cut_off_relays = self.relay_problems.cut_off_relays(now);
        details.forbidden_targets =
            forbidden_targets::find(&routes, &self.node.targets, &self.node.region);
        details.balance_changes = self
            .balance_changes
            .summarize(busy.iter().map(|(_, route)| &***route), self.node.clock);
        details.tunnels = self.node.requests.tunnels.take();
        self.node.requests.take_tenants(&mut self.tenants);
        details.tenants = self.tenants.take_heaviest(TENANTS_PER_MEASURE);
        details.connections = self.certificates.connections(&self.node.requests, &routes);

        // Fill in the totals and the problems of the whole node.
        let made = self.node.clock.wall();
        let expiring = self.certificates.expiring(now, made);
        details.imminent_expiries = self.certificates.imminent_expiries();
        let mut summary = TrafficSummary {
            window: now.since(std::mem::replace(&mut self.last, now)),
            total: details.total.answered(),
            latencies,
            rules: Vec::new(),
            distances: self.distances(),
            rollouts: Vec::new(),
            made,
            expiring,
            refused: self.node.limiter.refused(),
            refusals: Some(refusals),
            auth_problems: self.node.auth_sources.problems(&routes, now),
            relay_problems,
            not_ready: routes.readiness.answers(&routes).find_map(|(_, answer)| answer),
            file_certificates: Some(self.certificates.files()),
            cache: None,
            details: Some(details),
        };

        // Add as many rules as the orchestrator allows, and then the parts that take no turns.
        let allowed = self.node.view.load().summary_budget;
        self.turns.fill(allowed.rules.min(budget::MAX_RULES), &mut summary, now);
        summary.rollouts = self.rollouts(&routes, &mut summary.rules);
        refusal_summary::add_sites(sites, &mut summary);
        cache_summary::add_stats(&busy, self.node.cache_store.statistics(), &mut summary);
        cache_summary::add_cookies(&busy, &mut summary);
        for (rule, reason) in self.node.requests.take_auth_failures().into_iter().take(MAX_LISTED) {
            summary.rule_mut(&rule).auth_failure = Some(reason);
        }
        self.add_samples(&routes, &mut summary, now);
        summary
    }

    /// Adds what the sampled requests show: where requests go wrong, and who the clients are.
    fn add_samples(&mut self, routes: &Routes, summary: &mut TrafficSummary, now: Moment) {
        let mut clients = BTreeSet::from_iter(self.node.requests.tunnel_clients.lowest());
        let take_samples = |id: &RuleId, wanted| {
            let route = routes.route(id)?;
            let samples = route.payload.stats.counters.symptoms().take_samples(wanted);

            // The health checks of a load balancer are not clients.
            if !matches!(route.rule.action, Action::Ready(_)) {
                let served = samples.iter().filter(|it| it.symptom.is_none());
                clients.extend(served.map(|it| client_tag(it.client)));
            }
            Some(samples)
        };

        self.places.summarize(summary, take_samples, now);
        summary.details.get_or_insert_default().clients =
            clients.into_iter().take(MAX_CLIENT_TAGS).collect();
    }

    /// Takes each rule's new counts, and queues them in `turns` until a summary has room. Writes
    /// the totals and the health of the targets to `details`.
    fn take_counters<'r>(
        &mut self,
        routes: &'r Routes,
        details: &mut NodeDetails,
        now: Moment,
    ) -> IntervalCounters<'r> {
        details.total = self.node.requests.unrouted.take_outcomes();
        let mut counted = IntervalCounters {
            latencies: Latencies::default(),
            busy: Vec::new(),
            sites: Vec::new(),
        };
        let hidden = std::mem::take(&mut self.hidden);
        let mut reader = TargetReader::new(&self.relay_problems, &hidden, now);

        for route in routes.routes() {
            let counters = &route.payload.stats.counters;
            if !route.forwards() {
                counted
                    .sites
                    .extend(counters.take_site_requests().map(|it| (route.id.clone(), it)));
            }

            details.roles.extend(role_of_rule(route));
            if route.payload.upstreams.needs_zone() && route.rule.balance == Balance::Latency {
                details.rule_needing_zone.get_or_insert_with(|| route.id.clone());
            }

            // Skip a rule that has neither traffic nor targets to report.
            let delegated = counters.used_delegated().and_then(|it| it.take());
            let delegated_requests = delegated.as_ref().map_or(0, |it| it.outcomes.requests);
            let ended = counters.take_ended() + delegated_requests;
            let mut new = counters.take_outcomes();
            let is_busy = new != Outcomes::default() || ended > 0;
            let targets = reader.read(route, is_busy);
            if !is_busy && targets.is_empty() {
                continue;
            }

            // Add the rule to the totals, and queue its own stats.
            details.total.add(&new);
            new.requests += delegated_requests;
            counted.busy.push((new.answered(), route));
            for (_, target) in &targets {
                counted.latencies += &target.latencies;
            }

            let failed_with =
                if new[Symptom::Failed] > 0 { counters.take_failed_with() } else { 0 };
            let outcomes = RuleOutcomes { delegated, ..rule_outcomes(route, new, ended) };
            self.turns.add(
                &route.id,
                RuleUpdate { outcomes, version: route.payload.version, failed_with, targets },
                now,
            );
        }

        // Report the health of targets, which the reader has gathered across all rules.
        let health = reader.health;
        health.write(details);
        details.lists_all_checks &= !routes.is_empty();
        details.replicas = self.replicas.summarize(health.replicas);
        self.hidden = health.hidden;

        // List the worst roles first, because a summary may not have room for all.
        details.roles.sort_by_key(|role| std::cmp::Reverse(role.state));
        counted
    }

    /// Returns the stats of all rules in a rollout, those with requests first. The order rotates
    /// with each call, because a summary may not have room for all of them.
    fn rollouts(&mut self, routes: &Routes, rules: &mut [RuleSummary]) -> Vec<RolloutStats> {
        let staged = self.node.activator.staged();
        if let Some(ledger) = &self.node.view.load().status.rule_set.ledger {
            self.sites.follow(ledger);
        }

        // Read the sites before `recent` takes its next snapshot. That snapshot may include
        // requests of a new version, which do not belong in the baseline.
        let of_sites = self.sites.read(routes, &staged, &self.recent);
        self.recent.update(routes, &staged, self.last);
        if staged.is_empty() && of_sites.is_empty() {
            return Vec::new();
        }

        for rule in rules {
            let held = staged.binary_search_by(|(id, _)| id.cmp(&rule.id));
            if let Some(traffic) = &mut rule.traffic
                && held.is_ok_and(|at| staged[at].1.uses_new)
            {
                // Omit the version, or the receiver would look up the new version's target indexes
                // in the old version.
                traffic.version = None;
            }
        }

        let stats =
            staged.iter().filter_map(|(rule, staged)| self.stage_stats(routes, rule, staged));

        let mut stats: Vec<RolloutStats> = stats.chain(of_sites).collect();
        self.turn = (self.turn + ROLLOUTS_PER_TURN) % stats.len().max(1);
        stats.rotate_left(self.turn);
        stats.sort_by_key(|one| one.now.outcomes.requests == 0 && one.waiting == 0);
        stats
    }

    /// Returns the stats of one rule in a rollout. Returns `None` for a site, or if `routes` has
    /// another version of the rule.
    fn stage_stats(
        &self,
        routes: &Routes,
        rule: &RuleId,
        staged: &StagedRuleState,
    ) -> Option<RolloutStats> {
        let route = routes.route(rule)?;
        if self.sites.contains(rule) {
            return None;
        }

        let ActiveRule { upstreams, version, .. } = &route.payload;
        let waiting = upstreams.iter().map(|upstream| upstream.known.cell.in_flight()).sum();
        let now = route.observed().since(&staged.from);
        let before = self.recent.before(rule, staged);

        let stats = RolloutStats {
            rule: rule.clone(),
            version: staged.version,
            uses_new: staged.uses_new,
            now,
            before,
            waiting,
        };
        (*version == Some(staged.version)).then_some(stats)
    }

    /// The shortest round trip to a neighbour in each other region.
    fn distances(&self) -> Vec<(String, Duration)> {
        let mut shortest: BTreeMap<String, Duration> = BTreeMap::new();
        for neighbour in &self.node.view.load().neighbours {
            if let Some(rtt) = neighbour.rtt
                && !neighbour.card.region.is_empty()
            {
                let held = shortest.entry(neighbour.card.region.clone()).or_insert(rtt);
                *held = rtt.min(*held);
            }
        }
        shortest.into_iter().collect()
    }
}

/// Combines a rule's new outcomes with its events and rejections.
fn rule_outcomes(route: &ActiveRoute, outcomes: Outcomes, ended: u64) -> RuleOutcomes {
    let counters = &route.payload.stats.counters;
    let mut rule =
        RuleOutcomes { outcomes, ended, events: counters.take_events(), ..RuleOutcomes::default() };
    if outcomes[Symptom::Rejected] == 0 {
        return rule;
    }

    let (status, by_index) = counters.symptoms().take_rejections();
    let current = by_index.range(..route.payload.upstreams.len());
    rule.rejected_with = status;
    rule.rejected_at =
        current.map(|(index, count)| (route.reported_index(*index), *count)).collect();
    rule.rejected_at.sort_by_key(|(_, count)| Reverse(*count));
    rule.rejected_at.truncate(MAX_LISTED);
    rule
}

const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The most rules whose counters are read per second, which takes about 5 ms. More rules lengthen
/// the interval between summaries.
const RULES_PER_SECOND: u32 = 25_000;
/// By how many entries the list of rollouts rotates with each summary. A summary always has room
/// for this many, so none is skipped.
const ROLLOUTS_PER_TURN: usize = 3;
