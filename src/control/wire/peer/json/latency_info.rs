//! Latency info: what a node has measured, for peers that have not yet.
//!
//! Nothing is judged here: numbers come through as they are, absurd ones included, and whoever
//! uses them clamps. A number that JSON cannot hold is written as `null` and read as NaN.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::limits;
use tradewind_model::reports::latency::{AddressLatency, LatencyInfoRow, LatencySource};
use tradewind_proto::error::WireError;
use tradewind_proto::field;
use tradewind_rules::wire::explanation::PlaceEntry;

use super::parts::{read, write};

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct TableJson {
    /// By the URL of the target.
    targets: BTreeMap<String, RowJson>,
    /// By rule, for up to 100 that have chosen between several places lately.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    places: Option<BTreeMap<String, Vec<PlaceEntry>>>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(rename = "Latency")]
struct RowJson {
    /// The expected time of a response.
    latency_ms: Option<f64>,
    /// The part of that which is the network round trip.
    net_ms: Option<f64>,
    /// The part which the target itself takes.
    svc_ms: Option<f64>,
    /// The share of recent requests that failed.
    err: Option<f64>,
    /// From 0 to 1.
    confidence: Option<f64>,
    samples: u64,
    /// The time since the last sample. Readers discount the figures by it.
    age_ms: u64,
    /// Such as `measured`, `peer` or `default`.
    source: String,
    /// The addresses of the target's name, if they differ. Peers do not read them.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<AddressJson>,
    /// What is wrong with the target. Peers do not read it.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    handicap: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AddressJson {
    address: String,
    state: &'static str,
    latency_ms: Option<f64>,
}

/// Latency rows as JSON; at most `limits::LATENCY_ROWS`. `addresses` are those of targets whose
/// addresses differ, and `handicaps` say what speaks against targets.
pub fn latency_info_to_json(
    rows: &[LatencyInfoRow],
    addresses: &BTreeMap<String, Vec<AddressLatency>>,
    handicaps: &BTreeMap<String, String>,
    places: Option<BTreeMap<String, Vec<PlaceEntry>>>,
) -> Vec<u8> {
    let rows = rows.iter().take(limits::LATENCY_ROWS).map(|row| {
        let addresses = addresses.get(&row.target).into_iter().flatten().map(address_json);
        let handicap = handicaps.get(&row.target).cloned();
        (row.target.clone(), RowJson { addresses: addresses.collect(), handicap, ..row_json(row) })
    });
    write(&TableJson { targets: rows.collect(), places })
}

fn address_json(of: &AddressLatency) -> AddressJson {
    AddressJson {
        address: of.address.to_string(),
        state: of.state,
        latency_ms: of.latency_ms.filter(|ms| ms.is_finite()),
    }
}

/// Latency rows from JSON, in the order of their targets.
pub fn latency_info_from_json(bytes: &[u8]) -> Result<Vec<LatencyInfoRow>, WireError> {
    let json: TableJson = read(bytes, "latency info")?;
    field::at_most(json.targets.len(), limits::LATENCY_ROWS, "targets")?;
    json.targets.into_iter().map(|(target, row)| read_row(target, &row)).collect()
}

fn row_json(row: &LatencyInfoRow) -> RowJson {
    let finite = |number: f64| number.is_finite().then_some(number);
    RowJson {
        latency_ms: finite(row.latency_ms),
        net_ms: finite(row.net_ms),
        svc_ms: finite(row.svc_ms),
        err: finite(row.err),
        confidence: finite(row.confidence),
        samples: row.samples,
        age_ms: row.age_ms,
        source: row.source.as_str().to_owned(),
        addresses: Vec::new(),
        handicap: None,
    }
}

fn read_row(target: String, json: &RowJson) -> Result<LatencyInfoRow, WireError> {
    let number = |number: Option<f64>| number.unwrap_or(f64::NAN);
    Ok(LatencyInfoRow {
        target: field::word(target, "target")?,
        latency_ms: number(json.latency_ms),
        net_ms: number(json.net_ms),
        svc_ms: number(json.svc_ms),
        err: number(json.err),
        confidence: number(json.confidence),
        samples: json.samples,
        age_ms: json.age_ms,
        // For a word from a later release: the weakest claim.
        source: LatencySource::parse(&json.source).unwrap_or(LatencySource::Default),
    })
}
