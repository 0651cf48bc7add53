//! Sends spans to a collector with `opentelemetry-otlp`, which encodes them, retries, and reads the
//! `OTEL_*` variables for headers. Sampling and the queue are in `tracer`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fmt, io};

use bytes::Bytes;
use http::{Request, Response};
use opentelemetry::trace::{self, SpanContext, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::HttpError;
use opentelemetry_otlp::{Protocol, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use tradewind_model::lock::Locked;
use tradewind_model::reports::span::{Span, SpanKind, SpanValue};
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

use super::clock::Clock;

/// The timeout for one response from the collector.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The retry limit of an export. It is high on purpose, so that retries continue until the
/// library's export timeout. This gives a collector time to restart.
const MAX_RETRIES: usize = 100;
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Eq)]
pub struct Collector {
    /// The collector's URL without credentials, so that it can be logged.
    url: String,
    /// The `Authorization` header made from the URL's user name and password.
    authorization: Option<String>,
}

pub(super) struct Exporter {
    inner: SpanExporter,
    transport: Arc<OtlpTransport>,
    clock: Clock,
    last_warning: Option<Instant>,
}

/// Adapts our HTTP client to the OpenTelemetry library.
struct OtlpTransport {
    client: HttpClient,
    url: String,
    /// The status or error of the last request, which the library's errors omit.
    outcome: Mutex<String>,
}

impl Collector {
    /// Parses a URL such as `http://HOST:4318` or `https://HOST:4318`, optionally with credentials
    /// or a full path.
    pub fn parse(url: &str) -> Result<Collector, &'static str> {
        let ServiceUrl { origin, path, authorization } =
            ServiceUrl::parse(url, "must be a URL such as http://127.0.0.1:4318")?;
        let path = if path.path() == "/" { "/v1/traces" } else { path.path() };
        Ok(Collector { url: format!("{origin}{path}"), authorization })
    }
}

impl Exporter {
    /// Creates an exporter. `resource` identifies this program, but the `OTEL_*` variables take
    /// precedence.
    pub(super) fn new(
        collector: &Collector,
        dialer: HttpDialer,
        resource: Vec<(&'static str, String)>,
        clock: Clock,
    ) -> io::Result<Exporter> {
        let Collector { url, authorization } = collector.clone();
        let client = HttpClient::new(
            dialer,
            HttpClientOptions { idle_connections: 1, ..HttpClientOptions::new(RESPONSE_TIMEOUT) },
        );
        let transport = Arc::new(OtlpTransport { client, url, outcome: Mutex::default() });

        // Build the library's exporter on top of our HTTP client.
        let mut inner = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&transport.url)
            .with_headers(HashMap::from_iter(authorization.map(|it| ("authorization".into(), it))))
            .with_retry_policy(RetryPolicy::recommended().with_max_retries(MAX_RETRIES))
            .with_shared_http_client(transport.clone())
            .build()
            .map_err(io::Error::other)?;

        // Describe this program. The environment comes last, so that it takes precedence.
        let name = std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
        let resource = Resource::builder_empty()
            .with_attributes(resource.into_iter().map(|(key, value)| KeyValue::new(key, value)))
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attributes(name.map(|name| KeyValue::new("service.name", name)));
        inner.set_resource(&resource.build());

        Ok(Exporter { inner, transport, clock, last_warning: None })
    }

    /// Exports spans, and returns whether the collector has accepted them. Blocks the thread
    /// between retries.
    pub(super) async fn send(&mut self, spans: Vec<Span>) -> bool {
        let spans = spans.into_iter().map(|span| span_data(span, self.clock)).collect();
        let is_taken = self.inner.export(spans).await.is_ok();

        if !is_taken && self.last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(
                collector = self.transport.url,
                why = *self.transport.outcome.locked(),
                "failed to export traces; check that --otlp uses the collector's OTLP/HTTP port \
                 (usually 4318) and that the path, if set, is complete (…/v1/traces). Set \
                 OTEL_EXPORTER_OTLP_HEADERS for an API key, and --otlp-ca for a private CA"
            );
        }
        is_taken
    }
}

#[async_trait::async_trait]
impl opentelemetry_http::HttpClient for OtlpTransport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let response = self.client.fetch(request, MAX_RESPONSE_BYTES).await;
        *self.outcome.locked() = match &response {
            Ok(response) => format!("the collector returned {}", response.status()),
            Err(error) => error.to_string(),
        };
        Ok(response?)
    }
}

impl fmt::Debug for OtlpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Collector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

fn span_data(span: Span, clock: Clock) -> SpanData {
    let time = |at| UNIX_EPOCH + Duration::from_nanos(clock.wall_nanos_at(at));
    let attribute = |(key, value): (&'static str, _)| match value {
        SpanValue::Text(text) => KeyValue::new(key, text),
        SpanValue::Number(number) => KeyValue::new(key, number),
    };
    let scope = InstrumentationScope::builder("tradewind").with_version(env!("CARGO_PKG_VERSION"));

    SpanData {
        span_context: SpanContext::new(
            span.trace.into(),
            span.id.into(),
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: span.parent.into(),
        parent_span_is_remote: span.kind == SpanKind::Server && span.parent != 0,
        span_kind: match span.kind {
            SpanKind::Server => trace::SpanKind::Server,
            SpanKind::Client => trace::SpanKind::Client,
        },
        name: span.name.into(),
        start_time: time(span.begun),
        end_time: time(span.ended),
        attributes: span.attributes.into_iter().map(attribute).collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: span.error.map_or(Status::Unset, Status::error),
        instrumentation_scope: scope.build(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn otlp_collector_url_must_be_http_or_https() {
        let parsed = |url| Collector::parse(url).map(|collector| format!("{collector:?}"));
        assert_eq!(parsed("http://127.0.0.1:4318").unwrap(), "http://127.0.0.1:4318/v1/traces");
        assert_eq!(parsed(" http://otel:4318/x ").unwrap(), "http://otel:4318/x");
        assert_eq!(parsed("https://anna:secret@otel:4318").unwrap(), "https://otel:4318/v1/traces");
        for wrong in ["grpc://otel:4317", "otel:4318", "4318", "", "http://anna:se/cret@otel"] {
            assert!(parsed(wrong).is_err(), "{wrong}");
        }
    }
}
