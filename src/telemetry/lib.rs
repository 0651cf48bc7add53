//! Metrics, logs, traces and the clock.
//!
//! Begin with [`request_record`], from which [`request_metrics`], the [`access_log`] and the
//! [`tracer`] take what they report.
//!
//! This crate is internal and may change in any release.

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
mod rule_metrics;
pub mod tracer;
