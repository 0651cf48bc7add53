//! `rule get | list | rename | conflicts | watch`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FetchedRule, of_later_release};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_matching::table::{Route, Table};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::rollout::Rollout;
use tradewind_rules::documents::document::{
    EXPECTED_VERSION, decode_rule_data, rule_data_to_json, rule_to_yaml,
};
use tradewind_rules::documents::pools::is_same_route;
use tradewind_rules::documents::yaml::to_yaml;

use super::arguments::{GetArguments, RuleCommand};
use super::commit::print_applied;
use super::held_rules::HeldRules;
use super::history::{self, stored_rule_json};
use super::other_writers::SyncPrefixes;
use super::{delete, pools, recovery, sites};
use crate::cli::author::WriteArguments;
use crate::cli::connection::{ClientArguments, FleetArguments};
use crate::cli::json::list;
use crate::cli::values::rule_id;

pub(crate) async fn run(command: &RuleCommand) -> Result<(), CommandFailure> {
    match command {
        RuleCommand::Get(arguments) => get(arguments).await,
        RuleCommand::List { prefix, client } => list_rules(prefix, client).await,
        RuleCommand::Conflicts(client) => list_conflicts(client).await,
        RuleCommand::Watch { prefix, client } => watch(prefix, client).await,
        RuleCommand::Delete(arguments) => delete::run(arguments).await,
        RuleCommand::Rename { old, new, note, client } => rename((old, new), note, client).await,
        RuleCommand::History { id: Some(id), since, client } => {
            history::show(id, *since, client).await
        }
        RuleCommand::History { id: None, since, client } => {
            history::show_commits(*since, client).await
        }
        RuleCommand::Archived { id, client } => recovery::archived(id, client).await,
        RuleCommand::Restore { id, number, note, client } => {
            recovery::restore(id, *number, note, client).await
        }
        RuleCommand::Discard { id, number, client } => recovery::discard(id, *number, client).await,
        RuleCommand::Rollback { id, to, conflict, wait, note, client } => {
            history::roll_back(id, *to, *conflict, wait.read()?, note, client).await
        }
    }
}

/// Runs `tradewind rule get` and its short form, `tradewind get`.
pub(crate) async fn get(arguments: &GetArguments) -> Result<(), CommandFailure> {
    let version = arguments.version;
    let effective = arguments.effective;
    let arguments = &arguments.rule;
    let format = arguments.client.fleet.output;

    // With `--node`, show that node's current version.
    if let Some(node) = arguments.client.node().await? {
        if version.is_some() {
            let cause =
                "--version requires an orchestrator, because nodes only keep the current version";
            return Err(CommandFailure::usage(cause).next("omit --node"));
        }
        if effective {
            let cause = "--effective requires an orchestrator";
            return Err(
                CommandFailure::usage(cause).next("omit --node, or run `tradewind explain URL`")
            );
        }

        let entry = node.get(&format!("/v1/configuration/{}", arguments.id)).await;
        let mut entry = entry.map_err(suggest_list)?;
        check_complete_at_node(&arguments.id, &entry)?;
        entry["id"] = Value::from(arguments.id.clone());
        // A rule of the node's file has no version that a write could check.
        if entry["origin"] != "file"
            && let Some(version) = entry["version"].as_u64()
        {
            entry[EXPECTED_VERSION] = version.into();
        }
        return output::print(format, &entry, || {
            to_yaml(&entry).unwrap_or_else(|_| entry.to_string())
        });
    }

    // Otherwise ask the orchestrator.
    let client = arguments.client.connect().await?;
    if effective {
        return sites::show_effective(&client, &arguments.id, format).await;
    }

    let rule = match version {
        Some(version) => history::version(&client, &arguments.id, version).await?,
        None => client.get(&arguments.id).await.map_err(suggest_list)?,
    };
    rule.check_complete()?;

    // A copy of the current version knows that version, so that applying it cannot undo a later
    // change. An earlier version is fetched in order to replace the current one.
    let mut value = stored_rule_json(&rule);
    let mut precondition = String::new();
    if version.is_none() {
        value[EXPECTED_VERSION] = rule.version.into();
        precondition = format!("{EXPECTED_VERSION}: {}\n", rule.version);
    }

    output::print(format, &value, || {
        // The output is a rule document, so that it can be saved, edited and applied.
        let id = RuleId::parse(&rule.id);
        let text = id.zip(rule.data.as_ref()).map(|(id, data)| rule_to_yaml(&id, data));
        let text = text.and_then(Result::ok).unwrap_or_else(|| "(retired)\n".to_string());
        let rollout = rule.rollout.as_ref().map(|rollout| rollout_comment(&rule, rollout));
        let rollout = rollout.unwrap_or_default();
        format!("# v{}, revision {}\n{rollout}{precondition}{text}", rule.version, rule.revision)
    })
}

