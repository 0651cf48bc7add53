//! The latencies that a node has measured, for peers that have no measurements yet.
//!
//! Numbers are not validated here, so the code that uses them must clamp them. A number that JSON
//! cannot represent is written as `null` and read as NaN.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::limits;
use tradewind_model::reports::latency::{AddressLatency, LatencyInfoRow};
use tradewind_proto::codecs::AsIs;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, message};
use tradewind_rules::documents::explanation::PlaceEntry;

use super::parts::{read, write};

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct TableJson {
    /// Latencies by target URL.
    targets: BTreeMap<String, RowJson>,
    /// Localities by rule, for up to 100 rules that recently chose between several localities.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    places: Option<BTreeMap<String, Vec<PlaceEntry>>>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(rename = "Latency")]
struct RowJson {
    /// The expected response time.
    latency_ms: Option<f64>,
    /// The network round-trip part of the response time.
    net_ms: Option<f64>,
    /// The target's processing part of the response time.
    svc_ms: Option<f64>,
    /// The share of recent requests that failed.
    err: Option<f64>,
    /// The confidence in the estimate, from 0 to 1.
    confidence: Option<f64>,
    samples: u64,
    /// The time since the last sample. Readers give older measurements less weight.
    age_ms: u64,
    /// The source of the estimate, such as `measured`, `peer` or `default`.
    source: String,
    /// The addresses of the target's name, if they differ. Peers do not read them.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<AddressJson>,
    /// Why the target is penalised. Peers do not read it.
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

message!(LatencyInfoRow as RowJson {
    // The target is the row's key in the JSON object.
    target: _,
    latency_ms,
    net_ms,
    svc_ms,
    err,
    confidence,
    samples = AsIs,
    age_ms = AsIs,
    source,
});

/// Encodes at most `limits::LATENCY_ROWS` rows as JSON. `addresses` has the measurements per
/// address for targets whose addresses differ. `penalty_reasons` says why each target is penalised.
pub fn latency_info_to_json(
    rows: &[LatencyInfoRow],
    addresses: &BTreeMap<String, Vec<AddressLatency>>,
    penalty_reasons: &BTreeMap<String, String>,
    places: Option<BTreeMap<String, Vec<PlaceEntry>>>,
) -> Vec<u8> {
    let rows = rows.iter().take(limits::LATENCY_ROWS).map(|row| {
        let addresses = addresses.get(&row.target).into_iter().flatten().map(address_json);
        let handicap = penalty_reasons.get(&row.target).cloned();
        let mut json = RowJson { addresses: addresses.collect(), handicap, ..row.to_wire() };
        for ms in [&mut json.latency_ms, &mut json.net_ms, &mut json.svc_ms] {
            *ms = ms.and_then(rounded_ms);
        }
        (row.target.clone(), json)
    });
    write(&TableJson { targets: rows.collect(), places })
}

/// Rounds milliseconds to microseconds. Returns `None` for a number that JSON cannot express.
pub(super) fn rounded_ms(ms: f64) -> Option<f64> {
    Some((ms * 1e3).round() / 1e3).filter(|ms| ms.is_finite())
}

fn address_json(of: &AddressLatency) -> AddressJson {
    AddressJson {
        address: of.address.to_string(),
        state: of.state.as_str(),
        latency_ms: of.latency_ms.and_then(rounded_ms),
    }
}

/// Latency rows from JSON, in the order of their targets.
pub fn latency_info_from_json(bytes: &[u8]) -> Result<Vec<LatencyInfoRow>, WireError> {
    let json: TableJson = read(bytes, "latency info")?;
    field::at_most(json.targets.len(), limits::LATENCY_ROWS, "targets")?;

    let row = |(target, row)| {
        let target = field::word(target, "target")?;
        Ok(LatencyInfoRow { target, ..Field::from_wire(&row, "targets")? })
    };
    json.targets.into_iter().map(row).collect()
}
