//! The messages of the node's stream as protobuf, in both directions.
//!
//! One thing said may be several messages: deltas travel in parts, long lists in pieces. Each
//! stream has one reader per direction, which holds the parts of at most one unfinished delta.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, OverrideMark};
use tradewind_model::limits;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{Hello, Settled, SettledOutcome, Welcome};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1::{follow_request, follow_response};
use tradewind_proto::{field, v1 as proto};

use super::{follow_words, orchestrator_url, relay_nodes, traffic_proto, usage_proto};
use crate::wire::delta_parts::{DeltaAssembly, delta_to_parts};
use crate::wire::purges::batch_proto::{read_update, update_message};

/// What a node says, as messages of its stream; never none.
pub fn follow_requests(said: &FromNode) -> Vec<proto::FollowRequest> {
    use follow_request::Kind;
    let kinds = match said {
        FromNode::Hello(hello) => vec![Kind::Hello((&**hello).into())],
        FromNode::Report(report) => vec![Kind::Report(follow_words::report_message(report))],
        FromNode::HandIn(overrides) => hand_ins(overrides).map(Kind::HandIn).collect(),
        FromNode::Ledger(delta) => delta_to_parts(delta)
            .map(|part| Kind::Ledger(proto::LedgerAnswer { part: Some(part) }))
            .collect(),
        FromNode::Goodbye => vec![Kind::Goodbye(proto::Goodbye {})],
        FromNode::Traffic(summary) => vec![Kind::Traffic(traffic_proto::message(summary))],
        FromNode::Usage(reports) => vec![Kind::Usage(usage_proto::reports_message(reports))],
        FromNode::Purges(update) => vec![Kind::Purges(update_message(update))],
    };
    kinds.into_iter().map(|kind| proto::FollowRequest { kind: Some(kind) }).collect()
}

/// What the orchestrator says, as messages of its stream; never none.
pub fn follow_responses(said: &FromOrchestrator) -> Vec<proto::FollowResponse> {
    use follow_response::Kind;
    let kinds = match said {
        FromOrchestrator::Welcome(welcome) => vec![Kind::Welcome(welcome_message(welcome))],
        FromOrchestrator::Delta(delta) => delta_to_parts(delta).map(Kind::Part).collect(),
        FromOrchestrator::Beacon(beacon) => vec![Kind::Beacon(beacon.into())],
        FromOrchestrator::Link(link) => vec![Kind::Link(link.into())],
        FromOrchestrator::Settled(settled) => settled
            .chunks(SETTLED_PER_MESSAGE)
            .map(|some| {
                let overrides = some.iter().map(settled_message).collect();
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
            vec![Kind::Usage(usage_proto::others_message(others))]
        }
        FromOrchestrator::Purges(update) => vec![Kind::Purges(update_message(update))],
        FromOrchestrator::Parents(parents) => {
            vec![Kind::Parents(relay_nodes::parents_message(parents))]
        }
        FromOrchestrator::Relays(relays) => vec![Kind::Relays(relay_nodes::message(relays))],
    };
    kinds.into_iter().map(|kind| proto::FollowResponse { kind: Some(kind) }).collect()
}

/// What a node says of itself, as bytes for the orchestrator's store.
pub fn encode_hello(hello: &Hello) -> Vec<u8> {
    proto::Hello::from(hello).encode_to_vec()
}

/// What a node said of itself, from its bytes.
pub fn decode_hello(bytes: &[u8]) -> Result<Hello, WireError> {
    let message = proto::Hello::decode(bytes).map_err(|_| WireError::Undecodable("hello"))?;
    Hello::try_from(&message)
}

/// What the orchestrator says, as the bytes of its stream; never none.
pub fn follow_frames(said: &FromOrchestrator) -> Vec<Bytes> {
    let messages = follow_responses(said);
    messages.iter().map(grpc_frame).collect()
}

/// An order to leave service or to return, as bytes of the stream.
pub fn drain_frame(order: proto::DrainOrder) -> Bytes {
    grpc_frame(&proto::FollowResponse { kind: Some(follow_response::Kind::DrainOrder(order)) })
}

/// A message as gRPC sends it: not compressed, with its length in front. One encoding serves all
/// streams.
fn grpc_frame(message: &proto::FollowResponse) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(PREFIX + length);
    frame.push(0);
    frame.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    message.encode_raw(&mut frame);
    Bytes::from(frame)
}

