//! The relays that an orchestrator sends to a node, as protobuf.

use crate::model::follow::RelayNode;
use crate::model::limits;
use crate::wire::error::WireError;
use crate::wire::field;
use crate::wire::proto;

/// Relays as a message.
pub(crate) fn message(relays: &[RelayNode]) -> proto::Relays {
    let message = |relay: &RelayNode| proto::Relay {
        region: relay.region.clone(),
        node: relay.node.as_str().to_owned(),
        address: relay.address.to_string(),
    };
    proto::Relays { relays: relays.iter().map(message).collect() }
}

/// Reads relays from a message.
pub(crate) fn read(message: &proto::Relays) -> Result<Vec<RelayNode>, WireError> {
    field::at_most(message.relays.len(), limits::RELAYS, "relays")?;
    let read = |relay: &proto::Relay| {
        Ok(RelayNode {
            region: field::word(relay.region.clone(), "region")?,
            node: field::node_id(&relay.node)?,
            address: relay.address.parse().map_err(|_| WireError::Undecodable("address"))?,
        })
    };
    message.relays.iter().map(read).collect()
}
