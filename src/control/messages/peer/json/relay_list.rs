//! The lists of relays and of parent caches that a node shares with its neighbours.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::limits;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_proto::error::WireError;
use tradewind_proto::field;

use super::parts::{read, write};

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct RelayJson {
    region: String,
    node: String,
    address: SocketAddr,
    /// The regions that the node currently reaches through this relay.
    #[serde(default, rename = "detourTo", skip_serializing_if = "Vec::is_empty")]
    detour_to: Vec<String>,
}

pub fn relay_list_to_json(relays: &[RelayNode]) -> Vec<u8> {
    relays_with_detours_to_json(relays, |_| Vec::new())
}

/// Encodes relays as JSON, each with the regions that this node reaches through it.
pub fn relays_with_detours_to_json(
    relays: &[RelayNode],
    detours_through: impl Fn(&RelayNode) -> Vec<String>,
) -> Vec<u8> {
    let json = |relay: &RelayNode| RelayJson {
        region: relay.region.clone(),
        node: relay.node.as_str().to_owned(),
        address: relay.address,
        detour_to: detours_through(relay),
    };
    write(&relays.iter().map(json).collect::<Vec<RelayJson>>())
}

pub fn relay_list_from_json(bytes: &[u8]) -> Result<Vec<RelayNode>, WireError> {
    list_from_json(bytes, limits::RELAYS)
}

pub fn parent_list_from_json(bytes: &[u8]) -> Result<Vec<RelayNode>, WireError> {
    list_from_json(bytes, limits::PARENTS)
}

fn list_from_json(bytes: &[u8], limit: usize) -> Result<Vec<RelayNode>, WireError> {
    let json: Vec<RelayJson> = read(bytes, "relay list")?;
    field::at_most(json.len(), limit, "relays")?;

    let relay = |RelayJson { region, node, address, .. }| {
        let region = field::word(region, "region")?;
        let node = field::node_id(&node)?;
        Ok(RelayNode { region, node, address })
    };
    json.into_iter().map(relay).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_list_round_trips_up_to_size_limit() {
        let relay = r#"{"region":"sin","node":"sin1","address":"127.0.0.1:7600"}"#;
        let list = |length| format!("[{}]", vec![relay; length].join(",")).into_bytes();
        let relays = relay_list_from_json(&list(limits::RELAYS)).unwrap();
        assert_eq!(relay_list_to_json(&relays), list(limits::RELAYS));
        assert!(relay_list_from_json(&list(limits::RELAYS + 1)).is_err());
        let by_name = format!("[{}]", relay.replace("127.0.0.1", "localhost"));
        assert!(relay_list_from_json(by_name.as_bytes()).is_err());
    }
}
