//! Sources of `sync`, certificates and relays in the fleet document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::protocol::sync_source::SourceKind;
use tradewind_monitor::problems::certificate_states::CertificateState;
use tradewind_monitor::problems::relay_states::RelayCondition;
use tradewind_monitor::problems::sync_sources::SourceState;
use tradewind_rules::word::Word;

/// A `sync` process and the rules that it manages under its prefix.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SyncEntry {
    pub kind: Word<SourceKind>,
    pub name: String,
    pub prefix: String,
    pub rules: usize,
    pub state: Word<SourceState>,
    pub detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heard_at: Option<u64>,
}

/// The certificate for one name.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CertificateEntry {
    pub name: String,
    pub state: Word<CertificateState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// A node that forwards requests for other regions.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RelayEntry {
    pub node: String,
    pub region: String,
    pub address: String,
    pub state: Word<RelayCondition>,
    pub detail: String,
}
