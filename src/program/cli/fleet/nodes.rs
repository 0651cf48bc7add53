//! `drain`, `undrain` and `forget` for single nodes.

use clap::Args;
use http::Method;
use serde_json::json;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::{Http, read};
use tradewind_client::output;
use tradewind_control::messages::peer::json::status::StatusDocument;
use tradewind_model::text::suggested_command::SuggestedCommand;

use crate::cli::access::groups;
use crate::cli::completion;
use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

#[derive(Debug, Args)]
pub(crate) struct ForgetArguments {
    /// The name of the node
    #[arg(add = completion::nodes(), required_unless_present = "group")]
    pub(crate) name: Option<String>,
    /// Remove the lost nodes in this node group. Tokens and certificates are not revoked
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    pub(crate) group: Option<String>,
    #[command(flatten)]
    pub(crate) client: FleetArguments,
}

/// Drains or undrains a node: directly if `node` is given, and otherwise through the orchestrator.
pub(crate) async fn drain(
    name: &str,
    client: &FleetArguments,
    node: Option<Http>,
    draining: bool,
    keep: bool,
) -> Result<(), CommandFailure> {
    let kept = match node {
        Some(node) => drain_at(&node, name, draining, keep).await?,
        None => client.connect_to_write().await?.set_draining(name, draining, keep).await?,
    };
    if keep && !kept {
        let cause = format!("{name} is out of service until its next restart");
        return Err(CommandFailure::failed(cause)
            .next("check that the node is running, then run this command again"));
    }

    let lasting = if kept { ", even after a restart" } else { "" };
    let value = json!({ "node": name, "draining": draining, "kept": kept });
    output::print(client.output, &value, || {
        if !draining {
            return format!("{name} is in service");
        }
        let undo = addressed(&SuggestedCommand::new("undrain").operand(name).to_string());
        format!(
            "{name} is out of service{lasting}: its readiness probe fails, but it keeps serving \
             requests; to undo this, run: {undo}"
        )
    })
}

/// Sends the drain or undrain directly to the node. Returns whether the drain survives a restart.
async fn drain_at(
    node: &Http,
    name: &str,
    draining: bool,
    keep: bool,
) -> Result<bool, CommandFailure> {
    let status: StatusDocument = read(&node.get("/v1/status").await?)?;
    if status.node != name {
        let cause = format!("--node points to node {:?}, not {name}", status.node);
        return Err(CommandFailure::usage(cause)
            .next(format!("pass the peer port of {name}, or omit --node")));
    }

    let path = format!("/v1/{}?keep={keep}", if draining { "drain" } else { "undrain" });
    Ok(node.json(Method::POST, &path, None).await?["kept"] == true)
}

pub(crate) async fn forget(arguments: &ForgetArguments) -> Result<(), CommandFailure> {
    let ForgetArguments { name, group, client } = arguments;
    if let Some(group) = group {
        return groups::forget(group, client).await;
    }

    let name = name.as_deref().unwrap_or_default();
    client.connect_to_write().await?.forget(name).await?;
    let value = json!({ "node": name, "forgotten": true });
    output::print(client.output, &value, || format!("removed {name} from the node list"))
}
