//! The fleet as one JSON document: `GET /v1/fleet`, which the dashboard, commands and scripts read.
//!
//! `openapi.yaml` and docs/internals/protocol.md describe the fields. Times are milliseconds since
//! 1970, and an `Option<Option<_>>` is written as absent, `null` or a value.
//!
//! Invariant: documents of other releases can be read. Missing fields have defaults, unknown keys
//! are ignored, and unknown states and kinds are kept as strings.

pub mod changes;
pub mod events;
pub mod inventory;
pub mod nodes;
pub mod problems;
pub mod rules;
pub mod traffic;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tradewind_model::ledger::head::Position;
use tradewind_proto::message;

use self::changes::{Change, RolloutEntry};
use self::inventory::{CertificateEntry, RelayEntry, SyncEntry};
use self::nodes::{Detour, Distance, NodeEntry, RegionEntry};
use self::problems::ProblemEntry;
use self::rules::RuleEntry;
use self::traffic::{
    Cache, Flow, History, Refusal, RegionFlow, RegionTargets, TargetEntry, TenantEntry,
    TrafficStats,
};
use crate::messages::groups_proto::GroupRow;
use crate::messages::purges::response::PurgeEntry;

/// The fleet document. Only orchestrators set `rollouts` and the fields after it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct FleetDocument {
    pub version: u32,
    pub cluster: String,
    pub source: Source,
    pub at: u64,
    pub age_ms: u64,
    /// Why the node that serves the document has no orchestrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detached: Option<String>,
    pub position: LedgerPosition,
    pub window_ms: u64,
    pub traffic: TrafficStats,
    pub healthy: Option<bool>,
    /// `good`, `idle` if there is almost no traffic, or `warn` if rules refuse most requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic_tone: Option<String>,
    pub problems: Vec<ProblemEntry>,
    pub regions: Vec<RegionEntry>,
    pub targets: Vec<TargetEntry>,
    pub targets_total: usize,
    pub region_targets: Vec<RegionTargets>,
    pub flows: Vec<Flow>,
    pub region_flows: Vec<RegionFlow>,
    pub distances: Vec<Distance>,
    pub detours: Vec<Detour>,
    pub changes: Vec<Change>,
    pub nodes: Vec<NodeEntry>,
    pub nodes_total: usize,
    pub rules: Vec<RuleEntry>,
    pub rules_total: usize,
    pub history: History,
    pub refusals: Vec<Refusal>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<TenantEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<Cache>,
    pub purges: Vec<PurgeEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollouts: Option<Vec<RolloutEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<GroupRow>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<SyncEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources_total: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relays: Option<Vec<RelayEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relays_total: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<Vec<CertificateEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_total: Option<usize>,
    /// The hosts that are in maintenance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Vec<String>>,
}

/// The fleet document as a node forwards it. Only the fields that the node replaces are parsed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ForwardedDocument {
    pub source: Source,
    pub age_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detached: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Value>,
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// The process that served the document.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    /// `orchestrator` or `node`.
    pub kind: String,
    pub name: String,
    pub program_version: String,
    /// The URL for the commands that the dashboard offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orchestrator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc_port: Option<u16>,
    /// The credential that a node needs, such as `certificate` or `token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requires: Option<String>,
    /// Whether the node has no orchestrator configured and has never received rules from one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standalone: bool,
}

/// The ledger position of the rules that the document describes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct LedgerPosition {
    pub epoch: u64,
    pub revision: u64,
}

message!(Position as LedgerPosition { epoch, revision });

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of_another_release() -> Value {
        json!({
            "source": { "kind": "orchestrator", "name": "a", "programVersion": "9.0.0" },
            "ageMs": 0,
            "later": [1, null],
            "changes": [{ "revision": 7, "later": true }],
            "nodes": [{ "name": "fra1", "state": "asleep", "p99Ms": null, "later": {} }],
            "rules": [{ "id": "shop", "requestsPerSecond": 3, "labels": [{ "kind": "later" }] }],
        })
    }

    #[test]
    fn fleet_document_tolerates_missing_and_unknown_keys() {
        let document = FleetDocument::deserialize(of_another_release()).unwrap();
        assert_eq!(document.nodes[0].state.as_str(), "asleep");
        assert_eq!(document.rules[0].stats.requests_per_second, Some(3.0));
        assert!(document.problems.is_empty());
    }

    #[test]
    fn forwarded_fleet_document_is_unchanged() {
        let forwarded = ForwardedDocument::deserialize(of_another_release()).unwrap();
        assert_eq!(json!(forwarded), of_another_release());
    }
}
