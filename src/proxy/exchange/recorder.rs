//! The record of a request: filled in by its phases, and read once the request has ended.
//!
//! A request runs for as long as something holds its recorder: its `Exchange`, the body of the
//! response, an upload that takes longer than the response, or a tunnel. Dropping the last holder
//! ends it, whatever the reason, and calls `finish` exactly once.

mod ending;
mod route_cell;

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{HOST, HeaderValue, REFERER, USER_AGENT};
use http::{HeaderMap, Method, StatusCode, request};
use tokio::time::Instant;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::places::RequestSample;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_platform::telemetry::access_line::{LineTexts, Texts};
use tradewind_platform::telemetry::cache_counters::CacheUse;
use tradewind_platform::telemetry::refusals::Refusal;
use tradewind_platform::telemetry::request_metrics::{CountedAt, RuleCounters};
use tradewind_platform::telemetry::request_record::{Outcome, RequestRecord, StickyResult};
use tradewind_routing::plan::StopReason;

use self::route_cell::RouteCell;
use crate::exchange::grpc;
use crate::exchange::trace::RequestTrace;
use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, RouteTraffic};
use crate::transport::activity::Activity;
use crate::transport::body::{BodyError, Progress};
use crate::transport::failure::Failure;
use crate::transport::half_closed::Limit;
use crate::transport::headers::REQUEST_ID;
use crate::upstream::relays::Relay;

/// The record of a running request.
pub(crate) struct RequestRecorder {
    pub(super) worker: Rc<Worker>,
    pub(crate) activity: Rc<Activity>,
    pub(crate) begun: Instant,
    /// As the client sent it.
    method: Method,
    /// The rule that matched.
    route: RouteCell,
    /// Whether the request counts towards the limit of its rule.
    limited: Cell<bool>,
    /// The target of the last attempt, as a place among those of the rule.
    target: Cell<usize>,
    /// Whether the request avoids its own target, to show whether its path works at another one.
    pub(crate) is_comparison: Cell<bool>,
    record: RefCell<RequestRecord>,
    /// Counts the bytes of the request's body; `None` where it has none.
    pub(crate) upload: Cell<Option<Rc<Progress>>>,
    /// For the access log: the head is dropped before the request ends.
    texts: Cell<Option<Box<LineTexts>>>,
    /// Present if the request helps to find the place of its rule's bad requests.
    sample: Cell<Option<Box<RequestSample>>>,
    /// Where traces are exported.
    trace: OnceCell<Rc<RequestTrace>>,
    /// The relay that got the request last.
    relay: Cell<Option<Arc<Relay>>>,
    /// The node that relayed the request to this one, and counts it.
    from: OnceCell<Box<str>>,
    /// Whether the rule's counters have its outcome already.
    is_judged: Cell<bool>,
    /// Whether the request is left out of metrics, logs and traces.
    is_omitted: Cell<bool>,
    /// The rule or site that refused the request.
    refused_by: Cell<Option<RuleId>>,
    role: Cell<Role>,
    /// The received and the sent bytes that the metrics have already.
    counted_bytes: Cell<(u64, u64)>,
    /// What a phase keeps alive until the request ends.
    pub(crate) kept: Cell<Option<Rc<dyn Any>>>,
}

/// Which sides of a request a recorder counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The client's request and its exchange with a target.
    Whole,
    /// Only the exchange with a target: the cache has made the request.
    Fetch,
    /// Only the client's request: a fetch of the cache has counted the exchange with the target.
    Client,
    /// Both, for a request of this node to an auth service.
    Subrequest,
    /// Like `Fetch`, for the copy of a request. It does not count towards `--max-requests`, and no
    /// shutdown waits for it.
    Mirror,
    /// Neither: it only collects what happens to one attempt of a hedged request.
    Attempt,
}

impl RequestRecorder {
    /// The head of a request is complete.
    pub(crate) fn begin(
        worker: &Rc<Worker>,
        activity: &Rc<Activity>,
        parts: &request::Parts,
        bodiless: bool,
    ) -> Rc<RequestRecorder> {
        worker.metrics.in_flight.add(1);
        activity.begins(bodiless);
        RequestRecorder::new(worker, activity, parts, Instant::now())
    }

