//! The JSON document of `GET /v1/explain`, which describes how the rules handle one request.
//!
//! An `Option<Option<_>>` is written as absent, `null` or a value. Invariant: documents of other
//! releases can be read. Missing fields have defaults, unknown keys are ignored, and unknown
//! states and kinds are kept as strings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::reports::latency::Availability;
use tradewind_model::reports::relay_problem::RelayUsability;
use tradewind_model::reports::summary::BalanceChange;
use tradewind_model::words;

use super::combined_settings::Setting;
use super::pools::PoolTarget;
use crate::word::Word;

/// The whole document.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ExplanationDocument {
    pub rule: Option<String>,
    pub version: Option<u64>,
    /// The internal rule to which `rule` dispatches the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_rule: Option<String>,
    pub why: String,
    pub rejected: Vec<OtherRule>,
    pub sites: Vec<String>,
    pub protected_by: Vec<String>,
    pub settings: Vec<Setting>,
    pub steps: Vec<StepEntry>,
    // The published schema allows `null`, although every document has a verdict.
    #[schemars(with = "Option<VerdictEntry>", extend("default" = null))]
    pub verdict: VerdictEntry,
    pub notes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alternative: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Option<u16>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay_problems: Option<Vec<RelayProblemEntry>>,
    /// Only from a node, like `targets`, `places` and `sets_out`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub targets: Option<Vec<TargetEntry>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<PlaceEntry>,
    /// The last changes in the rule's load balancing at this node, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub balance_changes: Vec<BalanceChangeEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sets_out: Option<Vec<String>>,
    /// Only from an orchestrator, like `pool_targets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<Vec<RegionFlows>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool_targets: Option<Vec<PoolTarget>>,
}

/// A rule that does not take the request.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct OtherRule {
    pub rule: String,
    pub why: String,
}

/// What one phase does with the request.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct StepEntry {
    pub phase: String,
    pub from: Option<String>,
    pub from_kind: Option<String>,
    pub result: Word<StepResult>,
    pub text: String,
}

words! {
    /// What a step does with the request.
    pub enum StepResult {
        /// The request continues.
        Passes = "passes",
        /// The result depends on something that is not checked, such as a password.
        Depends = "depends",
        /// The request ends with an error.
        Refuses = "refuses",
        /// The node answers the request itself.
        Responds = "responds",
        /// The request does not meet the `when` of the filter.
        Skipped = "skipped",
    }
}

/// What becomes of the request.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VerdictEntry {
    pub text: String,
    pub status: Option<u16>,
    pub forwarded: bool,
    pub from: Option<String>,
    pub assumes: Vec<String>,
    pub next: Option<String>,
}

/// A problem with the relays of a region in which the rule has targets.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RelayProblemEntry {
    pub region: Option<String>,
    pub text: String,
    pub next: String,
}

/// A place as one node sees it, for a rule that chooses by latency.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PlaceEntry {
    /// The region, followed by the zone if that is the node's own. Without a region, the first target.
    pub name: String,
    pub set: Option<String>,
    pub targets: Vec<String>,
    pub share: f64,
    pub cost_ms: f64,
    pub svc_ms: f64,
    pub net_ms: f64,
    pub open_requests: u32,
    pub svc_is_default: bool,
    pub net_is_default: bool,
    /// The numbers in words, such as "takes 205 + 25 ms".
    pub text: String,
}

/// A change of the locality that a rule prefers at a node, or of the condition of one of its targets.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "BalanceChange")]
pub struct BalanceChangeEntry {
    /// In milliseconds since 1970.
    pub at: u64,
    /// Only in the fleet's document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The change and its reason, such as "left fra: 410 ms against 95 ms in iad".
    pub text: String,
}

impl From<&BalanceChange> for BalanceChangeEntry {
    fn from(change: &BalanceChange) -> BalanceChangeEntry {
        BalanceChangeEntry { at: change.at.0, node: None, text: change.text.clone() }
    }
}

/// A target as one node sees it. JSON has `null` for a number that is not finite.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "ExplainedTarget")]
pub struct TargetEntry {
    pub url: String,
    pub region: String,
    pub weight: u32,
    pub set: Option<String>,
    pub share: Option<f64>,
    pub state: Word<Availability>,
    pub cost_ms: Option<f64>,
    pub estimate_ms: Option<f64>,
    pub net_ms: Option<f64>,
    pub svc_ms: Option<f64>,
    pub price: Option<f64>,
    pub stall: Option<f64>,
    pub error_ms: Option<f64>,
    pub in_flight: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaving: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
    /// The number of relays, for a target that only another region reaches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relays: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_relay_ms: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay_nodes: Option<Vec<RelayEntry>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_by_relays: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relays_disagree: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub added_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handicap: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reduced_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_failure: Option<String>,
    /// The latest error of a request to the target, and how long ago it occurred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The target's `capacity`, and the open requests that are compared with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<AddressEntry>>,
}

/// A relay that leads to a target.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "ExplainedRelay")]
pub struct RelayEntry {
    pub node: String,
    pub address: String,
    pub state: Word<RelayUsability>,
    pub target_fails: bool,
}

/// One of the addresses of a target's host name.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AddressEntry {
    pub address: String,
    pub state: Word<Availability>,
    pub latency_ms: Option<f64>,
}

/// Where the nodes of one region have sent the last requests of the rule.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionFlows {
    pub region: String,
    pub targets: Vec<TargetShare>,
}

/// The share of one target in the requests of a region.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetShare {
    pub url: String,
    pub share: f64,
    pub latency_ms: Option<f64>,
}
