//! `maintenance on | off | list`: answers all requests for a host with a fixed response, regardless
//! of its rules.
//!
//! Each host has a rule of its own with the action `maintenance`; the other rules stay as they are.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FetchedRule, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_control::messages::rules::maintenance;
use tradewind_control::messages::rules::maintenance::{EVERY_HOST, same_host};
use tradewind_identity::hosts::overlap;
use tradewind_matching::host_expression::matches_any;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::storage::text_file;
use tradewind_rules::documents::document::rule_data_to_json;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::syntax::problems::did_you_mean;
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_rules::syntax::section::Normal;
use tradewind_rules::syntax::text::host_pattern;

use super::commit::{CommitOptions, Wait, commit};
use crate::cli::author::NoteArguments;
use crate::cli::connection::FleetArguments;
use crate::cli::values;

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Serve a fixed response for all requests to these hosts
    On(OnArguments),
    /// End maintenance for these hosts and resume normal routing
    Off {
        /// The hosts, as given to `maintenance on`
        #[arg(required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        note: NoteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List the hosts that are in maintenance
    List(FleetArguments),
}

#[derive(Debug, Args)]
pub(crate) struct OnArguments {
    /// Host names; *.example.com matches all subdomains, and * matches every host
    #[arg(required = true)]
    hosts: Vec<String>,
    /// The response status code
    #[arg(long, default_value_t = 503)]
    status: u16,
    /// The response body
    #[arg(long, value_name = "TEXT", default_value = maintenance::DEFAULT_BODY)]
    #[arg(hide_default_value = true, conflicts_with = "body_file")]
    body: String,
    /// A file containing the response body; .html and .json files set the matching content type,
    /// and others are sent as plain text
    #[arg(long, value_name = "FILE")]
    body_file: Option<PathBuf>,
    /// The Retry-After delay sent to clients, such as 10m
    #[arg(long, value_name = "DURATION")]
    retry_after: Option<String>,
    #[command(flatten)]
    note: NoteArguments,
    #[command(flatten)]
    client: FleetArguments,
}

/// A rule with the action `maintenance`.
struct MaintenanceRule {
    rule: FetchedRule,
    data: Value,
    /// The hosts of the rule, in the syntax of `maintenance on`.
    hosts: Vec<String>,
}

pub(crate) async fn run(command: &MaintenanceCommand) -> Result<(), CommandFailure> {
    match command {
        MaintenanceCommand::On(arguments) => on(arguments).await,
        MaintenanceCommand::Off { hosts, note, client } => off(hosts, note, client).await,
        MaintenanceCommand::List(client) => list(client).await,
    }
}

async fn on(arguments: &OnArguments) -> Result<(), CommandFailure> {
    let response = response(arguments)?;
    let mut writes = Vec::new();
    for host in &arguments.hosts {
        let rule = maintenance::rule(host, &response).map_err(|problems| {
            CommandFailure::configuration(format!("cannot enable maintenance mode for {host}"))
                .evidence(problems.to_string())
        })?;
        writes.push(ClientWrite::new(rule.id, Some(rule.data)));
    }

    let client = arguments.client.connect_to_write().await?.with_note(arguments.note.note());
    warn_of_unknown_hosts(&arguments.hosts, &client.list("").await?);
    commit(&client, &writes, wait_for_all_nodes(arguments.client.output)).await
}

/// Warns about hosts that no routing rule names. Such a host is probably misspelt, in which case
/// the intended host keeps serving.
fn warn_of_unknown_hosts(hosts: &[String], rules: &[FetchedRule]) {
    let named =
        rules.iter().filter_map(|rule| rule.data.as_ref()).flat_map(NamedHosts::of_versions);
    let routes: Vec<NamedHosts> = named.filter(|it| !it.is_site && !it.takes_precedence).collect();
    let known: Vec<_> = routes.iter().flat_map(|it| &it.patterns).map(Normal::normal).collect();
    let known: Vec<&str> = known.iter().map(|host| &**host).collect();

    for host in hosts {
        let Ok(pattern) = host_pattern(host) else { continue };
        let is_named = routes.iter().any(|route| {
            route.patterns.iter().any(|named| overlap(named, &pattern))
                || route
                    .expressions
                    .iter()
                    .any(|it| matches_any(it, std::slice::from_ref(&pattern)))
        });

        if !is_named {
            let hint =
                did_you_mean(host, &known).map(|hint| format!(" ({hint})")).unwrap_or_default();
            eprintln!(
                "warning: no rule is configured for host {host}{hint}; to undo this, run: tradewind \
                 maintenance off '{host}'"
            );
        }
    }
}

