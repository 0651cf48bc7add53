//! The record of a request: filled in by its phases, and read once the request has ended.
//!
//! A request runs for as long as something holds its recorder: its `Exchange`, the body of the
//! response, an upload that takes longer than the response, or a tunnel. Dropping the last holder
//! ends it, whatever the reason, and calls `finish` exactly once.

mod derived;
mod ending;
mod limits;
mod queue;
mod route_cell;
mod tenant;

use std::any::Any;
use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{HOST, HeaderValue, REFERER, USER_AGENT};
use http::{HeaderMap, Method, StatusCode, request};
use tokio::time::Instant;
use tradewind_balancer::plan::StopReason;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_telemetry::access_log::line::{LineTexts, LogTextFields};
use tradewind_telemetry::counters::cache::CacheUse;
use tradewind_telemetry::refusals::LoggedRefusal;
use tradewind_telemetry::request_metrics::{CountedAt, RuleCounters};
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord, StickyResult};

use self::route_cell::RouteCell;
use crate::exchange::grpc;
use crate::exchange::queue_place::QueuePlace;
use crate::exchange::trace::RequestTrace;
use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, RouteTraffic};
use crate::transport::activity::ConnectionActivity;
use crate::transport::bodies::body::{BodyError, BodyProgress};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::REQUEST_ID;
use crate::transport::rule_shares::NodeBudget;
use crate::transport::share::Claim;
use crate::upstream::relays::Relay;

/// The record of a running request.
pub(crate) struct RequestRecorder {
    pub(super) worker: Rc<Worker>,
    pub(crate) activity: Rc<ConnectionActivity>,
    pub(crate) begun: Instant,
    /// The method as the client sent it.
    method: Method,
    /// The rule that matched.
    route: RouteCell,
    /// Whether the request counts towards the limit of its rule.
    limited: Cell<bool>,
    /// The request's parts of its rule's shares, if any are counted.
    claims: Cell<Option<Box<Claims>>>,
    /// The request's slot at its targets, if the rule has a queue.
    slot: RefCell<Option<Box<QueuePlace>>>,
    /// The target of the last attempt, as an index into the rule's targets.
    target: Cell<usize>,
    /// Whether the request was diverted from its usual target, to test whether its URL path works
    /// at another target.
    pub(crate) is_comparison: Cell<bool>,
    record: RefCell<RequestRecord>,
    /// The progress of the request body, which counts its bytes. `None` without a body.
    pub(crate) upload: Cell<Option<Rc<BodyProgress>>>,
    /// Copies from the request head for the access log, because the head is dropped before the
    /// request ends.
    texts: Cell<Option<Box<LineTexts>>>,
    /// The request's details, if it was sampled. Samples help to find out which of a rule's
    /// requests fail.
    sample: Cell<Option<Box<RequestSample>>>,
    /// The request's trace, if the node exports traces.
    trace: OnceCell<Rc<RequestTrace>>,
    /// The relay to which the request was last sent.
    relay: Cell<Option<Arc<Relay>>>,
    /// The sending node, if this node is the request's relay. The sending node counts the request.
    from: OnceCell<Box<str>>,
    /// Whether the request's outcome has already been added to the rule's counters.
    is_judged: Cell<bool>,
    /// Whether the request is left out of metrics, logs and traces.
    is_omitted: Cell<bool>,
    /// The rule or site that refused the request.
    refused_by: Cell<Option<RuleId>>,
    /// What the error type does not say, such as why a dispatch has failed.
    error_detail: OnceCell<Cow<'static, str>>,
    /// The rate limit that refused the request.
    limit: OnceCell<Box<str>>,
    tenant: OnceCell<Arc<str>>,
    role: Cell<RecorderRole>,
    /// The received and the sent bytes that have already been added to the metrics.
    counted_bytes: Cell<(u64, u64)>,
    /// What phases keep alive until the request ends.
    kept: Cell<Option<Box<dyn Any>>>,
}

/// How much of an unlisted name the log and problems show.
const MAX_UNLISTED_BYTES: usize = 100;

