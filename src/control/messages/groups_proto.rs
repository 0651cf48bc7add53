//! Groups of nodes in the fleet service and in the fleet document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_monitor::problems::groups::Group;
use tradewind_proto::v1 as proto;

const MAX_GROUPS: usize = 1_000;

/// A node group; `GroupStatus` in `fleet.proto` describes the fields.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupRow {
    pub name: String,
    pub region: String,
    pub nodes: u32,
    pub lost: u32,
    pub attention: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_expires_at: Option<u64>,
}

impl From<proto::GroupStatus> for GroupRow {
    fn from(status: proto::GroupStatus) -> GroupRow {
        let proto::GroupStatus { name, region, nodes, lost, attention, token_expires_ms } = status;
        let token_expires_at = (token_expires_ms > 0).then_some(token_expires_ms);
        GroupRow { name, region, nodes, lost, attention, token_expires_at }
    }
}

/// The rows of the table of groups.
pub fn group_rows(groups: &[Group<'_>]) -> Vec<proto::GroupStatus> {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let row = |group: &Group<'_>| proto::GroupStatus {
        name: group.name.to_string(),
        region: group.region.to_owned(),
        nodes: count(group.running.len()),
        lost: count(group.lost.len()),
        attention: count(group.attention),
        token_expires_ms: group.first_expiring_token().map_or(0, |token| token.token_expires.0),
    };
    groups.iter().take(MAX_GROUPS).map(row).collect()
}
