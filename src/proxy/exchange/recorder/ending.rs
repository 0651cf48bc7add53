//! The end of a request: its outcome is counted, and its record goes to the metrics, the log and the trace.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http::StatusCode;
use tokio::time::Instant;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::reports::outcome_counts::{Symptom, TargetError};
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_telemetry::access_log::LogSender;
use tradewind_telemetry::access_log::line::LineTexts;
use tradewind_telemetry::counters::tunnel::TunnelBytes;
use tradewind_telemetry::counters::tunnel_clients::TunnelClient;
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord};

use super::{RecorderRole, RequestRecorder};
use crate::exchange::outcome;
use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, KnownTarget, RouteTraffic, Upstream};
use crate::transport::failure::RequestFailure;

/// From this size on, a request's latency may depend on the client's bandwidth.
const MIN_UPLOAD_BYTES: u64 = 32 << 10;

impl RequestRecorder {
    /// Records whether the target has accepted a passthrough connection.
    ///
    /// The outcome is counted at once. Good connections last for hours, so counting at the end
    /// would show only the failures.
    pub(crate) fn connection_decided(&self, outcome: RequestOutcome) {
        self.decided(outcome);

        let record = &mut *self.record.borrow_mut();
        if let RequestOutcome::Failed(_) = outcome {
            record.status = StatusCode::BAD_GATEWAY.as_u16();
            if let Some(target) = target(self.route.get(), record.attempts, self.target.get()) {
                target.last_error.set(TargetError::Handshake, self.worker.clock.now());
            }
        }

        if self.from.get().is_none() {
            self.judge(record);
        }
    }

    /// Records that the target has closed a TCP connection before the client.
    ///
    /// If the target has sent nothing, this is counted as an empty response. That is normal for
    /// some protocols, but lets rollouts and `tradewind check` notice a change.
    pub(crate) fn closed_by_target(&self) {
        let record = &mut *self.record.borrow_mut();
        if record.sent == 0 && self.from.get().is_none() {
            record.hidden = Some(Symptom::Empty);
            self.count_symptom(record);
        }
    }

    pub(crate) fn has_bytes_both_ways(&self) -> bool {
        let record = self.record.borrow();
        record.sent > 0 && record.received > 0
    }

    /// Records that a tunnel has ended before it delivered all its bytes.
    pub(crate) fn cut_off(&self) {
        self.record.borrow_mut().is_cut_off = true;
    }

    /// Counts a passthrough connection as open, and returns its byte counters. Returns `None` at a
    /// relay, because the sending node counts the connection.
    pub(crate) fn open_tunnel(&self) -> Option<Arc<TunnelBytes>> {
        let route = self.route.get()?;
        let target = target(Some(route), self.attempts(), self.target.get())?;
        self.from.get().is_none().then(|| self.worker.metrics.tunnels.open(&route.id, &target.text))
    }

    /// Counts the client of a new tunnel as present, unless this node only relays the tunnel.
    pub(crate) fn tunnel_client(&self, client: IpAddr) -> Option<TunnelClient> {
        self.from.get().is_none().then(|| self.worker.metrics.tunnel_clients.open(client))
    }

    /// Adds a tunnel's new bytes to the metrics, because the tunnel may stay open for hours.
    pub(crate) fn count_bytes(&self, tunnel: Option<&TunnelBytes>) {
        let record = &*self.record.borrow();
        let (received, sent) = self.new_bytes(record);

        if record.responded.is_some()
            && let Some((counters, counted_at)) = self.counted()
        {
            counters.exchanges(counted_at).exchanged(received, sent);
            self.count_cross_zone(received + sent);
        }
        if let Some(tunnel) = tunnel {
            tunnel.received.fetch_add(received, Relaxed);
            tunnel.sent.fetch_add(sent, Relaxed);
        }
    }

    /// The bytes that were received and sent since the last call.
    fn new_bytes(&self, record: &RequestRecord) -> (u64, u64) {
        let (received, sent) = self.counted_bytes.replace((record.received, record.sent));
        (record.received - received, record.sent - sent)
    }

