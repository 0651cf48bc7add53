//! Groups of nodes in the commands: their table in `status`, `forget --group` and `revoke --group`.

use serde_json::json;

use super::connection::FleetArguments;
use crate::console::client::{ForgottenGroup, GroupRow, RevokedGroup};
use crate::console::failure::Failure;
use crate::console::output;
use crate::model::plural::plural;

/// A line for each group.
pub(super) fn table(groups: &[GroupRow]) -> String {
    let unless_none = |count: u32| if count == 0 { "-".to_owned() } else { count.to_string() };
    let row = |group: &GroupRow| {
        let expires = group.token_expires_at.map_or_else(|| "-".to_owned(), output::time);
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

/// `tradewind forget --group NAME`.
pub(super) async fn forget(group: &str, client: &FleetArguments) -> Result<(), Failure> {
    let ForgottenGroup { forgotten, connected } =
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
    let RevokedGroup { nodes, certificates } =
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