/// Builds the maintenance response in the JSON form of a rule.
fn response(arguments: &OnArguments) -> Result<Value, CommandFailure> {
    let mut headers = Vec::new();
    let mut body = arguments.body.clone();
    if let Some(file) = &arguments.body_file {
        body = text_file::read(file, SMALL_FILE_BYTES).map_err(|error| {
            CommandFailure::failed(format!("failed to read {}: {error}", file.display()))
        })?;
        let content_type = content_type(file);
        headers.extend(content_type.map(|value| json!({ "name": "content-type", "value": value })));
    }

    if let Some(text) = &arguments.retry_after {
        let wait = parse_duration(text)
            .map_err(|_| CommandFailure::usage("--retry-after must be a duration such as 10m"))?;
        headers.push(json!({ "name": "retry-after", "value": wait.as_secs().to_string() }));
    }

    Ok(json!({ "status": arguments.status, "headers": headers, "body": body }))
}

fn content_type(file: &Path) -> Option<&'static str> {
    match file.extension()?.to_str()? {
        "html" | "htm" => Some("text/html; charset=utf-8"),
        "json" => Some("application/json"),
        _ => None,
    }
}

async fn off(
    hosts: &[String],
    note: &NoteArguments,
    arguments: &FleetArguments,
) -> Result<(), CommandFailure> {
    let client = arguments.connect_to_write().await?;
    let rules = rules(&client).await?;

    let named = |host: &String| hosts.iter().any(|off| same_host(off, host));
    let known: Vec<&String> = rules.iter().flat_map(|rule| &rule.hosts).collect();
    if let Some(unknown) = hosts.iter().find(|off| !known.iter().any(|host| same_host(off, host))) {
        let list = known.iter().map(|host| host.as_str()).collect::<Vec<_>>().join(", ");
        let list = if list.is_empty() { "none".to_string() } else { list };
        return Err(CommandFailure::failed(format!("{unknown} is not in maintenance mode"))
            .evidence(format!("in maintenance: {list}")));
    }

    let mut writes = Vec::new();
    for one in rules.iter().filter(|rule| rule.hosts.iter().any(&named)) {
        let data = maintenance::without_hosts(&one.rule.id, &one.data, hosts);
        let data = data.map_err(|problems| CommandFailure::failed(problems.to_string()))?;
        let id = values::rule_id(&one.rule.id)?;
        writes.push(ClientWrite { expected: Some(one.rule.version), ..ClientWrite::new(id, data) });
    }

    let client = client.with_note(note.note());
    commit(&client, &writes, wait_for_all_nodes(arguments.output)).await
}

async fn list(arguments: &FleetArguments) -> Result<(), CommandFailure> {
    let client = arguments.connect().await?;

    // Build a row for each host, with the author and the message from its rule's history.
    let mut rows = Vec::new();
    for one in rules(&client).await? {
        let written = client.history(&one.rule.id).await?.into_iter();
        let mut written = written.filter(|version| version.version == one.rule.version);
        let (author, message) =
            written.next().map_or_else(Default::default, |it| (it.author, it.message));

        rows.extend(one.hosts.iter().map(|host| {
            json!({
                "host": host,
                "status": one.data["maintenance"]["status"].as_u64().unwrap_or(503),
                "changedMs": one.rule.changed_ms,
                "author": author,
                "message": message,
                "rule": one.rule.id,
            })
        }));
    }

    output::print(arguments.output, &json!(rows), || {
        if rows.is_empty() {
            return "no hosts are in maintenance mode".to_string();
        }

        let word = |row: &Value, key: &str| row[key].as_str().unwrap_or_default().to_string();
        let cells = rows.iter().map(|row| {
            vec![
                word(row, "host"),
                row["status"].to_string(),
                output::time(row["changedMs"].as_u64().unwrap_or(0)),
                word(row, "author"),
                word(row, "message"),
            ]
        });
        output::table(&["HOST", "STATUS", "SINCE", "AUTHOR", "MESSAGE"], cells.collect())
    })
}

async fn rules(client: &OrchestratorClient) -> Result<Vec<MaintenanceRule>, CommandFailure> {
    let rules = client.list("").await?.into_iter().filter_map(|rule| {
        let data = rule_data_to_json(rule.data.as_ref()?).ok()?;
        data.get("maintenance")?;

        let hosts = data["match"]["hosts"].as_array().into_iter().flatten();
        let mut hosts: Vec<String> =
            hosts.filter_map(|host| Some(host.as_str()?.to_string())).collect();
        if hosts.is_empty() {
            hosts.push(EVERY_HOST.to_string());
        }
        Some(MaintenanceRule { rule, data, hosts })
    });
    Ok(rules.collect())
}

fn wait_for_all_nodes(format: Format) -> CommitOptions {
    let wait = Some(Wait { share: 1.0, time: Some(PROPAGATION_TIMEOUT) });
    CommitOptions::immediate(format, wait)
}

/// How long to wait for the commit to become active on all nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