/// Fails if a node has omitted the data of a rule, because it cannot read all of it.
fn check_complete_at_node(id: &str, entry: &Value) -> Result<(), CommandFailure> {
    if entry.get("data") == Some(&Value::Null) { Err(of_later_release(id)) } else { Ok(()) }
}

fn suggest_list(failure: CommandFailure) -> CommandFailure {
    failure.or_next("tradewind rule list")
}

/// Describes the rollout of a rule in YAML comments, so that the printed rule can still be applied.
fn rollout_comment(rule: &FetchedRule, rollout: &Rollout) -> String {
    let stage = rollout.stage().unwrap_or_else(|| "none yet".to_string());
    let mut text = format!("rollout {}, stage {stage}: ", rollout.id);
    if rule.data.as_ref() == Some(&rollout.next) {
        text.push_str("this rule is new");
    } else {
        let next = rule_data_to_json(&rollout.next).ok();
        let next = next.and_then(|next| to_yaml(&json!({ "data": next })).ok());
        text.push_str("new version (commented out), followed by the old version:\n");
        text.push_str(&next.unwrap_or_default());
    }

    text.lines().map(|line| format!("# {line}\n")).collect()
}

async fn list_rules(prefix: &str, client: &ClientArguments) -> Result<(), CommandFailure> {
    if let Some(node) = client.node().await? {
        let held = node.get("/v1/configuration").await?;
        return list_at(&held, prefix, client.fleet.output);
    }

    let rules = client.connect().await?.list(prefix).await?;
    if client.fleet.output != Format::Table {
        rules.iter().try_for_each(FetchedRule::check_complete)?;
    }

    let value: Vec<Value> = rules.iter().map(stored_rule_json).collect();
    output::print(client.fleet.output, &json!(value), || {
        let rows = rules.iter().zip(&value).map(|(rule, shown)| {
            let rollout = rule.rollout.as_ref().map_or("", |rollout| &rollout.id);
            let version = format!("v{}", rule.version);
            let (hosts, action) = summary(&shown["data"]);
            vec![rule.id.clone(), version, hosts, action, rollout.to_owned()]
        });
        output::table(&["RULE", "VERSION", "FOR", "TARGETS", "ROLLOUT"], rows.collect())
    })
}

fn list_at(held: &Value, prefix: &str, format: output::Format) -> Result<(), CommandFailure> {
    let entries = held.as_object().into_iter().flatten();
    let entries: Vec<_> = entries.filter(|(id, _)| id.starts_with(prefix)).collect();
    if format != Format::Table {
        entries.iter().try_for_each(|(id, entry)| check_complete_at_node(id, entry))?;
    }

    let listed = Value::from_iter(entries.iter().map(|(id, entry)| (*id, (*entry).clone())));
    output::print(format, &listed, || {
        let rows = entries.iter().map(|(id, entry)| {
            let origin = entry["origin"].as_str().unwrap_or("overlay").to_string();
            let (hosts, action) = summary(&entry["data"]);
            vec![(*id).clone(), format!("v{}", entry["version"]), hosts, action, origin]
        });
        output::table(&["RULE", "VERSION", "FOR", "TARGETS", "ORIGIN"], rows.collect())
    })
}

/// Returns the FOR and TARGETS cells of a rule: which requests it matches, and where they go.
fn summary(data: &Value) -> (String, String) {
    (requests_cell(data), action_cell(data))
}

/// Describes which requests a rule matches, such as `shop.example/cart at port admin`.
fn requests_cell(data: &Value) -> String {
    let hosts: Vec<&str> = list(&data["match"]["hosts"]).iter().filter_map(Value::as_str).collect();
    let hosts = first_and_count(&hosts);
    let path = match list(&data["match"]["any"]) {
        [one] => one["path"].as_object().and_then(|path| path.values().next()?.as_str()),
        _ => None,
    };

    let requests = match (data["pool"]["name"].as_str(), data["home"].as_str()) {
        (Some(pool), _) => format!("pool {pool}"),
        (None, Some(home)) => format!("{hosts}{} (home {home})", path.unwrap_or_default()),
        (None, None) => format!("{hosts}{}", path.unwrap_or_default()),
    };

    let ports: Vec<&str> = list(&data["match"]["ports"]).iter().filter_map(Value::as_str).collect();
    if ports.is_empty() {
        return requests;
    }
    format!("{requests} at port {}", first_and_count(&ports)).trim_start().to_owned()
}

