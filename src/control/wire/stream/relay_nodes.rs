//! The relays and parents that an orchestrator sends to a node, as protobuf.

use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::protocol::follow::{RelayList, RelayNode};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

/// Relays as a message.
pub(crate) fn message(list: &RelayList) -> proto::Relays {
    let names = |nodes: &[NodeId]| nodes.iter().map(|node| node.as_str().to_owned()).collect();
    proto::Relays {
        relays: list.relays.iter().map(relay_message).collect(),
        draining: names(&list.draining),
        removed: names(&list.removed),
    }
}

/// Reads relays from a message.
pub(crate) fn read(message: &proto::Relays) -> Result<RelayList, WireError> {
    field::at_most(message.relays.len(), limits::RELAYS, "relays")?;
    Ok(RelayList {
        relays: message.relays.iter().map(read_relay).collect::<Result<_, WireError>>()?,
        draining: read_names(&message.draining, "draining")?,
        removed: read_names(&message.removed, "removed")?,
    })
}

/// Parents as a message.
pub(crate) fn parents_message(parents: &[RelayNode]) -> proto::Parents {
    proto::Parents { parents: parents.iter().map(relay_message).collect() }
}

/// Reads parents from a message.
pub(crate) fn read_parents(message: &proto::Parents) -> Result<Vec<RelayNode>, WireError> {
    field::at_most(message.parents.len(), limits::PARENTS, "parents")?;
    message.parents.iter().map(read_relay).collect()
}

fn relay_message(relay: &RelayNode) -> proto::Relay {
    proto::Relay {
        region: relay.region.clone(),
        node: relay.node.as_str().to_owned(),
        address: relay.address.to_string(),
    }
}

fn read_relay(relay: &proto::Relay) -> Result<RelayNode, WireError> {
    Ok(RelayNode {
        region: field::word(relay.region.clone(), "region")?,
        node: field::node_id(&relay.node)?,
        address: relay.address.parse().map_err(|_| WireError::Undecodable("address"))?,
    })
}

fn read_names(names: &[String], field: &'static str) -> Result<Vec<NodeId>, WireError> {
    field::at_most(names.len(), limits::RELAYS, field)?;
    names.iter().map(|name| field::node_id(name)).collect()
}
