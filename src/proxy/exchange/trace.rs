//! The spans of one request: one for the request, and one for each attempt at a target.
//!
//! A trace exists only if the node exports traces. Otherwise each step of a request costs one
//! comparison.

use std::cell::RefCell;
use std::sync::Arc;

use http::header::{HOST, HeaderValue, USER_AGENT};
use http::uri::Authority;
use http::{Version, request};
use rand::{Rng, RngExt};
use tradewind_model::moment::Moment;
use tradewind_model::network::without_brackets;
use tradewind_model::reports::span::{Span, SpanKind, SpanValue, TraceContext};
use tradewind_model::rule::TargetAddress;
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord};
use tradewind_telemetry::tracer::Tracer;

use crate::routes::active::ActiveRoute;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::TRACEPARENT;

/// The methods that may appear in span names. Others are replaced, because a client could make up
/// any number of them.
const METHODS: [&str; 11] = [
    "GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "CONNECT", "TRACE", "QUERY",
    "PURGE",
];
/// The most characters of an attribute value, since clients choose some of the values.
const MAX_TEXT: usize = 1_024;

/// The trace context of a request, and the data for its spans.
pub(crate) struct RequestTrace {
    tracer: Arc<Tracer>,
    context: TraceContext,
    /// The id of the request's span.
    id: u64,
    /// The random base from which the span ids of attempts are numbered.
    first_attempt: u64,
    /// The span attributes from the request head. Empty unless the request is sampled.
    attributes: Vec<(&'static str, SpanValue)>,
    attempts: RefCell<Vec<AttemptSpan>>,
}

struct AttemptSpan {
    target: usize,
    /// The target's address. A request may change its route, and with it the meaning of `target`.
    address: Option<Arc<TargetAddress>>,
    begun: Moment,
    ended: Option<(Moment, Result<u16, RequestFailure>)>,
}

impl RequestTrace {
    pub(crate) fn begin(
        tracer: &Arc<Tracer>,
        parts: &request::Parts,
        scheme: &str,
        client: &HeaderValue,
        request_id: Option<&HeaderValue>,
        rng: &mut impl Rng,
    ) -> RequestTrace {
        let received = parts.headers.get(TRACEPARENT).map(HeaderValue::as_bytes);
        let context = tracer.begin(received, rng.random());
        let attributes = if context.is_sampled {
            attributes_of(parts, scheme, client, request_id)
        } else {
            Vec::new()
        };

        let id = rng.random::<u64>().max(1);
        let first_attempt = rng.random();
        let attempts = RefCell::default();
        RequestTrace { tracer: tracer.clone(), context, id, first_attempt, attributes, attempts }
    }

    pub(crate) fn id(&self) -> u128 {
        self.context.trace
    }

    /// The `traceparent` header for the current attempt.
    pub(crate) fn traceparent(&self) -> Option<HeaderValue> {
        let attempt = self.attempts.borrow().len();
        let parent = if self.context.is_sampled { self.attempt_id(attempt) } else { self.id };
        HeaderValue::from_bytes(TraceContext { parent, ..self.context }.to_string().as_bytes()).ok()
    }

    fn attempt_id(&self, number: usize) -> u64 {
        self.first_attempt.wrapping_add(number as u64).max(1)
    }

    pub(crate) fn attempt(&self, target: usize, route: Option<&Arc<ActiveRoute>>) {
        let upstream = route.and_then(|route| route.payload.upstreams.get(target));
        let address = upstream.map(|upstream| upstream.known.endpoint.address.clone());
        let begun = self.tracer.clock().now();
        self.attempts.borrow_mut().push(AttemptSpan { target, address, begun, ended: None });
    }

    pub(crate) fn attempt_ended(&self, target: usize, result: Result<u16, RequestFailure>) {
        if let Some(attempt) = self.attempts.borrow_mut().iter_mut().rfind(|it| it.target == target)
        {
            attempt.ended = Some((self.tracer.clock().now(), result));
        }
    }