/// The parts of a delta as bytes of the stream, one by one.
pub fn delta_frames(delta: &Delta) -> impl Iterator<Item = Bytes> + '_ {
    delta_to_parts(delta).map(|part| {
        let kind = Some(follow_response::Kind::Part(part));
        grpc_frame(&proto::FollowResponse { kind })
    })
}

/// Bytes before each message of gRPC.
const PREFIX: usize = 5;

/// Reads what a node says; one per stream.
#[derive(Debug, Default)]
pub struct NodeReader {
    assembly: DeltaAssembly,
    /// The overrides of a hand-in that is continued.
    handed_in: Vec<Override>,
}

/// Reads what the orchestrator says; one per stream.
#[derive(Debug, Default)]
pub struct OrchestratorReader {
    assembly: DeltaAssembly,
}

impl NodeReader {
    /// Takes the next message; `None` while a delta or a hand-in is under way, and for kinds not known
    /// here.
    pub fn push(&mut self, message: &proto::FollowRequest) -> Result<Option<FromNode>, WireError> {
        use follow_request::Kind;
        let said = match &message.kind {
            None => return Ok(None),
            Some(Kind::Hello(hello)) => FromNode::Hello(Box::new(hello.try_into()?)),
            Some(Kind::Report(report)) => {
                FromNode::Report(Box::new(follow_words::read_report(report)?))
            }
            Some(Kind::HandIn(hand_in)) => {
                let count = self.handed_in.len() + hand_in.overrides.len();
                field::at_most(count, limits::OVERRIDES, "overrides")?;
                for offered in &hand_in.overrides {
                    self.handed_in.push(Override::try_from(offered)?);
                }
                if hand_in.continued {
                    return Ok(None);
                }
                FromNode::HandIn(std::mem::take(&mut self.handed_in))
            }
            Some(Kind::Ledger(answer)) => {
                let part = field::required(answer.part.as_ref(), "part")?;
                return Ok(self.assembly.push(part)?.map(FromNode::Ledger));
            }
            Some(Kind::Goodbye(_)) => FromNode::Goodbye,
            Some(Kind::Traffic(summary)) => {
                FromNode::Traffic(Box::new(traffic_proto::read(summary)?))
            }
            Some(Kind::Usage(reports)) => FromNode::Usage(usage_proto::read_reports(reports)?),
            Some(Kind::Purges(update)) => FromNode::Purges(read_update(update)?),
        };
        Ok(Some(said))
    }
}

impl OrchestratorReader {
    /// Takes the next message; `None` while a delta is under way, and for kinds not known here.
    pub fn push(
        &mut self,
        message: &proto::FollowResponse,
    ) -> Result<Option<FromOrchestrator>, WireError> {
        use follow_response::Kind;
        let said = match &message.kind {
            None => return Ok(None),
            Some(Kind::Welcome(welcome)) => {
                FromOrchestrator::Welcome(Box::new(read_welcome(welcome)?))
            }
            Some(Kind::Part(part)) => {
                return Ok(self.assembly.push(part)?.map(FromOrchestrator::Delta));
            }
            Some(Kind::Beacon(beacon)) => FromOrchestrator::Beacon(Beacon::try_from(beacon)?),
            Some(Kind::Link(link)) => FromOrchestrator::Link(KeyLink::try_from(link)?),
            Some(Kind::Settled(settled)) => {
                field::at_most(settled.overrides.len(), limits::OVERRIDES, "overrides")?;
                let settled = settled.overrides.iter().map(read_settled);
                FromOrchestrator::Settled(settled.collect::<Result<_, _>>()?)
            }
            Some(Kind::LedgerRequest(_)) => FromOrchestrator::LedgerRequest,
            Some(Kind::DrainOrder(order)) => FromOrchestrator::Drain(order.draining),
            Some(Kind::Orchestrators(named)) => {
                FromOrchestrator::Orchestrators(orchestrator_url::read_list(&named.urls))
            }
            Some(Kind::Usage(others)) => FromOrchestrator::Usage(usage_proto::read_others(others)?),
            Some(Kind::Purges(update)) => FromOrchestrator::Purges(read_update(update)?),
            Some(Kind::Parents(parents)) => {
                FromOrchestrator::Parents(relay_nodes::read_parents(parents)?)
            }
            Some(Kind::Relays(relays)) => FromOrchestrator::Relays(relay_nodes::read(relays)?),
        };
        Ok(Some(said))
    }
}

