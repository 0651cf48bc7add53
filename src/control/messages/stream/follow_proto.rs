//! The messages of the node's stream as protobuf, in both directions.
//!
//! One model message may become several protobuf messages, because deltas and long lists are split.
//! Each stream has one reader per direction, which holds the parts of at most one unfinished delta.

use bytes::Bytes;
use prost::Message;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{Override, OverrideMark};
use tradewind_model::limits;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{Hello, Settled, Welcome};
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_proto::codecs::AtMost;
use tradewind_proto::convert::{Codec, Field, decode};
use tradewind_proto::error::WireError;
use tradewind_proto::v1::{follow_request, follow_response};
use tradewind_proto::{field, v1 as proto};

use super::{orchestrator_url, traffic_proto};
use crate::messages::delta_parts::{DeltaAssembly, delta_to_parts};

/// Converts a node's message to one or more protobuf messages.
pub fn follow_requests(said: &FromNode) -> Vec<proto::FollowRequest> {
    use follow_request::Kind;
    let kinds = match said {
        FromNode::Hello(hello) => vec![Kind::Hello((&**hello).into())],
        FromNode::Report(report) => vec![Kind::Report(report.to_wire())],
        FromNode::AdoptionRequest(overrides) => {
            adoption_requests(overrides).map(Kind::AdoptionRequest).collect()
        }
        FromNode::Ledger(delta) => delta_to_parts(delta)
            .map(|part| Kind::Ledger(proto::LedgerAnswer { part: Some(part) }))
            .collect(),
        FromNode::Goodbye => vec![Kind::Goodbye(proto::Goodbye {})],
        FromNode::Traffic(report) => vec![Kind::Traffic(traffic_proto::message(report))],
        FromNode::Usage(reports) => vec![Kind::Usage(reports.to_wire())],
        FromNode::Purges(update) => vec![Kind::Purges(update.to_wire())],
    };

    kinds.into_iter().map(|kind| proto::FollowRequest { kind: Some(kind) }).collect()
}

/// Converts an orchestrator's message to one or more protobuf messages.
pub fn follow_responses(said: &FromOrchestrator) -> Vec<proto::FollowResponse> {
    use follow_response::Kind;
    let kinds = match said {
        FromOrchestrator::Welcome(welcome) => vec![Kind::Welcome(welcome.to_wire())],
        FromOrchestrator::Delta(delta) => delta_to_parts(delta).map(Kind::Part).collect(),
        FromOrchestrator::Beacon(beacon) => vec![Kind::Beacon(beacon.into())],
        FromOrchestrator::Link(link) => vec![Kind::Link(link.into())],
        FromOrchestrator::Settled(settled) => settled
            .chunks(SETTLED_PER_MESSAGE)
            .map(|some| {
                let overrides = some.iter().map(Settled::to_wire).collect();
                Kind::Settled(proto::Settled { overrides })
            })
            .collect(),
        FromOrchestrator::LedgerRequest => vec![Kind::LedgerRequest(proto::LedgerRequest {})],
        FromOrchestrator::Drain(draining) => {
            vec![Kind::DrainOrder(proto::DrainOrder { draining: *draining, keep: false })]
        }
        FromOrchestrator::Orchestrators(urls) => {
            vec![Kind::Orchestrators(proto::Orchestrators { urls: urls.clone() })]
        }
        FromOrchestrator::Usage(others) => {
            vec![Kind::Usage(others.to_wire())]
        }
        FromOrchestrator::Purges(update) => vec![Kind::Purges(update.to_wire())],
        FromOrchestrator::Parents(parents) => {
            vec![Kind::Parents(proto::Parents { parents: parents.to_wire() })]
        }
        FromOrchestrator::Relays(relays) => vec![Kind::Relays(relays.to_wire())],
    };

    kinds
        .into_iter()
        .map(|kind| proto::FollowResponse { kind: Some(kind), summary_budget: None })
        .collect()
}

