//! Node groups: the table of groups in `status`, and `forget --group`.

use serde_json::json;
use tradewind_client::api::{ForgottenGroup, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::groups_proto::GroupRow;
use tradewind_model::text::plural::plural;

use crate::cli::connection::FleetArguments;
use crate::cli::suggestions::addressed;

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

pub(crate) async fn forget(group: &str, client: &FleetArguments) -> Result<(), CommandFailure> {
    let ForgottenGroup { forgotten, connected } =
        client.connect_to_write().await?.forget_group(group).await?;

    let value = json!({ "group": group, "forgotten": forgotten, "connected": connected });
    output::print(client.output, &value, || {
        if connected == 0 {
            return addressed(&format!(
                "removed group {group}, but its tokens are still valid; to revoke them, run: \
                 tradewind revoke --group {group} --force"
            ));
        }

        let forgotten = plural(forgotten, "lost node");
        let connected = plural(connected, "node");
        format!("removed {forgotten} from group {group}, which still has {connected} connected")
    })
}

/// Warns if the group runs in a region other than `region`, because its nodes could not use the new
/// token.
pub(super) async fn warn_of_other_region(client: &OrchestratorClient, group: &str, region: &str) {
    // The warning is only advice, so an error must not prevent the creation of the token.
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
