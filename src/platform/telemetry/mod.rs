//! Metrics, logs and the clock.

mod access_batch;
pub mod access_line;
pub mod access_log;
mod access_writer;
pub mod cache_counters;
pub mod clock;
pub mod connection_counters;
pub mod cuts;
pub(crate) mod exchanges;
pub mod gauge;
pub mod histogram;
pub mod json_text;
pub mod logs;
pub mod metric_text;
pub mod otlp;
pub mod prefetch;
pub(crate) mod protection_counters;
pub mod refusals;
pub mod request_metrics;
pub mod request_record;
pub(crate) mod rule_metrics;
pub mod service;
mod status_counters;
pub mod symptom_counters;
pub mod tap;
mod timestamps;
pub mod tracer;
