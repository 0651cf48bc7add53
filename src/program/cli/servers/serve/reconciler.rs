//! Keeps the rules and certificates of `tradewind serve` in sync with its flags and its rules file.
//!
//! A failure is logged with its cause, and raises an alarm on the node so that `tradewind check`
//! shows it. The alarm has no details, because every reader sees it and a rules file may contain
//! secrets.

use std::time::Duration;

use tradewind_identity::name::Identity;
use tradewind_orchestrator::Orchestrator;
use tradewind_rules::documents::document::ParsedRule;

use super::source::RuleSource;
use super::writer::RuleWriter;

/// The time after a failed write until the next attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const NOT_WRITTEN: &str = "`tradewind serve` failed to apply its rules; see its log, or run \
 `tradewind diff FILE`, for details";
const NOT_LOADED: &str = "failed to load the --rules file, so the last valid rules remain active; \
 run `tradewind validate FILE` for details";

pub(super) struct RuleReconciler<'o> {
    pub(super) source: RuleSource,
    pub(super) writer: RuleWriter,
    pub(super) orchestrator: &'o Orchestrator,
    /// The identity of the node in this process.
    pub(super) identity: Identity,
}

impl RuleReconciler<'_> {
    /// Applies the initial rules, and then each change of the rules file. Never returns.
    pub(super) async fn run(
        mut self,
        mut rules: Vec<ParsedRule>,
        is_written: bool,
        alarm: impl AsyncFn(Option<String>),
    ) {
        let mut is_start = true;
        let mut is_active = self.activate_rules(&rules, is_written, is_start).await;
        let mut is_loaded = true;

        loop {
            // Raise or clear the alarm.
            let problems =
                [(!is_loaded).then_some(NOT_LOADED), (!is_active).then_some(NOT_WRITTEN)];
            alarm(problems.into_iter().flatten().next().map(str::to_owned)).await;

            // Wait for a change of the file, or for the time to retry a failed write.
            let changed = tokio::select! {
                changed = self.source.next(self.writer.is_stored()) => Some(changed),
                () = tokio::time::sleep(RETRY_INTERVAL), if !is_active => None,
            };
            match changed {
                Some(Err(why)) => {
                    tracing::error!(%why, "failed to load the rules file; keeping the last valid rules");
                    is_loaded = false;
                    continue;
                }
                Some(Ok(changed)) => {
                    rules = changed;
                    is_loaded = true;
                    is_start = false;
                }
                None => {}
            }

            is_active = self.activate_rules(&rules, false, is_start).await;
        }
    }

    /// Writes the rules and orders their certificates; returns whether that has succeeded.
    async fn activate_rules(&self, rules: &[ParsedRule], is_written: bool, is_start: bool) -> bool {
        let done = async {
            if !is_written {
                self.writer.write(rules, is_start).await.map_err(|failure| failure.to_string())?;
            }
            self.orchestrator.record_join(&self.identity).await?;
            self.orchestrator.order_certificates(self.source.certified_hosts(rules)).await
        };
        let done = done.await;

        if let Err(why) = &done {
            tracing::error!(why, "failed to apply the rules from the command line; retrying");
        }
        done.is_ok()
    }
}
