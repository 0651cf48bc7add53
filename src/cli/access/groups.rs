//! Groups of nodes in the commands: their table in `status`, `forget --group` and `revoke --group`.

use serde_json::json;
use tradewind_control::wire::groups_proto::GroupRow;
use tradewind_model::plural::plural;

use super::uploads::exposure_warning;
use crate::cli::connection::FleetArguments;
use crate::console::client::{Client, ForgottenGroup, RevokedGroup};
use crate::console::failure::Failure;
use crate::console::output;

/// A line for each group.
pub(crate) fn table(groups: &[GroupRow]) -> String {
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
pub(crate) async fn forget(group: &str, client: &FleetArguments) -> Result<(), Failure> {
    let ForgottenGroup { forgotten, connected } =
        client.connect_to_write().await?.forget_group(group).await?;
    let value = json!({ "group": group, "forgotten": forgotten, "connected": connected });
    output::print(client.output, &value, || {
        if connected == 0 {
            return format!(
                "group {group} is forgotten; that revokes no token, but this does: tradewind revoke \
                 --group {group} --force"
            );
        }
        let (forgotten, connected) = (plural(forgotten, "lost node"), plural(connected, "node"));
        format!("forgot {forgotten} of group {group}, which still has {connected} connected")
    })
}

/// Warns that the running nodes of a group cannot use a token for this region.
pub(super) async fn warn_of_other_region(client: &Client, group: &str, region: &str) {
    // A token can be made without this advice.
    let Ok(fleet) = client.nodes().await else { return };
    let running = fleet.groups.iter().find(|known| known.name == group && known.nodes > 0);
    if let Some(known) = running.filter(|known| known.region != region) {
        eprintln!(
            "warning: group {group} runs in region {:?}, and its nodes cannot renew their \
             certificates with a token for region {region:?}; check --region",
            known.region
        );
    }
}

/// Refuses a name that may be misspelt: its revocation would leave a leaked token valid.
fn check_known(group: &str, known: &[GroupRow]) -> Result<(), Failure> {
    let names: Vec<&str> = known.iter().map(|known| known.name.as_str()).collect();
    if names.contains(&group) {
        return Ok(());
    }
    let evidence = if names.is_empty() {
        "no group has a known node".to_owned()
    } else {
        format!("known groups: {}", names.join(", "))
    };
    let cause = format!("the orchestrator knows no node of group {group}; nothing was revoked");
    Err(Failure::failed(cause)
        .evidence(evidence)
        .next("correct the name, or add --force if the group has a token but no nodes"))
}

/// `tradewind revoke --group NAME`.
pub(super) async fn revoke(
    group: &str,
    tokens_only: bool,
    force: bool,
    client: &FleetArguments,
) -> Result<(), Failure> {
    let connected = client.connect_to_write().await?;
    if !force {
        check_known(group, &connected.nodes().await?.groups)?;
    }
    let RevokedGroup { nodes, certificates, uploads } =
        connected.revoke_group(group, tokens_only).await?;
    let value = json!({
        "group": group, "tokensOnly": tokens_only, "nodes": nodes, "certificates": certificates,
        "uploads": uploads,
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
        lines.extend(exposure_warning(&uploads));
        if nodes > 0 && !tokens_only {
            let revoked =
                if certificates > 0 { ", and serve certificates that the CA revokes" } else { "" };
            lines.push(format!(
                "the revoked nodes still take clients, but they get no more rules or drains, lose \
                 their relays{revoked}; unless their region was drained before, replace them at once"
            ));
        }
        output::lines(lines)
    })
}
