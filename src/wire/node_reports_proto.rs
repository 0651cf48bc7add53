//! What orchestrators tell each other about their nodes, as protobuf.

use std::time::Duration;

use super::error::WireError;
use super::stream::follow_proto::{NodeReader, follow_requests};
use super::{field, proto};
use crate::model::exchange::FromNode;
use crate::model::ids::NodeId;
use crate::model::moment::WallTime;

/// What a node said to another orchestrator.
#[derive(Clone, Debug)]
pub(crate) struct Relayed {
    pub(crate) node: NodeId,
    /// The number of its stream there.
    pub(crate) stream: u64,
    /// Since the stream was opened.
    pub(crate) age: Duration,
    /// None where the stream has ended. Never a ledger or overrides.
    pub(crate) said: Option<FromNode>,
    /// That of the sender's last beacon.
    pub(crate) tick: u64,
}

pub(crate) fn relay_message(relayed: &Relayed) -> proto::RelayResponse {
    let said = relayed.said.as_ref().map(|said| follow_requests(said).swap_remove(0));
    proto::RelayResponse {
        node: relayed.node.as_str().to_owned(),
        stream: relayed.stream,
        age_ms: u64::try_from(relayed.age.as_millis()).unwrap_or(u64::MAX),
        said,
        tick: relayed.tick,
        state: None,
    }
}

/// How the sender is. Releases that do not know it pass over a message without a node.
pub(crate) fn state_message(time: WallTime, trouble: String) -> proto::RelayResponse {
    let state = proto::OrchestratorState { time_ms: time.0, trouble };
    proto::RelayResponse { state: Some(state), ..proto::RelayResponse::default() }
}

/// `None` for what a later release relays.
pub(crate) fn read_relayed(message: &proto::RelayResponse) -> Result<Option<Relayed>, WireError> {
    let said = match &message.said {
        None => None,
        Some(said) => match NodeReader::default().push(said)? {
            Some(FromNode::Ledger(_) | FromNode::HandIn(_)) | None => return Ok(None),
            said => said,
        },
    };
    Ok(Some(Relayed {
        node: field::node_id(&message.node)?,
        stream: message.stream,
        age: Duration::from_millis(message.age_ms),
        said,
        tick: message.tick,
    }))
}