    #[inline(always)]
    fn new(
        worker: &Rc<Worker>,
        activity: &Rc<Activity>,
        parts: &request::Parts,
        begun: Instant,
    ) -> Rc<RequestRecorder> {
        let record = RequestRecord::new(worker.clock.at(begun.into_std()), parts.version);
        Rc::new(RequestRecorder {
            worker: worker.clone(),
            activity: activity.clone(),
            begun,
            method: parts.method.clone(),
            route: RouteCell::default(),
            limited: Cell::new(false),
            target: Cell::new(0),
            is_comparison: Cell::new(false),
            record: RefCell::new(record),
            upload: Cell::new(None),
            texts: Cell::new(None),
            sample: Cell::new(None),
            trace: OnceCell::new(),
            relay: Cell::new(None),
            kept: Cell::new(None),
            from: OnceCell::new(),
            is_judged: Cell::new(false),
            is_omitted: Cell::new(false),
            refused_by: Cell::new(None),
            role: Cell::new(Role::Whole),
            counted_bytes: Cell::new((0, 0)),
        })
    }

    /// The recorder of a fetch that the cache makes for this request. Its attempts belong to the trace
    /// of this request.
    pub(crate) fn for_fetch(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let fetch = self.for_own_request(Role::Fetch, parts);
        if let Some(route) = self.route.get() {
            fetch.matched(route.clone());
        }
        if let Some(trace) = self.trace.get() {
            fetch.trace.get_or_init(|| trace.clone());
        }
        fetch
    }

    /// The recorder of a request to an auth service.
    pub(crate) fn for_subrequest(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        self.for_own_request(Role::Subrequest, parts)
    }

    /// The recorder of a request that the node makes. It does not keep the client's connection busy.
    fn for_own_request(&self, role: Role, parts: &request::Parts) -> Rc<RequestRecorder> {
        let own = RequestRecorder::begin(&self.worker, &Rc::new(Activity::new()), parts, true);
        own.role.set(role);
        own
    }

    /// The recorder of a copy that a `mirror` filter sends.
    pub(crate) fn for_mirror(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let activity = Rc::new(Activity::new());
        let copy = RequestRecorder::new(&self.worker, &activity, parts, Instant::now());
        copy.role.set(Role::Mirror);
        copy
    }

    /// The recorder of an attempt that may outlive this request.
    pub(crate) fn for_attempt(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let attempt = RequestRecorder::new(&self.worker, &self.activity, parts, self.begun);
        attempt.role.set(Role::Attempt);
        if let Some(route) = self.route.get() {
            attempt.matched(route.clone());
        }
        attempt
    }

    /// The request goes on with the result of that attempt, at this target.
    pub(crate) fn adopt_attempt(&self, attempt: &RequestRecorder, target: usize) {
        self.target.set(target);
        self.relay.set(attempt.relay.take());
    }

    /// The request was late, with this result so far.
    pub(crate) fn hedged(&self, result: HedgeResult) {
        self.record.borrow_mut().hedge = Some(result);
    }

    /// Shows the attempts of a fetch as those of this request, which has waited for it.
    pub(crate) fn adopt(&self, fetch: &RequestRecorder) {
        let (mut record, fetched) = (self.record.borrow_mut(), fetch.record.borrow());
        record.attempts += fetched.attempts;
        record.hedge = fetched.hedge.or(record.hedge);
        record.overhead = fetched.overhead;
        record.no_retry = fetched.no_retry;
        record.responded = fetched.responded;
        self.target.set(fetch.target.get());
        if fetch.route.is_replaced()
            && let Some(route) = fetch.route.get()
        {
            self.route.replace(route.clone());
        }
        self.is_comparison.set(fetch.is_comparison.get());
        self.relay.set(fetch.relay.take());
        self.role.set(Role::Client);
    }

    /// When the head was complete.
    pub(crate) fn begun_at(&self) -> Moment {
        self.record.borrow().begun
    }