/// Encodes a node's hello for the orchestrator's store.
pub fn encode_hello(hello: &Hello) -> Vec<u8> {
    proto::Hello::from(hello).encode_to_vec()
}

pub fn decode_hello(bytes: &[u8]) -> Result<Hello, WireError> {
    decode::<proto::Hello, _>(bytes, "hello")
}

/// Encodes an orchestrator's message as one or more gRPC frames.
pub fn follow_frames(said: &FromOrchestrator) -> Vec<Bytes> {
    let messages = follow_responses(said);
    messages.iter().map(grpc_frame).collect()
}

/// Encodes an order to drain or undrain as a gRPC frame.
pub fn drain_frame(order: proto::DrainOrder) -> Bytes {
    grpc_frame(&proto::FollowResponse {
        kind: Some(follow_response::Kind::DrainOrder(order)),
        summary_budget: None,
    })
}

/// Encodes a node's budget for traffic summaries as a gRPC frame.
pub fn budget_frame(budget: SummaryBudget) -> Bytes {
    grpc_frame(&proto::FollowResponse { kind: None, summary_budget: Some(budget.to_wire()) })
}

/// Returns the budget for traffic summaries, if the message carries one.
pub fn read_budget(message: &proto::FollowResponse) -> Option<SummaryBudget> {
    SummaryBudget::from_wire(message.summary_budget.as_ref()?, "summary_budget").ok()
}

/// Encodes a message as an uncompressed, length-prefixed gRPC frame, which all streams can share.
fn grpc_frame(message: &proto::FollowResponse) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(GRPC_PREFIX_BYTES + length);
    frame.push(0);
    frame.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    message.encode_raw(&mut frame);
    Bytes::from(frame)
}

/// Encodes each part of a delta as a gRPC frame.
pub fn delta_frames(delta: &Delta) -> impl Iterator<Item = Bytes> + '_ {
    delta_to_parts(delta).map(|part| {
        let kind = Some(follow_response::Kind::Part(part));
        grpc_frame(&proto::FollowResponse { kind, summary_budget: None })
    })
}

/// The size of a gRPC frame's prefix: the compression flag and the length.
const GRPC_PREFIX_BYTES: usize = 5;

/// Decodes the messages that a node sends on one stream.
#[derive(Debug, Default)]
pub struct NodeReader {
    assembly: DeltaAssembly,
    /// The overrides (rules written at a node) received so far, while the node hands in a list that
    /// spans several messages.
    submitted: Vec<Override>,
}

/// Decodes the messages that an orchestrator sends on one stream.
#[derive(Debug, Default)]
pub struct OrchestratorReader {
    assembly: DeltaAssembly,
}

impl NodeReader {
    /// Decodes the next message. Returns `None` while a delta or a list of overrides is incomplete,
    /// and for unknown kinds.
    pub fn push(&mut self, message: &proto::FollowRequest) -> Result<Option<FromNode>, WireError> {
        use follow_request::Kind;
        let said = match &message.kind {
            None => return Ok(None),
            Some(Kind::Hello(hello)) => FromNode::Hello(Box::new(hello.try_into()?)),
            Some(Kind::Report(report)) => {
                FromNode::Report(Box::new(Field::from_wire(report, "report")?))
            }
            Some(Kind::AdoptionRequest(request)) => {
                let count = self.submitted.len() + request.overrides.len();
                field::at_most(count, limits::OVERRIDES, "overrides")?;
                for offered in &request.overrides {
                    self.submitted.push(Override::try_from(offered)?);
                }

                if request.continued {
                    return Ok(None);
                }
                FromNode::AdoptionRequest(std::mem::take(&mut self.submitted))
            }
            Some(Kind::Ledger(answer)) => {
                let part = field::required(answer.part.as_ref(), "part")?;
                return Ok(self.assembly.push(part)?.map(FromNode::Ledger));
            }
            Some(Kind::Goodbye(_)) => FromNode::Goodbye,
            Some(Kind::Traffic(summary)) => {
                FromNode::Traffic(Box::new(traffic_proto::read(summary)?))
            }
            Some(Kind::Usage(reports)) => FromNode::Usage(Field::from_wire(reports, "usage")?),
            Some(Kind::Purges(update)) => FromNode::Purges(Field::from_wire(update, "purges")?),
        };
        Ok(Some(said))
    }
}

