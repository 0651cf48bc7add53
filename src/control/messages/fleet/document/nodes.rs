//! Nodes and regions in the fleet document.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::NodeLinks;
use tradewind_model::words;
use tradewind_model::words::Words;
use tradewind_monitor::fleet::node_state::NodeState;
use tradewind_rules::word::Word;

use super::traffic::TrafficStats;

/// One node.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeEntry {
    pub name: String,
    pub region: String,
    pub state: Word<ShownState>,
    pub draining: bool,
    pub detail: String,
    pub next: String,
    pub revision: Option<u64>,
    pub program_version: String,
    pub last_message_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fed_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_share: Option<f64>,
    /// Whether at least 1 % of requests have failed, and more than a handful in total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    /// `fed` if the node gets updates from neighbours instead of its stream, `lost` for a missing
    /// group node, and otherwise the same as `state`.
    pub condition: Word<ShownState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feed: Option<Word<FeedSource>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrival: Option<Arrival>,
    /// Present only in small regions, where the dashboard draws each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub neighbours: Option<Vec<String>>,
    /// Present only when a single node is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub links: Option<Links>,
    /// Present only when a single node is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Addresses>,
    /// Whether the node needs an operator's attention. Such nodes are listed first.
    #[serde(skip)]
    pub needs_attention: bool,
    /// What `neighbours` and `links` are made from, and when the node reported it.
    #[serde(skip)]
    pub reported_links: Option<(Moment, Arc<NodeLinks>)>,
}

/// The `state` or the `condition` of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownState {
    Assessed(NodeState),
    /// The node that serves the document is provisional.
    Provisional,
    /// The node that serves the document has no orchestrator, and no news of this node.
    Unknown,
    /// The node gets updates from neighbours instead of its stream. Only a `condition`.
    Fed,
    /// The node belongs to a group, and is silent or gone. Only a `condition`.
    Lost,
}

impl Words for ShownState {
    fn as_str(self) -> &'static str {
        match self {
            ShownState::Assessed(state) => state.as_str(),
            ShownState::Provisional => "provisional",
            ShownState::Unknown => "unknown",
            ShownState::Fed => "fed",
            ShownState::Lost => "lost",
        }
    }

    fn parse(word: &str) -> Option<ShownState> {
        let assessed = NodeState::ALL.map(ShownState::Assessed);
        let others =
            [ShownState::Provisional, ShownState::Unknown, ShownState::Fed, ShownState::Lost];
        assessed.into_iter().chain(others).find(|state| state.as_str() == word)
    }
}

words! {
    /// The source from which a node receives new rules.
    pub enum FeedSource {
        /// The node follows an orchestrator's stream.
        Stream = "stream",
        /// The node receives rules from other nodes, because its stream lags or has failed.
        Neighbour = "neighbour",
        /// The node receives no new rules.
        None = "none",
    }
}

/// A node's addresses.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Addresses {
    pub traffic: Vec<String>,
    /// Its named ports, in the format of `--port`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    pub peer: Option<String>,
}

/// Stats of a node's process.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProcessEntry {
    pub started_at: u64,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    /// The number of open client connections.
    pub connections: u64,
}

/// How the latest revision reached a node.
#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Arrival {
    pub after_ms: Option<f64>,
    pub by_stream: bool,
}

/// A node's neighbours, targets and process stats, as reported at the time `at`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Links {
    pub at: u64,
    pub neighbours: Vec<NeighbourEntry>,
    pub targets: Vec<LatencyEntry>,
    pub more_targets: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessEntry>,
}

/// One neighbour of a node.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NeighbourEntry {
    pub name: String,
    pub kind: String,
    pub rtt_ms: Option<f64>,
    pub region: Option<String>,
    pub condition: Option<Word<ShownState>>,
}

/// The latency from a node to one target.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct LatencyEntry {
    pub url: String,
    pub latency_ms: f64,
    pub age_ms: u64,
    pub source: String,
    pub handicap: String,
}

/// A summary of the nodes in one region.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionEntry {
    pub name: String,
    pub nodes: usize,
    pub attention: usize,
    /// How many nodes have each `condition`.
    pub conditions: BTreeMap<String, usize>,
    /// How many nodes are known to use the newest revision.
    pub current: usize,
    /// How many neighbours its nodes have in each region.
    pub links: BTreeMap<String, usize>,
    #[serde(flatten)]
    pub stats: TrafficStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained: Option<Drained>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<NotReady>,
}

/// Details of a region drain.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Drained {
    pub since: u64,
    pub author: String,
    pub message: String,
    /// Fields from later releases, which `status -o json` passes through.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The nodes of a region that are not ready, and the most important cause.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NotReady {
    pub nodes: usize,
    pub cause: String,
}

/// The third region through which nodes of one region reach another.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Detour {
    pub from: String,
    pub to: String,
    pub through: String,
}

/// The shortest round trip between two regions.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Distance {
    pub from: String,
    pub to: String,
    pub rtt_ms: f64,
}