    /// Copies what the access log shows of the head. `own_id` is the request id made here, where
    /// the client sent none.
    pub(crate) fn describe(
        &self,
        parts: &request::Parts,
        client: &HeaderValue,
        own_id: Option<&HeaderValue>,
    ) {
        let access_log = self.worker.access_log.as_ref().filter(|log| log.is_read());
        let Some(access_log) = access_log else { return };
        let host = match parts.uri.authority() {
            Some(authority) => authority.as_str().as_bytes(),
            None => parts.headers.get(HOST).map_or(b"".as_slice(), HeaderValue::as_bytes),
        };
        let request_id = own_id.or_else(|| parts.headers.get(REQUEST_ID));
        self.texts.set(Some(access_log.copy(&Texts {
            client: Some(client.as_bytes()),
            method: Some(self.method.as_str().as_bytes()),
            host: Some(host),
            path: Some(parts.uri.path().as_bytes()),
            request_id: request_id.map(HeaderValue::as_bytes),
            user_agent: parts.headers.get(USER_AGENT).map(HeaderValue::as_bytes),
            referrer: parts.headers.get(REFERER).map(HeaderValue::as_bytes),
            ..Texts::default()
        })));
    }

    /// The request has arrived at this named port.
    pub(crate) fn port(&self, name: &'static str) {
        self.record.borrow_mut().port = Some(name);
    }

    /// The request stands for a connection that carries this.
    pub(crate) fn carries(&self, carried: Carried) {
        self.record.borrow_mut().is_tcp = carried.is_tcp();
    }

    /// Keeps what a sample needs of the head.
    #[cold]
    pub(crate) fn sample(&self, host: String, path: &str, client: IpAddr) {
        self.sample.set(Some(Box::new(RequestSample {
            host,
            ..RequestSample::new(self.method.as_str(), path, client)
        })));
    }

    /// The request goes to its target over this node.
    pub(crate) fn relay(&self, relay: &Arc<Relay>) {
        self.relay.set(Some(relay.clone()));
    }

    /// The request leaves the relay or the parent that it was sent to.
    pub(crate) fn no_relay(&self) {
        self.relay.set(None);
    }

    /// Another node has sent the request, and counts it.
    pub(crate) fn relayed_from(&self, node: &str) {
        self.from.get_or_init(|| node.into());
    }

    /// Leaves the request out of metrics, logs and traces, because it is a readiness check.
    pub(crate) fn omit(&self) {
        self.is_omitted.set(true);
    }

    /// The request belongs to this trace.
    pub(crate) fn trace(&self, trace: RequestTrace) -> Rc<RequestTrace> {
        self.trace_id(trace.id());
        self.trace.get_or_init(|| Rc::new(trace)).clone()
    }

    /// The access log shows this trace, whether or not this node exports spans.
    pub(crate) fn trace_id(&self, id: u128) {
        self.record.borrow_mut().trace_id = Some(id.to_be_bytes());
    }

    /// Counts and logs the request under this rule.
    pub(crate) fn matched(&self, route: Arc<ActiveRoute>) {
        self.record.borrow_mut().rule_version = route.payload.version;
        self.route.set(route);
    }

    /// The request has waited, and goes on with the targets of this route.
    pub(super) fn start_over(&self, route: Arc<ActiveRoute>) {
        self.record.borrow_mut().no_retry = None;
        self.route.replace(route);
        // The index of the last attempt was one of the former route.
        self.target.set(usize::MAX);
    }

    /// Whether the rule has as many requests as it may.
    pub(crate) fn is_limit_reached(&self) -> bool {
        let route = self.route.get().map(|route| &route.payload);
        route.is_some_and(|route| route.limits().any(|(most, all)| all.load(Relaxed) >= most))
    }

    /// Counts the request towards the limits of its rule and its sites, where there are any and none is
    /// reached.
    pub(crate) fn enter_limit(&self) -> Result<(), Failure> {
        let Some(route) = self.route.get().map(|route| &route.payload) else { return Ok(()) };
        for (entered, (most, in_flight)) in route.limits().enumerate() {
            let is_full = in_flight.fetch_add(1, Relaxed) >= most;
            if is_full && !self.worker.shedding.half_closed.end_one(Limit::of_rule(in_flight)) {
                // A refused request takes no place, also while its body is read.
                let taken = route.limits().take(entered + 1);
                taken.for_each(|(_, in_flight)| _ = in_flight.fetch_sub(1, Relaxed));
                return Err(Failure::RuleFull);
            }
        }
        self.limited.set(true);
        Ok(())
    }

