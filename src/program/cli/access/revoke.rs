//! `tradewind revoke`: revokes a name or a group, and reports any access that remains.

use clap::Args;
use serde_json::json;
use tradewind_client::api::{Revoked, RevokedGroup, TokenRow};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::groups_proto::GroupRow;
use tradewind_identity::token_record::TokenState;
use tradewind_model::ids::NodeId;
use tradewind_model::protocol::group::GroupName;
use tradewind_model::text::plural::plural;

use super::tokens;
use super::uploads::exposure_warning;
use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

/// The advice for nodes that may not have applied `--drain`.
const DRAIN_BY_ADDRESS: &str = "--drain only takes effect once a node reaches an orchestrator; to \
 drain a node directly, run: tradewind drain NODE --node http://HOST:7500";

#[derive(Debug, Args)]
pub(crate) struct RevokeArguments {
    /// The node, user or program to revoke
    #[arg(required_unless_present = "group")]
    name: Option<String>,
    /// Revoke this node group's tokens and certificates, and reissue the fleet's certificates
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    group: Option<String>,
    /// Revoke only the group's tokens. They can no longer be used to join or renew, but running
    /// nodes keep working until their certificates expire
    #[arg(long, conflicts_with = "name")]
    tokens_only: bool,
    /// Revoke the group even if it has no known nodes
    #[arg(long, conflicts_with = "name")]
    force: bool,
    /// Also drain the revoked nodes, so that they report not ready until they rejoin
    #[arg(long, conflicts_with = "tokens_only")]
    drain: bool,
    #[command(flatten)]
    client: FleetArguments,
}

pub(crate) async fn run(arguments: &RevokeArguments) -> Result<(), CommandFailure> {
    let RevokeArguments { name, group, drain, client, .. } = arguments;
    if let Some(group) = group {
        return revoke_group(group, arguments).await;
    }

    let name = name.as_deref().unwrap_or_default();
    let revoked = client.connect_to_write().await?.revoke(name, *drain).await?;

    let value = json!({
        "name": name, "node": revoked.is_node, "unknown": revoked.is_unknown,
        "similar": revoked.similar_names, "drained": revoked.drained,
        "certificates": revoked.certificates, "uploads": revoked.uploads,
        "tokens": tokens::json(&revoked.made),
    });
    output::print(client.output, &value, || {
        addressed(&output::lines(summary(name, &revoked))) + &made_tokens(name, &revoked.made)
    })?;

    for warning in warnings(name, &revoked, *drain) {
        eprintln!("warning: {}", addressed(&warning));
    }
    Ok(())
}

fn summary(name: &str, revoked: &Revoked) -> Vec<String> {
    let mut lines = vec![if revoked.is_node {
        format!("revoked the certificate of node {name}")
    } else if revoked.is_unknown {
        format!("revoked the name {name}")
    } else {
        format!("revoked the tokens of {name}; no node found with this name")
    }];

    if revoked.drained > 0 {
        lines.push("the node will report not ready until it rejoins".to_owned());
    }
    lines.extend(exposure(revoked.certificates, &revoked.uploads, "the node had"));

    if let Some(group) = NodeId::parse(name).as_ref().and_then(GroupName::suggested_by) {
        lines.push(format!(
            "if the node joined with a group token, that token is still valid; to revoke it, run: \
             tradewind revoke --group {group}"
        ));
    }
    if name == "local" {
        let line = "each orchestrator will create a new operator.token for local commands";
        lines.push(line.to_owned());
    }

    lines
}

/// Returns the lines that report which certificates had their private keys exposed to the revoked
/// node or group.
fn exposure(replaced: u32, uploads: &[String], cause: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if replaced > 0 {
        lines.push(format!(
            "replacing {} in the fleet because {cause} the private keys; see `tradewind certificate \
             list`",
            plural(replaced, "certificate")
        ));
    }
    lines.extend(exposure_warning(uploads));
    lines
}

