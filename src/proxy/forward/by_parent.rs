//! Sends a fetch of the cache to a parent: a node near the target, which answers from its own cache.
//!
//! A parent is only a shortcut. If it fails, is frozen, or cannot reach the target, the fetch goes to the
//! second parent or the direct way, and that is no attempt of the rule. A fetch has no body and a safe
//! method, so it may always be sent again. `cache/parent.rs` is the other side.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{Fault, RequestOutcome};

use crate::exchange::Exchange;
use crate::exchange::parent::{ParentAnswer, ParentRequest};
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::parent_choice::{TargetParents, subject};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::forward::{parent_distances, retry};
use crate::transport::body::RequestBody;
use crate::transport::failure::Failure;
use crate::transport::parent_headers::ParentResult;
use crate::transport::relay_headers::RelayFailure;
use crate::transport::{parent_headers, relay_headers};
use crate::upstream::parents::Parent;

/// How the request to one parent has ended.
#[allow(clippy::large_enum_variant, reason = "made once per request to a parent, and moved once")]
enum Asked {
    /// The attempt is over: the parent has delivered a response, or the target has failed.
    Ended(Result<TargetResponse, Failure>),
    /// The parent has failed or has refused the request. Another one may serve it.
    Failed,
    /// The parent cannot connect to the target. This node may be able to.
    TargetUnreachable,
    /// Another parent is not worth asking.
    Unusable,
}

