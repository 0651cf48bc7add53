//! Metrics, logs and the clock.

pub mod access_log;
pub mod clock;
pub mod counters;
pub mod cuts;
pub mod gauge;
pub mod histogram;
pub mod logs;
pub mod metric_text;
pub mod otlp;
pub mod prefetch;
pub mod refusals;
pub mod request_metrics;
pub mod request_record;
pub(crate) mod rule_metrics;
pub mod service;
pub mod tracer;
