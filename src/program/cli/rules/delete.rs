//! `tradewind rule delete`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use http::Method;
use serde_json::{Map, Value};
use tradewind_client::api::ClientWrite;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::Http;
use tradewind_model::ids::RuleId;
use tradewind_rules::documents::version::RuleVersion;

use super::apply::{condition, print_written};
use super::commit::{CommitOptions, WaitArguments, commit};
use super::held_rules::HeldRules;
use crate::cli::author::NoteArguments;
use crate::cli::completion;
use crate::cli::connection::ClientArguments;
use crate::cli::values::rule_id;

#[derive(Debug, Args)]
pub(crate) struct DeleteArguments {
    /// The rules to delete. With --node, they are deleted one at a time
    #[arg(required = true, value_name = "ID", add = completion::rules())]
    ids: Vec<String>,
    #[command(flatten)]
    client: ClientArguments,
    /// Delete only if the rule is currently at this version. Requires a single rule
    #[arg(long)]
    if_version: Option<u64>,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    note: NoteArguments,
}

pub(super) async fn run(arguments: &DeleteArguments) -> Result<(), CommandFailure> {
    let DeleteArguments { ids, client, if_version, wait, note } = arguments;
    let ids = ids.iter().map(|id| rule_id(id)).collect::<Result<BTreeSet<_>, _>>()?;
    if if_version.is_some() && ids.len() != 1 {
        return Err(CommandFailure::usage("--if-version requires exactly one rule"));
    }

    let options = CommitOptions::immediate(client.fleet.output, wait.read()?);
    if let Some(node) = client.node_to_write().await? {
        wait.refuse_at_node()?;
        return delete_at(&node, Vec::from_iter(ids), arguments).await;
    }

    let deletion = |id| ClientWrite { expected: *if_version, ..ClientWrite::new(id, None) };
    let writes: Vec<ClientWrite> = ids.into_iter().map(deletion).collect();
    commit(&client.connect_to_write().await?.with_note(note.note()), &writes, options).await
}

/// Deletes rules at a node, with one request for each. Prints the completed deletions even if a
/// later request fails.
async fn delete_at(
    node: &Http,
    mut ids: Vec<RuleId>,
    arguments: &DeleteArguments,
) -> Result<(), CommandFailure> {
    if ids.len() > 1 {
        put_protection_last(&mut ids, &HeldRules::of_node(node).await?)?;
    }

    let mut results = Map::new();
    let mut response = Value::Null;
    let deleting = async {
        for id in ids {
            let path = format!("/v1/configuration/{id}");
            let condition = arguments.if_version.map(condition).into_iter();
            let headers = condition.chain(arguments.note.headers()).collect();
            response = node.json_with(Method::DELETE, &path, None, headers).await?;
            results.extend(response["results"].as_object().cloned().unwrap_or_default());
        }
        Ok(())
    };
    let outcome = deleting.await;

    if response.is_object() {
        response["results"] = results.into();
        print_written(&response, arguments.client.fleet.output)?;
    }
    outcome
}

/// Sorts the ids so that sites and rules with protection, such as authentication, are deleted last.
/// Otherwise a rule could serve unprotected between two deletions. Fails for an unknown id.
fn put_protection_last(ids: &mut [RuleId], held: &HeldRules) -> Result<(), CommandFailure> {
    let held: BTreeMap<_, _> = held.iter().collect();
    if let Some(unknown) = ids.iter().find(|id| !held.contains_key(id)) {
        return Err(CommandFailure::failed(format!(
            "rule {unknown} not found on the node; nothing was deleted"
        )));
    }

    ids.sort_by_cached_key(|id| {
        let version = RuleVersion::oldest(held[id]);
        (version.is_site, version.protects)
    });
    Ok(())
}
