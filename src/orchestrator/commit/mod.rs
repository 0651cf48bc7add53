//! The thread that decides, stores and publishes commits, and its work on the log that several
//! orchestrators share.

pub(super) mod deciding;
pub(super) mod driver;
mod driver_log;
mod log_reading;
pub(super) mod log_tasks;
pub(super) mod log_writer;
