//! Spans as OpenTelemetry collectors take them: OTLP, the part of it that spans need.

use prost::Message;
use tradewind_model::moment::Moment;
use tradewind_model::reports::span::{Span, SpanKind, SpanValue};
use tradewind_proto::opentelemetry as messages;
use tradewind_proto::opentelemetry::any_value::Value;
use tradewind_proto::opentelemetry::span::SpanKind as Kind;
use tradewind_proto::opentelemetry::status::StatusCode;
use tradewind_proto::opentelemetry::{
    AnyValue, ExportTraceServiceRequest, InstrumentationScope, KeyValue, Resource, ResourceSpans,
    ScopeSpans, Status,
};

/// A request to export spans. `resource` names this program; `nanos` gives wall time since 1970.
pub(crate) fn export_request(
    resource: &[(&str, String)],
    spans: &[Span],
    nanos: impl Fn(Moment) -> u64,
) -> Vec<u8> {
    let text = |(key, value): &(&str, String)| attribute(key, &SpanValue::Text(value.clone()));
    let spans = spans.iter().map(|span| span_message(span, &nanos)).collect();
    let (name, version) = ("tradewind".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    let resource = Resource { attributes: resource.iter().map(text).collect() };
    let scope_spans =
        vec![ScopeSpans { scope: Some(InstrumentationScope { name, version }), spans }];
    let all = vec![ResourceSpans { resource: Some(resource), scope_spans }];
    ExportTraceServiceRequest { resource_spans: all }.encode_to_vec()
}

fn span_message(span: &Span, nanos: &impl Fn(Moment) -> u64) -> messages::Span {
    let parent = if span.parent == 0 { Vec::new() } else { span.parent.to_be_bytes().to_vec() };
    let kind = match span.kind {
        SpanKind::Server => Kind::Server,
        SpanKind::Client => Kind::Client,
    };
    let error = |message| Status { message, code: StatusCode::Error.into() };
    messages::Span {
        trace_id: span.trace.to_be_bytes().to_vec().into(),
        span_id: span.id.to_be_bytes().to_vec().into(),
        parent_span_id: parent.into(),
        name: span.name.clone(),
        kind: kind.into(),
        start_time_unix_nano: nanos(span.begun),
        end_time_unix_nano: nanos(span.ended),
        attributes: span.attributes.iter().map(|(key, value)| attribute(key, value)).collect(),
        status: span.error.clone().map(error),
    }
}

fn attribute(key: &str, value: &SpanValue) -> KeyValue {
    let value = match value {
        SpanValue::Text(text) => Value::StringValue(text.clone()),
        SpanValue::Number(number) => Value::IntValue(*number),
    };
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}
