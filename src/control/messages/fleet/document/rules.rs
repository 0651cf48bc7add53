//! Rules in the fleet document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_monitor::problems::certificate_states::CertificateState;
use tradewind_rules::documents::explanation::BalanceChangeEntry;
use tradewind_rules::word::Word;

use super::events::RecentEvents;
use super::traffic::{PassedConnections, TrafficStats};

/// One rule or site.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RuleEntry {
    pub id: String,
    pub version: u64,
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    pub paths: Vec<String>,
    pub action: String,
    pub targets: Vec<usize>,
    pub labels: Vec<Label>,
    #[serde(flatten)]
    pub stats: TrafficStats,
    pub sites: Vec<String>,
    pub protection: Vec<FilterEntry>,
    /// All filters in the order in which they are applied. Present only when a single rule is
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filters: Option<Vec<FilterEntry>>,
    /// The number of rules that the site affects. Present only for sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rules_affected: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirect: Option<RedirectEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The rules that may use the rule. Present only if it is internal, and it then has no hosts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub internal_from: Vec<String>,
    /// The first 20 internal rules to which the rule dispatches or replays requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub internal_rules: Vec<String>,
    /// The pool that the rule adds targets to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolEntry>,
    /// The pools that the rule uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pools: Option<Vec<PoolEntry>>,
    #[serde(flatten)]
    pub events: RecentEvents,
    /// Present only while connections are being passed through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<PassedConnections>,
    /// `tls` or `tcp` if the rule passes connections through. Its stats then count connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passes: Option<String>,
    /// Its regions and its worst nodes. Present only when a single rule is requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Origin>,
    /// What its unsuccessful requests have in common. Present only when a single rule is requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub traits: Vec<Trait>,
    /// The last changes in its load balancing, the oldest first. Present only when a single rule is
    /// requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub balance_changes: Vec<BalanceChangeEntry>,
}

/// The requests of a rule that arrive in one region, or at one node of it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Origin {
    pub region: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(flatten)]
    pub stats: TrafficStats,
}

/// A value shared by most requests with the same outcome on some node.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Trait {
    pub outcome: String,
    /// Such as `status`, `path`, `target`, `replica`, `filter` or `network`.
    pub dimension: String,
    pub value: String,
}

/// A note about a rule. Its `kind` determines which other fields are set.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Label {
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warns: Option<bool>,
    /// For `never_matches`: the rule that takes the requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// For `canary`: the share that the smallest set should have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actual: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Option<usize>>,
}

impl Label {
    pub(crate) fn new(kind: &str) -> Label {
        Label { kind: kind.to_owned(), ..Label::default() }
    }

    pub(crate) fn with_text(kind: &str, text: String, warns: bool) -> Label {
        Label { text: Some(text), warns: Some(warns), ..Label::new(kind) }
    }
}

/// A filter, and the rule or site that defines it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct FilterEntry {
    pub kind: String,
    pub from: String,
    pub text: String,
}

/// The destination of a redirect.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RedirectEntry {
    pub status: u16,
    pub to: String,
}

/// The state of the certificates for the hosts of a rule.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Tls {
    pub state: Word<CertificateState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
}

/// The targets that a rule adds to a pool, or gets from it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolEntry {
    pub name: String,
    pub targets_total: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<PoolSource>>,
}

/// The targets that one rule has added to a pool.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolSource {
    pub rule: String,
    pub urls: Vec<String>,
    pub targets_total: usize,
}
