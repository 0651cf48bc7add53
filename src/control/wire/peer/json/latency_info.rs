//! Latency info: what a node has measured, for peers that have not yet.
//!
//! Nothing is judged here: numbers come through as they are, absurd ones included, and whoever
//! uses them clamps. A number that JSON cannot hold is written as `null` and read as NaN.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tradewind_model::limits;
use tradewind_model::reports::latency::{AddressLatency, LatencyInfoRow, LatencySource};
use tradewind_proto::error::WireError;
use tradewind_proto::field;
use tradewind_rules::wire::explanation::PlaceEntry;

use super::parts::{read, write};

#[derive(Serialize, Deserialize)]
struct TableJson {
    targets: BTreeMap<String, RowJson>,
    /// For people, by rule.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    places: Option<BTreeMap<String, Vec<PlaceEntry>>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RowJson {
    latency_ms: Option<f64>,
    net_ms: Option<f64>,
    svc_ms: Option<f64>,
    err: Option<f64>,
    confidence: Option<f64>,
    samples: u64,
    age_ms: u64,
    source: String,
    /// For people; peers do not read it.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<AddressJson>,
    /// For people, too.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    handicap: Option<String>,
}

#[derive(Serialize)]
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
