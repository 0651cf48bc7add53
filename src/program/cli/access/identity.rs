//! `join-token` and `token`: create tokens for nodes, people and programs.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tradewind_client::api::{GroupTokenRequest, TokenRequest};
use tradewind_client::credential::GET_A_TOKEN;
use tradewind_client::failure::CommandFailure;
use tradewind_client::{output, token};
use tradewind_identity::grant::Grant;
use tradewind_identity::group_token::JoinToken;
use tradewind_model::moment::millis;
use tradewind_model::readiness::DRAIN_PREFIX;
use tradewind_platform::storage::private_file;

use super::groups;
use crate::cli::connection::FleetArguments;
use crate::cli::values::duration;

#[derive(Debug, Args)]
pub(crate) struct JoinTokenArguments {
    /// The name of the node: [a-z0-9-]{1,63}
    #[arg(long, required_unless_present = "group")]
    id: Option<String>,
    /// Create a reusable join token for this node group, for use in a launch template or
    /// Deployment. Anyone with the token can obtain the private keys of all the fleet's
    /// certificates
    #[arg(long, value_name = "NAME", conflicts_with_all = ["id", "replace"])]
    group: Option<String>,
    /// The region of the node, or of the group's nodes
    #[arg(long, default_value = "")]
    region: String,
    /// Accept the group token only from this network, such as 10.1.0.0/16 (repeatable)
    #[arg(long, value_name = "NETWORK", value_delimiter = ',', conflicts_with = "id")]
    from: Vec<String>,
    /// Restrict rule writes on the node to ids with this prefix (repeatable). Nodes in a group
    /// cannot write any rules without this flag; pass '*' to allow all rules
    #[arg(long = "write", value_name = "PREFIX")]
    write: Vec<String>,
    /// How long the token is valid, up to a year [default: 1h, and 90d with --group]
    #[arg(long)]
    valid: Option<String>,
    /// Revoke the certificate of an existing node with the same name
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    client: FleetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct TokenArguments {
    /// The name of the user or program: [a-z0-9-]{1,63}
    name: Option<String>,
    /// The token's role: reader, writer, operator or purger. A purger can only purge the cache and
    /// requires --host [default: reader]
    #[arg(long)]
    role: Option<String>,
    /// Restrict writes to rules whose ids have this prefix (repeatable)
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,
    /// Restrict writes to rules for these hosts, such as '*.shop.example.com' (repeatable). '*'
    /// also allows maintenance rules and rules without hosts. With --prefix alone, the token can
    /// use any host not claimed by a rule outside the prefix
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// Restrict the token to using, and adding targets to, these pools, such as prod/shop or 'prod/*'
    /// (repeatable). With only this flag, the token can only write rules that add targets to them.
    /// With --prefix or --host but no --pool, it cannot access any pool
    #[arg(long, value_name = "POOL")]
    pool: Vec<String>,
    /// With --prefix or --host, restrict the token's rules to these named ports, such as ssh or
    /// 'spare-*' (repeatable) [default: only the default listeners]
    #[arg(long, value_name = "NAME")]
    port: Vec<String>,
    /// How long the token is valid, up to a year
    #[arg(long, default_value = "90d")]
    valid: String,
    /// Save the token to this file, readable only by its owner. Without NAME, create a shared
    /// cluster token unless the file already contains one
    #[arg(long)]
    out: Option<PathBuf>,
    /// Print your current token, for use with curl, grpcurl or the dashboard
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
            "note: anyone with this token can join the fleet and obtain the private keys of all its \
             certificates; keep it in a secret store, not in user data or an image"
        );
        if may_drain {
            eprintln!("note: anyone with this token can also drain every region");
        } else {
            eprintln!(
                "note: to drain regions through these nodes while the orchestrators are down, the \
                 token needs --write {DRAIN_PREFIX} (with the dot)"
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
        let missing = || CommandFailure::failed("no token is configured").next(GET_A_TOKEN);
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
            "this would create a token for a user named {word}; pass --role if that is what you \
             intended"
        );
        return Err(CommandFailure::usage(cause).next(next));
    }

    let role = role.unwrap_or_else(|| "reader".to_owned());
    match (name, out) {
        (None, Some(out)) => token::create(&out),
        (Some(_), _) if role == "node" => Err(CommandFailure::usage("nodes require a join token")
            .next("tradewind join-token --id NAME")),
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
            "pass a name for a personal token, --out FILE for a new cluster token, or --show",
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
        eprintln!(
            "note: this token cannot outlive your own token, so it expires at {}",
            output::time(expires)
        );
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
            CommandFailure::failed(format!("failed to write {}", out.display()))
                .evidence(error.to_string())
        });
    }

    let value = json!({ "token": token, "expires": output::time(expires) });
    output::print(client.output, &value, || token)
}

/// Warns on a terminal if a new token contains a loopback address, which other machines cannot use.
/// Scripts get no warning, because some read the token from both output streams together.
fn warn_of_loopback(token: &str) {
    let address = match JoinToken::parse(token) {
        Some(token) => token.addresses().into_iter().next(),
        None => Grant::parse(token).map(|grant| grant.address),
    };
    let is_loopback = |address: &String| {
        address.starts_with("localhost:")
            || address.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback())
    };

    if let Some(address) = address.filter(is_loopback)
        && std::io::stderr().is_terminal()
    {
        eprintln!(
            "warning: this token points to {address}, which is only reachable from this machine; to \
             use it elsewhere, first restart the orchestrator or `tradewind serve` with --advertise \
             HOST"
        );
    }
}