    #[inline]
    fn judge(&self, record: &RequestRecord) {
        if self.is_judged.replace(true) {
            return;
        }

        self.count_symptom(record);
        if let Some(route) = self.route.get() {
            route.payload.stats.counters.ended();
            if let Some(sample) = self.sample.take() {
                self.complete_sample(*sample, route, record);
            }
            if record.is_delegated {
                let counters = &route.matched().payload.stats.counters;
                counters.delegated().add(
                    self.symptom(record),
                    record.responded,
                    record.response_class(),
                );
            }
        }
    }

    #[cold]
    fn complete_sample(&self, sample: RequestSample, route: &ActiveRoute, record: &RequestRecord) {
        let upstream =
            if record.attempts > 0 { route.payload.upstreams.get(self.target.get()) } else { None };
        route.payload.stats.counters.symptoms().add_sample(RequestSample {
            target: upstream.map(|it| String::from(&*it.known.text)),
            replica: upstream.and_then(Upstream::replica),
            filter: record.refusal.and_then(|refusal| refusal.filter).or(sample.filter),
            tenant: self.tenant().cloned(),
            status: record.status,
            symptom: self.symptom(record),
            latency: record.responded.filter(|_| record.received < MIN_UPLOAD_BYTES),
            ..sample
        });
    }

    #[inline]
    pub(super) fn symptom(&self, record: &RequestRecord) -> Option<Symptom> {
        let forwards = || self.route.get().is_some_and(|route| route.forwards());
        outcome::symptom(record, &self.method, forwards)
    }

    fn count_symptom(&self, record: &RequestRecord) {
        let Some(symptom) = self.symptom(record) else { return };
        let route = self.route.get();

        // Ignore the normal answers of an auth service: an empty 200 approves, and a redirect asks
        // for a sign-in.
        if self.role.get() == RecorderRole::Subrequest
            && matches!(symptom, Symptom::Empty | Symptom::Redirected)
        {
            return;
        }

        // Blame a truncated response on its target, unless the target has left the rule.
        if record.outcome == RecordedOutcome::Truncated {
            if self.has_removed_target(record) {
                return;
            }
            if let Some(target) = target(route, record.attempts, self.target.get()) {
                target.last_error.set(TargetError::Broken, self.worker.clock.now());
            }
        }

        // Count the symptom for the rule.
        let rule = route.map(|route| &route.payload);
        let counters =
            rule.map_or(&self.worker.metrics.unrouted, |rule| &rule.stats.counters).symptoms();
        counters.count(symptom, record.status);

        if self.role.get() == RecorderRole::Subrequest
            && matches!(record.status, 401 | 403)
            && let Some(rule) = rule
        {
            rule.stats.counters.count_many(RuleCounter::AuthDenials, 1);
        }

        // Record which target rejected the request, if the rule has several.
        if record.attempts > 0
            && symptom == Symptom::Rejected
            && let Some(upstreams) = rule.map(|rule| &rule.upstreams)
            && let replicas = upstreams.replicas_of(self.target.get())
            && replicas.len() < upstreams.len()
        {
            counters.rejected_at(replicas.start);
        }
    }

    /// Whether the request's target has since left the rule. Deployments routinely cut the streams
    /// of removed targets, which must not count against their successors.
    #[cold]
    fn has_removed_target(&self, record: &RequestRecord) -> bool {
        let routes = self.worker.routes.load();
        let route = self.route.get();
        let current = route.and_then(|route| routes.route(&route.id));
        let Some((current, used)) = current.zip(target(route, record.attempts, self.target.get()))
        else {
            return false;
        };

        let is_other = |it: &Upstream| it.known.endpoint.address != used.endpoint.address;
        !used.endpoint.is_current() || current.payload.upstreams.iter().all(is_other)
    }

    /// Counts bytes that were exchanged with the request's target, if that is in another zone.
    #[inline]
    fn count_cross_zone(&self, bytes: u64) {
        if let Some(rule) = self.route.get().map(|route| &route.payload)
            && let Some(steering) = rule.upstreams.steering()
            && steering.in_other_zone.get(self.target.get()) == Some(&true)
        {
            rule.stats.counters.count_many(RuleCounter::CrossZoneBytes, bytes);
        }
    }

