//! Tracks a node's problems outside its engine, for the log, the status and the orchestrator.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;

/// The node's current problems, and the alarm that was logged last.
pub(crate) struct NodeProblems {
    /// Why the rules file has not been loaded yet. `None` once it is loaded, or if there is no
    /// file.
    pub(crate) rules_missing: Option<Arc<str>>,
    /// The alarm that the process hosting the node has raised.
    pub(crate) of_process: Option<String>,
    /// Why the node has no certificate, while it is provisional.
    pub(crate) provisional: Option<Arc<str>>,
    logged_alarm: Option<(String, Moment)>,
}

impl NodeProblems {
    pub(crate) fn new(has_rules_file: bool) -> NodeProblems {
        let not_loaded = || Arc::from("the rules file is not loaded yet");
        NodeProblems {
            rules_missing: has_rules_file.then(not_loaded),
            of_process: None,
            provisional: None,
            logged_alarm: None,
        }
    }

    /// Logs an alarm of the engine. The same alarm is logged at most once a minute, because the
    /// engine raises it on every attempt to follow an orchestrator.
    pub(crate) fn log_alarm(&mut self, alarm: &str, now: Moment) {
        let is_repeated =
            |(text, at): &(String, Moment)| text == alarm && now.since(*at) < LOG_INTERVAL;
        if !self.logged_alarm.as_ref().is_some_and(is_repeated) {
            tracing::error!(%alarm, "the node needs attention");
            self.logged_alarm = Some((alarm.to_string(), now));
        }
    }
}

/// Time between two log entries about the same alarm.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
