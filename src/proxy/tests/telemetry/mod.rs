//! What the access log and the metrics record.

pub(super) mod access_log;
mod metrics;
mod records;
mod refusals;
