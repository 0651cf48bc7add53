//! The optional fields that digests and their replies have in common. A plain peer, which knows
//! only rule versions, neither sends nor reads them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::protocol::digest::DigestDetails;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::protocol::report_details::{
    IndirectReport, MAX_SIGHTED_REJECTIONS, MAX_SIGHTED_SUMMARIES, MAX_SIGHTINGS,
    MAX_SUMMARY_BYTES, SignedSummary,
};
use tradewind_proto::codecs::{AtMost, Millis, Optional, ReadFirst, Reason};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, message};

use super::parts::Binary;

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct DetailsJson {
    /// Whether the sender's stream delivers every change in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    live: Option<bool>,
    /// Nodes whose own reports may not reach the orchestrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    sightings: Option<Vec<IndirectReportJson>>,
    /// Eight bytes for each bucket of the sender's overrides.
    #[serde(skip_serializing_if = "Option::is_none")]
    buckets: Option<Binary>,
    /// Replaces `beacon` if the beacon has the same fields and key as `head`.
    #[serde(skip_serializing_if = "Option::is_none")]
    head_beacon: Option<HeadBeaconJson>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct HeadBeaconJson {
    tick: u64,
    signature: Binary,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct IndirectReportJson {
    node: String,
    age_ms: u32,
    epoch: u64,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejected: Option<Vec<RejectedJson>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_alarm: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    summaries: Vec<SignedSummaryJson>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct SignedSummaryJson {
    made: u64,
    encoded: Binary,
    signature: Binary,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct RejectedJson {
    pub id: String,
    pub version: u64,
    pub why: String,
}

message!(IndirectReport as IndirectReportJson {
    node,
    age: age_ms = Millis,
    position: Position { epoch, revision },
    rejected = Optional(AtMost(MAX_SIGHTED_REJECTIONS)),
    has_alarm,
    summaries = ReadFirst(MAX_SIGHTED_SUMMARIES),
});
message!(
    SignedSummary as SignedSummaryJson { made, encoded, signature },
    read = |summary, _| field::at_most(summary.encoded.len(), MAX_SUMMARY_BYTES, "summaries")
);
message!(RejectedRule as RejectedJson { id, version, why = Reason });
message!(DigestDetails as DetailsJson {
    is_live: live,
    sightings = Optional(AtMost(MAX_SIGHTINGS)),
    buckets,
    is_short: _,
});

impl DetailsJson {
    /// Converts the details. In a short message, a `beacon` that matches `head` is moved into the
    /// details in abbreviated form.
    pub(super) fn of(
        details: &DigestDetails,
        head: Option<&SignedHead>,
        beacon: &mut Option<Beacon>,
    ) -> DetailsJson {
        let is_of_head =
            |it: &Beacon| head.is_some_and(|of| (of.head, of.key) == (it.head, it.key));
        let short = beacon.take_if(|beacon| details.is_short && is_of_head(beacon));

        let head_beacon =
            short.map(|it| HeadBeaconJson { tick: it.tick, signature: it.signature.to_wire() });
        DetailsJson { head_beacon, ..details.to_wire() }
    }

    /// Parses the details. Restores `beacon` if the details carry its abbreviated form.
    pub(super) fn read(
        self,
        head: Option<&SignedHead>,
        beacon: &mut Option<Beacon>,
    ) -> Result<DigestDetails, WireError> {
        if let Some(HeadBeaconJson { tick, ref signature }) = self.head_beacon {
            let &SignedHead { head, key, .. } = field::required(head, "head")?;
            let signature = Field::from_wire(signature, "signature")?;
            *beacon = Some(Beacon { head, tick, key, signature });
        }
        Field::from_wire(&self, "details")
    }
}
