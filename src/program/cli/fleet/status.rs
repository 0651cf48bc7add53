//! `status` and `propagation`: the fleet as the orchestrator sees it.

use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::FleetStatus;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::read;
use tradewind_client::output;
use tradewind_client::propagation::{propagation_json, propagation_text};
use tradewind_control::messages::peer::json::status::StatusDocument;
use tradewind_model::protocol::follow::FeedState;

use super::node_status;
use super::node_table::{self, is_summarised};
use super::problem_text::{problem_json, problem_line};
use crate::cli::access::groups;
use crate::cli::completion;
use crate::cli::connection::{ClientArguments, FleetArguments};
use crate::cli::suggestions::addressed;

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// Show only the node with this name
    #[arg(add = completion::nodes())]
    pub(crate) name: Option<String>,
    /// List every member of each node group, not only those that need attention
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

pub(crate) async fn status(arguments: &StatusArguments) -> Result<(), CommandFailure> {
    let StatusArguments { name, all, client } = arguments;

    // With `--node`, show that node's own status.
    if name.is_none()
        && let Some(node) = client.node().await?
    {
        let value = node.node_status().await?;
        let status: StatusDocument = read(&value)?;

        // If the node follows no orchestrator, also show what it knows about the fleet, because
        // there is no other source for that.
        let follows_orchestrator = status.not_following.is_none() && status.feed != FeedState::Lost;
        let known = if follows_orchestrator {
            None
        } else {
            node.get("/v1/fleet").await.and_then(|json| read(&json)).ok()
        };

        return output::print(client.fleet.output, &value, || {
            let known = known.map(|known| fleet_text(&FleetStatus::of_node(known), *all) + "\n\n");
            known.unwrap_or_default() + &node_status::text(&status)
        });
    }

    // Otherwise show the orchestrator's view of the fleet.
    let orchestrator = client.connect_or_suggest_node("status").await?;
    let mut fleet = orchestrator.nodes().await?;
    let drained_regions = super::drain::status(&orchestrator, &fleet).await?;
    if let Some(name) = name {
        keep_only(&mut fleet, name)?;
    }

    let value = json!({
        "epoch": fleet.epoch,
        "revision": fleet.revision,
        "fenced": fleet.fenced,
        "nodes": Value::from_iter(fleet.nodes.iter().map(node_table::row_json)),
        "groups": fleet.groups,
        "problems": Value::from_iter(fleet.problems.iter().map(problem_json)),
        "drainedRegions": drained_regions,
    });
    output::print(client.fleet.output, &value, || fleet_text(&fleet, *all || name.is_some()))
}

/// Reduces `fleet` to one node and its problems. Fails if there is no such node.
fn keep_only(fleet: &mut FleetStatus, name: &str) -> Result<(), CommandFailure> {
    fleet.nodes.retain(|node| node.node == name);
    fleet.problems.retain(|problem| problem.node.as_deref() == Some(name));
    fleet.groups.clear();

    if fleet.nodes.is_empty() {
        let cause = format!("node {name} not found");
        return Err(CommandFailure::failed(cause).next("tradewind status --all"));
    }
    Ok(())
}

/// Formats the tables of nodes and groups, the revision and the problems. With `all`, lists every
/// node of each group.
fn fleet_text(fleet: &FleetStatus, all: bool) -> String {
    let rows: Vec<_> = fleet.nodes.iter().filter(|node| all || !is_summarised(node)).collect();
    let mut tables = Vec::new();
    if !rows.is_empty() || fleet.groups.is_empty() {
        tables.push(node_table::table(&rows));
    }
    if !fleet.groups.is_empty() {
        tables.push(groups::table(&fleet.groups));
    }

    let mut text = tables.join("\n\n");
    text.push_str(&format!("\n\ncurrent rules revision: {}", fleet.revision));
    if fleet.epoch > 1 {
        text.push_str(&format!(" of epoch {}", fleet.epoch));
    }
    if !fleet.fenced.is_empty() {
        text.push_str(&format!("\nFENCED: {}", one_line(&addressed(&fleet.fenced))));
    }

    for problem in fleet.problems.iter().filter(|it| it.part_of.is_none()) {
        text.push_str(&format!("\n{}: {}", problem.severity, problem_line(problem)));
    }
    text
}

pub(crate) async fn propagation(
    rule: Option<&str>,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    let state = client.connect().await?.propagation(0, rule.unwrap_or_default()).await?;
    output::print(client.output, &propagation_json(&state), || {
        let revision = state.position.unwrap_or_default().revision;
        format!("revision   {revision}\n{}", propagation_text(&state))
    })
}
