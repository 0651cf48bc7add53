//! The optional fields that digests and their replies have in common. A plain peer, which knows
//! only rule versions, neither sends nor reads them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::protocol::report_details::{
    IndirectReport, MAX_INDIRECT_REJECTIONS, MAX_INDIRECT_REPORTS, MAX_INDIRECT_SUMMARIES,
    MAX_SUMMARY_BYTES, SignedSummary,
};
use tradewind_proto::codecs::{AtMost, Millis, Optional, ReadFirst, Reason};
use tradewind_proto::convert::{Codec, Field};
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
    rejected = Optional(AtMost(MAX_INDIRECT_REJECTIONS)),
    has_alarm,
    summaries = ReadFirst(MAX_INDIRECT_SUMMARIES),
});
message!(
    SignedSummary as SignedSummaryJson { made, encoded, signature },
    read = |summary, _| field::at_most(summary.encoded.len(), MAX_SUMMARY_BYTES, "summaries")
);
message!(RejectedRule as RejectedJson { id, version, why = Reason });

impl DetailsJson {
    /// Converts the optional fields of a digest. A short digest loses its `beacon` if that is sent
    /// in abbreviated form.
    pub(super) fn of_digest(digest: &mut Digest) -> DetailsJson {
        // Receivers only forward indirect reports through a node that sends `sightings`, so a node
        // sends the list even if it is empty.
        let has_list = digest.is_live.is_some() || !digest.indirect_reports.is_empty();
        let head = digest.head.as_ref();

        DetailsJson {
            live: digest.is_live,
            sightings: has_list.then(|| digest.indirect_reports.to_wire()),
            buckets: digest.buckets.to_wire(),
            head_beacon: if digest.is_short { abbreviate(&mut digest.beacon, head) } else { None },
        }
    }

    /// Converts the optional fields of a reply, like `of_digest`.
    pub(super) fn of_reply(reply: &mut DigestReply, is_short: bool) -> DetailsJson {
        let head = reply.head.as_ref();

        DetailsJson {
            live: reply.is_live,
            // A reply has no indirect reports, but needs the list for the same reason as a digest.
            sightings: reply.is_live.is_some().then(Vec::new),
            buckets: reply.buckets.to_wire(),
            head_beacon: if is_short { abbreviate(&mut reply.beacon, head) } else { None },
        }
    }

    /// Parses the optional fields into a digest that has all its other fields.
    pub(super) fn complete_digest(&self, digest: &mut Digest) -> Result<(), WireError> {
        digest.beacon = self.beacon(digest.head.as_ref())?.or(digest.beacon);
        digest.is_live = self.live;
        if let Some(reports) = &self.sightings {
            digest.indirect_reports = AtMost(MAX_INDIRECT_REPORTS).read(reports, "sightings")?;
        }
        digest.buckets = Field::from_wire(&self.buckets, "buckets")?;
        Ok(())
    }

    /// Parses the optional fields into a reply that has all its other fields.
    pub(super) fn complete_reply(&self, reply: &mut DigestReply) -> Result<(), WireError> {
        reply.beacon = self.beacon(reply.head.as_ref())?.or(reply.beacon);
        reply.is_live = self.live;
        reply.buckets = Field::from_wire(&self.buckets, "buckets")?;
        Ok(())
    }

    /// Restores the beacon that the message carries in abbreviated form, if any.
    fn beacon(&self, head: Option<&SignedHead>) -> Result<Option<Beacon>, WireError> {
        let Some(HeadBeaconJson { tick, ref signature }) = self.head_beacon else {
            return Ok(None);
        };

        let &SignedHead { head, key, .. } = field::required(head, "head")?;
        let signature = Field::from_wire(signature, "signature")?;
        Ok(Some(Beacon { head, tick, key, signature }))
    }
}

/// Takes `beacon` and returns its abbreviated form, if it matches `head`.
fn abbreviate(beacon: &mut Option<Beacon>, head: Option<&SignedHead>) -> Option<HeadBeaconJson> {
    let head = head?;
    let beacon = beacon.take_if(|beacon| (beacon.head, beacon.key) == (head.head, head.key))?;
    Some(HeadBeaconJson { tick: beacon.tick, signature: beacon.signature.to_wire() })
}