    /// The limits of which this request takes a place.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let mut limits = vec![Limit::Node];
        if self.limited.get()
            && let Some(route) = self.route.get()
        {
            limits.extend(route.payload.limits().map(|(_, in_flight)| Limit::of_rule(in_flight)));
        }
        limits
    }

    /// Undoes `enter_limit`, if that has succeeded.
    pub(crate) fn leave_limit(&self) {
        if let Some(route) = self.route.get().filter(|_| self.limited.take()) {
            let limits = route.payload.limits();
            limits.for_each(|(_, in_flight)| _ = in_flight.fetch_sub(1, Relaxed));
        }
    }

    /// An attempt at a target of the rule begins.
    pub(crate) fn attempt(&self, target: usize) {
        self.record.borrow_mut().attempts += 1;
        self.target.set(target);
        if let Some(trace) = self.trace.get() {
            trace.attempt(target);
        }
    }

    /// No further attempt follows the one that has failed.
    pub(crate) fn not_retried(&self, reason: StopReason) {
        self.record.borrow_mut().no_retry = Some(reason.as_str());
    }

    /// The route to which the indexes of targets refer.
    pub(crate) fn route(&self) -> Option<&Arc<ActiveRoute>> {
        self.route.get()
    }

    /// How many attempts have begun.
    pub(crate) fn attempts(&self) -> u32 {
        self.record.borrow().attempts
    }

    /// The client gets the response of an earlier attempt, at this target.
    pub(crate) fn answers(&self, target: usize) {
        self.target.set(target);
    }

    /// The target of the last attempt, or of the one whose response the client gets.
    pub(crate) fn responding_target(&self) -> Option<usize> {
        (self.record.borrow().attempts > 0).then(|| self.target.get())
    }

    /// The current attempt has ended: with the head of a response, or without.
    pub(crate) fn attempt_ended(&self, result: Result<u16, Failure>) {
        if let Some(trace) = self.trace.get() {
            trace.attempt_ended(self.target.get(), result);
        }
    }

    /// A target has responded at this moment, and was waited for this long in total.
    pub(crate) fn target_responded(&self, at: Moment, waited: Duration, unavailable: Duration) {
        let mut record = self.record.borrow_mut();
        let took = at.since(record.begun);
        record.overhead = Some(took.saturating_sub(waited));
        record.responded = Some(took);
        if let Some((counters, counted_at)) = self.counted() {
            counters.exchanges(counted_at).responded(took.saturating_sub(unavailable));
        }
    }

    /// Where the traffic with the target of the last attempt is counted.
    fn counted(&self) -> Option<(&RuleCounters, &CountedAt)> {
        let rule = &self.route.get()?.payload;
        Some((&rule.stats.counters, rule.counted_at(self.target.get())?))
    }

    /// The head of the response is known. Counts the request here and not at its end, so that a
    /// tunnel or a stream of many hours is seen at once.
    pub(crate) fn respond(&self, status: StatusCode) {
        let mut record = self.record.borrow_mut();
        record.status = status.as_u16();
        if self.is_omitted.get() || matches!(self.role.get(), Role::Fetch | Role::Mirror) {
            return;
        }
        if self.from.get().is_some() {
            self.worker.metrics.relayed.fetch_add(1, Relaxed);
            return;
        }
        let rule = self.route.get().map(|route| &route.payload.stats.counters);
        let counters = rule.unwrap_or(&self.worker.metrics.unrouted);
        if record.is_tcp {
            counters.tcp_connection(record.status);
        } else {
            counters.request(record.protocol, self.method.as_str(), record.status);
        }
        self.worker.metrics.count_status(counters, record.status);
        self.worker.tally.answered(record.status);
        let Some(rule) = self.route.get() else { return };
        if let Some(cache) = record.cache {
            counters.cache().count(cache, record.status);
            if let Some(reason) = cache.unstored {
                self.worker.metrics.unstored.count(reason);
            }
        }
        for site in rule.payload.policy.levels.iter().filter(|level| level.is_site) {
            // A rule without targets responds with its status on purpose.
            let has_failed = status.is_server_error() && rule.forwards()
                || record.cache.is_some_and(|cache| cache.hides_failure);
            site.stats.counters.site().count(has_failed, record.refusal.is_some());
        }
    }

    /// Bytes that a tunnel carries were passed on to the target.
    pub(crate) fn received(&self, bytes: usize) {
        self.record.borrow_mut().received += bytes as u64;
    }

    /// Bytes of the response body, or of what a tunnel carries, were passed on to the client.
    pub(crate) fn sent(&self, bytes: usize) {
        self.record.borrow_mut().sent += bytes as u64;
    }

    /// A target of a rule with a sticky cookie has responded.
    pub(crate) fn sticky(&self, result: StickyResult) {
        self.record.borrow_mut().sticky = Some(result);
        self.worker.tally.sticky[result as usize].add(1);
    }

    /// Authentication refuses the request for this reason.
    pub(crate) fn auth_failed(&self, reason: AuthFailure) {
        self.record.borrow_mut().auth_failure = Some(reason);
    }

    /// Why authentication has refused the request, if it has.
    pub(crate) fn auth_failure(&self) -> Option<AuthFailure> {
        self.record.borrow().auth_failure
    }

    /// This node refuses the request, by the decision of this rule or site.
    pub(crate) fn refused(&self, refusal: Refusal, by: Option<RuleId>) {
        self.record.borrow_mut().refusal = Some(refusal);
        self.refused_by.set(by);
    }

    /// What the cache did with the request, and why it did not store the response.
    pub(crate) fn cache(&self, result: CacheResult, unstored: Option<&'static str>) {
        self.record.borrow_mut().cache = Some(CacheUse { result, unstored, hides_failure: false });
    }

    /// The client gets a stale response because the targets have failed.
    pub(crate) fn cache_hid_failure(&self) {
        let cache = CacheUse { result: CacheResult::Stale, unstored: None, hides_failure: true };
        self.record.borrow_mut().cache = Some(cache);
    }

    /// The rule has turned the access log off for the request.
    pub(crate) fn keep_out_of_log(&self) {
        self.record.borrow_mut().is_logged = false;
    }

    /// Whether a refusal was recorded.
    pub(crate) fn is_refused(&self) -> bool {
        self.record.borrow().refusal.is_some()
    }

    /// How the request ends, unless something else happens before.
    pub(crate) fn ends(&self, outcome: Outcome) {
        self.record.borrow_mut().outcome = outcome;
    }

    /// This node answers with an error of its own.
    pub(crate) fn fails(&self, failure: Failure) {
        self.ends(Outcome::Failed);
        self.record.borrow_mut().error = Some(failure.cause());
    }

    /// The body of the response ends before it is complete.
    #[cold]
    pub(crate) fn breaks_off(&self, error: &BodyError) {
        self.ends(Outcome::Truncated);
        self.trailers(&grpc::trailers_of(error));
        self.record.borrow_mut().error = Some(match error {
            BodyError::Idle => "connection_read_timeout",
            BodyError::Late => "http_response_timeout",
            _ => "http_response_incomplete",
        });
    }

    /// The request is a gRPC call, and its client gets this response head.
    pub(crate) fn answers_call(&self, headers: &HeaderMap) {
        self.record.borrow_mut().is_grpc = true;
        self.trailers(headers);
    }

    /// The response ends with these fields.
    pub(crate) fn trailers(&self, fields: &HeaderMap) {
        let mut record = self.record.borrow_mut();
        if record.is_grpc {
            record.grpc_status = grpc::stated_status(fields);
        }
    }

    /// The outcome that a gRPC status or the end of the body has decided.
    pub(crate) fn decided(&self, outcome: RequestOutcome) {
        let symptom = match outcome {
            RequestOutcome::Failed(_) => Symptom::Failed,
            RequestOutcome::Refused => Symptom::Rejected,
            RequestOutcome::Good | RequestOutcome::Abandoned => return,
        };
        self.record.borrow_mut().hidden = Some(symptom);
    }
}