    /// Passes the finished record to the metrics, the access log and the trace.
    fn finish(&self) {
        let record = &*self.record.borrow();
        let Worker { tally, access_log, .. } = &*self.worker;

        // Count the exchange with the target.
        if record.responded.is_some()
            && self.role.get() != RecorderRole::Client
            && let Some((counters, counted_at)) = self.counted()
        {
            let exchanges = counters.exchanges(counted_at);
            let (received, sent) = self.new_bytes(record);
            exchanges.exchanged(received, sent);
            self.count_cross_zone(received + sent);
            if let Some(response_class) = record.response_class() {
                exchanges.ended(response_class);
            }
        }

        if matches!(self.role.get(), RecorderRole::Fetch | RecorderRole::Mirror) {
            return;
        }

        // Count the request's duration and outcome.
        if self.from.get().is_none() {
            tally.duration.observe(record.duration);
            self.judge(record);
        }
        if let Some(overhead) = record.overhead {
            tally.overhead.observe(overhead);
        }

        if let Some(tenant) = self.tenant() {
            self.count_usage(tenant, record);
        }

        // Write the access log line and the trace.
        let matched = self.route.get().map(|route| route.matched());
        if let (Some(access_log), Some(texts)) = (access_log, self.texts.take()) {
            self.log(access_log, record, texts);
        }
        if let Some(trace) = self.trace.get() {
            let has_failed = self.symptom(record) == Some(Symptom::Failed);
            trace.finish(
                self.method.as_str(),
                matched,
                self.tenant().map(|it| &**it),
                record,
                has_failed,
            );
        }

        tracing::debug!(
            rule = matched.map(|route| route.id.as_str()),
            version = record.rule_version.map(|version| version.get()),
            method = self.method.as_str(),
            status = record.status,
            attempts = record.attempts,
            received = record.received,
            sent = record.sent,
            outcome = ?record.outcome,
            "request finished"
        );
        #[cfg(test)]
        let _ = self.worker.records.send(*record);
    }

    /// Completes the texts of the request's line, in the order that `LineTexts` requires.
    #[inline]
    fn log(&self, access_log: &LogSender, record: &RequestRecord, mut texts: Box<LineTexts>) {
        let route = self.route.get();
        let target = target(route, record.attempts, self.target.get());
        let rule = route.map(|route| route.matched().id.as_str().as_bytes());
        texts.add_route(rule, target.map(|target| target.text.as_bytes()));

        let relay = self.relay.take();
        let detour = relay.as_ref().and_then(|it| Some(it.through.as_ref()?.node.as_bytes()));
        let relay = relay.as_ref().map(|relay| relay.node.as_bytes());
        texts.add_nodes(relay, self.from.get().map(|node| node.as_bytes()), detour);

        if let Some(id) = self.refused_by.take() {
            texts.add_refused_by(id.as_str().as_bytes());
        }
        if record.is_delegated || record.error.is_some() {
            let internal_rule = route.filter(|_| record.is_delegated).map(|it| it.id.as_str());
            texts.add_delegation(internal_rule, self.error_detail.get().map(|it| &**it));
        }
        if let Some(limit) = self.limit.get() {
            texts.add_limit(limit);
        }
        if let Some(tenant) = self.tenant() {
            texts.add_tenant(tenant);
        }

        let replica = target.and_then(|target| target.endpoint.ip());
        access_log.send(&RequestRecord { replica, ..*record }, texts);
    }
}

impl Drop for RequestRecorder {
    fn drop(&mut self) {
        self.leave_limit();
        match self.role.get() {
            RecorderRole::Attempt => return,
            RecorderRole::Mirror => return self.finish(),
            _ => {}
        }

        let now = Instant::now();
        self.worker.metrics.in_flight.add(-1);
        self.activity.end_request(now);

        if std::thread::panicking() && self.record.get_mut().status == 0 {
            // Record the 500 that the connection sends after a panic.
            self.respond(RequestFailure::Internal.status());
            self.fails(RequestFailure::Internal);
        }

        let record = self.record.get_mut();
        if let Some(upload) = self.upload.take() {
            record.received += upload.received();
            if record.status == 0 && !upload.is_complete() && upload.waits_for_client() {
                record.hidden = Some(Symptom::Cancelled);
            }
        }
        record.duration = now - self.begun;

        if !self.is_omitted.get() {
            self.finish();
        }
    }
}

/// The target of the last attempt, if there was any.
fn target(route: Option<&Arc<ActiveRoute>>, attempts: u32, target: usize) -> Option<&KnownTarget> {
    if attempts == 0 {
        return None;
    }
    let upstream = route?.payload.upstreams.get(target)?;
    Some(&upstream.known)
}
