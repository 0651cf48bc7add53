//! `tradewind check`: the problems that are open now, those of a past period, or their changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::{FleetStatus, NodeStatus, OrchestratorClient};
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::read;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_model::text::plural::plural;
use tradewind_monitor::fleet::node_state::{NodeState, Severity};

use super::node_table::is_lost;
use super::problem_text::{journal_entry, problem_json, problem_line};
use crate::cli::completion;
use crate::cli::connection::ClientArguments;
use crate::cli::suggestions::addressed;
use crate::cli::values::{duration, rule_id};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How far back each poll of `--watch` reads the journal of problems.
///
/// A problem is recorded as ended only some time after it was last seen. This period is longer than
/// that delay, so that no end is missed.
const WATCHED_PERIOD: Duration = Duration::from_mins(15);

#[derive(Debug, Args)]
pub(crate) struct CheckArguments {
    /// List problems from this period, such as 12h or 7d, including resolved ones
    #[arg(long, value_name = "DURATION")]
    since: Option<String>,
    /// Show only problems affecting this rule
    #[arg(long, add = completion::rules())]
    rule: Option<String>,
    /// Keep running, and print each problem when it is detected and when it is resolved
    #[arg(long)]
    watch: bool,
    /// Exit with code 3 on warnings too, such as a target that is still out of service
    #[arg(long, conflicts_with = "watch")]
    fail_on_warning: bool,
    #[command(flatten)]
    client: ClientArguments,
}

pub(crate) async fn run(arguments: &CheckArguments) -> Result<(), CommandFailure> {
    let CheckArguments { since, rule, client, .. } = arguments;
    let period = since.as_deref().map(duration).transpose()?;
    let rule = rule.as_deref().map(rule_id).transpose()?;

    // With `--node`, only the open problems are available.
    if let Some(node) = client.node().await? {
        if period.is_some() || arguments.watch {
            let cause = "--since and --watch require an orchestrator, because nodes do not keep a \
             problem history";
            return Err(CommandFailure::usage(cause).next("omit --node and unset TRADEWIND_NODE"));
        }
        return arguments.show_open(FleetStatus::of_node(read(&node.get("/v1/fleet").await?)?));
    }

    let orchestrator = client.connect_or_suggest_node("check").await?;
    if let Some(id) = &rule {
        // Refuse an unknown rule, so that a misspelt id is not reported as healthy. A deleted rule
        // is accepted, because it still has a history.
        orchestrator
            .require_rule(id.as_str())
            .await
            .map_err(|failure| failure.or_next("tradewind rule list"))?;
    }

    if arguments.watch {
        return arguments.watch(orchestrator, period.unwrap_or_default()).await;
    }
    if let Some(period) = period {
        return arguments.show_period(&orchestrator, period).await;
    }

    let rule = arguments.rule.as_deref().unwrap_or_default();
    arguments.show_open(orchestrator.nodes_with_problems_of(rule).await?)
}

impl CheckArguments {
    fn includes(&self, problem: &ProblemEntry) -> bool {
        self.rule.as_deref().is_none_or(|id| problem.concerns_rule(id))
    }

    /// Counts the problems that make the command fail.
    fn failures(&self, fleet: &FleetStatus) -> usize {
        let wholes = fleet.problems.iter().filter(|it| it.part_of.is_none());
        wholes
            .filter(|it| it.is_error() || self.fail_on_warning && it.severity == Severity::Warning)
            .count()
    }

    fn show_open(&self, mut fleet: FleetStatus) -> Result<(), CommandFailure> {
        if self.rule.is_some() {
            fleet.problems.retain(|it| self.includes(it));
            fleet.notices = fleet.problems.iter().filter_map(ProblemEntry::notice).collect();
        }

        let format = self.client.fleet.output;
        let with_severity = |severity: Severity| {
            fleet
                .problems
                .iter()
                .filter(move |problem| problem.severity == severity && problem.part_of.is_none())
        };
        let errors = with_severity(Severity::Error).count();

        if format != Format::Table {
            output::print(format, &document(&fleet), String::new)?;
        }

        // Print the errors now, ahead of the warnings, so that the worst problem comes first.
        for problem in with_severity(Severity::Error) {
            eprintln!("error: {}", problem_line(problem));
        }

        if format == Format::Table {
            for warning in with_severity(Severity::Warning) {
                say!("warning: {}", problem_line(warning));
            }
            match &self.rule {
                _ if errors > 0 => {}
                Some(id) => say!("rule {id} has no errors"),
                None => {
                    let warnings = with_severity(Severity::Warning).count();
                    say!("{}", summary(&fleet.nodes, fleet.revision, warnings));
                }
            }
            for notice in &fleet.notices {
                say!("notice: {}", one_line(&addressed(notice)));
            }
        }

        // Decide the exit code.
        let failures = self.failures(&fleet);
        if failures == 0 {
            return Ok(());
        }
        let subject = self.rule.as_ref().map_or("the fleet".to_owned(), |id| format!("rule {id}"));
        Err(CommandFailure::not_met(format!("{subject} has {}", plural(failures, "problem")))
            .next("tradewind status"))
    }

