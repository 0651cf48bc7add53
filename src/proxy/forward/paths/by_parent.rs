//! Sends a cache fetch to a parent, which is a node near the target that answers from its own
//! cache. The parent's side is in `cache/parent.rs`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tradewind_balancer::path_health::{ForwardingPath, PathFailure};
use tradewind_balancer::plan::{Blame, FailureCause, RequestDelivery, SendFailure};
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};

use crate::exchange::Exchange;
use crate::exchange::parent::{ParentAnswer, ParentRequest};
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::context::{SendContext, has_new_rules};
use crate::forward::failed_send::{FailedSend, cause_at_target};
use crate::forward::paths::parent_choice::{TargetParents, path_over};
use crate::forward::paths::parent_distances;
use crate::forward::retry;
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;
use crate::transport::fields::relay_headers::RelayFailure;
use crate::transport::fields::{parent_headers, relay_headers};
use crate::upstream::parents::Parent;

/// One send through a parent.
pub(in crate::forward) struct ParentSend<'r> {
    exchange: &'r Exchange,
    parent: Arc<Parent>,
}

/// The parent that could not connect to the target of the current attempt.
#[derive(Default)]
pub(in crate::forward) struct CutOffParent(Option<Arc<Parent>>);

impl<'r> ParentSend<'r> {
    /// Records that the attempt goes through `parent`. `is_repeatable` is whether the request has a
    /// retry left, which the parent may use.
    pub(in crate::forward) fn begin(
        parent: Arc<Parent>,
        is_repeatable: bool,
        exchange: &'r Exchange,
        attempt: &mut TargetAttempt<'_>,
    ) -> ParentSend<'r> {
        parent.relay.note_request();
        exchange.recorder.relay(&parent.relay);
        attempt.path = TargetPath::Parent(parent.relay.clone());
        attempt.is_repeatable = is_repeatable;
        ParentSend { exchange, parent }
    }

    /// Completes when a request should stop waiting for its parent.
    ///
    /// A frozen parent keeps its connections open and looks like a slow target, so a probe of the
    /// parent is requested after a short wait.
    pub(in crate::forward) async fn until_parent_fails(&self, available: Duration) -> FailureCause {
        let parent = &self.parent;
        let clock = self.exchange.worker.clock;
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

    /// Returns the response without the parent's headers, unless it reports a failure or must not be
    /// used.
    pub(in crate::forward) fn read_response(
        self,
        response: TargetResponse,
        attempt: &mut TargetAttempt<'_>,
        cut_off: &mut CutOffParent,
    ) -> Result<TargetResponse, FailedSend> {
        self.parent.note_answer(response.at);

        let failed = match RelayFailure::of(response.head.headers()) {
            None => match origin_of(&response, attempt) {
                Some((result, target)) => {
                    return Ok(self.accept(response, result, target, attempt));
                }
                None => failure(FailureCause::ParentUnusable),
            },
            // The parent could not reach the target. Remember the parent, and blame it only if the
            // target answers on the next path.
            Some(RelayFailure::Target { unsent: true, failure }) => {
                cut_off.0 = Some(self.parent);
                FailedSend::new(FailureCause::ParentUnusable, RequestDelivery::Unsent, failure)
            }
            Some(RelayFailure::Target { failure, .. }) => FailedSend::new(
                cause_at_target(failure),
                RequestDelivery::PossiblyDelivered,
                failure,
            ),
            Some(RelayFailure::Relay | RelayFailure::Expired) => {
                // Avoid this parent, unless the rules have just changed and may not have reached it
                // yet.
                if !has_new_rules(self.exchange) {
                    avoid(
                        &self.parent,
                        attempt,
                        "the parent cache is overloaded or is missing the rule or target",
                    );
                }
                failure(FailureCause::RelayRefused)
            }
        };

        retry::discard(response.lease);
        Err(failed)
    }

    fn accept(
        &self,
        mut response: TargetResponse,
        result: ParentResult,
        target: usize,
        attempt: &mut TargetAttempt<'_>,
    ) -> TargetResponse {
        let waited_ms = relay_headers::number(response.head.headers(), &relay_headers::WAITED);
        relay_headers::remove_all(response.head.headers_mut());
        let answer = ParentAnswer { node: self.parent.node.clone(), result, target };
        response.head.extensions_mut().insert(answer);

        attempt.parent_result = Some(result);
        attempt.target().endpoint.learned.paths.set_blockage(None);
        match result {
            ParentResult::Miss => {
                let waited = waited_ms.map(|ms: f64| Duration::try_from_secs_f64(ms / 1e3));
                attempt.fetched_by_parent(waited.and_then(Result::ok));
                path_over(&self.parent, attempt.route, attempt.index).reached(response.at)
            }
            ParentResult::Hit | ParentResult::Stalled => attempt.withdraw(response.at),
            ParentResult::Stale => {
                attempt.finish(RequestOutcome::Failed(AttemptFault::NoResponse), response.at)
            }
        }
        response
    }
}

