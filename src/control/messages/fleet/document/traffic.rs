//! Requests, targets, refusals and the cache in the fleet document.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::reports::fault_locations::ReplicaFault;
use tradewind_model::words::Words;
use tradewind_monitor::traffic::overview::TargetStateKind;
use tradewind_rules::word::Word;

/// Recent request stats for the fleet, a region or a rule.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "Figures")]
pub struct TrafficStats {
    /// True if none of the nodes reports its traffic, in which case zero values are not meaningful.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub traffic_unknown: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_share: Option<f64>,
    /// Whether at least 1 % of requests have failed, and more than a handful in total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_share: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abandoned_share: Option<f64>,
    /// Present only for rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_share: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
}

/// One target. Flows and rules refer to it by its index in `targets`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetEntry {
    pub url: String,
    pub region: String,
    pub rules: usize,
    pub requests_per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_share: Option<f64>,
    /// Whether at least 1 % of requests have failed, and more than a handful in total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
    pub state: Word<TargetStateKind>,
    pub detail: String,
    /// The fault that `tradewind check` reports for the target, and when it began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Present only in the list of targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_by: Option<Vec<TargetUser>>,
    /// The latency that the nodes of each region expect. Present only when a single target is
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimates_ms: Option<BTreeMap<String, f64>>,
    /// The addresses of a host name that has several. Present in the list of targets, or when a
    /// single rule is requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaEntry>,
    /// Present only while connections are being passed through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<PassedConnections>,
    /// The roles that the target holds or claims.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<TargetRole>,
}

/// A target's part in the role that a rule's health check selects.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetRole {
    pub rule: String,
    /// The address that has the role, if the target's name has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// True if any node uses the target for the role, and false if it only claims an exclusive role.
    pub holds: bool,
}

/// Open connections that are passed through, and the bytes from and to their clients.
#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PassedConnections {
    pub open: u64,
    pub received_bytes_per_second: f64,
    pub sent_bytes_per_second: f64,
}

/// One address of a target.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ReplicaEntry {
    pub address: String,
    /// `ok`, `down`, `ejected` or `out_of_service`.
    pub state: Word<ReplicaState>,
    /// The nodes that do not use it.
    pub unused_at: Vec<String>,
}

/// Whether the nodes use one address of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    Used,
    Unused(ReplicaFault),
}

impl Words for ReplicaState {
    fn as_str(self) -> &'static str {
        match self {
            ReplicaState::Used => "ok",
            ReplicaState::Unused(fault) => fault.as_str(),
        }
    }

    fn parse(word: &str) -> Option<ReplicaState> {
        let unused = ReplicaFault::ALL.map(ReplicaState::Unused);
        unused.into_iter().chain([ReplicaState::Used]).find(|state| state.as_str() == word)
    }
}

/// A rule that uses a target, and the requests that it sends there.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetUser {
    pub rule: String,
    pub requests_per_second: f64,
    /// True if most of them fail, or if a node does not use the target for this rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing: Option<bool>,
}

/// A summary of the targets in one region.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionTargets {
    pub region: String,
    /// The number of targets in each `state`.
    pub states: BTreeMap<String, usize>,
    pub requests_per_second: f64,
}

/// The requests from one region to one target.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Flow {
    pub region: String,
    pub target: usize,
    pub share: f64,
    pub requests_per_second: f64,
    pub failed_share: f64,
    /// Whether at least 1 % of requests have failed, and more than a handful in total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
}

/// The requests from the nodes of one region to all targets of one region.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionFlow {
    pub from: String,
    pub to: String,
    pub requests_per_second: f64,
    pub failed_share: f64,
    /// Whether at least 1 % of requests have failed, and more than a handful in total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
}

/// Time series for the fleet's last hour, or for a period of a rule or node. Steps without reports
/// are `null`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct History {
    pub step_ms: u64,
    pub end: u64,
    pub requests_per_second: Vec<Option<f64>>,
    pub failed_share: Vec<Option<f64>>,
    pub p50_ms: Vec<Option<f64>>,
    pub p99_ms: Vec<Option<f64>>,
    pub hit_share: Vec<Option<f64>>,
    /// The nodes that reported their traffic.
    pub nodes: Vec<Option<usize>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_share: Option<Vec<Option<f64>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_status: Option<BTreeMap<String, Vec<Option<f64>>>>,
    /// For a rule or a node: requests per second for each outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_outcome: Option<BTreeMap<String, Vec<Option<f64>>>>,
    /// For a rule or a node: the largest number of one rule's targets that were down or ejected on
    /// one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unusable_targets: Option<Vec<Option<u32>>>,
}

/// A reason for refusing requests, with the rule or site responsible.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Refusal {
    pub cause: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    pub requests_per_second: f64,
}

/// The requests of a tenant that have ended in about the last minute. The counts are lower bounds.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TenantEntry {
    /// Absent in the last entry, which sums up all other tenants.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub requests: u64,
    pub failed: u64,
    pub refused: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// How long the requests were open at targets.
    pub target_time_ms: u64,
}

/// Cache size and request stats across all nodes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Cache {
    #[serde(flatten)]
    pub stats: CacheStats,
    pub rules: Vec<CachedRule>,
    pub bytes: u64,
    pub limit_bytes: u64,
    pub entries: u64,
}

/// A rule with a cache.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CachedRule {
    pub id: String,
    #[serde(flatten)]
    pub stats: CacheStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unstored: Option<Unstored>,
}

/// The requests that a cache has handled.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CacheStats {
    pub requests_per_second: f64,
    /// The share of each `CacheResult`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<BTreeMap<String, f64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hit_share: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_on_error_share: Option<f64>,
}

/// The most frequent reason why responses are not stored.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Unstored {
    pub reason: String,
    pub share: f64,
}
