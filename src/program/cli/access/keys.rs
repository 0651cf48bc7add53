//! `tradewind keys`: lists, rotates and retires the keys of a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_client::{local_data, output};
use tradewind_orchestrator::offline_admin;

use crate::cli::connection::FleetArguments;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct KeysArguments {
    #[command(subcommand)]
    command: Option<KeysCommand>,
    #[command(flatten)]
    client: FleetArguments,
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Replace the cluster key and the fleet's CA; run this on an orchestrator's machine
    Rotate {
        /// The directory containing cluster.key and authority.key: the orchestrator's --keys
        /// directory if set, otherwise its --data directory [default: the local orchestrator's
        /// directory]
        #[arg(long, env = "TRADEWIND_DATA")]
        data: Option<PathBuf>,
    },
    /// Reject all certificates and tokens signed by previous keys
    Retire {
        /// Retire the keys even if certificates or tokens signed by them are still in use
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        client: FleetArguments,
    },
}

pub(crate) async fn run(arguments: KeysArguments) -> Result<(), CommandFailure> {
    match arguments.command {
        None => list(&arguments.client).await,
        Some(KeysCommand::Rotate { data }) => rotate(&local_data::or_found(data)),
        Some(KeysCommand::Retire { yes, client }) => retire(&client, yes).await,
    }
}

async fn list(client: &FleetArguments) -> Result<(), CommandFailure> {
    let keys = client.connect().await?.list_keys().await?;

    let value = json!({
        "keys": keys.keys.iter().map(|key| json!({ "key": key.key, "state": key.state })).collect::<Vec<_>>(),
        "usersOfFormerKeys": keys.users_of_former_keys,
    });
    output::print(client.output, &value, || {
        let mut lines: Vec<String> =
            keys.keys.iter().map(|key| format!("{}  {}", key.key, key.state)).collect();
        if !keys.users_of_former_keys.is_empty() {
            lines.push(
                "\nCertificates and tokens signed by previous keys are still used by:".to_owned(),
            );
            lines.extend(keys.users_of_former_keys.iter().map(|holder| format!("  {holder}")));
        }
        lines.join("\n")
    })
}

fn rotate(data: &std::path::Path) -> Result<(), CommandFailure> {
    let key = offline_admin::rotate_keys(data).map_err(|error| {
        CommandFailure::failed(format!("failed to rotate the keys: {error}")).next(
            "run this command on an orchestrator's machine, or pass the key directory with --data",
        )
    })?;

    let data = data.display();
    say!(
        "created a new cluster key ({key}) in {data}; it takes effect when the orchestrator \
         restarts"
    );
    say!(
        "next: restart this orchestrator, then copy cluster.key and authority.key to every other \
         orchestrator and restart it. Back up both files, and create new tokens for users, programs \
         and groups. Once `tradewind keys` lists no users of previous keys, run `tradewind keys \
         retire`"
    );
    Ok(())
}

async fn retire(client: &FleetArguments, yes: bool) -> Result<(), CommandFailure> {
    let connected = client.connect_to_write().await?;
    let users = connected.list_keys().await?.users_of_former_keys;
    if !users.is_empty() && !yes {
        let cause = "certificates or tokens signed by a previous key are still in use";
        return Err(CommandFailure::failed(cause).evidence(users.join(", ")).next(
            "wait for the nodes to renew their certificates, and reissue the remaining tokens; to \
             invalidate the old credentials now, run: tradewind keys retire --yes",
        ));
    }

    match connected.retire_keys().await? {
        0 => say!("no previous keys to retire"),
        1 => {
            say!("retired a previous key; certificates and tokens signed by it are no longer valid")
        }
        count => say!(
            "retired {count} previous keys; certificates and tokens signed by them are no longer \
             valid"
        ),
    }
    Ok(())
}
