//! Updates the health of a path from the result of a send, for targets that have several paths.
//!
//! With `via: fallback`, a failed direct path is probed with empty connections, so that no request
//! has to wait for the test.

use std::future::pending;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tradewind_balancer::FailoverCost;
use tradewind_balancer::evidence::ComparisonResult;
use tradewind_balancer::path_health::{AffectedRequests, ForwardingPath, PathFailure};
use tradewind_balancer::plan::{Blame, FailureCause, SendFailure};
use tradewind_model::moment::Moment;
use tradewind_telemetry::clock::Clock;

use crate::compare::{TestQuestion, Tester};
use crate::exchange::Exchange;
use crate::exchange::worker::Worker;
use crate::forward::attempt::TargetAttempt;
use crate::forward::context::{SendContext, time_left};
use crate::forward::failed_send::{SendResult, error_of_cause};
use crate::forward::wait_times::WaitTimes;
use crate::routes::active::{ActiveRoute, KnownTarget, Upstreams};
use crate::transport::failure::RequestFailure;
use crate::upstream::path_changes::PathToTarget;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::relays::Relay;

/// How long a request must have waited before its cancellation suggests that its path to the target
/// is broken.
const MIN_WAIT: Duration = Duration::from_secs(1);
/// How long before a request's timeout its path is tested against the other paths to the target.
const COMPARISON_LEAD: Duration = Duration::from_millis(2_500);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout of a probe, which allows for one lost packet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Records the result of one send for its path.
///
/// If the client disconnects during the send, the path becomes suspect. Otherwise clients that give
/// up before `timeouts.connect` would never get another path.
pub(in crate::forward) struct PathWatch<'a> {
    worker: &'a Worker,
    upstreams: &'a Upstreams,
    target: usize,
    /// The relay in use, or `None` for the direct path.
    relay: Option<&'a Relay>,
    /// When the send began. `None` once it has ended.
    begun: Option<Moment>,
}

/// Compares the path of one send with the other paths to its target.
pub(in crate::forward) struct PathComparison<'r> {
    exchange: &'r Exchange,
    route: &'r Arc<ActiveRoute>,
    target: usize,
    /// The relay in use, or `None` for the direct path.
    via: Option<Arc<Relay>>,
    /// The result of the comparison probe, once it has ended.
    finding: Option<ComparisonResult>,
}

impl<'r> PathComparison<'r> {
    pub(in crate::forward) fn new(
        exchange: &'r Exchange,
        attempt: &TargetAttempt<'r>,
    ) -> PathComparison<'r> {
        let via = attempt.path.node().cloned();
        PathComparison { exchange, route: attempt.route, target: attempt.index, via, finding: None }
    }

    /// Tests the paths while the request waits, starting shortly before the `available` time is
    /// over. Never completes.
    pub(in crate::forward) async fn run_before_timeout<T>(&mut self, available: Duration) -> T {
        sleep(available.saturating_sub(COMPARISON_LEAD).max(available / 3)).await;
        let tester = Tester::new(self.exchange, self.route, TestQuestion::Connects);
        if tester.paths_to(self.target).len() > 1 {
            let comparing =
                Box::pin(tester.compare(self.target, &self.via, &[], FailoverCost::Moving));
            self.finding = Some(comparing.await);
        }
        pending().await
    }

    /// Returns another path that reaches the target, after the send has timed out.
    pub(in crate::forward) async fn working_path(
        &mut self,
        context: SendContext<'_>,
        wait_times: &mut WaitTimes,
    ) -> Option<ForwardingPath> {
        // A short timeout expires before the comparison probe has ended. The request is lost on
        // this path anyway, so it is then enough that another path passes its test first.
        let tester = Tester::new(self.exchange, self.route, TestQuestion::Connects);
        if self.finding.is_none() && tester.paths_to(self.target).len() > 1 {
            let begun = Instant::now();
            let limit = time_left(self.exchange, begun).min(2 * context.usual_connect_time());
            let comparing =
                Box::pin(tester.compare(self.target, &self.via, &[], FailoverCost::Steering));
            self.finding = timeout(limit, comparing).await.ok();
            wait_times.add(begun.elapsed());
        }

        let Some(ComparisonResult::OtherPath(path)) = self.finding else { return None };
        Some(path)
    }
}