    /// Builds and exports the spans, once the request has ended.
    pub(crate) fn finish(
        &self,
        method: &str,
        route: Option<&ActiveRoute>,
        tenant: Option<&str>,
        record: &RequestRecord,
        has_failed: bool,
    ) {
        if !self.context.is_sampled {
            return;
        }

        // Collect the attributes of the request's span.
        let ended = record.begun + record.duration;
        let number = |number: u64| SpanValue::Number(i64::try_from(number).unwrap_or(i64::MAX));
        let mut attributes = self.attributes.clone();
        attributes.extend(method_attributes(method));
        if record.status != 0 {
            attributes.push(("http.response.status_code", number(record.status.into())));
        }

        if let Some(route) = route {
            attributes.push(("tradewind.rule", text(route.id.as_str())));
            let version = record.rule_version.map(|version| version.get());
            attributes.extend(version.map(|of| ("tradewind.rule_version", number(of))));
        }
        attributes.extend(tenant.map(|name| ("tradewind.tenant", text(name))));
        if let Some(status) = record.grpc_status {
            attributes.push(("rpc.grpc.status_code", number(status.into())));
        }

        let (kind, error) = has_failed.then(|| error_of(record)).unzip();
        attributes.extend(kind.map(|kind| ("error.type", SpanValue::Text(kind))));

        // Build the request's span, and one span for each attempt.
        let rule = route.map_or("no rule", |route| route.id.as_str());
        let mut spans = vec![Span {
            trace: self.context.trace,
            id: self.id,
            parent: self.context.parent,
            name: format!("{} {rule}", span_name(method)),
            kind: SpanKind::Server,
            begun: record.begun,
            ended,
            attributes,
            error: error.clone(),
        }];

        for (number, attempt) in (1..).zip(self.attempts.borrow().iter()) {
            let mut span = self.attempt_span(number, attempt, method, ended);
            // An attempt shares the request's error if it produced the final status, or never
            // ended.
            if attempt.ended.is_none_or(|(_, result)| result == Ok(record.status)) {
                span.error = span.error.or_else(|| error.clone());
            }
            spans.push(span);
        }

        self.tracer.export(spans);
    }

    fn attempt_span(
        &self,
        number: usize,
        attempt: &AttemptSpan,
        method: &str,
        last: Moment,
    ) -> Span {
        let mut attributes = method_attributes(method);
        if let Some(address) = &attempt.address {
            attributes.push(("server.address", SpanValue::Text(address.host.clone())));
            attributes.push(("server.port", SpanValue::Number(address.port.into())));
        }
        if number > 1 {
            let resent = i64::try_from(number - 1).unwrap_or(i64::MAX);
            attributes.push(("http.request.resend_count", SpanValue::Number(resent)));
        }

        let (ended, result) = attempt.ended.unzip();
        let error = match result {
            Some(Ok(status)) => {
                attributes.push(("http.response.status_code", SpanValue::Number(status.into())));
                (status >= 500).then(|| format!("status {status}"))
            }
            Some(Err(failure)) => Some(failure.cause().to_owned()),
            None => None,
        };

        Span {
            trace: self.context.trace,
            id: self.attempt_id(number),
            parent: self.id,
            name: span_name(method).to_owned(),
            kind: SpanKind::Client,
            begun: attempt.begun,
            ended: ended.unwrap_or(last),
            attributes,
            error,
        }
    }
}

/// The `error.type` and the description of a request that has failed.
fn error_of(record: &RequestRecord) -> (String, String) {
    match (record.outcome, record.grpc_status) {
        (RecordedOutcome::Truncated, _) => {
            ("truncated".to_owned(), "the response was truncated".to_owned())
        }
        (_, Some(status)) if record.status < 500 => {
            (format!("grpc_{status}"), format!("gRPC status {status}"))
        }
        _ => {
            let cause = record.error.map(|cause| format!(": {cause}")).unwrap_or_default();
            (record.status.to_string(), format!("status {}{cause}", record.status))
        }
    }
}

/// The attributes that OpenTelemetry's semantic conventions define for a server span. The query is
/// left out, as it may hold secrets.
fn attributes_of(
    parts: &request::Parts,
    scheme: &str,
    client: &HeaderValue,
    request_id: Option<&HeaderValue>,
) -> Vec<(&'static str, SpanValue)> {
    let header = |name| parts.headers.get(name)?.to_str().ok();
    let authority =
        parts.uri.authority().cloned().or_else(|| header(HOST)?.parse::<Authority>().ok());
    let version = match parts.version {
        Version::HTTP_10 => Some("1.0"),
        Version::HTTP_11 => Some("1.1"),
        Version::HTTP_2 => Some("2"),
        Version::HTTP_3 => Some("3"),
        _ => None,
    };

    let texts = [
        ("url.scheme", Some(scheme)),
        ("url.path", Some(parts.uri.path())),
        ("server.address", authority.as_ref().map(|it| without_brackets(it.host()))),
        ("client.address", client.to_str().ok()),
        ("network.protocol.version", version),
        ("user_agent.original", header(USER_AGENT)),
        ("tradewind.request_id", request_id.and_then(|id| id.to_str().ok())),
    ];

    let default_port = if scheme == "https" { 443 } else { 80 };
    let port = authority.as_ref().map(|it| it.port_u16().unwrap_or(default_port));
    let texts = texts.into_iter().filter_map(|(key, value)| Some((key, text(value?))));
    texts.chain(port.map(|port| ("server.port", SpanValue::Number(port.into())))).collect()
}

fn method_attributes(method: &str) -> Vec<(&'static str, SpanValue)> {
    if METHODS.contains(&method) {
        return vec![("http.request.method", text(method))];
    }
    vec![("http.request.method", text("_OTHER")), ("http.request.method_original", text(method))]
}

fn span_name(method: &str) -> &str {
    if METHODS.contains(&method) { method } else { "HTTP" }
}

fn text(text: &str) -> SpanValue {
    SpanValue::Text(text.chars().take(MAX_TEXT).collect())
}
