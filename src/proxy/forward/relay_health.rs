//! Applies the health checks of relays to a request for a target in another region.
//!
//! Normally health reports keep requests away from a target that is down. A relay refuses a request
//! that is sent before the report has arrived. That is no attempt of the rule, since a node in the
//! region would not have chosen the target: the request goes to another relay, or another target.

use std::sync::Arc;
use std::time::Duration;

use crate::exchange::Exchange;
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::retry::Retries;
use crate::forward::way::Way;
use crate::transport::body::RequestBody;
use crate::upstream::relays::Relay;

/// After so many refusals of one request, the target counts as down without asking further relays.
const MAX_REFUSALS: usize = 4;

impl TargetAttempt<'_> {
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
            let mut failed = match self.send_by_relay(region, exchange, retries, body, waited).await
            {
                Err(failed) if self.is_reported_down(failed.failure) => failed,
                result => return result,
            };
            if !self.record_refusal(region, &mut refusing) {
                return Err(failed);
            }
            let Some(unsent) = failed.body.take() else { return Err(failed) };
            body = unsent;
        }
    }

    /// Records the refusal of the last relay, and adds it to those that have refused this request.
    /// Returns whether another relay is worth asking.
    fn record_refusal(&self, region: &str, refusing: &mut Vec<Arc<Relay>>) -> bool {
        let (Some(check), Way::Relay(relay)) = (&self.upstream().check, &self.way) else {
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
    /// health check come after the other reachable relays of the region.
    pub(super) fn passing_first(
        &self,
        region: &str,
        mut order: Vec<Arc<Relay>>,
    ) -> Vec<Arc<Relay>> {
        let Some(check) = &self.upstream().check else { return order };
        let (verdicts, now) = (check.relay_verdicts(), self.worker.clock.now());
        if !verdicts.fails_anywhere(now) {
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
            (!it.is_reachable(), verdicts.fails_at(&it.endpoint.address, now))
        });
        order.truncate(tried);
        order
    }
}
