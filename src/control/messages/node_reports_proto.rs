//! Node reports, which orchestrators send each other about their nodes, as protobuf.
//!
//! The protobuf messages have `Relay` in their names after `RelayService`, whose name is on the
//! wire. They have nothing to do with the relays that forward requests between regions.

use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::purge_batch::PurgeUpdate;
use tradewind_model::protocol::sync_source::SyncReport;
use tradewind_proto::codecs::{AsIs, Millis};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{message, v1 as proto};

use super::stream::follow_proto::{NodeReader, follow_requests};
use super::sync_source::heartbeat_message;

/// A node's message, as its orchestrator forwards it to the other orchestrators.
#[derive(Clone, Debug)]
pub struct NodeReport {
    pub node: NodeId,
    /// The number of the node's stream at its orchestrator.
    pub stream: u64,
    /// The time since the stream was opened.
    pub age: Duration,
    /// The node's message, or `None` if its stream has ended. Ledgers and overrides are never
    /// forwarded.
    pub said: Option<FromNode>,
    /// The tick (sequence number) of the last beacon that the sending orchestrator has issued.
    pub tick: u64,
}

message!(NodeReport as proto::NodeReportsResponse {
    node,
    stream = AsIs,
    age: age_ms = Millis,
    said: _,
    tick = AsIs,
});

pub fn node_report_message(report: &NodeReport) -> proto::NodeReportsResponse {
    let said = report.said.as_ref().map(|said| follow_requests(said).swap_remove(0));
    proto::NodeReportsResponse { said, ..report.to_wire() }
}

/// Builds a message with the sending orchestrator's state. It names no node.
pub fn state_message(time: WallTime, error: String) -> proto::NodeReportsResponse {
    let state = proto::OrchestratorState { time_ms: time.0, error };
    proto::NodeReportsResponse { state: Some(state), ..proto::NodeReportsResponse::default() }
}

/// Builds a message that forwards a `sync` heartbeat. It names no node.
pub fn passed_on_heartbeat(heartbeat: &SyncReport) -> proto::NodeReportsResponse {
    let heartbeat = Some(heartbeat_message(heartbeat));
    proto::NodeReportsResponse { heartbeat, ..proto::NodeReportsResponse::default() }
}

/// Builds a message with batches of purges. Send it only to an orchestrator that has stated its
/// purge positions, which say how far it has read each log of purges.
pub fn purges_message(update: &PurgeUpdate) -> proto::NodeReportsResponse {
    proto::NodeReportsResponse {
        purges: Some(update.to_wire()),
        ..proto::NodeReportsResponse::default()
    }
}

/// Parses a node report. Returns `None` for a kind of message that only a later release sends.
pub fn read_node_report(
    message: &proto::NodeReportsResponse,
) -> Result<Option<NodeReport>, WireError> {
    let said = match &message.said {
        None => None,
        Some(said) => match NodeReader::default().push(said)? {
            Some(FromNode::Ledger(_) | FromNode::AdoptionRequest(_)) | None => return Ok(None),
            read => read,
        },
    };
    Ok(Some(NodeReport { said, ..Field::from_wire(message, "report")? }))
}