/// A claim for each `NodeBudget`.
type Claims = [Option<Rc<Claim>>; NodeBudget::COUNT];

/// Which sides of a request a recorder counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecorderRole {
    /// The client's request and its exchange with a target.
    Whole,
    /// Only the exchange with a target: the cache has made the request.
    Fetch,
    /// Only the client's request: a fetch of the cache has counted the exchange with the target.
    Client,
    /// Both sides of a request from this node to an auth service.
    Subrequest,
    /// Only the exchange with a target, for a mirrored request. The request does not count towards
    /// `--max-requests`, and no shutdown waits for it.
    Mirror,
    /// Nothing is counted. The recorder only collects the events of one attempt of a hedged
    /// request.
    Attempt,
}

impl RequestRecorder {
    /// Starts recording a request whose head has arrived, and counts it as in flight.
    pub(crate) fn begin(
        worker: &Rc<Worker>,
        activity: &Rc<ConnectionActivity>,
        parts: &request::Parts,
        bodiless: bool,
    ) -> Rc<RequestRecorder> {
        worker.metrics.in_flight.add(1);
        activity.begin_request(bodiless);
        RequestRecorder::new(worker, activity, parts, Instant::now())
    }

    #[inline(always)]
    fn new(
        worker: &Rc<Worker>,
        activity: &Rc<ConnectionActivity>,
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
            claims: Cell::new(None),
            slot: RefCell::new(None),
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
            error_detail: OnceCell::new(),
            limit: OnceCell::new(),
            tenant: OnceCell::new(),
            role: Cell::new(RecorderRole::Whole),
            counted_bytes: Cell::new((0, 0)),
        })
    }

    /// Keeps a value alive until the request ends.
    pub(crate) fn keep(&self, value: impl Any) {
        self.kept.set(Some(Box::new((value, self.kept.take()))));
    }

    /// Records the current result of hedging the request.
    pub(crate) fn hedged(&self, result: HedgeResult) {
        self.record.borrow_mut().hedge = Some(result);
    }

    /// Records that the request goes to a later level, because earlier targets are at their capacity.
    pub(crate) fn overflowed(&self) {
        let was_counted = std::mem::replace(&mut self.record.borrow_mut().is_overflow, true);
        if !was_counted && let Some(route) = self.route.get() {
            route.payload.stats.counters.count(RuleCounter::Overflows);
        }
    }

    /// When the request head was complete.
    pub(crate) fn begun_at(&self) -> Moment {
        self.record.borrow().begun
    }

    /// Copies the parts of the request head that the access log needs. `own_id` is the request id
    /// that this node generated, if the client sent none.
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

        self.texts.set(Some(access_log.copy(&LogTextFields {
            client: Some(client.as_bytes()),
            method: Some(self.method.as_str().as_bytes()),
            host: Some(host),
            path: Some(parts.uri.path().as_bytes()),
            request_id: request_id.map(HeaderValue::as_bytes),
            user_agent: parts.headers.get(USER_AGENT).map(HeaderValue::as_bytes),
            referrer: parts.headers.get(REFERER).map(HeaderValue::as_bytes),
            ..LogTextFields::default()
        })));
    }

    /// Records the named port at which the request arrived.
    pub(crate) fn port(&self, name: &'static str) {
        self.record.borrow_mut().port = Some(name);
    }

    /// Records whether a passthrough connection is counted as TCP.
    pub(crate) fn carries(&self, carried: Carried) {
        self.record.borrow_mut().is_tcp = carried.is_tcp();
    }

    /// Starts a sample of the request, which is completed once the outcome is known.
    #[cold]
    pub(crate) fn sample(&self, host: String, path: &str, client: IpAddr) {
        self.sample.set(Some(Box::new(RequestSample {
            host,
            ..RequestSample::new(self.method.as_str(), path, client)
        })));
    }

    /// Records the relay through which the request is sent.
    pub(crate) fn relay(&self, relay: &Arc<Relay>) {
        self.relay.set(Some(relay.clone()));
    }

    /// Records that the request no longer goes through a relay or a parent.
    pub(crate) fn no_relay(&self) {
        self.relay.set(None);
    }

    /// Records the node that has sent the request to this relay. That node counts the request.
    pub(crate) fn relayed_from(&self, node: &str) {
        self.from.get_or_init(|| node.into());
    }

    /// Leaves the request out of metrics, logs and traces, as for a readiness check.
    pub(crate) fn omit(&self) {
        self.is_omitted.set(true);
    }

    /// Attaches a trace to the request, and returns a shared handle to it.
    pub(crate) fn trace(&self, trace: RequestTrace) -> Rc<RequestTrace> {
        self.trace_id(trace.id());
        self.trace.get_or_init(|| Rc::new(trace)).clone()
    }

    /// Sets the trace id for the access log, whether or not this node exports spans.
    pub(crate) fn trace_id(&self, id: u128) {
        self.record.borrow_mut().trace_id = Some(id.to_be_bytes());
    }

    /// Counts and logs the request under this rule.
    pub(crate) fn matched(&self, route: Arc<ActiveRoute>) {
        self.record.borrow_mut().rule_version = route.payload.version;
        self.route.set(route);
    }

    /// Switches to the current route after the request has waited for a target.
    pub(super) fn start_over(&self, route: Arc<ActiveRoute>) {
        self.record.borrow_mut().no_retry = None;
        self.route.replace(route);
        // The last attempt's index refers to the previous route, so it is invalidated.
        self.target.set(usize::MAX);
    }

    /// Counts the request under `route`, which the matched rule delegates it to. After a replay to
    /// one of its own targets, that is the matched rule again.
    pub(super) fn delegate(&self, route: Arc<ActiveRoute>) {
        self.leave_limit();
        self.leave_queue();
        self.claims.take();
        let is_delegated = route.payload.policy.entry.is_some();
        let was_delegated =
            std::mem::replace(&mut self.record.borrow_mut().is_delegated, is_delegated);

        // The matched rule has done its part. Without its good samples, its few failures would seem
        // to hit all of its clients.
        if let Some(sample) = self.sample.take()
            && is_delegated
            && !was_delegated
        {
            let sample = RequestSample { tenant: self.tenant().cloned(), ..*sample };
            route.matched().payload.stats.counters.symptoms().add_sample(sample);
        }
        self.start_over(route);
    }

    /// Records that the `dispatch` or `replay` filter has no rule for the cell or region `name`.
    #[cold]
    pub(crate) fn unlisted(&self, filter: &'static str, name: &str) {
        let name = &name[..name.floor_char_boundary(MAX_UNLISTED_BYTES)];
        self.error_detail.get_or_init(|| format!("{filter}.rules does not list {name}").into());

        if let Some(mut sample) = self.sample.take() {
            sample.filter = Some(filter);
            sample.unlisted = Some(name.to_owned());
            self.sample.set(Some(sample));
        }
    }

    /// Records a replay, and forgets the response that has asked for it.
    pub(super) fn replay(&self) {
        let record = &mut *self.record.borrow_mut();
        record.replays += 1;
        record.outcome = RecordedOutcome::Cancelled;

        self.role.set(RecorderRole::Whole);
        self.is_comparison.set(false);
        self.no_relay();
    }

    /// Records the start of an attempt at `target`.
    pub(crate) fn attempt(&self, target: usize) {
        self.record.borrow_mut().attempts += 1;
        self.set_placed(true);
        self.target.set(target);
        if let Some(trace) = self.trace.get() {
            trace.attempt(target, self.route.get());
        }
    }

    /// Records a wait for a new connection, whether or not it was established.
    pub(crate) fn waited_for_connection(&self, waited: Duration) {
        let total = &mut self.record.borrow_mut().connecting;
        if total.is_none() {
            self.worker.tally.connection_waits.add(1);
        }
        *total.get_or_insert_default() += waited;
    }

    /// Records why a failed attempt is not retried.
    pub(crate) fn not_retried(&self, reason: StopReason) {
        self.record.borrow_mut().no_retry = Some(reason.as_str());
    }

    /// The route to which the indexes of targets refer.
    pub(crate) fn route(&self) -> Option<&Arc<ActiveRoute>> {
        self.route.get()
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.record.borrow().attempts
    }

    /// Records that the client receives the response of an earlier attempt, which went to `target`.
    pub(crate) fn answers(&self, target: usize) {
        self.target.set(target);
    }

    /// The target of the last attempt, or of the one whose response the client gets.
    pub(crate) fn responding_target(&self) -> Option<usize> {
        (self.record.borrow().attempts > 0).then(|| self.target.get())
    }

    /// Ends the current attempt's span with a response status or a failure.
    pub(crate) fn attempt_ended(&self, result: Result<u16, RequestFailure>) {
        if result.is_err() {
            self.set_placed(false);
        }
        if let Some(trace) = self.trace.get() {
            trace.attempt_ended(self.target.get(), result);
        }
    }

    /// Records the time of a target's response. `waited` is the total wait for targets.
    /// `unavailable` is how long the rule had no usable target, which is left out of this target's
    /// latency.
    pub(crate) fn target_responded(&self, at: Moment, waited: Duration, unavailable: Duration) {
        let mut record = self.record.borrow_mut();
        let took = at.since(record.begun);
        record.overhead = Some(took.saturating_sub(waited));
        record.responded = Some(took);

        if let Some((counters, counted_at)) = self.counted() {
            counters.exchanges(counted_at).responded(took.saturating_sub(unavailable));
        }
    }

    /// The counters for traffic with the target of the last attempt.
    fn counted(&self) -> Option<(&RuleCounters, &CountedAt)> {
        let rule = &self.route.get()?.payload;
        Some((&rule.stats.counters, rule.counted_at(self.target.get())?))
    }

    /// Records the response status, and counts the request. Counting does not wait for the
    /// request's end, so that long tunnels and streams appear in the metrics at once.
    pub(crate) fn respond(&self, status: StatusCode) {
        let mut record = self.record.borrow_mut();
        record.status = status.as_u16();

        // Skip requests that are not counted, or that another node counts.
        if self.is_omitted.get()
            || matches!(self.role.get(), RecorderRole::Fetch | RecorderRole::Mirror)
        {
            return;
        }
        if self.from.get().is_some() {
            self.worker.metrics.relayed.fetch_add(1, Relaxed);
            return;
        }

        // Count the request for its rule and for the node.
        let rule = self.route.get().map(|route| &route.payload.stats.counters);
        let counters = rule.unwrap_or(&self.worker.metrics.unrouted);
        if record.is_tcp {
            counters.tcp_connection(record.status);
        } else {
            counters.request(record.protocol, self.method.as_str(), record.status);
        }
        self.worker.metrics.count_status(counters, record.status);
        self.worker.tally.answered(record.status);

        // Count the cache result.
        let Some(rule) = self.route.get() else { return };
        if let Some(cache) = record.cache {
            counters.cache().count(cache, record.status);
            if let Some(reason) = cache.unstored {
                self.worker.metrics.unstored.count(reason);
            }
        }

        // Count the request for each of its sites.
        for site in rule.payload.policy.levels.iter().filter(|level| level.is_site) {
            // A 5xx is not a failure if the rule has no targets, because such a rule sends it on
            // purpose.
            let is_fair_share =
                record.refusal.is_some_and(|it| it.cause == RefusalCause::FairShare);
            let has_failed = status.is_server_error() && rule.forwards() && !is_fair_share
                || record.cache.is_some_and(|cache| cache.hides_failure);
            site.stats.counters.site().count(has_failed, record.refusal.is_some());
        }
    }

    /// Counts bytes that a tunnel has forwarded to the target.
    pub(crate) fn received(&self, bytes: usize) {
        self.record.borrow_mut().received += bytes as u64;
    }

    /// Counts bytes of the response body or of a tunnel that were sent to the client.
    pub(crate) fn sent(&self, bytes: usize) {
        self.record.borrow_mut().sent += bytes as u64;
    }

    /// Records the result of sticky routing, once a target has responded.
    pub(crate) fn sticky(&self, result: StickyResult) {
        self.record.borrow_mut().sticky = Some(result);
        self.worker.tally.sticky[result as usize].add(1);
    }

    pub(crate) fn auth_failed(&self, reason: AuthFailure) {
        self.record.borrow_mut().auth_failure = Some(reason);
    }

    /// Why authentication has refused the request, if it has.
    pub(crate) fn auth_failure(&self) -> Option<AuthFailure> {
        self.record.borrow().auth_failure
    }

    /// Records that this node refuses the request. `by` is the rule or site that made the decision.
    pub(crate) fn refused(&self, refusal: LoggedRefusal, by: Option<RuleId>) {
        self.record.borrow_mut().refusal = Some(refusal);
        self.refused_by.set(by);
    }

    /// Records which rate limit the client has reached. `client` is the name that reports show.
    pub(crate) fn limited(&self, limit: &str, client: &str) {
        self.limit.get_or_init(|| limit.into());
        self.error_detail.get_or_init(|| format!("{client} has reached the limit").into());
    }

    /// Records the cache result, and the reason if the response was not stored.
    pub(crate) fn cache(&self, result: CacheResult, unstored: Option<&'static str>) {
        self.record.borrow_mut().cache = Some(CacheUse { result, unstored, hides_failure: false });
    }

    /// Records that the client receives a stale response because the targets have failed.
    pub(crate) fn cache_hid_failure(&self) {
        let cache = CacheUse { result: CacheResult::Stale, unstored: None, hides_failure: true };
        self.record.borrow_mut().cache = Some(cache);
    }

    /// Excludes the request from the access log.
    pub(crate) fn keep_out_of_log(&self) {
        self.record.borrow_mut().is_logged = false;
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.record.borrow().refusal.is_some()
    }

    /// Sets the outcome of the request. A later call overrides it.
    pub(crate) fn ends(&self, outcome: RecordedOutcome) {
        self.record.borrow_mut().outcome = outcome;
    }

    /// Records that this node answers with an error of its own.
    pub(crate) fn fails(&self, failure: RequestFailure) {
        self.ends(RecordedOutcome::Failed);
        self.record.borrow_mut().error = Some(failure.cause());
        if let RequestFailure::NotDelegated(..)
        | RequestFailure::ShareUsed(_)
        | RequestFailure::QueueFull = failure
        {
            self.error_detail.get_or_init(|| failure.detail().into());
        }
    }

    /// Records that the response body was truncated.
    #[cold]
    pub(crate) fn breaks_off(&self, error: &BodyError) {
        self.ends(RecordedOutcome::Truncated);
        self.trailers(&grpc::trailers_of(error));
        self.record.borrow_mut().error = Some(match error {
            BodyError::Idle => "connection_read_timeout",
            BodyError::Late => "http_response_timeout",
            _ => "http_response_incomplete",
        });
    }

    /// Marks the request as a gRPC call, and records any `grpc-status` in the response head.
    pub(crate) fn answers_call(&self, headers: &HeaderMap) {
        self.record.borrow_mut().is_grpc = true;
        self.trailers(headers);
    }

    /// Records the `grpc-status` in `fields`, if the request is a gRPC call.
    pub(crate) fn trailers(&self, fields: &HeaderMap) {
        let mut record = self.record.borrow_mut();
        if record.is_grpc {
            record.grpc_status = grpc::stated_status(fields);
        }
    }

    /// Records a failure or refusal that the HTTP status does not show, such as a gRPC error or a
    /// broken body.
    pub(crate) fn decided(&self, outcome: RequestOutcome) {
        let symptom = match outcome {
            RequestOutcome::Failed(_) => Symptom::Failed,
            RequestOutcome::Refused => Symptom::Rejected,
            RequestOutcome::Good | RequestOutcome::Abandoned => return,
        };
        self.record.borrow_mut().hidden = Some(symptom);
    }
}
