//! `drain`, `undrain` and `forget` for single nodes.

use clap::Args;
use http::Method;
use serde_json::json;
use tradewind_control::wire::peer::json::status::StatusDocument;

use crate::cli::access::groups;
use crate::cli::completion;
use crate::cli::connection::FleetArguments;
use crate::console::failure::CommandFailure;
use crate::console::http::{Http, read};
use crate::console::output;

#[derive(Debug, Args)]
pub(crate) struct ForgetArguments {
    /// The name of the node
    #[arg(add = completion::nodes(), required_unless_present = "group")]
    pub(crate) name: Option<String>,
    /// Remove the nodes that this node group has lost. This revokes nothing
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
        let cause = format!("{name} is out of service, but only until it restarts");
        return Err(
            CommandFailure::failed(cause).next("upgrade the node and the orchestrators for --keep")
        );
    }

    let lasting = if kept { ", also after a restart" } else { "" };
    let value = json!({ "node": name, "draining": draining, "kept": kept });
    output::print(client.output, &value, || {
        if !draining {
            return format!("{name} is in service");
        }
        format!(
            "{name} is out of service{lasting}: its readiness probe fails, and it serves on; to put \
             it back: tradewind undrain {name}"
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
        let cause = format!("--node leads to {:?}, and not to {name}", status.node);
        return Err(CommandFailure::usage(cause)
            .next(format!("name the peer port of {name}, or leave out --node")));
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
    output::print(client.output, &value, || format!("{name} is forgotten"))
}
