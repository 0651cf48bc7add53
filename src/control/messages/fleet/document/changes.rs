//! Commits and rollouts in the fleet document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::rule::rollout::RolloutState;
use tradewind_rules::word::Word;

/// A commit.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Commit {
    pub revision: u64,
    pub at: u64,
    pub author: String,
    pub message: String,
    pub rules: Vec<VersionChange>,
    pub rules_total: usize,
}

/// A commit, and how far it has propagated to the connected nodes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Change {
    #[serde(flatten)]
    pub commit: Commit,
    pub reached: usize,
    pub nodes: usize,
    pub rejected: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_ms: Option<f64>,
}

/// The versions of a rule before and after a commit.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionChange {
    pub id: String,
    pub from: u64,
    /// Null if the rule was deleted.
    pub to: Option<u64>,
}

/// A rollout in progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RolloutEntry {
    pub id: String,
    pub rules: Vec<String>,
    pub rules_total: usize,
    pub state: Word<RolloutState>,
    pub stage: Option<String>,
    pub stage_number: usize,
    pub stages: usize,
    pub nodes_new: usize,
    pub nodes: usize,
    pub detail: String,
    pub unclear: bool,
    pub began: u64,
    pub author: String,
}
