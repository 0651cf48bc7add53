//! `GET /v1/status`: what a node says about itself. Readers accept missing fields.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::protocol::follow::FeedState;
use tradewind_rules::word::Word;

use super::details::RejectedJson;
use crate::messages::fleet::document::LedgerPosition;

/// The state of a node.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct StatusDocument {
    pub node: String,
    pub region: String,
    pub version: String,
    pub commit: Option<String>,
    pub cluster: Option<String>,
    pub fingerprint: Option<String>,
    /// The position of the rules that the node has stored.
    pub accepted: Option<LedgerPosition>,
    /// The position of the rules that the node is serving.
    pub active: Option<LedgerPosition>,
    /// A newer position that is known to exist.
    pub known: Option<LedgerPosition>,
    pub behind_ms: u64,
    /// The time since the last beacon, by any path.
    pub staleness_ms: Option<u64>,
    /// The state of the stream: `live`, `lagging` or `lost`.
    pub feed: Word<FeedState>,
    /// How the last revision arrived.
    pub path: String,
    pub orchestrator: Option<String>,
    pub orchestrators: Vec<KnownOrchestrator>,
    pub provisional: bool,
    pub confirmed: bool,
    pub trust: String,
    pub alarm: String,
    pub not_following: Option<String>,
    pub rules_missing: Option<String>,
    pub rules: RuleCounts,
    pub rejected: Vec<RejectedJson>,
    pub overrides: usize,
    pub overlays: usize,
    pub neighbours: usize,
    pub requests: u64,
    pub rules_file: String,
    /// Why the host names of seeds or neighbours could not be resolved.
    pub unresolved: BTreeMap<String, String>,
    pub draining: bool,
    pub drain_kept: bool,
    pub disk_failing: bool,
    pub disk_trouble: Option<String>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct KnownOrchestrator {
    pub url: String,
    pub connect_ms: Option<f64>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RuleCounts {
    pub active: usize,
    pub not_here: usize,
    pub rejected: usize,
}
