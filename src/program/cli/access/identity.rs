//! `join-token` and `token`: create tokens for nodes, people and programs.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tradewind_model::moment::millis;
use tradewind_model::readiness::DRAIN_PREFIX;
use tradewind_platform::identity::grant::Grant;
use tradewind_platform::identity::group_token::JoinToken;
use tradewind_platform::storage::private_file;

use super::groups;
use crate::cli::connection::FleetArguments;
use crate::cli::values::duration;
use crate::console::client::{GroupTokenRequest, TokenRequest};
use crate::console::credential::GET_A_TOKEN;
use crate::console::failure::CommandFailure;
use crate::console::output;
use crate::console::token;

#[derive(Debug, Args)]
pub(crate) struct JoinTokenArguments {
    /// The name of the node: [a-z0-9-]{1,63}
    #[arg(long, required_unless_present = "group")]
    id: Option<String>,
    /// Make a token with which any number of nodes join this group, for a launch template or a
    /// Deployment. Whoever has the token gets the private keys of all certificates of the fleet
    #[arg(long, value_name = "NAME", conflicts_with_all = ["id", "replace"])]
    group: Option<String>,
    /// The region of the node, or of the nodes of the group
    #[arg(long, default_value = "")]
    region: String,
    /// Accept the token of a group only from this network, such as 10.1.0.0/16 (repeatable)
    #[arg(long, value_name = "NETWORK", value_delimiter = ',', conflicts_with = "id")]
    from: Vec<String>,
    /// Allow only rules whose ids start with this to be written at the node (repeatable). Nodes of a
    /// group write no rules without it, and every rule with '*'
    #[arg(long = "write", value_name = "PREFIX")]
    write: Vec<String>,
    /// How long the token is valid, up to a year [default: 1h, and 90d with --group]
    #[arg(long)]
    valid: Option<String>,
    /// Revoke the certificate of a node that has this name already
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    client: FleetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct TokenArguments {
    /// The person or the program: [a-z0-9-]{1,63}
    name: Option<String>,
    /// reader, writer, operator, or purger, which can only purge the cache and needs --host [default:
    /// reader]
    #[arg(long)]
    role: Option<String>,
    /// The token can write only rules whose ids start with this (repeatable)
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,
    /// The token can write only rules for these hosts, such as '*.shop.example.com' (repeatable).
    /// '*' also allows maintenance rules and rules without hosts. With --prefix alone, the token
    /// can use any host that no rule outside the prefix names
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// The token can add to and use only these pools, such as prod/shop or 'prod/*' (repeatable).
    /// With this flag alone, it writes only the rules that add to them. With --prefix or --host and
    /// without this flag, the token has no pools
    #[arg(long, value_name = "POOL")]
    pool: Vec<String>,
    /// With --prefix or --host, the token's rules can name only these ports, such as ssh or 'spare-*'
    /// (repeatable) [default: only the ordinary ports]
    #[arg(long, value_name = "NAME")]
    port: Vec<String>,
    /// How long the token is valid, up to a year
    #[arg(long, default_value = "90d")]
    valid: String,
    /// Write the token to this file, which only its owner can read. Without NAME, create a shared
    /// cluster token there, unless the file already has one
    #[arg(long)]
    out: Option<PathBuf>,
    /// Print the token that commands use here, for curl, grpcurl or the dashboard
    #[arg(long, conflicts_with_all = ["name", "out", "role", "prefix", "host", "pool", "port", "valid"])]
    show: bool,
    #[command(flatten)]
    client: FleetArguments,
}

pub(crate) async fn join_token(arguments: JoinTokenArguments) -> Result<(), CommandFailure> {
    let JoinTokenArguments { id, group, region, from, write, valid, replace, client } = arguments;

    // Create a token that all nodes of a group share, and point out what it gives access to.
    if let Some(group) = group {
        let valid = duration(valid.as_deref().unwrap_or("90d"))?;
        let connected = client.connect_to_write().await?;
        groups::warn_of_other_region(&connected, &group, &region).await;

        let may_drain =
            write.iter().any(|prefix| prefix == "*" || DRAIN_PREFIX.starts_with(prefix.as_str()));
        let request = GroupTokenRequest { group, region, from, write, valid_ms: millis(valid) };
        let (token, expires) = connected.create_group_token(request).await?;

        eprintln!(
            "note: whoever has this token can join the fleet and gets the private keys of all its \
             certificates; keep it in a store for secrets, not in user data or an image"
        );
        if may_drain {
            eprintln!("note: whoever has this token can also drain every region");
        } else {
            eprintln!(
                "note: to drain regions at these nodes while no orchestrator runs, the token needs \
                 --write {DRAIN_PREFIX} (with the dot)"
            );
        }
        return hand_out(token, expires, &client, None);
    }

    // Otherwise create a token for a single node.
    let valid_ms = millis(duration(valid.as_deref().unwrap_or("1h"))?);
    let request = TokenRequest {
        name: id.unwrap_or_default(),
        role: "node".into(),
        region,
        write,
        hosts: Vec::new(),
        valid_ms,
        replace,
        ..TokenRequest::default()
    };
    create(request, &client, None).await
}

pub(crate) async fn token(arguments: TokenArguments) -> Result<(), CommandFailure> {
    let TokenArguments { name, role, prefix, host, pool, port, valid, out, show, client } =
        arguments;
    if show {
        let missing = || CommandFailure::failed("commands use no token here").next(GET_A_TOKEN);
        let token = client.token()?.ok_or_else(missing)?;
        return output::print(client.output, &json!({ "token": token }), || token);
    }

    // Refuse `tradewind token list` and the like. The user probably meant a subcommand, not a token
    // for a holder named "list".
    if let Some(word @ ("list" | "ls" | "revoke" | "show" | "help")) = name.as_deref()
        && role.is_none()
    {
        let next = match word {
            "list" | "ls" => "tradewind tokens".to_owned(),
            "revoke" => "tradewind revoke NAME".to_owned(),
            flag => format!("tradewind token --{flag}"),
        };
        let cause = format!(
            "this would make a token for a holder named {word}; add --role if you mean that"
        );
        return Err(CommandFailure::usage(cause).next(next));
    }

    let role = role.unwrap_or_else(|| "reader".to_owned());
    match (name, out) {
        (None, Some(out)) => token::create(&out),
        (Some(_), _) if role == "node" => {
            Err(CommandFailure::usage("nodes join with another token")
                .next("tradewind join-token --id NAME"))
        }
        (Some(name), out) => {
            let request = TokenRequest {
                name,
                role,
                write: prefix,
                hosts: host,
                pools: pool,
                ports: port,
                valid_ms: millis(duration(&valid)?),
                ..TokenRequest::default()
            };
            create(request, &client, out.as_deref()).await
        }
        (None, None) => Err(CommandFailure::usage(
            "give a name for a personal token, --out FILE for a new cluster token, or --show",
        )),
    }
}

async fn create(
    request: TokenRequest,
    client: &FleetArguments,
    out: Option<&Path>,
) -> Result<(), CommandFailure> {
    let valid = Duration::from_millis(request.valid_ms);
    let (token, expires) = client.connect_to_write().await?.create_token(request).await?;

    let is_shortened = |grant: Grant| !grant.identity.issuers.is_empty() && grant.valid < valid;
    if Grant::parse(&token).is_some_and(is_shortened) {
        eprintln!("note: this token expires with yours, at {}", output::time(expires));
    }
    hand_out(token, expires, client, out)
}

/// Prints a new token, or writes it to a file.
fn hand_out(
    token: String,
    expires: u64,
    client: &FleetArguments,
    out: Option<&Path>,
) -> Result<(), CommandFailure> {
    warn_of_loopback(&token);

    if let Some(out) = out {
        return private_file::replace(out, token.as_bytes()).map_err(|error| {
            CommandFailure::failed(format!("{} cannot be written", out.display()))
                .evidence(error.to_string())
        });
    }

    let value = json!({ "token": token, "expires": output::time(expires) });
    output::print(client.output, &value, || token)
}

/// Warns on a terminal if a new token contains a loopback address, which other machines cannot use.
fn warn_of_loopback(token: &str) {
    let address = match JoinToken::parse(token) {
        Some(token) => token.addresses().into_iter().next(),
        None => Grant::parse(token).map(|grant| grant.address),
    };
    let address = address.and_then(|address| address.parse::<SocketAddr>().ok());

    if let Some(address) = address
        && address.ip().is_loopback()
        && std::io::stderr().is_terminal()
    {
        eprintln!(
            "warning: this token leads to {address}, which only this machine reaches; for other \
             machines, restart the orchestrator or `tradewind serve` with --advertise HOST first"
        );
    }
}
