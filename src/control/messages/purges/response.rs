//! The response to a purge, and the list of recent purges, as protobuf and as JSON.
//!
//! Invariant: a list never shows the query of a URL, which may contain a secret.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tradewind_model::protocol::purge::{LogId, Purge};
use tradewind_monitor::purge_progress::{NodeNames, Progress};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::purge::Scope;
use tradewind_replication::purges::effects::PurgeRefused;
use tradewind_replication::purges::issuer::Receipt;
use tradewind_replication::purges::logs::PurgeLogs;

use crate::messages::not_stored::NotStored;

/// The number of purges that `tradewind purge --list` and `GET /v1/purges` show.
pub const LISTED_PURGES: usize = 100;
/// The number of purges that the dashboard shows.
pub const DASHBOARD_PURGES: usize = 20;
/// The length at which a listed path or tag is cut, because the dashboard receives the list every
/// second.
const MAX_LISTED_CHARACTERS: usize = 300;

/// The result of a purge request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purged {
    pub receipt: Receipt,
    /// How far the purge has spread. Set only if the caller has waited.
    pub progress: Option<Progress>,
    /// Why the purges may cover less than the caller expects.
    pub warnings: Vec<String>,
}

/// Why a purge request has not succeeded.
#[derive(Debug, thiserror::Error)]
pub enum PurgeError {
    /// Nothing was purged.
    #[error(transparent)]
    Refused(#[from] PurgeRefused),
    /// The purges were issued, and they spread as usual.
    #[error(transparent)]
    NotStored(#[from] NotStored),
}

impl Purged {
    pub fn message(self) -> proto::PurgeResponse {
        let progress = self.progress.map(|progress| proto::PurgeProgress {
            applied: progress.applied,
            without_cache: 0,
            waiting: progress.waiting.count,
            waiting_nodes: progress.waiting.names,
            absent: progress.absent.count,
            absent_nodes: progress.absent.names,
        });

        let Receipt { log, number } = self.receipt;
        proto::PurgeResponse { log: log.to_string(), number, progress, warnings: self.warnings }
    }

    pub fn from_message(message: proto::PurgeResponse) -> Result<Purged, WireError> {
        let log = LogId::parse(&message.log).ok_or(WireError::Invalid("log"))?;
        let progress = message.progress.map(|progress| Progress {
            applied: progress.applied,
            waiting: NodeNames { count: progress.waiting, names: progress.waiting_nodes },
            absent: NodeNames { count: progress.absent, names: progress.absent_nodes },
            by_neighbours: false,
        });

        Ok(Purged {
            receipt: Receipt { log, number: message.number },
            progress,
            warnings: message.warnings,
        })
    }

    /// The body of the response to `POST /v1/purge`.
    pub fn json(&self) -> Value {
        let mut body =
            json!({ "log": self.receipt.log.to_string(), "number": self.receipt.number });

        if let Some(progress) = &self.progress {
            body["progress"] = json!({
                "complete": progress.is_complete(),
                "applied": progress.applied,
                // Every node applies purges, but `openapi.yaml` requires this key.
                "withoutCache": 0,
                "waiting": progress.waiting.count,
                "waitingNodes": progress.waiting.names,
                "absent": progress.absent.count,
                "absentNodes": progress.absent.names,
                "byNeighbours": progress.by_neighbours,
            });
        }

        if !self.warnings.is_empty() {
            body["warnings"] = json!(self.warnings);
        }
        body
    }
}

/// Returns a warning if the request's token covers only some rules. All `purges` must have the same
/// limit.
pub fn limit_warnings(purges: &[Purge]) -> Vec<String> {
    let limited = purges.first().filter(|purge| !purge.rule_prefixes.is_empty());
    let warning = |purge: &Purge| {
        let prefixes = purge.rule_prefixes.join("*, ");
        format!("this token only purges responses cached by rules matching {prefixes}*")
    };
    limited.map(warning).into_iter().collect()
}

/// A recent purge in `GET /v1/purges` and in the fleet document.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PurgeEntry {
    pub at: u64,
    pub hosts: Vec<String>,
    pub kind: String,
    pub value: String,
    pub soft: bool,
    pub author: String,
    pub rule_prefixes: Vec<String>,
    pub node: String,
    pub log: String,
    pub number: u64,
}

/// Lists the `count` newest purges as a gRPC response.
pub fn list_message(logs: &PurgeLogs, count: usize) -> proto::ListPurgesResponse {
    let listed = logs.recent(count).into_iter().map(|(batch, purge)| proto::ListedPurge {
        purge: Some(abbreviate(purge.to_wire())),
        time_ms: batch.time.0,
        log: batch.log.to_string(),
        number: batch.number,
        node: batch.certificate.as_ref().map(|own| own.node.to_string()).unwrap_or_default(),
    });
    proto::ListPurgesResponse { purges: listed.collect() }
}

/// Hides the query of a URL, and cuts a long URL, prefix or tag.
fn abbreviate(mut purge: proto::Purge) -> proto::Purge {
    if let Some(Scope::Url(url)) = &mut purge.scope
        && let Some(query) = url.find('?')
    {
        url.replace_range(query.., "?...");
    }

    if let Some(Scope::Url(text) | Scope::Prefix(text) | Scope::Tag(text)) = &mut purge.scope
        && let Some((end, _)) = text.char_indices().nth(MAX_LISTED_CHARACTERS)
    {
        text.replace_range(end.., "...");
    }
    purge
}

/// The newest purges as the entries of a JSON array.
pub fn list_json(logs: &PurgeLogs, count: usize) -> Vec<PurgeEntry> {
    listed_json(&list_message(logs, count))
}

/// Converts a gRPC list of purges to the entries of a JSON array.
pub fn listed_json(message: &proto::ListPurgesResponse) -> Vec<PurgeEntry> {
    let rows = message.purges.iter().filter_map(|listed| {
        let purge = listed.purge.as_ref()?;
        let (kind, value) = match &purge.scope {
            Some(Scope::Url(url)) => ("url", url.as_str()),
            Some(Scope::Prefix(prefix)) => ("prefix", prefix.as_str()),
            Some(Scope::Tag(tag)) => ("tag", tag.as_str()),
            None => ("all", ""),
        };

        Some(PurgeEntry {
            at: listed.time_ms,
            hosts: purge.hosts.clone(),
            kind: kind.to_owned(),
            value: value.to_owned(),
            soft: purge.soft,
            author: purge.author.clone(),
            rule_prefixes: purge.rule_prefixes.clone(),
            node: listed.node.clone(),
            log: listed.log.clone(),
            number: listed.number,
        })
    });
    rows.collect()
}
