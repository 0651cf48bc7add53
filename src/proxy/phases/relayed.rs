//! Serves a request that another node relays: passes it on as it came, to the target that it names.
//!
//! The other node has matched, filtered and counted it, and tries again where that is right: so nothing of
//! that happens here. Invariants: only a target gets the request that this node's own copy of the rule names
//! for its own region, and no request is relayed twice.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{HeaderMap, HeaderValue};
use http::uri::PathAndQuery;
use http::{Response, StatusCode, Uri, request};
use http_body::Body;
use tokio::time::Instant;

use crate::filters::FilterInput;
use crate::model::ids::RuleId;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::outgoing_url::OutgoingUrl;
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::exchange::trace::RequestTrace;
use crate::proxy::exchange::upgrade::UpgradeRequest;
use crate::proxy::exchange::url;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::forward::attempt::TargetAttempt;
use crate::proxy::forward::response;
use crate::proxy::forward::retry::Retries;
use crate::proxy::forward::way::Way;
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::transport::body::Progress;
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::relay_headers::{self, RelayFailure};
use crate::telemetry::request_record::Outcome;

impl Worker {
    /// Responds to a request of another node. A failure says whose it is.
    pub(crate) async fn relay(
        self: &Rc<Self>,
        client: &Client,
        mut parts: request::Parts,
        body: ClientBody,
    ) -> Response<ProxyBody> {
        let recorder = RequestRecorder::begin(self, &client.activity, &parts, body.is_end_stream());
        let presence = HeaderPresence::of_request(&mut parts);
        forwarded::read(&mut parts, client, &self.trusted_proxies);
        let upgrade = UpgradeRequest::by(&mut parts, presence, &body);
        recorder.describe(&parts, forwarded::client(&parts, client), None);
        recorder.relayed_from(client.node().map_or("", |node| &node.name));
        let result = match self.relayed_target(client, &parts.headers) {
            Some((route, target)) => {
                let asked = Asked { client, parts: &parts, presence, upgrade: &upgrade };
                self.pass_on(asked, (recorder.matched(route), target), &recorder, body).await
            }
            None => Err(RelayFailure::Relay),
        };
        let mut response = result.unwrap_or_else(|failure| {
            recorder.ends(Outcome::Failed);
            let mut response = Response::new(ProxyBody::empty());
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            response.headers_mut().insert(relay_headers::FAILURE, failure.value());
            response
        });
        recorder.respond(response.status());
        self.close(&client.activity, parts.version, &mut response, None, false);
        response
    }

    /// The target that a request is for; none where this node does not pass it on.
    fn relayed_target(
        &self,
        client: &Client,
        headers: &HeaderMap,
    ) -> Option<(Arc<ActiveRoute>, usize)> {
        if !client.node().is_some_and(|node| (node.counts)()) {
            return None;
        }
        if self.shedding.refuses(&self.metrics.in_flight) {
            self.metrics.shed.fetch_add(1, Relaxed);
            return None;
        }
        let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        let (rule, target) = (text(relay_headers::RULE)?, text(relay_headers::TARGET)?);
        let route = self.routes.load().route(&RuleId::parse(rule)?)?.clone();
        let here = |region: &Arc<str>| *region == self.relaying.region;
        let place = route.payload.upstreams.iter().position(|upstream| {
            let known = &upstream.known;
            *known.text == *target && known.endpoint.address.via.as_ref().is_some_and(here)
        })?;
        Some((route, place))
    }

    /// Sends a request to a target, once.
    async fn pass_on(
        &self,
        asked: Asked<'_>,
        (route, target): (&Arc<ActiveRoute>, usize),
        recorder: &Rc<RequestRecorder>,
        body: ClientBody,
    ) -> Result<Response<ProxyBody>, RelayFailure> {
        let Asked { client, parts, presence, upgrade } = asked;
        if route.payload.upstreams[target].is_down() {
            return Err(RelayFailure::Target { failure: Failure::NoTarget, unsent: true });
        }
        let trace = self.tracer.as_ref().map(|tracer| {
            let rng = &mut *self.rng.borrow_mut();
            recorder.trace(RequestTrace::begin(tracer, parts, rng))
        });
        let (head_timeout, deadline) = deadlines(&parts.headers, recorder.begun);
        let context = RequestContext {
            parts,
            presence,
            url: url(parts),
            client,
            interim: body.interim(),
            request_id: None,
            trace,
            begun: recorder.begun,
            head_timeout,
            deadline,
            upgrade,
            input: &FilterInput::default(),
            hash_key: None,
        };
        let own = |failure| RelayFailure::Target { failure, unsent: false };
        let progress = Progress::new(self.clock, recorder.begun);
        let body = self.request_body(route, &context, recorder, body, &progress).map_err(own)?;
        let mut retries = Retries::none(route);
        recorder.attempt(target);
        let now = recorder.begun_at();
        let mut attempt = TargetAttempt::begin(self, route, target, &progress, now);
        attempt.way = Way::Relayed;
        let mut waited = Duration::ZERO;
        match attempt.send(&context, recorder, &mut retries, body, &mut waited).await {
            Ok(answered) => {
                recorder.attempt_ended(Ok(answered.head.status().as_u16()));
                let mut response =
                    response::for_client(attempt, answered, &context, recorder).map_err(own)?;
                let headers = response.headers_mut();
                relay_headers::remove_all(headers);
                let waited = format!("{:.1}", waited.as_secs_f64() * 1e3);
                headers.extend(HeaderValue::try_from(waited).map(|it| (relay_headers::WAITED, it)));
                Ok(response)
            }
            Err(failed) => {
                let (failure, unsent) = (failed.failure, failed.body.is_some());
                recorder.attempt_ended(Err(failure));
                attempt.fail(failure);
                let is_own = matches!(failure, Failure::Overloaded | Failure::Internal);
                let failure = RelayFailure::Target { failure, unsent };
                Err(if is_own && unsent { RelayFailure::Relay } else { failure })
            }
        }
    }
}

/// A request of another node, and what its head asks for.
struct Asked<'r> {
    client: &'r Client,
    parts: &'r request::Parts,
    presence: HeaderPresence,
    upgrade: &'r UpgradeRequest,
}

/// The URL as the other node has written it for the target.
fn url(parts: &request::Parts) -> OutgoingUrl {
    let host = url::authority(&parts.uri, &parts.headers, parts.version);
    let path = parts.uri.path_and_query().cloned();
    OutgoingUrl {
        uri: Uri::from(path.unwrap_or(PathAndQuery::from_static("/"))),
        host: host.ok().and_then(|host| host.field()),
        received_host: None,
        removed_prefix: None,
    }
}

/// How long the other node waits for the head of a response, and until when for all of it.
fn deadlines(headers: &HeaderMap, begun: Instant) -> (Duration, Option<Instant>) {
    let said = headers.get(relay_headers::DEADLINE).and_then(|value| value.to_str().ok());
    let mut said = said.unwrap_or_default().split(' ').map(|text| {
        let millis = text.parse().unwrap_or(LONGEST).min(LONGEST);
        // The other node stops first, so that it knows why.
        Duration::from_millis(millis) + SLACK
    });
    let head = said.next().unwrap_or(Duration::from_millis(LONGEST));
    (head, said.next().map(|left| begun + left))
}

/// Milliseconds that a node may wait at the most: a day.
const LONGEST: u64 = 24 * 3_600_000;
/// For which this node waits longer than the one that asks.
const SLACK: Duration = Duration::from_millis(500);
