//! The flags for traces, and their conversion to typed settings.

use std::path::PathBuf;

use clap::Args;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_telemetry::otlp::Collector;
use tradewind_telemetry::tracer::TraceOptions;

#[derive(Debug, Args)]
pub(crate) struct TraceArguments {
    /// Export traces to the OpenTelemetry collector at this OTLP/HTTP URL, such as
    /// http://127.0.0.1:4318 or https://otel.example.com:4318
    #[arg(long, env = "TRADEWIND_OTLP", value_name = "URL", hide_env_values = true)]
    otlp: Option<String>,
    /// Verify the --otlp collector with the CAs in this PEM file [default: the public and system
    /// CAs]
    #[arg(long, env = "TRADEWIND_OTLP_CA", value_name = "FILE")]
    otlp_ca: Option<PathBuf>,
    /// The fraction of new traces to sample, from 0 to 1. A request with a traceparent header keeps
    /// its sampling decision
    #[arg(long, env = "TRADEWIND_TRACE_RATIO", value_name = "SHARE", default_value_t = 0.01)]
    trace_ratio: f64,
}

impl TraceArguments {
    /// Returns the trace settings, or `None` without `--otlp`. Reports each invalid flag to `note`.
    pub(crate) fn options(&self, note: &mut impl FnMut(String)) -> Option<TraceOptions> {
        if !(0.0..=1.0).contains(&self.trace_ratio) {
            note(format!("--trace-ratio must be between 0 and 1, got {}", self.trace_ratio));
        }

        let url = self.otlp.as_deref().map(str::trim).filter(|url| !url.is_empty())?;
        let collector = Collector::parse(url).map_err(|why| note(format!("--otlp {why}")));
        let dialer = HttpDialer::external(self.otlp_ca.as_deref());
        let dialer = dialer.map_err(|why| note(format!("--otlp-ca {why}")));

        Some(TraceOptions {
            collector: collector.ok()?,
            dialer: dialer.ok()?,
            ratio: self.trace_ratio,
        })
    }
}