impl TargetAttempt<'_> {
    /// Sends the fetch to the parents of its key, and then as if there were none.
    pub(super) async fn run_with_parents(
        &mut self,
        request: &ParentRequest,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        self.has_asked_parents = true;
        let mut cut_off = None;
        for parent in self.choose_parents(request, exchange) {
            match self.ask(&parent, exchange, retries, waited).await {
                Asked::Ended(Ok(response)) => return Ok(response),
                Asked::Ended(Err(failure)) => {
                    return Err(FailedAttempt::new(failure, None));
                }
                Asked::Failed => continue,
                Asked::TargetUnreachable => cut_off = Some(parent),
                Asked::Unusable => {}
            }
            break;
        }
        self.path = TargetPath::Direct;
        self.cut_short = false;
        exchange.recorder.no_relay();
        let body = RequestBody::empty(self.progress);
        let result = Box::pin(self.run(exchange, retries, body, waited)).await;
        if let Some(parent) = cut_off
            && result.is_ok()
        {
            parent.note_refusal(subject(self.route, self.index), self.worker.clock.now());
        }
        result
    }

    /// Whether a parent has sent a stale response because this target fails, while another may work.
    pub(super) fn may_improve_on_stale(&self, retries: &Retries<'_>) -> bool {
        self.parent_result == Some(ParentResult::Stale)
            && retries.may_repeat()
            && self.route.payload.upstreams.iter().filter(|it| it.weight > 0).count() > 1
    }

    /// Records the latency of the response, unless it comes from the cache of a parent.
    pub(super) fn record_response(&self, exchange: &Exchange, at: Moment, waited: Duration) {
        if !self.is_from_parents_cache() {
            exchange.recorder.target_responded(at, waited);
        }
    }

    fn choose_parents(&self, request: &ParentRequest, exchange: &Exchange) -> Vec<Arc<Parent>> {
        let (relaying, now) = (&self.worker.relaying, self.worker.clock.now());
        let all = relaying.parents.load();
        let of_target =
            TargetParents::new(&all, &relaying.region, self.route, self.index, &request.choice);
        let due = of_target.begin_measuring(now);
        if !due.is_empty() {
            parent_distances::measure(&exchange.worker, self.route, self.index, due);
        }
        of_target.for_key(request.key, now).unwrap_or_default()
    }

    async fn ask(
        &mut self,
        parent: &Parent,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        waited: &mut Duration,
    ) -> Asked {
        if !parent.is_in_service() {
            // It has failed while this request waited for the first parent.
            return Asked::Failed;
        }
        parent.relay.note_request();
        exchange.recorder.relay(&parent.relay);
        self.path = TargetPath::Parent(parent.relay.clone());
        self.is_repeatable = retries.may_repeat();
        let (begun, available) = (Instant::now(), self.available_time(exchange));
        let body = RequestBody::empty(self.progress);
        let sent = tokio::select! {
            biased;
            sent = self.send(exchange, retries, body, waited) => Ok(sent),
            asked = watch(parent, exchange, available) => Err(asked),
        };
        match sent {
            Ok(Ok(response)) => self.read_response(parent, response),
            Ok(Err(FailedAttempt { failure: Failure::ResponseTimeout, .. })) => {
                // The parent answers probes, so it is the target that is slow.
                Asked::Ended(Err(Failure::ResponseTimeout))
            }
            Ok(Err(failed)) if relay_headers::is_of_relay(failed.failure) => {
                parent.relay.note_failure();
                Asked::Failed
            }
            Ok(Err(_)) => Asked::Unusable,
            Err(asked) => {
                *waited += begun.elapsed();
                asked
            }
        }
    }

    /// How long this attempt may still wait for the head of a response.
    fn available_time(&self, exchange: &Exchange) -> Duration {
        let end = exchange.begun() + exchange.head_timeout;
        let end = exchange.deadline.map_or(end, |deadline| deadline.min(end));
        let per_try = self.route.payload.policy.timeouts.per_try.min(self.longest);
        end.saturating_duration_since(Instant::now()).min(per_try)
    }

    fn read_response(&mut self, parent: &Parent, mut response: TargetResponse) -> Asked {
        parent.note_answer(response.at);
        let headers = response.head.headers();
        let asked = match (RelayFailure::of(headers), self.origin_of(&response)) {
            (None, Some((result, target))) => {
                relay_headers::remove_all(response.head.headers_mut());
                let answer = ParentAnswer { node: parent.node.clone(), result, target };
                response.head.extensions_mut().insert(answer);
                match result {
                    ParentResult::Miss => {}
                    ParentResult::Hit => self.withdraw(response.at),
                    ParentResult::Stale => {
                        self.finish(RequestOutcome::Failed(Fault::NoResponse), response.at);
                    }
                }
                self.parent_result = Some(result);
                self.target().endpoint.learned.relay_outcome.forwarded();
                return Asked::Ended(Ok(response));
            }
            (None, None) => Asked::Unusable,
            (Some(RelayFailure::Target { unsent: true, .. }), _) => Asked::TargetUnreachable,
            (Some(RelayFailure::Target { failure, .. }), _) => Asked::Ended(Err(failure)),
            (Some(RelayFailure::Relay), _) => {
                // Just after a change, the rule may still be on its way to the parent.
                if self.worker.routes.load().published.elapsed() >= relay_headers::PROPAGATION_TIME
                {
                    parent.note_refusal(subject(self.route, self.index), response.at);
                }
                Asked::Failed
            }
        };
        retry::discard(response.lease);
        asked
    }

    /// Where the response of a parent comes from, and whose it is. `None` if it must not be used: for
    /// example, the parent has another version of the rule, with another target in the same set.
    fn origin_of(&self, response: &TargetResponse) -> Option<(ParentResult, usize)> {
        let headers = response.head.headers();
        if !headers.contains_key(parent_headers::CACHE) {
            // The parent has passed the request on like a relay, without its cache.
            let is_of_target = headers.contains_key(relay_headers::WAITED);
            return is_of_target.then_some((ParentResult::Miss, self.index));
        }
        let (result, target) = ParentResult::of(headers)?;
        let set = self.upstream().set;
        let mut upstreams = self.route.payload.upstreams.iter();
        let index =
            upstreams.position(|it| *it.known.text == *target && it.weight > 0 && it.set == set)?;
        Some((result, index))
    }
}

/// Returns when a request should stop waiting for its parent. A frozen parent closes no connection and
/// looks like a slow target, so the parent is probed as soon as the request has waited a little.
async fn watch(parent: &Parent, exchange: &Exchange, available: Duration) -> Asked {
    let clock = exchange.worker.clock;
    let begun = clock.now();
    sleep(SUSPICION_DELAY.min(available / 8)).await;
    if !parent.has_answered_since(begun) {
        parent.suspect();
    }
    loop {
        if parent.relay.has_failed_probe() {
            return Asked::Failed;
        }
        if !parent.has_answered_since(begun) && clock.now().since(begun) >= available / 2 {
            // The rule's timeout is shorter than that of a probe. The rest is for the direct way.
            return Asked::Unusable;
        }
        sleep(PROBE_POLL_INTERVAL).await;
    }
}

/// How long a request waits for its parent before it asks for a probe.
const SUSPICION_DELAY: Duration = Duration::from_millis(250);
/// How often a waiting request looks at the result of the probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(50);
