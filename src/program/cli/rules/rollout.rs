//! `rollout status | pause | resume | abort`.

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_client::api::RolloutStatus;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;

use super::rollout_stats::{rollout_json, stats_rows};
use crate::cli::author::NoteArguments;
use crate::cli::completion;
use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

#[derive(Debug, Subcommand)]
pub(crate) enum RolloutCommand {
    /// Show rollouts that are in progress or ended in the last hour
    Status {
        /// A rollout name, or the id of a rule in the rollout [default: all rollouts]
        #[arg(default_value = "", hide_default_value = true, add = completion::rules())]
        name: String,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Pause before the next stage; a new version that performs worse is still rolled back
    Pause(RolloutArguments),
    /// Continue a paused rollout
    Resume(RolloutArguments),
    /// Abort a rollout and restore the old version on all nodes
    Abort(RolloutArguments),
}

#[derive(Debug, Args)]
pub(crate) struct RolloutArguments {
    /// The rollout name, or the id of a rule in the rollout
    #[arg(add = completion::rules())]
    name: String,
    #[command(flatten)]
    note: NoteArguments,
    #[command(flatten)]
    client: FleetArguments,
}

pub(crate) async fn run(command: &RolloutCommand) -> Result<(), CommandFailure> {
    match command {
        RolloutCommand::Status { name, client } => status(name, client).await,
        RolloutCommand::Pause(arguments) => control(arguments, "pause", "paused").await,
        RolloutCommand::Resume(arguments) => control(arguments, "resume", "resumed").await,
        RolloutCommand::Abort(arguments) => control(arguments, "abort", "aborted").await,
    }
}

async fn control(
    arguments: &RolloutArguments,
    action: &str,
    done: &str,
) -> Result<(), CommandFailure> {
    let RolloutArguments { name, note, client } = arguments;
    let connected = client.connect_to_write().await?.with_note(note.note());
    let (revision, warnings) = connected.control_rollout(name, action).await?;
    for warning in &warnings {
        eprintln!("warning: {}", addressed(warning));
    }

    let value = json!({ "name": name, "outcome": done, "revision": revision });
    output::print(client.output, &value, || {
        output::lines([format!("rollout {name}   revision {revision}   {done}")])
    })
}

async fn status(name: &str, arguments: &FleetArguments) -> Result<(), CommandFailure> {
    let rollouts = arguments.connect().await?.rollouts(name).await?;
    output::print(arguments.output, &rollouts.iter().map(rollout_json).collect(), || {
        if rollouts.is_empty() {
            return "no active rollouts, and none ended in the last hour".to_string();
        }

        let rows = rollouts.iter().map(status_row);
        let heading = ["ROLLOUT", "RULES", "STATE", "STAGE", "NODES", "DETAIL"];
        let table = output::table(&heading, rows.collect());

        let compared = rollouts.iter().flat_map(|one| &one.comparisons).flat_map(stats_rows);
        let compared: Vec<Vec<String>> = compared.collect();
        if compared.is_empty() {
            return table;
        }
        let heading = ["RULE", "VERSION", "NODES", "REQUESTS", "FAILED", "P50", "P99"];
        format!("{table}\n\n{}", output::table(&heading, compared))
    })
}

fn status_row(rollout: &RolloutStatus) -> Vec<String> {
    let nodes = rollout.nodes_new + rollout.nodes_old;
    let (stage, nodes) = match rollout.stages.len() {
        0 => (String::new(), String::new()),
        all => (
            format!("{}/{all} {}", rollout.stage_number, rollout.stage),
            format!("{}/{nodes}", rollout.nodes_new),
        ),
    };

    vec![
        rollout.id.clone(),
        rollout.rules.join(", "),
        rollout.state.clone(),
        stage,
        nodes,
        addressed(&rollout.detail),
    ]
}
