//! The recorders of the requests that a node makes on behalf of a client's request, and how their
//! results return to it.

use std::rc::Rc;

use http::request;
use tokio::time::Instant;

use super::{RecorderRole, RequestRecorder};
use crate::transport::activity::ConnectionActivity;

impl RequestRecorder {
    /// The recorder of a fetch that the cache makes for this request. Its attempts belong to the trace
    /// of this request.
    pub(crate) fn for_fetch(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let fetch = self.for_own_request(RecorderRole::Fetch, parts);
        if let Some(route) = self.route.get() {
            fetch.matched(route.clone());
        }
        if let Some(trace) = self.trace.get() {
            fetch.trace.get_or_init(|| trace.clone());
        }
        if let Some(tenant) = self.tenant() {
            fetch.set_tenant(tenant.clone());
        }
        fetch
    }

    /// The recorder of a request to an auth service.
    pub(crate) fn for_subrequest(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        self.for_own_request(RecorderRole::Subrequest, parts)
    }

    /// The recorder of a request that the node makes. It does not keep the client's connection busy.
    fn for_own_request(&self, role: RecorderRole, parts: &request::Parts) -> Rc<RequestRecorder> {
        let own =
            RequestRecorder::begin(&self.worker, &Rc::new(ConnectionActivity::new()), parts, true);
        own.role.set(role);
        own
    }

    /// The recorder of a copy that a `mirror` filter sends.
    pub(crate) fn for_mirror(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let activity = Rc::new(ConnectionActivity::new());
        let copy = RequestRecorder::new(&self.worker, &activity, parts, Instant::now());
        copy.role.set(RecorderRole::Mirror);
        copy
    }

    /// The recorder of an attempt that may outlive this request.
    pub(crate) fn for_attempt(&self, parts: &request::Parts) -> Rc<RequestRecorder> {
        let attempt = RequestRecorder::new(&self.worker, &self.activity, parts, self.begun);
        attempt.role.set(RecorderRole::Attempt);
        if let Some(route) = self.route.get() {
            attempt.matched(route.clone());
        }
        attempt
    }

    /// Takes over the target and the relay of the hedged attempt whose result the request uses.
    pub(crate) fn adopt_attempt(&self, attempt: &RequestRecorder, target: usize) {
        self.target.set(target);
        self.relay.set(attempt.relay.take());
        if let Some(waited) = attempt.record.borrow().connecting {
            *self.record.borrow_mut().connecting.get_or_insert_default() += waited;
        }
    }

    /// Takes over the attempts, the timing and the target of the cache fetch that this request has
    /// waited for.
    pub(crate) fn adopt(&self, fetch: &RequestRecorder) {
        let mut record = self.record.borrow_mut();
        let fetched = fetch.record.borrow();
        record.attempts += fetched.attempts;
        record.hedge = fetched.hedge.or(record.hedge);
        record.is_overflow |= fetched.is_overflow;
        record.connecting = fetched.connecting;
        record.queued = fetched.queued;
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
        self.role.set(RecorderRole::Client);
    }
}
