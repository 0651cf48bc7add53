//! Metrics, logs and the clock, for all layers from `proxy/` up.

pub(crate) mod access_line;
pub(crate) mod access_log;
mod access_writer;
pub(crate) mod auth_failure;
pub(crate) mod cache_counters;
#[cfg(test)]
pub(crate) mod chance;
pub(crate) mod clock;
pub(crate) mod exchanges;
pub(crate) mod histogram;
pub(crate) mod json_text;
pub(crate) mod logs;
pub(crate) mod metric_text;
pub(crate) mod prefetch;
pub(crate) mod protection_counters;
pub(crate) mod refusals;
pub(crate) mod request_metrics;
pub(crate) mod request_record;
pub(crate) mod rule_metrics;
pub(crate) mod service;
pub(crate) mod tap;
mod timestamps;
pub(crate) mod tracer;
