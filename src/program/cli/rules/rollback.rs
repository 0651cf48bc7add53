//! `tradewind rollback`: undoes a commit, or returns rules to an earlier revision, as one new commit.
//!
//! The earlier versions come from the orchestrator's history. The module `history` rolls back a
//! single rule.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FetchedRule, RuleChangedSince};
use tradewind_client::confirm::confirm;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_control::messages::rules::maintenance;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_rules::documents::version::RuleVersion;

use super::commit::{CommitOptions, WaitArguments, commit};
use super::differences::{difference, print_difference};
use super::history::{newest_data, settled};
use super::other_writers::SyncPrefixes;
use crate::cli::author::WriteArguments;
use crate::cli::connection::FleetArguments;
use crate::cli::values::rule_id;

/// `tradewind rollback REVISION`.
#[derive(Debug, Args)]
pub(crate) struct RollbackArguments {
    /// The revision to undo; see `rule history`
    #[arg(required_unless_present = "to", value_parser = read_revision)]
    revision: Option<u64>,
    /// Restore all rules except pools to their state at this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "revision")]
    to: Option<u64>,
    /// Roll back only rules with this id prefix
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    prefix: String,
    /// Show what would change, without writing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt; required when not running in a terminal
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    note: WriteArguments,
    #[command(flatten)]
    client: FleetArguments,
}

fn read_revision(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("revision numbers start at 1".to_owned()),
        Ok(revision) => Ok(revision),
        Err(_) => Err(format!(
            "expected a revision number; to roll back a single rule, run: tradewind \
             rule rollback {text}"
        )),
    }
}

pub(crate) async fn run(arguments: &RollbackArguments) -> Result<(), CommandFailure> {
    let RollbackArguments { revision, to, prefix, .. } = arguments;
    let wait = arguments.wait.read()?;
    let message = match (revision, to) {
        (Some(revision), _) => format!("undo revision {revision}"),
        (None, to) => format!("return to revision {}", to.unwrap_or(0)),
    };
    let client = arguments.client.connect_to_write().await?;
    let client = client.with_note(arguments.note.note_or(&message));

    // Find the rules that the one revision has changed, or with `--to`, all that changed since.
    let (before, next_only) = match revision {
        Some(revision) => (revision - 1, true),
        None => (to.unwrap_or(0), false),
    };
    let mut changed = client.changed_since(before, prefix, next_only).await?;

    // `--to` leaves drain rules alone, so that it neither ends a drain nor revives an earlier one.
    changed.retain(|rule| next_only || !is_drain_rule_id(&rule.id));

    let held = client.list(prefix).await?.into_iter().map(|rule| (rule.id.clone(), rule));
    let held: BTreeMap<String, FetchedRule> = held.collect();

    // The same goes for `maintenance on`, and for pools, because their earlier targets may be gone.
    changed.retain(|rule| next_only || !is_left_alone(rule, held.get(&rule.id)));
    if let Some(revision) = revision {
        check_undoable(&changed, *revision)?;
    }

    // Build the writes, and show what they would change.
    let writes = writes(&changed, &held, before)?;
    SyncPrefixes::fetch(&client).await?.warn(writes.iter().map(|write| &write.id));
    let differences = writes.iter().map(|write| {
        let held = held.get(write.id.as_str());
        let held = held.and_then(|held| Some((held.version, newest_data(held)?)));
        difference(&write.id, held, write.data.as_ref())
    });
    let differences: Vec<Value> = differences.collect();
    let is_text = arguments.client.output == Format::Table;
    if is_text {
        for difference in &differences {
            print_difference(difference, "did not exist");
        }
    }

    // Confirm and commit, unless there is nothing to write or this is a dry run.
    match writes.len() {
        0 if is_text => {
            say!("nothing to do: the rules already match revision {before}");
            return Ok(());
        }
        0 => {}
        _ if arguments.dry_run => {}
        count => {
            if !arguments.yes {
                let noun = if count == 1 { "rule" } else { "rules" };
                confirm(&format!("Write {count} {noun}?"), "--yes")?;
            }
            return commit(
                &client,
                &writes,
                CommitOptions::immediate(arguments.client.output, wait),
            )
            .await;
        }
    }

    if is_text {
        return Ok(());
    }
    output::print(arguments.client.output, &json!({ "differences": differences }), String::new)
}

/// Whether the earlier and the current version of a rule are both pool rules or rules of
/// `maintenance on`. If only one of them exists, that one decides.
fn is_left_alone(earlier: &RuleChangedSince, current: Option<&FetchedRule>) -> bool {
    let versions = earlier.then.iter().chain(current).filter_map(|rule| rule.data.as_ref());
    let is_left =
        |data| RuleVersion::oldest(data).is_pool || maintenance::is_of_command(&earlier.id, data);
    let kinds: Vec<bool> = versions.map(is_left).collect();
    !kinds.is_empty() && !kinds.contains(&false)
}

/// Checks that a commit can be undone, which requires that none of its rules has changed since.
fn check_undoable(changed: &[RuleChangedSince], revision: u64) -> Result<(), CommandFailure> {
    if changed.is_empty() {
        let cause = format!("revision {revision} was not found in the history of any rule");
        return Err(CommandFailure::failed(cause).next("tradewind rule history"));
    }

    let later = changed.iter().filter(|one| one.revision > revision);
    let later = later.map(|one| format!("  {}: changed in revision {}", one.id, one.revision));
    let later: Vec<String> = later.collect();
    if later.is_empty() {
        return Ok(());
    }

    let count = later.len();
    let all = changed.len();
    let cause = format!("{count} of {all} rules have changed again since revision {revision}");
    let next = format!(
        "run `tradewind rollback --to {}` to undo all later changes too, or `tradewind rule \
         rollback ID --to VERSION` to roll back a single rule",
        revision - 1
    );
    Err(CommandFailure::failed(cause).evidence(output::lines(later)).next(next))
}

/// Builds the writes that restore the rules as of `revision`. Each write is conditional on the
/// current version of its rule.
fn writes(
    changed: &[RuleChangedSince],
    held: &BTreeMap<String, FetchedRule>,
    revision: u64,
) -> Result<Vec<ClientWrite>, CommandFailure> {
    // Fail if an earlier version has left the history, or is unreadable for this release.
    let unknown = |one: &&RuleChangedSince| {
        let is_later = |then: &FetchedRule| {
            then.has_later_fields || then.data.is_none() && then.rollout.is_none()
        };
        one.is_forgotten || one.then.as_ref().is_some_and(is_later)
    };
    let unknown: Vec<String> =
        changed.iter().filter(unknown).map(|one| format!("  {}", one.id)).collect();
    if !unknown.is_empty() {
        let cause =
            format!("the contents of these rules at revision {revision} are no longer available");
        let next = "check `tradewind rule history ID`, or exclude these rules with --prefix";
        return Err(CommandFailure::failed(cause).evidence(output::lines(unknown)).next(next));
    }

    // Write only the rules that differ from their earlier version.
    let mut writes = Vec::new();
    for one in changed {
        let data: Option<Bytes> = one.then.as_ref().and_then(settled).cloned();
        let current = held.get(&one.id);
        let is_same = match current {
            Some(current) => {
                current.data == data && current.rollout.is_none() && !current.is_of_later_release()
            }
            None => data.is_none(),
        };
        if !is_same {
            writes.push(ClientWrite {
                expected: Some(one.version),
                ..ClientWrite::new(rule_id(&one.id)?, data)
            });
        }
    }
    Ok(writes)
}
