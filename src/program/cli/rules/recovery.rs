//! `orchestrator recover`, and `rule archived | restore | discard` for the versions that a recovery
//! has replaced.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::{RecoverRequest, Recovery, position};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::{Format, say};
use tradewind_client::{output, token};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_model::text::plural::plural;
use tradewind_orchestrator::offline_admin;
use tradewind_orchestrator::offline_admin::{RecoverFailure, RecoverOptions};
use tradewind_telemetry::logs;

use super::commit::print_applied;
use super::history::stored_rule_json;
use super::other_writers::SyncPrefixes;
use crate::cli::author::WriteArguments;
use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// The peer port URL of an additional node to recover from (repeatable)
    #[arg(long = "from")]
    pub(crate) from: Vec<String>,
    /// The data directory of a stopped orchestrator
    #[arg(long)]
    pub(crate) data: Option<PathBuf>,
    /// Start without rules if no node has any. If a node with rules connects later, writes are
    /// blocked again
    #[arg(long)]
    pub(crate) new_fleet: bool,
    /// Continue even if newer rules on some nodes may be lost
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show the source nodes and the changes without performing the recovery
    #[arg(long, conflicts_with = "data")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) client: FleetArguments,
}

pub(crate) async fn run(arguments: RecoverArguments) -> Result<(), CommandFailure> {
    if let Some(data) = arguments.data.clone() {
        return recover_stopped(&data, arguments).await;
    }

    let format = arguments.client.output;
    let client = arguments.client.connect_to_write().await?;
    let request = |dry_run| RecoverRequest {
        from: arguments.from.clone(),
        new_fleet: arguments.new_fleet,
        accept_loss: arguments.yes,
        dry_run,
    };

    // Show the findings of a dry run first. They are useful even if the recovery is then refused.
    if format == Format::Table || arguments.dry_run {
        let found = client.recover(request(true)).await?;
        output::print(format, &recovery_json(&found), || found_text(&found))?;
        if arguments.dry_run {
            return Ok(());
        }
    }

    // Recover, and report the outcome.
    let recovery = client.recover(request(false)).await?;
    if format != Format::Table {
        return output::print(format, &recovery_json(&recovery), String::new);
    }

    let (Some(position), Some(branch)) = (recovery.position, recovery.branch) else {
        return Err(CommandFailure::failed(
            "the orchestrator's response does not include a revision",
        ));
    };
    if position == branch && recovery.changes.is_empty() && !arguments.new_fleet {
        say!(
            "nothing to recover: {} already includes all changes from the nodes",
            position_text(position)
        );
    } else {
        say_recovered(recovery.rules, position, branch);
    }
    say_details(recovery.archived, &recovery.failures);
    Ok(())
}

async fn recover_stopped(data: &Path, arguments: RecoverArguments) -> Result<(), CommandFailure> {
    let RecoverArguments { from, new_fleet, yes: accept_loss, client, .. } = arguments;
    if from.is_empty() && !new_fleet {
        let cause =
            "recovering a stopped orchestrator requires source nodes; specify them with --from URL";
        return Err(CommandFailure::usage(cause));
    }

    logs::begin("error");
    let token = token::read(client.token_file.as_deref())?;
    let options = RecoverOptions { data: data.to_owned(), from, token, new_fleet, accept_loss };
    let report = offline_admin::recover(options).await.map_err(|failure| {
        let why = CommandFailure::failed(format!("nothing was recovered: {failure}"));
        match failure {
            RecoverFailure::Start(_) => why.next("if the orchestrator is running, omit --data"),
            _ => why,
        }
    })?;

    say_recovered(report.rules as u64, report.position, report.branch);
    say_details(report.orphaned as u64, &report.failures);
    Ok(())
}

fn say_recovered(rules: u64, at: Position, left: Position) {
    say!(
        "recovered {}: epoch {} continues at revision {} (branched from epoch {} at revision {})",
        plural(rules, "rule"),
        at.epoch.0,
        at.revision.0,
        left.epoch.0,
        left.revision.0
    );
}

