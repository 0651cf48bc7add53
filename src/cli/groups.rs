//! Groups of nodes in the commands: their table in `status`, `forget --group` and `revoke --group`.

use clap::Args;
use serde_json::json;

use super::connection::FleetArguments;
use super::{completion, nodes};
use crate::console::failure::Failure;
use crate::console::output;
use crate::model::plural::plural;
use crate::wire::proto::{ForgetGroupResponse, GroupStatus, RevokeGroupResponse};

#[derive(Debug, Args)]
pub(crate) struct ForgetArguments {
    /// The name of the node
    #[arg(add = completion::nodes(), required_unless_present = "group")]
    name: Option<String>,
    /// Remove the nodes that this group has lost. This revokes nothing
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    group: Option<String>,
    #[command(flatten)]
    client: FleetArguments,
}

/// A line for each group.
pub(super) fn table(groups: &[GroupStatus]) -> String {
    let unless_none = |count: u32| if count == 0 { "-".to_owned() } else { count.to_string() };
    let row = |group: &GroupStatus| {
        let expires = match group.token_expires_ms {
            0 => "-".to_owned(),
            at => output::time(at),
        };
        vec![
            group.name.clone(),
            group.region.clone(),
            group.nodes.to_string(),
            unless_none(group.lost),
            unless_none(group.attention),
            expires,
        ]
    };
    let heading = ["GROUP", "REGION", "NODES", "LOST", "ATTENTION", "TOKEN EXPIRES"];
    output::table(&heading, groups.iter().map(row).collect())
}

/// `tradewind forget`.
pub(super) async fn forget(arguments: &ForgetArguments) -> Result<(), Failure> {
    let ForgetArguments { name, group, client } = arguments;
    let Some(group) = group else {
        return nodes::forget(name.as_deref().unwrap_or_default(), client).await;
    };
    let ForgetGroupResponse { forgotten, connected } =
        client.connect_to_write().await?.forget_group(group).await?;
    let value = json!({ "group": group, "forgotten": forgotten, "connected": connected });
    output::print(client.output, &value, || {
        if connected == 0 {
            return format!(
                "group {group} is forgotten; its tokens stay valid until: tradewind revoke --group \
                 {group}"
            );
        }
        let (forgotten, connected) = (plural(forgotten, "lost node"), plural(connected, "node"));
        format!("forgot {forgotten} of group {group}, which still has {connected} connected")
    })
}

/// `tradewind revoke --group NAME`.
pub(super) async fn revoke(
    group: &str,
    tokens_only: bool,
    client: &FleetArguments,
) -> Result<(), Failure> {
    let RevokeGroupResponse { nodes, certificates } =
        client.connect_to_write().await?.revoke_group(group, tokens_only).await?;
    let value = json!({
        "group": group, "tokensOnly": tokens_only, "nodes": nodes, "certificates": certificates,
    });
    output::print(client.output, &value, || {
        let running = plural(nodes, "running node");
        let mut lines = vec![match (nodes, tokens_only) {
            (0, _) => {
                format!("revoked the tokens of group {group}; none of its nodes is connected")
            }
            (_, true) => format!(
                "revoked the tokens of group {group}; without a new one, the certificates of its \
                 {running} expire within seven days"
            ),
            (_, false) => {
                format!(
                    "revoked the tokens of group {group}, and the certificates of its {running}"
                )
            }
        }];
        if certificates > 0 {
            lines.push(format!(
                "replacing {} of the fleet, because the token gave access to the keys; see \
                 `tradewind certificate list`",
                plural(certificates, "certificate")
            ));
        }
        output::lines(lines)
    })
}
