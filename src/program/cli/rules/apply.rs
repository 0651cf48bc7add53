//! `tradewind apply`: writes rules from files.

use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderName, Method};
use serde_json::{Map, Value, json};
use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::confirm::confirm;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::Http;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_model::rule::Action;
use tradewind_model::text::plural::plural;
use tradewind_rules::documents::document::{ParsedRule, rule_data_to_json};

use super::arguments::ApplyArguments;
use super::commit::{CommitOptions, commit};
use super::differences::{NOT_IN_FILES, print_difference};
use super::held_rules::HeldRules;
use super::rule_files::{ParsedFiles, is_export, warn};
use super::site_effects::SiteEffects;
use super::{forbidden_targets, never_matching, other_writers, rule_folders, traffic_shares};
use crate::cli::suggestions::addressed;

pub(crate) async fn apply(arguments: &ApplyArguments) -> Result<(), CommandFailure> {
    let ParsedFiles { mut rules, folders, .. } = arguments.what.rules().await?;
    if rules.is_empty() {
        return Err(CommandFailure::usage("the input contains no rules"));
    }
    if arguments.if_version.is_some() {
        let [rule] = &mut rules[..] else {
            return Err(CommandFailure::usage("--if-version requires exactly one rule"));
        };
        // The flag takes precedence over the file.
        rule.expected_version = None;
    }
    warn(&rules);

    let wait = arguments.wait.read()?;
    let staging = arguments.rollout.staging()?;

    // With `--node`, write at that node instead of the orchestrator.
    if let Some(node) = arguments.what.client.node_to_write().await? {
        if staging.as_ref().is_some_and(|staging| !staging.by_prefix) {
            let cause = "--rollout requires an orchestrator, because a single node cannot compare \
                         metrics across the fleet";
            return Err(CommandFailure::usage(cause).next("omit --node or --rollout"));
        }
        arguments.wait.refuse_at_node()?;
        if arguments.prune.prune {
            eprintln!(
                "warning: --prune is ignored with --node, because it requires an orchestrator"
            );
        }

        return apply_at(&node, &rules, arguments).await;
    }

    let client = connect(arguments, &rules).await?;
    let format = arguments.what.client.fleet.output;
    let shows_changes = arguments.dry_run && format == Format::Table;

    let expected = other_writers::check_at_orchestrator(&client, &rules).await?;
    let put = |rule: &ParsedRule| ClientWrite {
        expected: arguments.if_version.or(expected.get(&rule.id).copied()),
        ..ClientWrite::new(rule.id.clone(), Some(rule.data.clone()))
    };
    let mut writes: Vec<ClientWrite> = rules.iter().map(put).collect();

    // Compare with the current rules, but fetch them only if a check or the output needs them.
    let mut differences = Vec::new();
    let mut effects = SiteEffects::default();
    let needs_held = shows_changes || has_sites(&rules) || rules.iter().any(has_groups);
    if arguments.prune.prune || needs_held {
        let held = HeldRules::of_orchestrator(&client).await?;
        let gone = held.surplus(&rules, &arguments.prune);
        rule_folders::check_deletions(&folders, &gone)?;
        effects = held.site_effects(&rules, &gone);

        confirm_deletions(&gone, arguments)?;
        writes.extend(gone);
        if shows_changes {
            differences = held.changed_by(&rules);
        } else {
            print_shares(&held, &rules);
        }
    }

    // Print the effects of sites before the commit, which may wait a long time for a rollout.
    effects.warn();
    effects.print(format);

    let waits = wait.is_some();
    commit(&client, &writes, CommitOptions { format, dry_run: arguments.dry_run, wait, staging })
        .await?;
    if !arguments.dry_run {
        never_matching::check_after(&client, &rules).await?;
        if waits {
            forbidden_targets::check_after(&client, &rules).await?;
        }
    }
    for difference in &differences {
        print_difference(difference, NOT_IN_FILES);
    }
    Ok(())
}

/// Connects to the orchestrator. Applying an export to an empty fleet is a recovery, which must not
/// be refused for rules that were running before.
async fn connect(
    arguments: &ApplyArguments,
    rules: &[ParsedRule],
) -> Result<OrchestratorClient, CommandFailure> {
    let client = arguments.what.client.connect_to_write().await?.with_note(arguments.note.note());
    let is_recovery = is_export(rules) && client.rule_ids("").await?.is_empty();
    Ok(if is_recovery { client.restoring() } else { client })
}

fn has_sites(rules: &[ParsedRule]) -> bool {
    rules.iter().any(|rule| rule.rule.action == Action::Site)
}

fn has_groups(rule: &ParsedRule) -> bool {
    rule_data_to_json(&rule.data).is_ok_and(|data| traffic_shares::has_groups(&data))
}

