//! `status`, `propagation` and `check`: the fleet as the orchestrator sees it.

use clap::Args;
use serde_json::{Value, json};
use tradewind_control::wire::fleet::document::problems::ProblemEntry;
use tradewind_control::wire::peer::json::status::StatusDocument;
use tradewind_model::text::plural::plural;

use super::node_status;
use super::node_table::{self, is_lost, is_summarised};
use crate::cli::access::groups;
use crate::cli::completion;
use crate::cli::connection::{ClientArguments, FleetArguments};
use crate::console::client::{Fleet, NodeStatus};
use crate::console::escape::one_line;
use crate::console::failure::Failure;
use crate::console::http::read;
use crate::console::output::{self, Format, say};
use crate::console::propagation::{propagation_json, propagation_text};

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// Only the node with this name
    #[arg(add = completion::nodes())]
    pub(crate) name: Option<String>,
    /// List every member of each node group, not only those that need attention
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

/// `tradewind status`.
pub(crate) async fn status(arguments: &StatusArguments) -> Result<(), Failure> {
    let StatusArguments { name, all, client } = arguments;
    if name.is_none()
        && let Some(node) = client.node().await?
    {
        let value = node.node_status().await?;
        let status: StatusDocument = read(&value)?;
        let known = match status.not_following.is_none() && status.feed != "lost" {
            true => None,
            false => node.get("/v1/fleet").await.and_then(|json| read(&json)).ok(),
        };
        return output::print(client.fleet.output, &value, || {
            // Nobody else tells of the others.
            let known = known.map(|known| fleet_text(&Fleet::of_node(known), *all) + "\n\n");
            known.unwrap_or_default() + &node_status::text(&status)
        });
    }
    let orchestrator = client.connect_or_name_nodes("status").await?;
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
        "problems": Value::from_iter(fleet.problems.iter().map(ProblemEntry::with_nulls)),
        "drainedRegions": drained_regions,
    });
    output::print(client.fleet.output, &value, || fleet_text(&fleet, *all || name.is_some()))
}

/// Leaves out everything that is not about this node.
fn keep_only(fleet: &mut Fleet, name: &str) -> Result<(), Failure> {
    fleet.nodes.retain(|node| node.node == name);
    fleet.problems.retain(|problem| problem.node.as_deref() == Some(name));
    fleet.groups.clear();
    if fleet.nodes.is_empty() {
        let cause = format!("the fleet has no node {name}");
        return Err(Failure::failed(cause).next("tradewind status --all"));
    }
    Ok(())
}

/// The tables, where the fleet is, and what needs attention; with `all` every node of each group.
fn fleet_text(fleet: &Fleet, all: bool) -> String {
    let rows: Vec<_> = fleet.nodes.iter().filter(|node| all || !is_summarised(node)).collect();
    let mut tables = Vec::new();
    if !rows.is_empty() || fleet.groups.is_empty() {
        tables.push(node_table::table(&rows));
    }
    if !fleet.groups.is_empty() {
        tables.push(groups::table(&fleet.groups));
    }
    let mut text = tables.join("\n\n");
    text.push_str(&format!("\n\nthe rules are at revision {}", fleet.revision));
    if fleet.epoch > 1 {
        text.push_str(&format!(" of epoch {}", fleet.epoch));
    }
    if !fleet.fenced.is_empty() {
        text.push_str(&format!("\nFENCED: {}", one_line(&fleet.fenced)));
    }
    for problem in &fleet.problems {
        text.push_str(&format!("\n{}: {}", problem.severity, problem_line(problem)));
    }
    text
}

/// A problem and the next step; what nodes and rules say in it cannot add lines.
fn problem_line(problem: &ProblemEntry) -> String {
    let text = one_line(&problem.text);
    match &problem.next {
        None => text.into_owned(),
        Some(next) => format!("{text}\n  next: {}", one_line(next)),
    }
}

/// `tradewind propagation [RULE]`.
pub(crate) async fn propagation(
    rule: Option<&str>,
    client: &FleetArguments,
) -> Result<(), Failure> {
    let state = client.connect().await?.propagation(0, rule.unwrap_or_default()).await?;
    output::print(client.output, &propagation_json(&state), || {
        let revision = state.position.unwrap_or_default().revision;
        format!("revision   {revision}\n{}", propagation_text(&state))
    })
}

/// `tradewind check`.
pub(crate) async fn check(client: &ClientArguments) -> Result<(), Failure> {
    let fleet = match client.node().await? {
        Some(node) => Fleet::of_node(read(&node.get("/v1/fleet").await?)?),
        None => client.connect_or_name_nodes("check").await?.nodes().await?,
    };
    let format = client.fleet.output;
    let of = |severity: &'static str| {
        fleet.problems.iter().filter(move |problem| problem.severity == severity)
    };
    let wrong: Vec<&ProblemEntry> = of("error").collect();
    let nodes = fleet.nodes.iter().filter(|node| !is_lost(node)).count();
    if format != Format::Table {
        let texts: Vec<&str> = wrong.iter().map(|problem| problem.text.as_str()).collect();
        let details = Value::from_iter(fleet.problems.iter().map(ProblemEntry::with_nulls));
        let value = json!({
            "nodes": nodes, "problems": texts, "notices": fleet.notices, "details": details,
        });
        output::print(format, &value, String::new)?;
    }
    // The worst problem is the first line, so the errors cannot wait for the end of the command.
    wrong.iter().for_each(|problem| eprintln!("error: {}", problem_line(problem)));
    if format == Format::Table {
        of("warning").for_each(|warning| say!("warning: {}", problem_line(warning)));
        if wrong.is_empty() {
            say!("{}", summary(&fleet.nodes, fleet.revision, of("warning").count()));
        }
        fleet.notices.iter().for_each(|notice| say!("notice: {}", one_line(notice)));
    }
    if wrong.is_empty() {
        return Ok(());
    }
    let count = plural(wrong.len(), "problem");
    Err(Failure::not_met(format!("the fleet has {count}")).next("tradewind status"))
}

/// `9 nodes, all well at revision 48 (1 draining, 2 shut down)`.
fn summary(nodes: &[NodeStatus], revision: u64, warnings: usize) -> String {
    let apart = [("draining", "draining"), ("shut_down", "shut down")];
    let counts = apart.map(|(state, shown)| {
        let count = nodes.iter().filter(|node| node.state == state).count();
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