/// Names the action of a rule, such as `redirect 301`, or else its targets.
fn action_cell(data: &Value) -> String {
    let action = ["redirect", "respond", "maintenance", "site", "ready", "drain"]
        .into_iter()
        .find(|action| !data[action].is_null());
    if let Some(action) = action {
        return match data[action]["status"].as_u64() {
            Some(status) => format!("{action} {status}"),
            None => action.to_owned(),
        };
    }

    let dispatches = list(&data["filters"]).iter().any(|filter| !filter["dispatch"].is_null());
    if dispatches && list(&data["targets"]).is_empty() {
        return "dispatch".to_owned();
    }

    let targets: Vec<String> = list(&data["targets"]).iter().map(pools::target_name).collect();
    first_and_count(&Vec::from_iter(targets.iter().map(String::as_str)))
}

/// Shortens a list to its first entry and the number of the others, such as `shop.example +2`.
fn first_and_count(texts: &[&str]) -> String {
    match texts {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [one, rest @ ..] => format!("{one} +{}", rest.len()),
    }
}

/// Renames a rule in a single commit, so that every request finds either the old or the new rule.
/// The same commit updates the rules that refer to it.
async fn rename(
    (old, new): (&str, &str),
    note: &WriteArguments,
    arguments: &FleetArguments,
) -> Result<(), CommandFailure> {
    let old = rule_id(old)?;
    let new = rule_id(new)?;
    if old == new {
        return Err(CommandFailure::usage("the old and new ids must be different"));
    }

    let client = arguments.connect_to_write().await?;
    let held = client.get(old.as_str()).await?;
    held.check_complete()?;

    let all = client.list("").await?;
    let users = super::references::renamed(&all, &old, &new)?;
    let written = [&old, &new].into_iter().chain(users.iter().map(|write| &write.id));
    SyncPrefixes::of(HeldRules::of_listed(all).iter()).refuse(written)?;

    let put = ClientWrite {
        expected: Some(0),
        renamed_from: Some(old.clone()),
        ..ClientWrite::new(new, held.data)
    };
    let delete =
        ClientWrite { expected: Some(held.version), ..ClientWrite::new(old.clone(), None) };

    let client = client.with_note(note.note_or(&format!("renamed from {old}"))).restoring();
    let applied =
        client.apply(&Vec::from_iter([put, delete].into_iter().chain(users)), false).await?;
    print_applied(&applied, arguments.output)
}

async fn list_conflicts(client: &FleetArguments) -> Result<(), CommandFailure> {
    let pairs = conflicts(&client.connect().await?.list("").await?);
    let rows: Vec<Vec<String>> =
        pairs.iter().map(|(one, other)| vec![one.to_string(), other.to_string()]).collect();

    output::print(client.output, &json!(rows), || {
        if rows.is_empty() {
            return "no conflicting rules found".to_string();
        }
        output::table(&["RULE", "CONFLICTS WITH"], rows.clone())
    })
}

/// Returns the pairs of rules that match the same requests, so that only age and id decide between
/// them. The pairs are sorted by id. Copies of the same route are left out.
fn conflicts(rules: &[FetchedRule]) -> Vec<(RuleId, RuleId)> {
    let mut table = Table::new(rand::random());
    for stored in rules {
        let rule = stored.data.as_ref().and_then(|data| decode_rule_data(data).ok());
        // Any creation time will do, because it does not affect which rules conflict.
        let made = WallTime(0);
        let route = RuleId::parse(&stored.id)
            .zip(rule)
            .and_then(|(id, rule)| Route::compile(id, Arc::new(rule), made, |_| ()).ok());
        if let Some(route) = route {
            table.insert(Arc::new(route));
        }
    }

    let data: BTreeMap<&str, _> =
        rules.iter().filter_map(|rule| Some((rule.id.as_str(), rule.data.as_ref()?))).collect();
    let mut pairs = table.conflicts();
    pairs.retain(|(one, other)| !is_same_route(data[one.as_str()], data[other.as_str()]));
    pairs
}

/// Prints each change of a rule as it happens: as a line of text or JSON, or as a YAML document.
async fn watch(prefix: &str, client: &FleetArguments) -> Result<(), CommandFailure> {
    let mut changes = client.connect().await?.watch().await?;
    while let Some(changed) = changes.next().await? {
        for rule in changed.iter().filter(|rule| rule.id.starts_with(prefix)) {
            match client.output {
                Format::Json => say!("{}", stored_rule_json(rule)),
                Format::Yaml => {
                    say!("---");
                    output::print(Format::Yaml, &stored_rule_json(rule), String::new)?;
                }
                Format::Table => {
                    let what = if rule.retired { "retired" } else { "written" };
                    say!("{}   v{}   revision {}   {what}", rule.id, rule.version, rule.revision);
                }
            }
        }
    }

    Err(CommandFailure::failed("the orchestrator closed the watch stream")
        .next("tradewind rule watch"))
}
