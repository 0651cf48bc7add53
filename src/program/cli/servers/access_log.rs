//! The flags for the access log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, value_parser};
use tradewind_client::failure::CommandFailure;
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_telemetry::access_log::{AccessLog, LogSelection};

#[derive(Debug, Args)]
pub(crate) struct AccessLogArguments {
    /// Where to write the access log: a file, - for standard output, or off
    #[arg(long, env = "TRADEWIND_ACCESS_LOG", value_name = "FILE", default_value = "-")]
    access_log: PathBuf,
    /// Log only responses with this status or higher, such as 400 or 500, plus slow requests
    /// selected by --access-log-min-duration
    #[arg(long, env = "TRADEWIND_ACCESS_LOG_MIN_STATUS", value_name = "STATUS")]
    #[arg(value_parser = value_parser!(u16).range(100..600))]
    access_log_min_status: Option<u16>,
    /// Log only requests that take at least this long, such as 1s, plus errors selected by
    /// --access-log-min-status
    #[arg(long, env = "TRADEWIND_ACCESS_LOG_MIN_DURATION", value_name = "DURATION")]
    #[arg(value_parser = |text: &str| parse_duration(text).map_err(|_| "expected a duration such as 500ms"))]
    access_log_min_duration: Option<Duration>,
}

impl AccessLogArguments {
    pub(super) fn open(&self) -> Result<AccessLog, CommandFailure> {
        let opened = match self.access_log.to_str() {
            Some("off" | "false") => AccessLog::unwritten(),
            Some("on" | "true") => AccessLog::open(Path::new("-")),
            _ => AccessLog::open(&self.access_log),
        };
        let mut log = opened.map_err(|error| {
            CommandFailure::configuration(format!(
                "--access-log {}: {error}",
                self.access_log.display()
            ))
        })?;

        log.selection = LogSelection {
            min_status: self.access_log_min_status,
            min_duration: self.access_log_min_duration,
        };
        Ok(log)
    }
}