impl<'a> PathWatch<'a> {
    pub(in crate::forward) fn begin(
        attempt: &TargetAttempt<'a>,
        relay: Option<&'a Relay>,
    ) -> PathWatch<'a> {
        let TargetAttempt { worker, route, index: target, .. } = *attempt;
        let now = worker.clock.now();
        if let Some(relay) = relay {
            attempt.target().endpoint.learned.paths.begin_request(relay.path, now);
        }
        PathWatch { worker, upstreams: &route.payload.upstreams, target, relay, begun: Some(now) }
    }

    pub(in crate::forward) fn end(mut self, result: &SendResult) {
        self.begun = None;
        match (self.relay, result) {
            (Some(_), Ok(response)) => {
                let path = self.path();
                path.reached(response.at);
                path.target.learned.paths.set_blockage(None);
            }
            (_, Err(failure)) if matches!(failure.blame, Blame::Connection | Blame::Network) => {}
            // A comparison probe has shown that the relay cannot connect to the target.
            (
                Some(relay),
                Err(SendFailure {
                    cause: FailureCause::ResponseTimeout, blame: Blame::Path, ..
                }),
            ) => {
                self.relay_failed(relay, FailureCause::ConnectTimeout);
            }
            (Some(relay), Err(failure)) => self.relay_failed(relay, failure.cause),
            (None, Ok(_)) => {}
            (None, Err(failure)) => self.direct_path_failed(failure),
        }
    }

    fn relay_failed(&self, relay: &Relay, cause: FailureCause) {
        let now = self.worker.clock.now();
        if cause == FailureCause::CheckFails
            && let Some(check) = &self.upstreams[self.target].check
        {
            return check.refused_by(relay, now);
        }

        // Blame no path for a detour through a third region, because the relay there chooses the
        // final relay.
        if relay.is_detour() {
            return;
        }

        let path = self.path();
        // Log a response timeout only at debug level, because a healthy long poll times out in the
        // same way.
        if cause == FailureCause::ResponseTimeout {
            let url = &path.target.address;
            tracing::debug!(
                %url, via = %relay,
                "request got no response; marking the relay path as suspect"
            );
            return path.failed(PathFailure::NoAnswer, now);
        }

        let Some(error) = error_of_cause(cause) else { return };
        path.failed(PathFailure::NoConnection, now);

        // The failure is logged only if a better relay exists, because otherwise no request changes
        // its path.
        let region = relay.endpoint.address.via.as_deref().unwrap_or_default();
        for other in self.worker.relaying.relays.load().of_region(region) {
            let other_path = PathToTarget { via: Some(other), ..path };
            if other.is_reachable() && !other.is_detour() && !other_path.is_avoided(now) {
                return path.log_failure(error.detail(), now);
            }
        }
    }

    fn direct_path_failed(&self, failure: &SendFailure) {
        if failure.cause == FailureCause::ConnectTimeout {
            // Switch all replicas to relays, because they are probably behind the same broken
            // network. A reachable replica switches back after its first probe.
            for replica in self.upstreams.replicas_of(self.target) {
                self.take_fallback(replica);
            }
        } else if failure.is_unreached()
            || matches!(failure.cause, FailureCause::LostRace(_) | FailureCause::ResponseTimeout)
        {
            self.take_fallback(self.target);
        }
    }

    /// Routes a target's requests through relays until the target accepts a direct connection
    /// again.
    fn take_fallback(&self, target: usize) {
        let Worker { pool, clock, .. } = self.worker;
        let known = &self.upstreams[target].known;
        if known.endpoint.fallback.is_some()
            && known.endpoint.learned.paths.suspect_direct(clock.now())
        {
            tokio::task::spawn_local(probe_direct_path(
                Arc::downgrade(known),
                pool.clone(),
                *clock,
            ));
        }
    }

    fn path(&self) -> PathToTarget<'a> {
        let target = &self.upstreams[self.target].known.endpoint;
        PathToTarget { target, via: self.relay, subject: AffectedRequests::Target }
    }
}

impl Drop for PathWatch<'_> {
    fn drop(&mut self) {
        let Some(begun) = self.begun else { return };
        if self.worker.clock.now().since(begun) < MIN_WAIT {
            return;
        }

        match self.relay {
            Some(relay) => self.relay_failed(relay, FailureCause::ResponseTimeout),
            None => self.take_fallback(self.target),
        }
    }
}

async fn probe_direct_path(target: Weak<KnownTarget>, pool: Rc<ConnectionPool>, clock: Clock) {
    while let Some(target) = target.upgrade() {
        let path =
            PathToTarget { target: &target.endpoint, via: None, subject: AffectedRequests::Target };
        let probed = timeout(PROBE_TIMEOUT, pool.reach(&target.endpoint)).await;
        match probed.unwrap_or(Err(RequestFailure::ConnectTimeout)) {
            Ok(_) => return path.reached(clock.now()),
            Err(error) => path.log_failure(error.detail(), clock.now()),
        }

        drop(target);
        sleep(PROBE_INTERVAL).await;
    }
}
