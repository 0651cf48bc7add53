//! Groups of nodes in the fleet service and in the fleet document.

use serde_json::{Value, json};
use tradewind_engine::problems::groups::Group;
use tradewind_proto::v1 as proto;

/// Groups that a message or a document lists.
const MAX_GROUPS: usize = 1_000;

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

/// A row as the fleet document has it.
pub fn group_json(row: &proto::GroupStatus) -> Value {
    let mut group = json!({
        "name": row.name,
        "region": row.region,
        "nodes": row.nodes,
        "lost": row.lost,
        "attention": row.attention,
    });
    if row.token_expires_ms > 0 {
        group["tokenExpiresAt"] = row.token_expires_ms.into();
    }
    group
}
