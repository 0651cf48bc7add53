//! Records a span for each write, if trace export is configured.

use std::sync::Arc;

use rand::RngExt;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tradewind_model::moment::Moment;
use tradewind_model::reports::span::{Span, SpanKind, SpanValue, TraceContext};
use tradewind_replication::commits::write::WriteResponse;
use tradewind_telemetry::tracer::Tracer;

use super::status::WriteMethod;

/// The span of a write in progress.
pub(super) struct WriteTrace {
    tracer: Arc<Tracer>,
    context: TraceContext,
    begun: Moment,
}

impl WriteTrace {
    /// Starts the span. Returns `None` if tracing is off or the write is not sampled.
    pub(super) fn begin(tracer: Option<Arc<Tracer>>, metadata: &MetadataMap) -> Option<WriteTrace> {
        let tracer = tracer?;
        let received = metadata.get("traceparent").map(|value| value.as_bytes());
        let context = tracer.begin(received, rand::rng().random());
        let begun = tracer.clock().now();
        context.is_sampled.then_some(WriteTrace { tracer, context, begun })
    }

    /// Ends the span and exports it.
    pub(super) fn finish(
        self,
        method: WriteMethod,
        author: &str,
        result: &Result<&WriteResponse, Status>,
    ) {
        let name = match method {
            WriteMethod::Put => "PutRule",
            WriteMethod::Apply => "ApplyRules",
            WriteMethod::Delete => "DeleteRule",
        };

        let text = |text: &str| SpanValue::Text(text.to_owned());
        let mut attributes = vec![
            ("rpc.system", text("grpc")),
            ("rpc.service", text("tradewind.v1.RuleService")),
            ("rpc.method", text(name)),
            ("tradewind.author", text(author)),
        ];
        if let Ok(answer) = result {
            let number = |number| SpanValue::Number(i64::try_from(number).unwrap_or(i64::MAX));
            attributes.push(("tradewind.revision", number(answer.position.revision.0)));
            attributes.push(("tradewind.rules", number(answer.results.len() as u64)));
        }

        let span = Span {
            trace: self.context.trace,
            id: rand::rng().random::<u64>().max(1),
            parent: self.context.parent,
            name: format!("tradewind.v1.RuleService/{name}"),
            kind: SpanKind::Server,
            begun: self.begun,
            ended: self.tracer.clock().now(),
            attributes,
            error: result.as_ref().err().map(|status| status.message().to_owned()),
        };
        self.tracer.export(vec![span]);
    }
}
