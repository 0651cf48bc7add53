//! Implements `Environment`, through which a request's `Plan` reads this node's state and records
//! its verdicts.

use std::ops::Range;

use rand::RngExt;
use tradewind_balancer::levels::Level;
use tradewind_balancer::path_health::{AffectedRequests, ForwardingPath};
use tradewind_balancer::plan::{
    Binding, Environment, PlanScope, PlanVerdict, RelayCandidate, TargetReach,
};
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::Balance;

use crate::forward::paths::by_parent;
use crate::forward::sender::Sender;
use crate::forward::target_path::TargetPath;
use crate::forward::{context, selection};

impl Environment for Sender<'_> {
    fn target_count(&self) -> usize {
        self.attempt.route.payload.upstreams.len()
    }

    fn replicas_of(&self, target: usize) -> Range<usize> {
        self.attempt.route.payload.upstreams.replicas_of(target)
    }

    fn level(&self, target: usize) -> Level {
        self.attempt.route.payload.upstreams.level(target)
    }

    fn binding(&self, target: usize) -> Binding {
        let exchange = self.exchange;
        let rule = &self.attempt.route.payload;

        if rule.bound_target(target, exchange.sticky.get(), exchange.replica_tag.get())
            == Some(target)
        {
            Binding::Cookie
        } else if exchange.hash_key.is_some()
            || exchange.instance().is_some_and(|it| it.matches(self.context().upstream(target)))
            || rule.policy.balance == Balance::First
        {
            Binding::Policy
        } else {
            Binding::Free
        }
    }

    fn is_in_service(&self, target: usize) -> bool {
        let cells = self.attempt.route.payload.cells();
        let availability =
            self.context().upstream(target).availability(&cells, self.exchange.worker.clock.now());
        matches!(availability, Availability::Ready | Availability::Unknown)
    }

    fn shares_locality(&self, one: usize, other: usize) -> bool {
        self.context()
            .upstream(one)
            .known
            .cell
            .shares_locality(&self.context().upstream(other).known.cell)
    }

    fn pick_target(&self, tried: &[usize]) -> Option<usize> {
        if let Some(instance) = self.exchange.required_instance() {
            return instance.find_usable(self.attempt.route);
        }
        let now = self.exchange.worker.clock.now();

        // Prefer the sticky cookie's target if it is still untried. That happens when the request
        // was first sent elsewhere as a trial.
        if let Some(own) = self.exchange.sticky.get().target
            && self.binding(own) == Binding::Cookie
            && !tried.iter().any(|other| self.replicas_of(own).contains(other))
            && self.attempt.route.payload.keeps_client(own, now)
        {
            return Some(own);
        }

        selection::pick_target(self.attempt.route, self.exchange, tried, now)
    }

    fn pick_replica(&self, target: usize, tried: &[usize]) -> Option<usize> {
        if let Some(instance) = self.exchange.required_instance() {
            return instance.find_usable(self.attempt.route);
        }
        let now = self.exchange.worker.clock.now();
        selection::pick_replica(self.attempt.route, self.exchange, target, tried, now)
    }

    #[inline]
    fn reach(&self, target: usize) -> TargetReach {
        let upstream = self.context().upstream(target);
        let endpoint = &upstream.known.endpoint;

        if self.scope == PlanScope::Target {
            // This node is the relay, and no request is relayed twice.
            TargetReach::Direct
        } else if endpoint.fallback.is_some() {
            if self.is_named_replica(target) {
                TargetReach::Direct
            } else if upstream.takes_fallback() {
                TargetReach::RelaysFirst
            } else {
                TargetReach::DirectFirst
            }
        } else if self.exchange.worker.relaying.remote_region(&endpoint.address).is_some() {
            TargetReach::Relays
        } else {
            TargetReach::Direct
        }
    }

    fn relays(&self, target: usize) -> Vec<RelayCandidate> {
        if self.is_named_replica(target) {
            return Vec::new();
        }

        let worker = &self.exchange.worker;
        let upstream = self.context().upstream(target);
        let endpoint = &upstream.known.endpoint;
        let Some(region) = endpoint.relay_region() else { return Vec::new() };

        let now = worker.clock.now();
        let mut candidates = Vec::new();
        for relay in worker.relaying.relays.load().in_order(region, worker.turn) {
            candidates.push(RelayCandidate {
                path: relay.path,
                is_reachable: relay.is_reachable(),
                is_reserve: relay.is_detour() && !relay.is_taken(),
                fails_check: upstream.check.as_ref().is_some_and(|it| it.fails_at(relay, now)),
                availability: endpoint.learned.paths.availability(
                    AffectedRequests::Target,
                    relay.path,
                    now,
                ),
            });
        }
        candidates
    }

    fn proven_path(&self) -> Option<ForwardingPath> {
        if self.is_named_replica(self.attempt.index) {
            return None;
        }
        self.proven_path.path()
    }

    #[inline]
    fn parents(&self, target: usize) -> Vec<ForwardingPath> {
        match &self.exchange.parent {
            Some(request) if self.scope != PlanScope::Target => {
                by_parent::choose(self.context(), target, request)
            }
            _ => Vec::new(),
        }
    }

    fn has_new_rules(&self) -> bool {
        context::has_new_rules(self.exchange)
    }

    fn random(&self) -> f64 {
        self.exchange.worker.rng.borrow_mut().random_range(0.0..1.0)
    }

    fn record(&mut self, verdict: PlanVerdict) {
        match verdict {
            PlanVerdict::RelayUnreachable => {
                if let TargetPath::Relay(node) | TargetPath::Parent(node) = &self.attempt.path {
                    node.note_failure();
                }
            }
            PlanVerdict::TargetDown => {
                if let Some(check) = &self.attempt.upstream().check {
                    check.refused_by_all_relays(self.exchange.worker.clock.now());
                }
            }
            PlanVerdict::AttemptFailed(failure) => self.end_attempt(&failure),
        }
    }
}

impl Sender<'_> {
    /// Whether a replay has named this one of several replicas. The request must then avoid relays,
    /// which choose a replica themselves.
    fn is_named_replica(&self, target: usize) -> bool {
        let upstream = self.context().upstream(target);
        upstream.has_siblings && self.exchange.instance().is_some_and(|it| it.matches(upstream))
    }
}