/// Overrides in messages of at most `limits::FRAME_BYTES`, apart from a single larger one.
fn hand_ins(overrides: &[Override]) -> impl Iterator<Item = proto::HandIn> + '_ {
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
        Some(proto::HandIn {
            overrides: some.iter().map(proto::Override::from).collect(),
            continued: belong_together && !rest.is_empty(),
        })
    })
}

fn welcome_message(welcome: &Welcome) -> proto::Welcome {
    let (interval, spread) = (welcome.beacon_interval.as_millis(), welcome.reconnect_spread);
    proto::Welcome {
        cluster: Bytes::copy_from_slice(&welcome.cluster.0),
        key: Bytes::copy_from_slice(&welcome.key.0),
        certificate: welcome.certificate.as_ref().map(proto::AuthorCertificate::from),
        fenced: welcome.fenced,
        beacon_interval_ms: u32::try_from(interval).unwrap_or(u32::MAX),
        peers: welcome.peers.iter().map(ToString::to_string).collect(),
        takes_goodbye: welcome.takes_goodbye,
        reconnect_spread_ms: u32::try_from(spread.as_millis()).unwrap_or(u32::MAX),
        summary_interval_ms: u32::try_from(welcome.summary_interval.as_millis())
            .unwrap_or(u32::MAX),
        orchestrators: welcome.orchestrators.clone(),
    }
}

fn read_welcome(message: &proto::Welcome) -> Result<Welcome, WireError> {
    if message.beacon_interval_ms == 0 {
        return Err(WireError::Invalid("beacon_interval_ms"));
    }
    Ok(Welcome {
        cluster: Field::from_wire(&message.cluster, "cluster")?,
        key: Field::from_wire(&message.key, "key")?,
        certificate: message.certificate.as_ref().map(AuthorCertificate::try_from).transpose()?,
        fenced: message.fenced,
        beacon_interval: Duration::from_millis(message.beacon_interval_ms.into()),
        // An address of a later form is no reason to do without the orchestrator.
        peers: message.peers.iter().filter_map(|url| PeerAddr::parse(url)).collect(),
        takes_goodbye: message.takes_goodbye,
        reconnect_spread: Duration::from_millis(message.reconnect_spread_ms.into()),
        summary_interval: Duration::from_millis(message.summary_interval_ms.into()),
        orchestrators: orchestrator_url::read_list(&message.orchestrators),
    })
}

fn settled_message(settled: &Settled) -> proto::SettledOverride {
    proto::SettledOverride {
        mark: Some((&settled.mark).into()),
        outcome: settled.outcome.as_str().to_owned(),
        why: field::reason(settled.why.clone()),
    }
}

fn read_settled(message: &proto::SettledOverride) -> Result<Settled, WireError> {
    Ok(Settled {
        mark: OverrideMark::try_from(field::required(message.mark.as_ref(), "mark")?)?,
        outcome: SettledOutcome::parse(&message.outcome).ok_or(WireError::Invalid("outcome"))?,
        why: field::reason(message.why.clone()),
    })
}

/// With marks and reasons of at most 1.3 KiB each a message stays below a frame.
const SETTLED_PER_MESSAGE: usize = 512;
/// An override apart from its data: names, keys, signatures and certificate.
const OVERRIDE_BYTES: usize = 768;

#[cfg(test)]
mod tests;