impl CutOffParent {
    /// Temporarily avoids the parent, because the target has responded on another path.
    #[inline]
    pub(in crate::forward) fn blame(&mut self, attempt: &TargetAttempt<'_>) {
        if let Some(parent) = self.0.take() {
            let detail = "the parent cache cannot connect to the target, but another path works";
            avoid(&parent, attempt, detail);
        }
    }

    pub(in crate::forward) fn forget(&mut self) {
        self.0 = None;
    }
}

/// Returns the parents for the fetch's cache key, in the order in which they are tried.
pub(in crate::forward) fn choose(
    context: SendContext<'_>,
    target: usize,
    request: &ParentRequest,
) -> Vec<ForwardingPath> {
    let worker = &context.exchange.worker;
    let route = context.attempt.route;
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

/// Returns the parent for `path`, unless that parent has gone out of service in the meantime.
pub(in crate::forward) fn find(exchange: &Exchange, path: ForwardingPath) -> Option<Arc<Parent>> {
    exchange.worker.relaying.parents.load().in_service(path).cloned()
}

/// Builds the failure of a send for which the parent is at fault.
pub(in crate::forward) fn failure(cause: FailureCause) -> FailedSend {
    FailedSend::new(cause, RequestDelivery::PossiblyDelivered, RequestFailure::NoRelay)
}

/// Whether a failed send has to be reported as `ParentUnusable`, so that another path is tried.
///
/// A timeout is not blamed on the parent. It still answers probes, so the target is the slow one.
pub(in crate::forward) fn is_unusable_after(failure: &SendFailure) -> bool {
    failure.cause != FailureCause::ResponseTimeout
        && !matches!(failure.blame, Blame::Connection | Blame::Path)
}

/// Temporarily stops using `parent` for this rule's fetches from the attempt's target.
fn avoid(parent: &Parent, attempt: &TargetAttempt<'_>, detail: &str) {
    let now = attempt.worker.clock.now();
    let path = path_over(parent, attempt.route, attempt.index);
    path.failed(PathFailure::Unserved, now);
    path.log_failure(detail, now);
}

/// Returns the parent's cache result and the index of the target that produced the response.
///
/// Returns `None` if the response must not be used. For example, the parent may have another
/// version of the rule, with a different target in the same set.
fn origin_of(
    response: &TargetResponse,
    attempt: &TargetAttempt<'_>,
) -> Option<(ParentResult, usize)> {
    let headers = response.head.headers();
    if !headers.contains_key(parent_headers::CACHE) {
        // The parent has passed the request on like a relay, without its cache.
        let is_of_target = headers.contains_key(relay_headers::WAITED);
        return is_of_target.then_some((ParentResult::Miss, attempt.index));
    }

    let (result, target) = ParentResult::of(headers)?;
    let set = attempt.upstream().set;
    let mut upstreams = attempt.route.payload.upstreams.iter();
    let index =
        upstreams.position(|it| *it.known.text == *target && it.weight > 0 && it.set == set)?;
    Some((result, index))
}

/// How long a request waits for its parent before it asks for a probe.
const SUSPICION_DELAY: Duration = Duration::from_millis(250);
/// How often a waiting request checks the result of its parent's probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(50);