/// Formats the tokens that a revoked holder has issued: one table of revoked tokens, and one of the
/// rest. An empty line precedes each table.
fn made_tokens(name: &str, made: &[TokenRow]) -> String {
    let (ended, left): (Vec<_>, Vec<_>) =
        made.iter().cloned().partition(|token| token.state == TokenState::Revoked.as_str());

    let mut text = String::new();
    if !ended.is_empty() {
        let table = tokens::table(ended);
        text += &format!("\n\ntokens derived from those of {name} were also revoked:\n{table}");
        text += "\nreleases up to 0.2.0 do not record issuers; revoke tokens created with those \
         releases by name";
    }

    if !left.is_empty() {
        let table = tokens::table(left);
        text += &format!(
            "\n\n{name} created these tokens, which were NOT revoked; revoke any that {name} may \
             have kept a copy of:\n{table}"
        );
    }

    text
}

fn warnings(name: &str, revoked: &Revoked, drain: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if revoked.is_unknown {
        let mut warning = if revoked.is_node {
            format!("{name} not found in its group; the node has left or the name is misspelt")
        } else {
            format!(
                "no node or token named {name} was found; its tokens may have expired or been \
                 created by an older release, or the name may be misspelt (see `tradewind tokens`)"
            )
        };

        let mut similar = revoked.similar_names.clone();
        similar.extend(revoked.similar_groups.iter().map(|group| format!("--group {group}")));
        if !similar.is_empty() {
            warning += &format!("; similar names: {}", similar.join(", "));
        }
        warnings.push(warning);
    }

    if drain && !revoked.is_node {
        warnings.push(format!("--drain only applies to nodes, and node {name} was not found"));
    } else if drain && revoked.drained == 0 {
        warnings.push(format!("{name} may still report ready: {DRAIN_BY_ADDRESS}"));
    }

    warnings
}

/// Refuses to revoke an unknown group. If its name were misspelt, the command would seem to succeed
/// while the leaked token stayed valid.
fn check_known(group: &str, known: &[GroupRow]) -> Result<(), CommandFailure> {
    let names: Vec<&str> = known.iter().map(|known| known.name.as_str()).collect();
    if names.contains(&group) {
        return Ok(());
    }

    let evidence = if names.is_empty() {
        "no groups with known nodes found".to_owned()
    } else {
        format!("known groups: {}", names.join(", "))
    };
    let cause = format!("no nodes found in group {group}; nothing was revoked");
    Err(CommandFailure::failed(cause)
        .evidence(evidence)
        .next("correct the name, or add --force if the group has a token but no nodes"))
}

async fn revoke_group(group: &str, arguments: &RevokeArguments) -> Result<(), CommandFailure> {
    let RevokeArguments { tokens_only, force, drain, ref client, .. } = *arguments;
    let connected = client.connect_to_write().await?;
    if !force {
        check_known(group, &connected.nodes().await?.groups)?;
    }

    let RevokedGroup { nodes, certificates, uploads, drained } =
        connected.revoke_group(group, tokens_only, drain).await?;
    if drain && drained < nodes {
        let others = plural(nodes - drained, "node");
        eprintln!("warning: {others} may still report ready: {DRAIN_BY_ADDRESS}");
    }

    let value = json!({
        "group": group, "tokensOnly": tokens_only, "nodes": nodes, "certificates": certificates,
        "uploads": uploads, "drained": drained,
    });
    output::print(client.output, &value, || {
        // Say what was revoked.
        let running = plural(nodes, "running node");
        let mut lines = vec![match (nodes, tokens_only) {
            (0, _) => {
                format!("revoked the tokens of group {group}; none of its nodes is connected")
            }
            (_, true) => format!(
                "revoked the tokens of group {group}; without a new token, the certificates of its \
                 {running} will expire within seven days"
            ),
            (_, false) => {
                format!(
                    "revoked the tokens of group {group}, and the certificates of its {running}"
                )
            }
        }];
        lines.extend(exposure(certificates, &uploads, "the token granted access to"));

        // Say whether the group's nodes still take clients.
        if drained > 0 {
            lines.push(format!("drained {} until they rejoin", plural(drained, "node")));
        } else if drain && nodes == 0 {
            lines.push(
                "the group's nodes will be drained when they next reach an orchestrator".to_owned(),
            );
        } else if nodes > 0 && !tokens_only {
            let revoked = if certificates > 0 {
                ", and their TLS certificates are being revoked by the CA"
            } else {
                ""
            };
            lines.push(format!(
                "the revoked nodes still serve clients, but they no longer receive rule updates or \
                 drain commands and cannot use relays{revoked}; unless their region is already \
                 drained, run this command again with --drain --force, or replace them immediately"
            ));
        }

        output::lines(lines)
    })
}