impl OrchestratorReader {
    /// Decodes the next message. Returns `None` while a delta is incomplete, and for unknown kinds.
    pub fn push(
        &mut self,
        message: &proto::FollowResponse,
    ) -> Result<Option<FromOrchestrator>, WireError> {
        use follow_response::Kind;
        let said = match &message.kind {
            None => return Ok(None),
            Some(Kind::Welcome(welcome)) => {
                let mut welcome = Welcome::from_wire(welcome, "welcome")?;
                welcome.orchestrators = orchestrator_url::read_list(&welcome.orchestrators);
                FromOrchestrator::Welcome(Box::new(welcome))
            }
            Some(Kind::Part(part)) => {
                return Ok(self.assembly.push(part)?.map(FromOrchestrator::Delta));
            }
            Some(Kind::Beacon(beacon)) => FromOrchestrator::Beacon(Beacon::try_from(beacon)?),
            Some(Kind::Link(link)) => FromOrchestrator::Link(KeyLink::try_from(link)?),
            Some(Kind::Settled(settled)) => FromOrchestrator::Settled(
                AtMost(limits::OVERRIDES).read(&settled.overrides, "overrides")?,
            ),
            Some(Kind::LedgerRequest(_)) => FromOrchestrator::LedgerRequest,
            Some(Kind::DrainOrder(order)) => FromOrchestrator::Drain(order.draining),
            Some(Kind::Orchestrators(named)) => {
                FromOrchestrator::Orchestrators(orchestrator_url::read_list(&named.urls))
            }
            Some(Kind::Usage(others)) => {
                FromOrchestrator::Usage(Field::from_wire(others, "usage")?)
            }
            Some(Kind::Purges(update)) => {
                FromOrchestrator::Purges(Field::from_wire(update, "purges")?)
            }
            Some(Kind::Parents(parents)) => FromOrchestrator::Parents(
                AtMost(limits::PARENTS).read(&parents.parents, "parents")?,
            ),
            Some(Kind::Relays(relays)) => {
                FromOrchestrator::Relays(Field::from_wire(relays, "relays")?)
            }
        };
        Ok(Some(said))
    }
}

/// Splits overrides into messages of at most `limits::FRAME_BYTES`. A larger override gets a
/// message of its own.
fn adoption_requests(overrides: &[Override]) -> impl Iterator<Item = proto::AdoptionRequest> + '_ {
    let mut rest = overrides;
    let mut begun = false;
    let belong_together = overrides.iter().any(|offered| !offered.requires.is_empty());

    std::iter::from_fn(move || {
        if begun && rest.is_empty() {
            return None;
        }
        begun = true;

        let mut bytes = 0;
        let fitting = rest.iter().take_while(|offered| {
            bytes += OVERRIDE_BYTES + offered.body.data().map_or(0, Bytes::len);
            bytes += offered.requires.iter().map(OverrideMark::size).sum::<usize>();
            bytes <= limits::FRAME_BYTES
        });
        let (some, after) = rest.split_at(fitting.count().max(1).min(rest.len()));
        rest = after;

        Some(proto::AdoptionRequest {
            overrides: some.iter().map(proto::Override::from).collect(),
            continued: belong_together && !rest.is_empty(),
        })
    })
}

/// How many outcomes of handed-in overrides one message carries. Each takes at most 1.3 KiB, for
/// the override's name and the reason, so the message fits into a frame.
const SETTLED_PER_MESSAGE: usize = 512;
/// The size of an override without its data: names, keys, signatures and certificate.
const OVERRIDE_BYTES: usize = 768;

#[cfg(test)]
mod tests;
