//! Sends a commit, waits for it to reach the nodes, and prints the result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::{
    AppliedCommit, AwaitedRules, ClientWrite, OrchestratorClient, Propagation, Staging, Started,
};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_client::propagation::{propagation_json, propagation_text};
use tradewind_model::moment::millis;
use tradewind_model::text::plural::plural;
use tradewind_replication::commits::write::Outcome;
use tradewind_rules::syntax::quantity::parse_duration;

use super::rollout_progress;
use crate::cli::suggestions::addressed;

#[derive(Debug, Args)]
pub(crate) struct WaitArguments {
    /// Wait until the rules are active on all connected nodes, or on this percentage of them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "all",
          value_name = "all|90%")]
    pub(crate) wait: Option<String>,
    /// How long to wait [default: 30s, or until a rollout ends]
    #[arg(long)]
    pub(crate) timeout: Option<String>,
}

/// How a commit is made and shown.
pub(crate) struct CommitOptions {
    pub(crate) format: Format,
    pub(crate) dry_run: bool,
    pub(crate) wait: Option<Wait>,
    /// The settings for a staged rollout. With `None`, the commit applies at all nodes at once.
    pub(crate) staging: Option<Staging>,
}

/// How many nodes to wait for, and for how long.
pub(crate) struct Wait {
    /// The required share of the connected nodes, from 0.0 to 1.0.
    pub(crate) share: f64,
    /// The value of `--timeout`. Without one, a rollout is awaited until it ends, and other commits
    /// have a default timeout.
    pub(crate) time: Option<Duration>,
}

/// Commits the writes, waits if asked to, and prints the result. The wait fails if too few nodes
/// activate the commit.
pub(crate) async fn commit(
    client: &OrchestratorClient,
    writes: &[ClientWrite],
    options: CommitOptions,
) -> Result<(), CommandFailure> {
    let CommitOptions { format, dry_run, wait, staging } = options;
    let (applied, started) = match &staging {
        Some(staging) => client.stage(writes, dry_run, staging).await?,
        None => (client.apply(writes, dry_run).await?, None),
    };

    print_warnings(&applied);
    if format == Format::Table {
        say_applied(&applied, dry_run);
    }

    // With `--wait`, follow the rollout if one has begun, and otherwise the propagation.
    let mut outcome = applied_json(&applied, dry_run);
    let mut result = Ok(());
    if !dry_run && let Some(Started { id, rules }) = started {
        if format == Format::Table {
            say!("rollout {id} started: {}", rules.join(", "));
        }
        outcome["rollout"] = json!({ "id": id, "rules": rules });

        match wait {
            Some(wait) => {
                let (state, ended) = rollout_progress::wait(client, &id, wait.time, format).await;
                outcome["rollout"] = state;
                result = ended;
            }
            None if format == Format::Table => {
                say!(
                    "to follow its progress, run: {}",
                    addressed(&format!("tradewind rollout status {id}"))
                )
            }
            None => {}
        }
    } else if !dry_run
        && let Some(wait) = wait
        && let Some(position) = applied.position
    {
        let state = wait.for_rules(client, &applied, position.revision.0).await?;
        result = wait.check_reached(&state);
        outcome["propagation"] = propagation_json(&state);
        if format == Format::Table {
            say!("{}", propagation_text(&state));
        }
    }

    if format != Format::Table {
        output::print(format, &outcome, String::new)?;
    }
    result
}

/// Prints the result of a commit, and its warnings.
pub(super) fn print_applied(applied: &AppliedCommit, format: Format) -> Result<(), CommandFailure> {
    print_warnings(applied);
    if format == Format::Table {
        say_applied(applied, false);
        return Ok(());
    }
    output::print(format, &applied_json(applied, false), String::new)
}

fn print_warnings(applied: &AppliedCommit) {
    for rule in &applied.rules {
        for warning in &rule.warnings {
            eprintln!("warning: {}: {}", rule.id, addressed(warning));
        }
    }
}

/// Prints the result of each rule on a line.
fn say_applied(applied: &AppliedCommit, dry_run: bool) {
    let revision = applied.position.map_or(0, |at| at.revision.0);
    let longest = applied.rules.iter().map(|rule| rule.id.len()).max().unwrap_or(0);

    for rule in &applied.rules {
        let from = if rule.previous_version == 0 {
            "new".to_string()
        } else {
            format!("v{}", rule.previous_version)
        };
        let id = &rule.id;
        let to = rule.version;
        let ended = if rule.ended_rollout { "; this ends the rule's rollout" } else { "" };

        match rule.outcome.known() {
            Some(Outcome::Unchanged) => say!("{id:longest$}   v{to}   unchanged"),
            Some(Outcome::Retired) if dry_run => {
                say!("{id:longest$}   {from} -> v{to}   would be deleted")
            }
            _ if dry_run => say!("{id:longest$}   {from} -> v{to}   would be accepted"),
            Some(Outcome::Retired) => {
                say!("{id:longest$}   {from} -> v{to}   revision {revision}   retired{ended}")
            }
            _ => say!("{id:longest$}   {from} -> v{to}   revision {revision}   accepted{ended}"),
        }
    }
}

fn applied_json(applied: &AppliedCommit, dry_run: bool) -> Value {
    json!({
        "dryRun": dry_run,
        "epoch": applied.position.map(|at| at.epoch.0),
        "revision": applied.position.map(|at| at.revision.0),
        "rules": applied.rules,
    })
}

impl CommitOptions {
    /// Returns the options for a commit that takes effect at all nodes at once.
    pub(super) fn immediate(format: Format, wait: Option<Wait>) -> CommitOptions {
        CommitOptions { format, dry_run: false, wait, staging: None }
    }
}

