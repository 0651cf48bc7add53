//! Neighbour lists, as shown to people and exchanged between peers.
//!
//! `since` is a wall-clock time for display, in milliseconds since the Unix epoch. The engine's own
//! `Moment`s never leave the process.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::peer::{NeighbourKind, PeerCard};
use tradewind_proto::codecs::{AsIs, AtMost, SkipInvalid};
use tradewind_proto::convert::{Codec, Field};
use tradewind_proto::error::WireError;
use tradewind_proto::message;

use super::parts::{read, write};

/// One neighbour of some node.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedNeighbour {
    pub card: PeerCard,
    /// The URL at which people reach the neighbour.
    pub url: Option<String>,
    /// Why the neighbour was chosen. `None` for a kind that this release does not know.
    pub kind: Option<NeighbourKind>,
    /// Smoothed round trip in milliseconds, once measured.
    pub rtt_ms: Option<f64>,
    /// When the peer became a neighbour.
    pub since: Option<WallTime>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct NeighbourJson {
    /// The peer port address that other nodes use. It starts with `http://` even if the port
    /// requires TLS.
    address: String,
    /// The URL for users and tools. It starts with `https://` in a fleet with certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    /// The neighbour's name, once it has responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(default)]
    region: String,
    /// `near`, `far`, `inbound` or `fixed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The smoothed round-trip time, once it has been measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    rtt_ms: Option<f64>,
    /// When it became a neighbour.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
}

message!(ListedNeighbour as NeighbourJson {
    card: PeerCard { address, node, region },
    url = AsIs,
    kind = SkipInvalid,
    rtt_ms = AsIs,
    since,
}, written = |_, json| json.rtt_ms = json.rtt_ms.and_then(super::latency_info::rounded_ms));

/// A neighbour list as JSON; at most `limits::NEIGHBOUR_LIST` entries.
pub fn neighbour_list_to_json(list: &[ListedNeighbour]) -> Vec<u8> {
    let list = list.iter().take(limits::NEIGHBOUR_LIST);
    write(&list.map(Field::to_wire).collect::<Vec<NeighbourJson>>())
}

pub fn neighbour_list_from_json(bytes: &[u8]) -> Result<Vec<ListedNeighbour>, WireError> {
    let json: Vec<NeighbourJson> = read(bytes, "neighbour list")?;
    AtMost(limits::NEIGHBOUR_LIST).read(&json, "neighbours")
}
