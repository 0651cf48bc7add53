//! Finds a relay that reaches a target, by the health checks of relays and by their failures to connect.
//!
//! Normally health reports keep requests away from a target that is down. A relay refuses a request
//! that is sent before the report has arrived. That is no attempt of the rule, since a node in the
//! region would not have chosen the target: the request goes to another relay, or another target.
//! A failure to connect belongs to the relay too, until the others have failed as well.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::exchange::Exchange;
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::path_watch::{PathWatch, is_unreached};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::transport::body::RequestBody;
use crate::transport::failure::Failure;
use crate::upstream::relays::Relay;

/// After so many refusals of one request, the target counts as down without asking further relays.
const MAX_REFUSALS: usize = 4;

impl<'r> TargetAttempt<'r> {
    /// Sends the request to a relay at which the target passes its health check. Marks the target as
    /// down if there is none.
    pub(super) async fn send_to_region(
        &mut self,
        region: &str,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        mut body: RequestBody,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        let mut refusing = Vec::new();
        loop {
            let result = self.send_by_relay(region, exchange, retries, body, waited).await;
            let TargetPath::Relay(relay) = &self.path else { return result };
            let failed_relays = &self.target().endpoint.learned.failed_relays;
            let Err(mut failed) = result else {
                failed_relays.remove(relay.address);
                return result;
            };
            let has_other = if self.is_reported_down(failed.failure) {
                self.record_refusal(region, &mut refusing)
            } else if failed.refused && is_unreached(failed.failure) && !relay.is_detour() {
                let is_repeated = refusing.iter().any(|earlier| Arc::ptr_eq(earlier, relay));
                refusing.push(relay.clone());
                failed_relays.add(relay.address, self.worker.clock.now());
                !is_repeated && self.has_promising_relay(region)
            } else {
                false
            };
            if !has_other {
                return Err(failed);
            }
            let has_time = self.has_time_for_another_path(failed.failure, exchange, *waited);
            let Some(unsent) = failed.body.take_if(|_| has_time) else {
                self.spares_target |= is_unreached(failed.failure);
                return Err(failed);
            };
            body = unsent;
        }
    }

    /// Whether the request can afford a second connect timeout. The target may simply be dead, and another
    /// one then needs time too.
    pub(super) fn has_time_for_another_path(
        &self,
        failure: Failure,
        exchange: &Exchange,
        waited: Duration,
    ) -> bool {
        let rule = &self.route.payload;
        let two_timeouts = rule.policy.timeouts.connect.saturating_mul(2);
        let end = exchange.begun() + exchange.head_timeout;
        let left = exchange.deadline.map_or(end, |it| it.min(end)) - Instant::now();
        let is_only_target = rule.upstreams.replicas_of(self.index).len() == rule.upstreams.len();
        failure != Failure::ConnectTimeout
            || is_only_target
            || waited < two_timeouts && left > two_timeouts
    }

    /// Whether a relay of the region may reach the target.
    pub(super) fn has_promising_relay(&self, region: &str) -> bool {
        let failed = &self.target().endpoint.learned.failed_relays;
        let now = self.worker.clock.now();
        self.worker.relaying.relays.load().of_region(region).iter().any(|relay| {
            let is_in_use = relay.is_reachable() && (!relay.is_detour() || relay.is_taken());
            is_in_use && !failed.has_just_failed(relay.address, now)
        })
    }

    /// Lets other relays take precedence if the target does not answer through this one.
    pub(super) fn watch_path(&self, relay: &Relay) -> PathWatch<impl Fn() + use<'r>> {
        let (worker, route) = (self.worker, self.route);
        let failed = &route.payload.upstreams[self.index].known.endpoint.learned.failed_relays;
        // The transit relay of a detour chooses the relay.
        let address = (!relay.is_detour()).then_some(relay.address);
        PathWatch::begin(move || {
            address.into_iter().for_each(|it| failed.suspect(it, worker.clock.now()))
        })
    }

    /// Records the refusal of the last relay, and adds it to those that have refused this request.
    /// Returns whether another relay is worth asking.
    fn record_refusal(&self, region: &str, refusing: &mut Vec<Arc<Relay>>) -> bool {
        let (Some(check), TargetPath::Relay(relay)) = (&self.upstream().check, &self.path) else {
            return false;
        };
        let (interval, now) = (check.health.interval, self.worker.clock.now());
        let relays = self.worker.relaying.relays.load();
        // A relay is asked a second time only after all others have failed.
        let was_last = refusing.iter().any(|earlier| Arc::ptr_eq(earlier, relay));
        refusing.push(relay.clone());
        let mut has_other = false;
        check.follow_relays(now, |verdicts| {
            verdicts.refused_by(&relay.endpoint.address, interval, now);
            let may_pass = |other: &Arc<Relay>| {
                other.is_reachable() && !verdicts.fails_at(&other.endpoint.address, now)
            };
            has_other = !was_last
                && refusing.len() < MAX_REFUSALS
                && relays.of_region(region).iter().any(may_pass);
            if !has_other {
                verdicts.refused_by_all(interval, now);
            }
        });
        has_other
    }

    /// Changes the order in which relays are tried, so that those at which the target fails its
    /// health check, or that cannot reach it, come after the other reachable relays of the region.
    pub(super) fn passing_first(
        &self,
        region: &str,
        mut order: Vec<Arc<Relay>>,
    ) -> Vec<Arc<Relay>> {
        let now = self.worker.clock.now();
        let verdicts = self.upstream().check.as_ref().map(|check| check.relay_verdicts());
        let verdicts = verdicts.filter(|verdicts| verdicts.fails_anywhere(now));
        let failed = &self.target().endpoint.learned.failed_relays;
        let is_trial = || order.first().is_some_and(|first| failed.claim_trial(first.address, now));
        if verdicts.is_none() && (failed.is_empty() || is_trial()) {
            return order;
        }
        let tried = order.len();
        for relay in self.worker.relaying.relays.load().of_region(region) {
            if !order.iter().any(|listed| Arc::ptr_eq(listed, relay)) {
                order.push(relay.clone());
            }
        }
        // Cached, because another thread may change the state of a relay during the sort.
        order.sort_by_cached_key(|it| {
            let is_down =
                verdicts.as_ref().is_some_and(|all| all.fails_at(&it.endpoint.address, now));
            let is_reserve = it.is_detour() && !it.is_taken();
            (!it.is_reachable(), is_down, is_reserve, failed.next_trial(it.address))
        });
        order.truncate(tried);
        order
    }
}
