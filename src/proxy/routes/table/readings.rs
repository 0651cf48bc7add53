//! Reports the state of the targets to operators and peers. A host name has one row, however many
//! replicas it has.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use tradewind_balancer::penalty_reason::PenaltyReason;
use tradewind_balancer::pick::Candidate;
use tradewind_balancer::prior::Prior;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::{AddressLatency, Availability, LatencyInfoRow};
use tradewind_model::rule::{Balance, TargetAddress};

use super::RoutesState;
use crate::routes::active::{ActiveRoute, ActiveRule, KnownTarget, Upstream};
use crate::routes::unmeasured::Unmeasured;
use crate::routes::whole_targets::WholeTargets;

impl RoutesState {
    /// The latency estimates of all targets, one row per address. If an address has several server
    /// names or replicas, the one with the most samples is reported.
    pub fn latency_rows(&self, now: Moment) -> Vec<LatencyInfoRow> {
        let all: Vec<_> = self.states().collect();
        let row = |same: &[Arc<KnownTarget>]| {
            let read = same
                .iter()
                .filter_map(|it| Some((it.endpoint.is_current(), it.cell.readings(now)?)));
            let (_, readings) = read.max_by_key(|(is_current, it)| (*is_current, it.samples))?;
            Some(readings.row(same[0].endpoint.address.to_string()))
        };

        all.chunk_by(|a, b| a.endpoint.address == b.endpoint.address).filter_map(row).collect()
    }

    /// Lists the replicas of each target that has one out of service, or one much slower than the
    /// fastest.
    pub fn address_rows(&self, now: Moment) -> BTreeMap<String, Vec<AddressLatency>> {
        let mut found = BTreeMap::new();
        for rule in self.table.routes().map(|route| &route.payload) {
            if rule.upstreams.names().next().is_none() {
                continue;
            }

            for replicas in rule.upstreams.by_name() {
                let rows = rule.replica_rows(replicas.clone(), now);
                let is_out = |row: &AddressLatency| {
                    !matches!(row.state, Availability::Ready | Availability::Unknown)
                };
                let latencies = || rows.iter().filter_map(|row| row.latency_ms);
                let fastest = latencies().fold(f64::INFINITY, f64::min);
                if rows.iter().any(is_out) || latencies().any(|ms| ms > 2.0 * fastest + 1.0) {
                    found.insert(rule.upstreams[replicas.start].known.text.to_string(), rows);
                }
            }
        }

        found
    }

    /// Describes why targets are avoided, by target address.
    pub fn penalty_reasons(&self, now: Moment) -> BTreeMap<String, String> {
        let found = self.find_in_cells(|target| match target.availability(now) {
            Availability::Ejected | Availability::HalfOpen => Some(PenaltyReason::Ejected),
            _ => PenaltyReason::of_target(target.cell, now),
        });
        found.into_iter().map(|(address, it)| (address.to_string(), it.to_string())).collect()
    }