fn say_details(archived: u64, failures: &[(String, String)]) {
    if archived > 0 {
        let list = addressed("tradewind rule archived");
        say!("archived {}; see: {list}", plural(archived, "conflicting version"));
    }

    let failures =
        failures.iter().map(|(node, why)| format!("failed to fetch rules from {node}: {why}"));
    let failures = output::lines(failures);
    if !failures.is_empty() {
        say!("{failures}");
    }
}

/// Formats the findings of a dry run: the nodes, and the rules that the recovery would change.
fn found_text(found: &Recovery) -> String {
    let rows = found.nodes.iter().map(|node| {
        let state = match (node.lacking, node.connected) {
            (true, _) => "may have newer rules",
            (false, true) => "connected",
            (false, false) => "not connected",
        };
        vec![
            node.node.clone(),
            position(node.position.as_ref()).map_or("-".to_string(), position_text),
            state.to_string(),
        ]
    });
    let mut text = output::table(&["NODE", "RULES", "STATE"], rows.collect());

    if !found.changes.is_empty() {
        let rows =
            found.changes.iter().take(MAX_LISTED_CHANGES).map(|rule| {
                vec![rule.id.clone(), format!("v{}", rule.version), rule.kind.to_string()]
            });
        text.push_str("\n\n");
        text.push_str(&output::table(&["RULE", "VERSION", "CHANGE"], rows.collect()));
    }
    if found.changes.len() > MAX_LISTED_CHANGES {
        text.push_str(&format!("\nand {} more", found.changes.len() - MAX_LISTED_CHANGES));
    }
    text
}

fn recovery_json(found: &Recovery) -> Value {
    let at = |position: Option<Position>| {
        position.map(|at| json!({ "epoch": at.epoch.0, "revision": at.revision.0 }))
    };

    json!({
        "position": at(found.position),
        "branch": at(found.branch),
        "rules": found.rules,
        "archived": found.archived,
        "failures": found.failures.iter().map(|(node, why)| {
            json!({ "from": node, "why": why })
        }).collect::<Vec<_>>(),
        "nodes": found.nodes.iter().map(|node| json!({
            "node": node.node,
            "position": at(position(node.position.as_ref())),
            "connected": node.connected,
            "mayHaveNewerRules": node.lacking,
        })).collect::<Vec<_>>(),
        "changes": found.changes.iter().map(stored_rule_json).collect::<Vec<_>>(),
    })
}

fn position_text(at: Position) -> String {
    format!("revision {} of epoch {}", at.revision.0, at.epoch.0)
}

pub(super) async fn archived(id: &str, client: &FleetArguments) -> Result<(), CommandFailure> {
    let versions = client.connect().await?.archived(id).await?;
    let value = versions.iter().map(|(number, rule)| {
        let mut value = stored_rule_json(rule);
        value["number"] = Value::from(*number);
        value
    });

    output::print(client.output, &Value::Array(value.collect()), || {
        let rows = versions.iter().map(|(number, rule)| {
            let version = format!("v{}", rule.version);
            vec![rule.id.clone(), number.to_string(), version, rule.node.clone()]
        });
        output::table(&["RULE", "NUMBER", "VERSION", "NODE"], rows.collect())
    })
}

pub(super) async fn restore(
    id: &str,
    number: u64,
    note: &WriteArguments,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    let connected = client.connect_to_write().await?.with_note(note.note());
    SyncPrefixes::fetch(&connected).await?.warn(RuleId::parse(id).iter());

    let applied = connected.restore(id, number).await?;
    print_applied(&applied, client.output)
}

pub(super) async fn discard(
    id: &str,
    number: u64,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    let discarded = client.connect_to_write().await?.discard(id, number).await?;
    output::print(client.output, &json!({ "discarded": discarded }), || {
        format!("discarded {}", plural(discarded, "version"))
    })
}

/// The maximum number of changes that are listed before a recovery.
const MAX_LISTED_CHANGES: usize = 20;
