//! Sends a cache fetch to a parent, which is a node near the target that answers from its own
//! cache. The parent's side is in `cache/parent.rs`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_routing::path_health::{ForwardingPath, PathFailure};
use tradewind_routing::plan::{
    Blame, ConnectionReuse, Environment, FailureCause, Plan, RequestDelivery, SendFailure,
};

use crate::exchange::Exchange;
use crate::exchange::parent::{ParentAnswer, ParentRequest};
use crate::forward::attempt::TargetResponse;
use crate::forward::failed_send::cause_at_target;
use crate::forward::paths::parent_choice::{TargetParents, path_over};
use crate::forward::paths::parent_distances;
use crate::forward::retry;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;
use crate::transport::fields::relay_headers::RelayFailure;
use crate::transport::fields::{parent_headers, relay_headers};
use crate::upstream::parents::Parent;

impl Sender<'_> {
    /// Returns the parents for the fetch's cache key, in the order in which they are tried.
    pub(in crate::forward) fn choose_parents(
        &self,
        target: usize,
        request: &ParentRequest,
    ) -> Vec<ForwardingPath> {
        let worker = &self.exchange.worker;
        let route = self.attempt.route;
        let now = worker.clock.now();
        let all = worker.relaying.parents.load();
        let of_target =
            TargetParents::new(&all, &worker.relaying.region, route, target, &request.choice);

        let due = of_target.begin_measuring(now);
        if !due.is_empty() {
            parent_distances::measure(worker, route, target, due);
        }

        let parents = of_target.for_key(request.key, now).unwrap_or_default();
        parents.iter().map(|parent| parent.relay.path).collect()
    }

    pub(in crate::forward) async fn send_to_parent(
        &mut self,
        path: ForwardingPath,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let Some(parent) = self.find_parent(path) else {
            return Err(self.parent_failure(FailureCause::RelayRefused));
        };

        // Record that the attempt goes through this parent.
        let exchange = self.exchange;
        parent.relay.note_request();
        exchange.recorder.relay(&parent.relay);
        self.attempt.path = TargetPath::Parent(parent.relay.clone());
        self.attempt.is_repeatable = self.is_repeatable(plan);

        // Send the request, and stop waiting if the parent fails meanwhile.
        let begun = Instant::now();
        let available = self.timing().left.min(self.attempt.per_try());
        let result = tokio::select! {
            biased;
            result = self.transmit(connection, plan) => result,
            cause = until_parent_fails(&parent, exchange, available) => {
                self.waited += begun.elapsed();
                Err(self.parent_failure(cause))
            }
        };

        match result {
            Ok(response) => self.read_parent_response(parent, response),
            // Do not blame the parent for a timeout. It still answers probes, so the target is the
            // slow one.
            Err(failure) if failure.cause == FailureCause::ResponseTimeout => Err(failure),
            Err(failure) if matches!(failure.blame, Blame::Connection | Blame::Path) => {
                Err(failure)
            }
            Err(_) => Err(self.parent_failure(FailureCause::ParentUnusable)),
        }
    }

    /// Returns the parent for `path`, unless that parent has gone out of service in the meantime.
    pub(in crate::forward) fn find_parent(&self, path: ForwardingPath) -> Option<Arc<Parent>> {
        self.exchange.worker.relaying.parents.load().in_service(path).cloned()
    }

    /// Temporarily stops using `parent` for this rule's fetches from the current target.
    pub(in crate::forward) fn avoid_parent(&self, parent: &Parent, detail: &str) {
        let now = self.exchange.worker.clock.now();
        let path = path_over(parent, self.attempt.route, self.attempt.index);
        path.failed(PathFailure::Unserved, now);
        path.log_failure(detail, now);
    }

    fn parent_failure(&mut self, cause: FailureCause) -> SendFailure {
        self.failure(cause, RequestDelivery::PossiblyDelivered, RequestFailure::NoRelay)
    }

    fn read_parent_response(
        &mut self,
        parent: Arc<Parent>,
        response: TargetResponse,
    ) -> SendResult {
        parent.note_answer(response.at);

        let failure = match RelayFailure::of(response.head.headers()) {
            None => match self.origin_of(&response) {
                Some((result, target)) => {
                    return Ok(self.accept_from_parent(&parent, response, result, target));
                }
                None => self.parent_failure(FailureCause::ParentUnusable),
            },
            // The parent could not reach the target. Remember the parent, and blame it only if the
            // target answers on the next path.
            Some(RelayFailure::Target { unsent: true, failure }) => {
                self.cut_off_parent = Some(parent);
                self.failure(FailureCause::ParentUnusable, RequestDelivery::Unsent, failure)
            }
            Some(RelayFailure::Target { failure, .. }) => {
                self.failure(cause_at_target(failure), RequestDelivery::PossiblyDelivered, failure)
            }
            Some(RelayFailure::Relay | RelayFailure::Expired) => {
                // Avoid this parent, unless the rules have just changed and may not have reached it
                // yet.
                if !self.has_new_rules() {
                    self.avoid_parent(
                        &parent,
                        "the parent cache is overloaded or is missing the rule or target",
                    );
                }
                self.parent_failure(FailureCause::RelayRefused)
            }
        };

        retry::discard(response.lease);
        Err(failure)
    }

    fn accept_from_parent(
        &mut self,
        parent: &Parent,
        mut response: TargetResponse,
        result: ParentResult,
        target: usize,
    ) -> TargetResponse {
        let waited_ms = relay_headers::number(response.head.headers(), &relay_headers::WAITED);
        relay_headers::remove_all(response.head.headers_mut());
        let answer = ParentAnswer { node: parent.node.clone(), result, target };
        response.head.extensions_mut().insert(answer);

        let attempt = &mut self.attempt;
        attempt.parent_result = Some(result);
        attempt.target().endpoint.learned.paths.set_blockage(None);
        match result {
            ParentResult::Miss => {
                let waited = waited_ms.map(|ms: f64| Duration::try_from_secs_f64(ms / 1e3));
                attempt.fetched_by_parent(waited.and_then(Result::ok));
                path_over(parent, attempt.route, attempt.index).reached(response.at)
            }
            ParentResult::Hit | ParentResult::Stalled => attempt.withdraw(response.at),
            ParentResult::Stale => {
                attempt.finish(RequestOutcome::Failed(AttemptFault::NoResponse), response.at)
            }
        }
        response
    }

    /// Returns the parent's cache result and the index of the target that produced the response.
    ///
    /// Returns `None` if the response must not be used. For example, the parent may have another
    /// version of the rule, with a different target in the same set.
    fn origin_of(&self, response: &TargetResponse) -> Option<(ParentResult, usize)> {
        let headers = response.head.headers();
        if !headers.contains_key(parent_headers::CACHE) {
            // The parent has passed the request on like a relay, without its cache.
            let is_of_target = headers.contains_key(relay_headers::WAITED);
            return is_of_target.then_some((ParentResult::Miss, self.attempt.index));
        }

        let (result, target) = ParentResult::of(headers)?;
        let set = self.attempt.upstream().set;
        let mut upstreams = self.attempt.route.payload.upstreams.iter();
        let index =
            upstreams.position(|it| *it.known.text == *target && it.weight > 0 && it.set == set)?;
        Some((result, index))
    }
}

/// Completes when a request should stop waiting for its parent.
///
/// A frozen parent keeps its connections open and looks like a slow target, so a probe of the
/// parent is requested after a short wait.
async fn until_parent_fails(
    parent: &Parent,
    exchange: &Exchange,
    available: Duration,
) -> FailureCause {
    let clock = exchange.worker.clock;
    let begun = clock.now();

    sleep(SUSPICION_DELAY.min(available / 8)).await;
    if !parent.has_answered_since(begun) {
        parent.suspect();
    }

    loop {
        if parent.relay.has_failed_probe() {
            return FailureCause::RelayBroken;
        }
        if !parent.has_answered_since(begun) && clock.now().since(begun) >= available / 2 {
            // Give up without the probe's result, which would come too late for the rule's timeout.
            // This leaves half the time for the direct path.
            return FailureCause::ParentUnusable;
        }
        sleep(PROBE_POLL_INTERVAL).await;
    }
}

/// How long a request waits for its parent before it asks for a probe.
const SUSPICION_DELAY: Duration = Duration::from_millis(250);
/// How often a waiting request checks the result of its parent's probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(50);
