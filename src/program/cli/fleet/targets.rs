//! `tradewind targets`: the targets of all rules, as the nodes see them.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use serde_json::json;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::read;
use tradewind_client::output;
use tradewind_client::propagation::span;
use tradewind_control::messages::fleet::document::traffic::TargetEntry;
use tradewind_control::messages::fleet::selection::{FleetList, FleetSelection, MAX_LIMIT};
use tradewind_model::text::plural::plural;
use tradewind_monitor::fleet::problem::named;
use tradewind_monitor::traffic::overview::TargetStateKind;
use tradewind_rules::word::Word;

use super::document::DocumentSource;
use super::stats::{connection_table, millis, number, percent};
use crate::cli::completion;
use crate::cli::connection::ClientArguments;

/// The dashboard's names for two target states, as `(alias, state)`.
const STATE_ALIASES: [(&str, TargetStateKind); 2] =
    [("healthy", TargetStateKind::Used), ("down", TargetStateKind::Unreachable)];

#[derive(Debug, Args)]
pub(crate) struct TargetsArguments {
    /// Show only this rule's targets, and count only its requests
    #[arg(long, add = completion::rules())]
    rule: Option<String>,
    /// Show only targets in this region
    #[arg(long)]
    region: Option<String>,
    /// Show only targets in this state; healthy means ok, and down means unreachable
    #[arg(long, value_parser = state_parser())]
    state: Option<Word<TargetStateKind>>,
    /// List each address of targets that resolve to several addresses
    #[arg(long)]
    replicas: bool,
    #[command(flatten)]
    client: ClientArguments,
}

fn state_parser() -> impl TypedValueParser<Value = Word<TargetStateKind>> {
    let states = TargetStateKind::ALL.map(TargetStateKind::as_str);
    let words = states.into_iter().chain(STATE_ALIASES.map(|(alias, _)| alias));
    PossibleValuesParser::new(words).map(|word| {
        let meant = STATE_ALIASES.iter().find(|(alias, _)| *alias == word);
        meant.map_or_else(|| Word::parse(&word), |(_, state)| Word::Known(*state))
    })
}

pub(crate) async fn run(arguments: TargetsArguments) -> Result<(), CommandFailure> {
    let TargetsArguments { rule, region, state, replicas, client } = arguments;
    let source = DocumentSource::connect(&client, "targets").await?;
    if let Some(rule) = &rule
        && source.rule(rule).await?.rules.iter().all(|it| it.action == "pool")
    {
        let why = format!("{rule} only adds targets to a pool and does not handle requests");
        return Err(
            CommandFailure::failed(why).next("specify a rule that uses the pool, or omit --rule")
        );
    }

    let selection = FleetSelection {
        list: "targets".to_owned(),
        rule: rule.unwrap_or_default(),
        region,
        state: state.unwrap_or_default(),
        limit: MAX_LIMIT,
        ..FleetSelection::default()
    };
    let list: FleetList = read(&source.read(&selection).await?)?;

    let value = json!({ "at": list.at, "total": list.total, "targets": list.targets });
    output::print(client.fleet.output, &value, || {
        if replicas { replica_table(&list) } else { text(&list) }
    })
}

fn text(list: &FleetList) -> String {
    if list.targets.is_empty() {
        return "no matching targets".to_owned();
    }

    let heading =
        ["TARGET", "REGION", "STATE", "REPLICAS", "REQ/S", "FAILED", "P99", "RULES", "REASON"];
    let rows = list.targets.iter().map(|target| {
        vec![
            target.url.clone(),
            target.region.clone(),
            target.state.to_string(),
            replicas_in_use(target),
            number(Some(target.requests_per_second)),
            percent(target.failed_share),
            millis(target.p99_ms),
            rules(target),
            reason(target, list.at),
        ]
    });
    let mut text = output::table(&heading, rows.collect());

    let connections = list.targets.iter().map(|target| (&target.url, target.connections));
    text.push_str(&connection_table("CONNECTIONS TO", connections, usize::MAX));
    text.push_str(&role_table(list));

    if list.total > list.targets.len() {
        let listed = list.targets.len();
        let all = plural(list.total, "target");
        text.push_str(&format!("\n\n{listed} of {all}; narrow the list with --rule or --region"));
    }
    text
}

/// Formats the roles of targets as a table after an empty line, or returns an empty string if there
/// are none.
fn role_table(list: &FleetList) -> String {
    let mut rows = Vec::new();
    for target in &list.targets {
        for role in &target.roles {
            let replica = role.replica.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
            let state = if role.holds { "holds the role" } else { "claims the role, not used" };
            rows.push(vec![
                role.rule.clone(),
                format!("{}{replica}", target.url),
                state.to_owned(),
            ]);
        }
    }

    if rows.is_empty() {
        return String::new();
    }
    rows.sort();
    format!("\n\n{}", output::table(&["RULE", "TARGET", "ROLE"], rows))
}

/// Formats how many of a target's replicas are in use at all nodes, such as `1/4`.
fn replicas_in_use(target: &TargetEntry) -> String {
    let used = target.replicas.iter().filter(|it| it.unused_at.is_empty()).count();
    if target.replicas.is_empty() {
        "-".to_owned()
    } else {
        format!("{used}/{}", target.replicas.len())
    }
}

fn replica_table(list: &FleetList) -> String {
    let mut rows = Vec::new();
    for target in &list.targets {
        for replica in &target.replicas {
            let nodes: Vec<&str> = replica.unused_at.iter().map(String::as_str).collect();
            let nodes = if nodes.is_empty() { "-".to_owned() } else { named(&nodes, "nodes") };
            rows.push(vec![
                target.url.clone(),
                replica.address.clone(),
                replica.state.to_string(),
                nodes,
            ]);
        }
    }

    if rows.is_empty() {
        return "no node has reported multiple addresses for these targets".to_owned();
    }
    output::table(&["TARGET", "REPLICA", "STATE", "NOT USED AT"], rows)
}

/// Lists the rules that use a target, such as `shop, wiki and 3 more`.
fn rules(target: &TargetEntry) -> String {
    let named: Vec<&str> = target.used_by.iter().flatten().map(|it| it.rule.as_str()).collect();
    match target.rules.saturating_sub(named.len()) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn reason(target: &TargetEntry, now: u64) -> String {
    let reason = target.fault.as_ref().unwrap_or(&target.detail);
    match target.since {
        Some(since) => format!("{reason}, for {}", span(now.saturating_sub(since))),
        // Point out a target that has had no requests, because its state `ok` then proves little.
        None if reason.is_empty()
            && target.failed_share.is_none()
            && target.connections.is_none() =>
        {
            "no requests".to_owned()
        }
        None => reason.clone(),
    }
}
