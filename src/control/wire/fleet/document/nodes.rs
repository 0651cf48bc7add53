//! Nodes and regions in the fleet document.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::traffic::Figures;

/// One node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeEntry {
    pub name: String,
    pub region: String,
    pub state: String,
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
}

/// The nodes of one region together.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionEntry {
    pub name: String,
    pub nodes: usize,
    pub attention: usize,
    #[serde(flatten)]
    pub figures: Figures,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained: Option<Drained>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_ready: Option<NotReady>,
}

/// The drain of a region.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Drained {
    pub since: u64,
    pub author: String,
    pub message: String,
    /// Keys of later releases, which `status -o json` passes on.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The nodes of a region that are not ready, and the most important cause.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NotReady {
    pub nodes: usize,
    pub cause: String,
}

/// The shortest round trip between two regions.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Distance {
    pub from: String,
    pub to: String,
    pub rtt_ms: f64,
}