    async fn show_period(
        &self,
        orchestrator: &OrchestratorClient,
        period: Duration,
    ) -> Result<(), CommandFailure> {
        let mut fleet = orchestrator.nodes().await?;
        let mut problems = orchestrator.journal(period).await?;

        // Add the open problems that the journal lacks, because it lags by a few seconds.
        fleet.problems.retain(|new| {
            new.part_of.is_none()
                && !problems.iter().any(|it| it.ended.is_none() && it.id == new.id)
        });
        problems.append(&mut fleet.problems);

        // Apply `--rule`.
        problems.retain(|it| self.includes(it));
        fleet.notices = problems.iter().filter_map(ProblemEntry::notice).collect();
        fleet.problems = problems;

        let since = self.since.as_deref().unwrap_or_default();
        output::print(self.client.fleet.output, &document(&fleet), || {
            if fleet.problems.is_empty() {
                return format!("no problems recorded in the last {since}");
            }
            Vec::from_iter(fleet.problems.iter().map(journal_entry)).join("\n")
        })?;

        // Decide the exit code.
        let noun = if self.fail_on_warning { "problem" } else { "error" };
        match self.failures(&fleet) {
            0 => Ok(()),
            errors => Err(CommandFailure::not_met(format!(
                "{} in the last {since}",
                plural(errors, noun)
            ))),
        }
    }

    /// Prints the problems of this period, and then each change until Ctrl-C.
    async fn watch(
        &self,
        mut orchestrator: OrchestratorClient,
        period: Duration,
    ) -> Result<(), CommandFailure> {
        // Index problems by id. Their times cannot identify them, because those differ between
        // orchestrators.
        let latest = |problems: Vec<ProblemEntry>| {
            BTreeMap::from_iter(problems.into_iter().map(|it| (it.id.clone(), it)))
        };

        // Note the problems that have already ended, so that they do not show up as changes.
        let mut known = latest(orchestrator.journal(WATCHED_PERIOD).await?);
        known.retain(|_, problem| problem.ended.is_some());

        // Print the requested period.
        let first = orchestrator.journal(period).await?;
        for problem in &first {
            self.show_change(problem)?;
        }
        known.extend(latest(first));

        let mut lost: Option<Instant> = None;
        loop {
            // Poll the journal. After an outage, also read the time that was missed.
            tokio::time::sleep(POLL_INTERVAL).await;
            let missed = lost.map(|since| since.elapsed()).unwrap_or_default();
            let problems = match orchestrator.journal(WATCHED_PERIOD + missed).await {
                Ok(problems) => latest(problems),
                Err(failure) => {
                    if lost.is_none() {
                        eprintln!("{}; trying again", one_line(failure.reason()));
                        lost = Some(Instant::now());
                    }
                    orchestrator = self.client.fleet.connect().await.unwrap_or(orchestrator);
                    continue;
                }
            };

            if lost.is_some() {
                lost = None;
                eprintln!("reconnected to an orchestrator");
            }

            // Print each problem that has begun, ended, or become or ceased to be an error.
            let state = |problem: &ProblemEntry| (problem.ended.is_some(), problem.is_error());
            for problem in problems.values() {
                if known.get(&problem.id).map(state) != Some(state(problem)) {
                    self.show_change(problem)?;
                }
            }
            known = problems;
        }
    }

    fn show_change(&self, problem: &ProblemEntry) -> Result<(), CommandFailure> {
        if !self.includes(problem) {
            return Ok(());
        }
        output::print_event(self.client.fleet.output, &problem_json(problem), || {
            journal_entry(problem)
        })
    }
}

fn document(fleet: &FleetStatus) -> Value {
    let errors =
        fleet.problems.iter().filter(|problem| problem.is_error() && problem.part_of.is_none());
    json!({
        "nodes": fleet.nodes.iter().filter(|node| !is_lost(node)).count(),
        "problems": Value::from_iter(errors.map(|problem| problem.text.as_str())),
        "notices": Value::from_iter(fleet.notices.iter().map(|notice| addressed(notice))),
        "details": Value::from_iter(fleet.problems.iter().map(problem_json)),
    })
}

/// Formats a summary such as `9 nodes, all well at revision 48 (1 draining, 2 shut down)`.
fn summary(nodes: &[NodeStatus], revision: u64, warnings: usize) -> String {
    let apart = [(NodeState::Draining, "draining"), (NodeState::ShutDown, "shut down")];
    let counts = apart.map(|(state, shown)| {
        let count = nodes.iter().filter(|node| node.state == state.as_str()).count();
        (count > 0).then(|| format!("{count} {shown}"))
    });
    let counts: Vec<String> = counts.into_iter().flatten().collect();
    let apart = if counts.is_empty() { String::new() } else { format!(" ({})", counts.join(", ")) };

    let well = match warnings {
        0 => "all well".to_string(),
        1 => "no errors, 1 warning,".to_string(),
        more => format!("no errors, {more} warnings,"),
    };
    let nodes = plural(nodes.iter().filter(|node| !is_lost(node)).count(), "node");
    format!("{nodes}, {well} at revision {revision}{apart}")
}