    /// The addresses of the targets that are ejected or half-open for any rule, sorted and without
    /// duplicates.
    pub fn ejected(&self, now: Moment) -> Vec<Arc<TargetAddress>> {
        let is_out = |it: Candidate<'_>| {
            matches!(it.availability(now), Availability::Ejected | Availability::HalfOpen)
        };
        self.find_in_cells(|target| is_out(target).then_some(())).into_keys().collect()
    }

    /// Collects what `find` returns for each target. An address is included only if all its
    /// replicas have a finding.
    ///
    /// `find` first sees the state that all rules share, and then the separate view of each rule
    /// that has ejected a target.
    fn find_in_cells<T>(
        &self,
        find: impl Fn(Candidate<'_>) -> Option<T>,
    ) -> BTreeMap<Arc<TargetAddress>, T> {
        let mut targets = WholeTargets::default();
        let mut visit = |known: &KnownTarget, target: Candidate<'_>| {
            if let Some(finding) = find(target) {
                targets.add(&known.endpoint, finding);
            }
        };

        for known in self.states() {
            visit(&known, Candidate::new(&known.cell));
        }

        for route in self.table.routes() {
            let cells = route.payload.cells();
            if cells.has_ejected() {
                for Upstream { known, .. } in route.payload.upstreams.iter() {
                    visit(known, Candidate::seen_by(&cells, &known.cell));
                }
            }
        }

        targets.found
    }

    /// The states of all live targets, sorted by address.
    pub(super) fn states(&self) -> impl Iterator<Item = Arc<KnownTarget>> {
        self.targets.values().filter_map(Weak::upgrade)
    }

    /// The remaining retry budgets of up to `limit` rules that have recently used some of theirs.
    pub fn retry_budgets(&self, limit: usize, now: Moment) -> Vec<(RuleId, f64)> {
        let left = |route: &Arc<ActiveRoute>| {
            let policy = &route.rule.retry.budget;
            Some((route.id.clone(), route.payload.stats.budget.remaining(policy, now)?))
        };
        self.table.routes().filter_map(left).take(limit).collect()
    }

    /// The number of requests that wait for a target, for up to `limit` rules that let them wait.
    /// Rules with waiting requests come first.
    pub fn waiting_requests(&self, limit: usize) -> Vec<(RuleId, u16)> {
        let count = |route: &Arc<ActiveRoute>| {
            let waiting = route.payload.stats.waiting.load(Relaxed);
            let policy = &route.payload.policy;
            let may_wait =
                !policy.forwarding.wait_for_target.is_zero() || policy.limits.queue.is_some();
            (may_wait || waiting > 0).then(|| (route.id.clone(), waiting))
        };

        let mut counts: Vec<_> = self.table.routes().filter_map(count).collect();
        counts.sort_by_key(|(_, waiting)| *waiting == 0);
        counts.truncate(limit);
        counts
    }

    /// Up to `limit` targets of the rules whose health checks select a role, and whether each has it.
    pub fn role_holders(&self, limit: usize) -> Vec<(RuleId, Upstream, bool)> {
        let routes = self.table.routes().filter(|route| route.rule.health.selects_role());
        let targets = routes.flat_map(|route| {
            route.payload.upstreams.iter().map(|it| (route.id.clone(), it.clone(), it.holds_role()))
        });
        targets.take(limit).collect()
    }

    /// The targets for which this node has no recent latency sample, sorted by address.
    pub fn unknown_targets(&self, now: Moment) -> Unmeasured {
        let unknown = self.states().filter(|known| !known.cell.is_sampled(now));
        Unmeasured(unknown.map(|known| Arc::downgrade(&known)).collect())
    }

    /// The targets that rules have added since the last call.
    pub fn take_new_targets(&mut self) -> Unmeasured {
        Unmeasured(std::mem::take(&mut self.new_targets))
    }

    /// Up to `limit` directly reachable targets whose distance is due to be measured.
    pub(crate) fn unvisited(&self, limit: usize, now: Moment) -> Vec<Arc<KnownTarget>> {
        let known = self.states().filter(|known| known.endpoint.is_current());
        let is_here =
            |known: &Arc<KnownTarget>| known.endpoint.address.is_reached_from(&self.region);
        known.filter(is_here).filter(|known| known.cell.is_unvisited(now)).take(limit).collect()
    }

    /// The signal that is notified when an import has added to the `unvisited` targets.
    pub(crate) fn imports(&self) -> Arc<Notify> {
        self.imported.clone()
    }

    /// Imports the latency estimates of peers for targets without local samples. Returns the number
    /// of imported estimates.
    pub fn import(&self, priors: &BTreeMap<Arc<TargetAddress>, Prior>, now: Moment) -> usize {
        let mut taken = 0;
        if priors.is_empty() {
            // This is the usual case, so the loop over all rules is worth skipping.
            return taken;
        }

        for route in self.table.routes() {
            let ActiveRule { upstreams, stats, .. } = &route.payload;
            let mut count = 0u32;
            let mut sum = 0.0;
            let compares = upstreams.len() > 1 && route.rule.balance == Balance::Latency;
            for (index, Upstream { known, weight, .. }) in upstreams.iter().enumerate() {
                if let Some(prior) = priors.get(&known.endpoint.address) {
                    taken += usize::from(known.cell.import(prior, now));
                    // A peer's round trip only bounds this node's, so measure it before clients come.
                    if compares && *weight > 0 && !upstreams.is_standby(index) {
                        known.cell.doubt_distance();
                        self.imported.notify_one();
                    }
                    count += 1;
                    sum += prior.svc_ms;
                }
            }

            if count > 0 {
                stats.selector.import(sum / f64::from(count));
            }
        }

        taken
    }
}
