//! Node reports, which orchestrators send each other about their nodes, as protobuf.
//!
//! The messages have `Relay` in their released names, but have nothing to do with relays of
//! regions.

use std::time::Duration;

use super::error::WireError;
use super::purges::batch_proto::update_message;
use super::stream::follow_proto::{NodeReader, follow_requests};
use super::sync_source::heartbeat_message;
use super::{field, proto};
use crate::model::exchange::FromNode;
use crate::model::ids::NodeId;
use crate::model::moment::WallTime;
use crate::model::purge_batch::PurgeUpdate;
use crate::model::sync_source::Heartbeat;

/// A message that a node sent to its orchestrator, which passes it on to the others.
#[derive(Clone, Debug)]
pub(crate) struct NodeReport {
    pub(crate) node: NodeId,
    /// The number of the node's stream at its orchestrator.
    pub(crate) stream: u64,
    /// The time since the stream was opened.
    pub(crate) age: Duration,
    /// None where the stream has ended. Never a ledger or overrides.
    pub(crate) said: Option<FromNode>,
    /// The tick of the sender's last beacon.
    pub(crate) tick: u64,
}

pub(crate) fn node_report_message(report: &NodeReport) -> proto::RelayResponse {
    let said = report.said.as_ref().map(|said| follow_requests(said).swap_remove(0));
    proto::RelayResponse {
        node: report.node.as_str().to_owned(),
        stream: report.stream,
        age_ms: u64::try_from(report.age.as_millis()).unwrap_or(u64::MAX),
        said,
        tick: report.tick,
        state: None,
        heartbeat: None,
        purges: None,
    }
}

/// The state of the sender. Earlier releases ignore it, because the message names no node.
pub(crate) fn state_message(time: WallTime, trouble: String) -> proto::RelayResponse {
    let state = proto::OrchestratorState { time_ms: time.0, trouble };
    proto::RelayResponse { state: Some(state), ..proto::RelayResponse::default() }
}

/// A heartbeat that the sender has received. Earlier releases ignore it for the same reason.
pub(crate) fn passed_on_heartbeat(heartbeat: &Heartbeat) -> proto::RelayResponse {
    let heartbeat = Some(heartbeat_message(heartbeat));
    proto::RelayResponse { heartbeat, ..proto::RelayResponse::default() }
}

/// Batches of purges. Only for an orchestrator that has stated its positions.
pub(crate) fn purges_message(update: &PurgeUpdate) -> proto::RelayResponse {
    proto::RelayResponse { purges: Some(update_message(update)), ..proto::RelayResponse::default() }
}

/// `None` for a kind of message that only a later release sends.
pub(crate) fn read_node_report(
    message: &proto::RelayResponse,
) -> Result<Option<NodeReport>, WireError> {
    let said = match &message.said {
        None => None,
        Some(said) => match NodeReader::default().push(said)? {
            Some(FromNode::Ledger(_) | FromNode::HandIn(_)) | None => return Ok(None),
            said => said,
        },
    };
    Ok(Some(NodeReport {
        node: field::node_id(&message.node)?,
        stream: message.stream,
        age: Duration::from_millis(message.age_ms),
        said,
        tick: message.tick,
    }))
}
