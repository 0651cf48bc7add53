//! `login`, `logout` and `cluster`: manage the user's saved clusters, and select the current
//! cluster.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use serde_json::json;
use tradewind_client::api::OrchestratorClient;
use tradewind_client::clusters::{Clusters, SavedCluster};
use tradewind_client::credential::GET_A_TOKEN;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::{Format, say};
use tradewind_client::{output, token};
use tradewind_identity::grant;
use tradewind_identity::grant::{BadToken, Grant};
use tradewind_identity::group_token::JoinToken;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_platform::storage::text_file;

use crate::cli::connection::{FleetArguments, LOCAL_CLUSTER, ORCHESTRATOR};
use crate::cli::values::entries;

#[derive(Debug, Args)]
pub(crate) struct LoginArguments {
    /// The token [default: read from standard input]
    token: Option<String>,
    /// A name for the fleet [default: the orchestrator's host name]
    #[arg(long)]
    name: Option<String>,
    /// The orchestrator's URL, when logging in with a shared cluster token. Personal tokens already
    /// contain the address (repeatable) [default: http://127.0.0.1:7400]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    orchestrator: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List saved fleets; the current one is marked with *
    List {
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Switch to another fleet; `local` is the orchestrator on this machine
    Use {
        /// The name of the fleet
        name: String,
    },
    /// Add a fleet without logging in; pass --orchestrator, and --token-file if it requires a token
    Add {
        /// A name for the fleet
        name: String,
        #[command(flatten)]
        client: FleetArguments,
    },
}

pub(crate) async fn log_in(arguments: LoginArguments) -> Result<(), CommandFailure> {
    let token = match arguments.token {
        Some(token) => token,
        None => text_file::read_from(std::io::stdin(), SMALL_FILE_BYTES).map_err(|error| {
            CommandFailure::usage(format!("failed to read standard input: {error}"))
        })?,
    };
    let token = token.trim();

    let mut urls = entries(&arguments.orchestrator);
    let name = arguments.name.map(check_name).transpose()?;
    if JoinToken::parse(token).is_some() {
        return Err(CommandFailure::usage(BadToken::ForJoining.as_str()));
    }

    // Verify and record the token: a personal one (a grant), or else the shared cluster token.
    let mut saved = Clusters::read()?;
    let (name, destination) = match Grant::parse(token) {
        Some(grant) => {
            check_personal(&grant, &urls)?;
            (saved.log_in(name, &grant, token), format!("{} as {}", grant.address, grant.identity))
        }
        None => {
            if urls.is_empty() {
                urls.push(ORCHESTRATOR.to_owned());
            }
            check_shared(token, &urls).await?;
            let destination = format!("{} with the cluster token", urls.join(", "));
            (saved.log_in_shared(name, urls, token), destination)
        }
    };

    say!("logged in to {destination}; token saved to {}", saved.save()?.display());
    say!("the current fleet is now {name}; to switch, run: tradewind fleet use NAME");
    Ok(())
}

fn check_personal(grant: &Grant, urls: &[String]) -> Result<(), CommandFailure> {
    if !urls.is_empty() {
        let cause =
            format!("this token already contains the orchestrator's address: {}", grant.address);
        return Err(CommandFailure::usage(cause).next("omit --orchestrator"));
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    if u128::from(grant.expires.0) <= now.as_millis() {
        return Err(CommandFailure::usage(BadToken::Expired.as_str()));
    }
    Ok(())
}

/// Asks the orchestrator whether it accepts a shared cluster token. Such a token has no format that
/// could be verified locally.
async fn check_shared(token: &str, urls: &[String]) -> Result<(), CommandFailure> {
    // A truncated personal token looks like a shared one. Refuse it here, so that it is not sent
    // without encryption.
    let is_corrupt = token.contains(grant::PREFIX) || token.contains(['\r', '\n']);
    if is_corrupt || token.len() < token::MIN_TOKEN_LENGTH {
        let cause = "invalid token; copy the complete output of `tradewind token`";
        return Err(CommandFailure::usage(cause));
    }

    let checked =
        OrchestratorClient::connect_any(urls, Some(token)).await?.propagation(0, "").await;
    checked.map(drop).map_err(|failure| {
        CommandFailure::failed(format!("{} did not accept this token", urls.join(", ")))
            .evidence(failure.reason())
            .next(GET_A_TOKEN)
    })
}

/// Removes a saved cluster and its login. Without a name, removes the current cluster.
pub(crate) fn log_out(name: Option<String>) -> Result<(), CommandFailure> {
    let mut saved = Clusters::read()?;
    let Some(name) = name.or_else(|| saved.current.clone()) else {
        say!("you are not logged in");
        return Ok(());
    };

    saved.clusters.remove(&name).ok_or_else(|| unknown_cluster(&name, &saved))?;
    saved.current.take_if(|current| *current == name);
    saved.save()?;

    say!(
        "removed {name} and its credentials; the current fleet is now {}",
        saved.current.as_deref().unwrap_or(LOCAL_CLUSTER)
    );
    Ok(())
}

pub(crate) fn run(command: ClusterCommand) -> Result<(), CommandFailure> {
    let mut saved = Clusters::read()?;
    match command {
        ClusterCommand::List { output } => return list(&saved, output),
        ClusterCommand::Use { name } => {
            if name != LOCAL_CLUSTER && !saved.clusters.contains_key(&name) {
                return Err(unknown_cluster(&name, &saved));
            }

            say!("switched to fleet {name}");
            saved.current = Some(name).filter(|name| name != LOCAL_CLUSTER);
        }
        ClusterCommand::Add { name, client } => {
            let name = check_name(name)?;
            let orchestrator = client.urls()?;
            let token_file = client.token_file.map(std::path::absolute).transpose();
            let token_file =
                token_file.map_err(|error| CommandFailure::usage(error.to_string()))?;

            saved
                .clusters
                .insert(name.clone(), SavedCluster { orchestrator, token: None, token_file });
            let switch = SuggestedCommand::new("fleet use").operand(&name);
            say!("added {name}; to switch to it, run: {switch}");
        }
    }

    saved.save().map(|_| ())
}

fn list(saved: &Clusters, format: Format) -> Result<(), CommandFailure> {
    let here = (LOCAL_CLUSTER.to_owned(), SavedCluster::default());
    let known = std::iter::once((&here.0, &here.1)).chain(&saved.clusters);
    let current = saved.current.as_deref().unwrap_or(LOCAL_CLUSTER);
    let rows = known.map(|(name, cluster)| {
        let grant = cluster.token.as_deref().and_then(Grant::parse);
        let login = grant.map(|grant| grant.identity.name);
        (name, cluster.orchestrator.join(", "), login, name == current)
    });
    let rows: Vec<_> = rows.collect();

    let value = rows.iter().map(|(name, orchestrator, login, is_current)| {
        json!({
            "name": name, "orchestrator": orchestrator, "login": login, "current": is_current,
        })
    });
    output::print(format, &value.collect(), || {
        let rows = rows.iter().map(|(name, orchestrator, login, is_current)| {
            let mark = if *is_current { "*" } else { "" };
            let url = if *name == LOCAL_CLUSTER { "on this machine" } else { orchestrator };
            let login = login.as_deref().unwrap_or("-");
            [mark, name, login, url].map(str::to_owned).to_vec()
        });
        output::table(&["", "CLUSTER", "LOGIN", "ORCHESTRATOR"], rows.collect())
    })
}

fn unknown_cluster(name: &str, saved: &Clusters) -> CommandFailure {
    let known = saved.clusters.keys().map(String::as_str).chain([LOCAL_CLUSTER]);
    CommandFailure::usage(format!("unknown fleet {name}"))
        .evidence(format!("known fleets: {}", known.collect::<Vec<_>>().join(", ")))
}

/// Refuses a cluster name that is empty, is reserved, or could be mistaken for a URL or a list of
/// URLs.
fn check_name(name: String) -> Result<String, CommandFailure> {
    if name.is_empty() || name == LOCAL_CLUSTER || name.contains(['/', ',']) {
        return Err(CommandFailure::usage(format!("invalid fleet name {name:?}")));
    }
    Ok(name)
}