/// Prints the new traffic shares of the rules whose weights change.
fn print_shares(held: &HeldRules, rules: &[ParsedRule]) {
    for rule in rules.iter().filter(|rule| has_groups(rule)) {
        if let Some(shares) =
            traffic_shares::text(&held.difference(&rule.id, Some(&rule.data))["shares"])
        {
            eprintln!("note: {}: {shares}", rule.id);
        }
    }
}

/// Lists the rules that `--prune` would delete, and asks for confirmation.
fn confirm_deletions(
    gone: &[ClientWrite],
    arguments: &ApplyArguments,
) -> Result<(), CommandFailure> {
    if gone.is_empty() || arguments.yes || arguments.dry_run {
        return Ok(());
    }

    for write in gone.iter().take(MAX_LISTED_DELETIONS) {
        eprintln!("{}   v{}   not in the rule files", write.id, write.expected.unwrap_or(0));
    }
    if gone.len() > MAX_LISTED_DELETIONS {
        eprintln!(
            "and {} more; repeat the command with --dry-run for the full list",
            gone.len() - MAX_LISTED_DELETIONS
        );
    }

    let noun = if gone.len() == 1 { "rule" } else { "rules" };
    confirm(&format!("Delete {} {noun}?", gone.len()), "--yes")
}

/// Writes the rules through a node's peer port. The node responds once they are active there.
async fn apply_at(
    node: &Http,
    rules: &[ParsedRule],
    arguments: &ApplyArguments,
) -> Result<(), CommandFailure> {
    // Only sites and groups are compared with all rules, which takes long in a large fleet.
    let held = if has_sites(rules) || rules.iter().any(has_groups) {
        HeldRules::of_node(node).await?
    } else {
        HeldRules::concerning(node, rules).await?
    };
    let expected = other_writers::check(rules, &held)?;

    // Build the request. Nodes treat the current `version` as a precondition.
    let mut body = Map::new();
    for rule in rules {
        let mut entry = rule_data_to_json(&rule.data)
            .map(|data| json!({ "data": data }))
            .map_err(|problems| CommandFailure::configuration(problems.to_string()))?;
        if let Some(version) = expected.get(&rule.id) {
            entry["version"] = (*version).into();
        }
        body.insert(rule.id.to_string(), entry);
    }

    let query = if arguments.dry_run { "?dry_run=true" } else { "" };
    let path = format!("/v1/configuration{query}");
    let body = Value::Object(body);
    let condition = arguments.if_version.map(condition).into_iter();
    let headers = condition.chain(arguments.note.headers()).collect();

    // Show how the written sites affect the node's rules.
    let format = arguments.what.client.fleet.output;
    if has_sites(rules) {
        let effects = held.site_effects(rules, &[]);
        effects.warn();
        effects.print(format);
    }

    if !arguments.dry_run && rules.iter().any(has_groups) {
        print_shares(&held, rules);
    }

    // Send the request. After a dry run, show what would change.
    let response = node.json_with(Method::POST, &path, Some(&body), headers).await?;
    if format == Format::Table && arguments.dry_run {
        say!("the node would accept {}", plural(rules.len(), "rule"));
        let differences = held.changed_by(rules);
        for difference in &differences {
            print_difference(difference, NOT_IN_FILES);
        }
        return Ok(());
    }
    print_written(&response, format)
}

/// Prints a node's response to a write, and its warnings.
pub(crate) fn print_written(response: &Value, format: Format) -> Result<(), CommandFailure> {
    for (id, one) in response["results"].as_object().into_iter().flatten() {
        let warnings = one["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        for warning in warnings {
            eprintln!("warning: {id}: {}", addressed(warning));
        }
    }

    output::print(format, response, || written_text(response))
}

/// Formats a node's response to a write, with one line per rule.
fn written_text(response: &Value) -> String {
    let through = response["through"].as_str().unwrap_or("?");
    let mut lines = Vec::new();
    for (id, one) in response["results"].as_object().into_iter().flatten() {
        let state = one["state"].as_str().unwrap_or("?");
        let mut why = one["why"].as_str().map_or(String::new(), |why| format!(": {why}"));
        if one["endedRollout"] == true {
            why.push_str("; this ends the rule's rollout");
        }
        lines.push(format!("{id}   v{}   {state} here (through {through}){why}", one["version"]));
    }
    output::lines(lines)
}

/// Converts `--if-version` to an HTTP precondition header (RFC 9110, section 13.1).
pub(crate) fn condition(version: u64) -> (HeaderName, String) {
    match version {
        0 => (IF_NONE_MATCH, "*".to_string()),
        version => (IF_MATCH, format!("\"v{version}\"")),
    }
}

/// The maximum number of rules that the confirmation of `--prune` lists.
const MAX_LISTED_DELETIONS: usize = 100;
