//! The fields that digests and replies have in common, and that plain peers neither send nor read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::ledger::head::{Beacon, SignedHead};
use tradewind_model::protocol::digest::DigestDetails;
use tradewind_model::protocol::report_details::{MAX_SIGHTINGS, Sighting};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::parts::Binary;
use crate::wire::stream::report_details::{read_sighting, sighting_message};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct DetailsJson {
    /// Whether the sender's stream brings it every change in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    live: Option<bool>,
    /// Nodes whose own reports may not reach the orchestrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    sightings: Option<Vec<SightingJson>>,
    /// Eight bytes for each bucket of the sender's overrides.
    #[serde(skip_serializing_if = "Option::is_none")]
    buckets: Option<Binary>,
    /// Replaces `beacon` if that has the fields and the key of `head`.
    #[serde(skip_serializing_if = "Option::is_none")]
    head_beacon: Option<HeadBeaconJson>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct HeadBeaconJson {
    tick: u64,
    signature: Binary,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct SightingJson {
    node: String,
    age_ms: u32,
    epoch: u64,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejected: Option<Vec<RejectedJson>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_alarm: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct RejectedJson {
    id: String,
    version: u64,
    why: String,
}

impl DetailsJson {
    /// Takes the beacon of the message if it has a shorter form here.
    pub(super) fn of(
        details: &DigestDetails,
        head: Option<&SignedHead>,
        beacon: &mut Option<Beacon>,
    ) -> DetailsJson {
        let is_of_head =
            |it: &Beacon| head.is_some_and(|of| (of.head, of.key) == (it.head, it.key));
        let short = beacon.take_if(|beacon| details.is_short && is_of_head(beacon));
        DetailsJson {
            live: details.is_live,
            sightings: details.sightings.as_ref().map(|all| all.iter().map(to_json).collect()),
            buckets: details.buckets.as_ref().map(Field::to_wire),
            head_beacon: short
                .map(|it| HeadBeaconJson { tick: it.tick, signature: it.signature.to_wire() }),
        }
    }

    /// Restores the beacon of the message if it is here.
    pub(super) fn read(
        self,
        head: Option<&SignedHead>,
        beacon: &mut Option<Beacon>,
    ) -> Result<DigestDetails, WireError> {
        if let Some(HeadBeaconJson { tick, signature }) = self.head_beacon {
            let &SignedHead { head, key, .. } = field::required(head, "head")?;
            *beacon = Some(Beacon {
                head,
                tick,
                key,
                signature: Field::from_wire(&signature, "signature")?,
            });
        }
        field::at_most(self.sightings.as_ref().map_or(0, Vec::len), MAX_SIGHTINGS, "sightings")?;
        let sightings = self.sightings.map(|all| all.into_iter().map(from_json).collect());
        Ok(DigestDetails {
            is_live: self.live,
            sightings: sightings.transpose()?,
            buckets: self.buckets.map(|it| Field::from_wire(&it, "buckets")).transpose()?,
            is_short: false,
        })
    }
}

fn to_json(sighting: &Sighting) -> SightingJson {
    let proto::Sighting { node, age_ms, confirmed, rejected, .. } = sighting_message(sighting);
    let rule = |proto::RejectedRule { id, version, why }| RejectedJson { id, version, why };
    let rejected = confirmed.then(|| rejected.into_iter().map(rule).collect());
    let (epoch, revision) = (sighting.position.epoch.0, sighting.position.revision.0);
    SightingJson { node, age_ms, epoch, revision, rejected, has_alarm: sighting.has_alarm }
}

fn from_json(json: SightingJson) -> Result<Sighting, WireError> {
    let rule = |RejectedJson { id, version, why }| proto::RejectedRule { id, version, why };
    read_sighting(&proto::Sighting {
        node: json.node,
        age_ms: json.age_ms,
        has_alarm: json.has_alarm,
        position: Some(proto::Position { epoch: json.epoch, revision: json.revision }),
        confirmed: json.rejected.is_some(),
        rejected: json.rejected.into_iter().flatten().map(rule).collect(),
    })
}
