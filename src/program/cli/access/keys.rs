//! `tradewind keys`: lists, rotates and retires the keys of a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_orchestrator::offline_admin;

use crate::cli::connection::FleetArguments;
use crate::console::failure::CommandFailure;
use crate::console::local_data;
use crate::console::output::{self, say};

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
    /// Replace the cluster key and the fleet's CA; run it on the machine of an orchestrator
    Rotate {
        /// Directory of cluster.key and authority.key: --keys, or else --data, of the orchestrator
        /// [default: that of the orchestrator on this machine]
        #[arg(long, env = "TRADEWIND_DATA")]
        data: Option<PathBuf>,
    },
    /// Refuse everything that former keys have certified
    Retire {
        /// Retire them even if such a certificate or token is still in use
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
            lines.push("\nCertificates and tokens of former keys are used by:".to_owned());
            lines.extend(keys.users_of_former_keys.iter().map(|holder| format!("  {holder}")));
        }
        lines.join("\n")
    })
}

fn rotate(data: &std::path::Path) -> Result<(), CommandFailure> {
    let key = offline_admin::rotate_keys(data).map_err(|error| {
        CommandFailure::failed(format!("the keys were not replaced: {error}")).next(
            "run this where an orchestrator has its keys, or name their directory with --data",
        )
    })?;

    let data = data.display();
    say!(
        "made a new cluster key ({key}) in {data}; it is used once the orchestrator was started again"
    );
    say!(
        "next: restart this orchestrator; copy cluster.key and authority.key to each other one, and \
         restart it; back both files up; make new tokens for people, programs and groups; when `tradewind keys` \
         lists nobody any more, run `tradewind keys retire`"
    );
    Ok(())
}

async fn retire(client: &FleetArguments, yes: bool) -> Result<(), CommandFailure> {
    let connected = client.connect_to_write().await?;
    let users = connected.list_keys().await?.users_of_former_keys;
    if !users.is_empty() && !yes {
        let cause = "somebody still uses what a former key has certified";
        return Err(CommandFailure::failed(cause).evidence(users.join(", ")).next(
            "wait until nodes have renewed their certificates, and make new tokens for the others; or \
             refuse them now: tradewind keys retire --yes",
        ));
    }

    match connected.retire_keys().await? {
        0 => say!("there is no former key that is still valid"),
        1 => say!("retired a former key: nothing that it signed is valid any more"),
        count => say!("retired {count} former keys: nothing that they signed is valid any more"),
    }
    Ok(())
}
