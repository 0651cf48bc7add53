//! Waiting for the end of a rollout.

use std::time::{Duration, Instant};

use serde_json::Value;
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::{Format, say};
use tradewind_model::rule::rollout::RolloutState;
use tradewind_model::text::plural::plural;

use super::rollout_stats::rollout_json;
use crate::cli::suggestions::addressed;

/// Polls until a rollout has ended. Returns its last state as JSON, and an error unless it has
/// completed.
pub(super) async fn wait(
    client: &OrchestratorClient,
    id: &str,
    time: Option<Duration>,
    format: Format,
) -> (Value, Result<(), CommandFailure>) {
    let begun = Instant::now();
    let mut retries = Retries::new(begun, time);
    let mut printed_state = String::new();
    let mut has_explained = false;
    let next = format!("tradewind rollout status {id}");

    loop {
        // Fetch the state of the rollout.
        let found = match client.rollouts(id).await {
            Ok(rollouts) => rollouts.into_iter().next(),
            // Give up on errors only after a while, because the orchestrator may be restarting, and
            // then continues the rollout.
            Err(failure) if retries.have_ended(Instant::now()) => {
                return (Value::Null, Err(failure));
            }
            Err(_) => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        retries.answered(Instant::now());

        let Some(rollout) = found else {
            let cause = format!("rollout {id} was superseded by another change");
            return (
                Value::Null,
                Err(CommandFailure::not_met(cause).next("tradewind rule history")),
            );
        };

        // Return if the rollout has ended.
        let value = rollout_json(&rollout);
        match RolloutState::parse(&rollout.state) {
            Some(RolloutState::Running | RolloutState::Paused) => {}
            Some(RolloutState::Completed) => {
                if format == Format::Table {
                    say!("rollout {id}   completed");
                }
                return (value, Ok(()));
            }
            _ => {
                let state = &rollout.state;
                let failure = CommandFailure::not_met(format!("the rollout {id} was {state}"));
                return (value, Err(failure.evidence(rollout.detail).next(next)));
            }
        }

        // Print each new state or stage, and say once why a stage is waiting.
        let state = format!("{} {}", rollout.state, rollout.stage);
        if format == Format::Table && state != printed_state {
            let all = plural(rollout.nodes_new + rollout.nodes_old, "node");
            let nodes = format!("{} of {all}", rollout.nodes_new);
            say!("rollout {id}   {}   {}   {nodes}", rollout.state, rollout.stage);
            printed_state = state;
            has_explained = false;
        }
        if format == Format::Table && rollout.unclear && !has_explained {
            say!("rollout {id}   waiting   {}   {}", rollout.stage, addressed(&rollout.detail));
        }
        has_explained = rollout.unclear;

        if time.is_some_and(|time| begun.elapsed() >= time) {
            let cause = format!("rollout {id} has not finished after {:?}", begun.elapsed());
            return (value, Err(CommandFailure::failed(cause).evidence(rollout.detail).next(next)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Limits how long failed polls are retried.
struct Retries {
    since: Instant,
    timeout: Option<Duration>,
}

impl Retries {
    fn new(begun: Instant, timeout: Option<Duration>) -> Retries {
        Retries { since: begun, timeout }
    }

    fn answered(&mut self, now: Instant) {
        // `--timeout` limits the whole wait.
        if self.timeout.is_none() {
            self.since = now;
        }
    }

    fn have_ended(&self, now: Instant) -> bool {
        now - self.since >= self.timeout.unwrap_or(RETRY_PERIOD)
    }
}

/// How often the state of the rollout is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long failed polls are retried without `--timeout`, measured from the last response.
const RETRY_PERIOD: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_extends_retry_period_but_not_timeout() {
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        for (timeout, end) in [(None, 360), (Some(Duration::from_secs(310)), 310)] {
            let mut retries = Retries::new(begun, timeout);
            retries.answered(after(300));
            assert!(!retries.have_ended(after(end - 1)), "{timeout:?}");
            assert!(retries.have_ended(after(end)), "{timeout:?}");
        }
    }
}