impl WaitArguments {
    /// Parses `--wait` and `--timeout`. Returns `None` without `--wait`.
    pub(super) fn read(&self) -> Result<Option<Wait>, CommandFailure> {
        let share = self.wait.as_deref().map(read_share).transpose()?;
        let time = self.timeout.as_deref().map(parse_duration).transpose();
        let time =
            time.map_err(|_| CommandFailure::usage("--timeout must be a duration such as 30s"))?;
        Ok(share.map(|share| Wait { share, time }))
    }

    pub(super) fn refuse_at_node(&self) -> Result<(), CommandFailure> {
        if self.wait.is_none() {
            return Ok(());
        }
        let cause = "--wait requires an orchestrator, because a single node cannot track \
                     fleet-wide propagation";
        Err(CommandFailure::usage(cause).next("omit --node or --wait"))
    }
}

fn read_share(text: &str) -> Result<f64, CommandFailure> {
    let wrong = || {
        CommandFailure::usage(format!(
            "invalid --wait={text}: expected all or a percentage such as 90%"
        ))
    };
    match text {
        "all" => Ok(1.0),
        share => {
            let number = share.strip_suffix('%').ok_or_else(wrong)?;
            let number: f64 = number.parse().map_err(|_| wrong())?;
            if (0.0..=100.0).contains(&number) { Ok(number / 100.0) } else { Err(wrong()) }
        }
    }
}

impl Wait {
    /// Waits until the rules are active on enough nodes, or until the timeout. Returns the last
    /// propagation state.
    async fn for_rules(
        &self,
        client: &OrchestratorClient,
        applied: &AppliedCommit,
        revision: u64,
    ) -> Result<Propagation, CommandFailure> {
        let begun = Instant::now();
        loop {
            let request = AwaitedRules {
                rules: applied.rules.iter().map(|rule| rule.id.clone()).collect(),
                revision,
                share: Some(self.share),
                timeout_ms: Some(millis(self.effective_timeout().saturating_sub(begun.elapsed()))),
            };
            let response = client.wait_for_rules(request).await?;

            // Call again unless the wait is over. The orchestrator limits the duration of a call,
            // so a long `--timeout` takes several.
            let state = response.propagation.unwrap_or_default();
            if self.is_over(&state, begun) {
                for id in response.without_nodes {
                    eprintln!(
                        "warning: {id}: `nodes` does not match any known node, so the rule is not \
                         active anywhere"
                    );
                }
                return Ok(state);
            }
        }
    }

    fn is_over(&self, state: &Propagation, begun: Instant) -> bool {
        // Waiting longer is useless once every node has either activated or rejected the rules.
        let is_settled = state.connected > 0 && state.waiting.is_empty();
        is_settled || self.has_reached(state) || begun.elapsed() >= self.effective_timeout()
    }

    fn effective_timeout(&self) -> Duration {
        self.time.unwrap_or(DEFAULT_TIMEOUT)
    }

    fn has_reached(&self, state: &Propagation) -> bool {
        state.connected > 0
            && f64::from(state.reached) >= (f64::from(state.connected) * self.share).ceil()
    }

    /// Fails unless the commit is active on enough nodes. Nodes that reject a rule are not counted.
    fn check_reached(&self, state: &Propagation) -> Result<(), CommandFailure> {
        if self.has_reached(state) {
            return Ok(());
        }
        if state.connected == 0 {
            let cause = "the change was saved, but no nodes are connected to apply it";
            return Err(CommandFailure::not_met(cause).next("tradewind status"));
        }

        let refusing: BTreeSet<&str> =
            state.rejections.iter().map(|one| one.node.as_str()).collect();
        if refusing.is_empty() || !state.waiting.is_empty() {
            let cause = format!(
                "timed out waiting for the change to reach enough nodes after {:?}",
                self.effective_timeout()
            );
            return Err(CommandFailure::not_met(cause)
                .evidence(format!("waiting for: {}", state.waiting.join(", ")))
                .next("tradewind status"));
        }

        let names: Vec<&str> = refusing.into_iter().collect();
        let all = plural(state.connected, "node");
        Err(CommandFailure::not_met(format!("rejected by {} of {all}", names.len()))
            .evidence(format!("rejected by: {}", names.join(", ")))
            .next("tradewind check"))
    }
}

/// How long to wait for nodes without `--timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use tradewind_proto::v1::NodeRejection;

    use super::*;

    #[test]
    fn wait_fails_when_too_many_nodes_reject_rule() {
        let wait = |share| Wait { share, time: Some(Duration::ZERO) };
        let rejection = NodeRejection { node: "n1".to_owned(), rejected: None };
        let state = Propagation {
            connected: 3,
            reached: 2,
            rejections: vec![rejection.clone(), rejection],
            ..Propagation::default()
        };
        let failure = wait(1.0).check_reached(&state).unwrap_err().to_string();
        assert!(failure.contains("rejected by 1 of 3 nodes"), "{failure}");
        assert!(wait(0.6).check_reached(&state).is_ok());
        let nobody = Propagation { connected: 0, ..Propagation::default() };
        assert!(wait(1.0).check_reached(&nobody).is_err());
    }

    #[test]
    fn parses_wait_threshold_as_all_or_percentage() {
        assert_eq!(read_share("all").ok(), Some(1.0));
        assert_eq!(read_share("90%").ok(), Some(0.9));
        for bad in ["", "90", "101%", "x%"] {
            assert!(read_share(bad).is_err(), "{bad}");
        }
    }
}
