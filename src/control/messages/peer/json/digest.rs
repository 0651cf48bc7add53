//! The JSON of digests and their replies. In a digest, a node announces to a neighbour which rules
//! it has.
//!
//! All fields but `from` and `versions` are optional, because a plain peer knows only rule
//! versions. If a peer is known to support short messages, fields that it can derive are left out.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tradewind_model::limits::DIGEST_VERSIONS;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::peer::PeerCard;
use tradewind_proto::codecs::Limit;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::message;

use super::details::DetailsJson;
use super::parts::{BeaconJson, Binary, MarksJson, SignedHeadJson, SummaryJson, read, write};

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct SenderJson {
    /// The peer port of the sender, as `http://IP:PORT`.
    from: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    region: String,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct DigestJson {
    #[serde(flatten)]
    from: SenderJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Binary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    head: Option<SignedHeadJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    beacon: Option<BeaconJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overrides: Option<SummaryJson>,
    /// The versions of up to 1,000 rules, by id.
    versions: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "MarksJson::is_empty")]
    marks: MarksJson,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    orchestrator: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    purges: Option<String>,
}

/// The required fields of a digest, left unparsed, so that an error can say which of them is wrong.
#[derive(Deserialize)]
struct RequiredJson<'a> {
    #[serde(borrow)]
    from: Option<&'a RawValue>,
    #[serde(borrow)]
    versions: Option<&'a RawValue>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct ReplyJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    head: Option<SignedHeadJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    beacon: Option<BeaconJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overrides: Option<SummaryJson>,
    /// The rules that the receiver is missing.
    #[serde(default)]
    want: Vec<String>,
    /// The versions that the sender is missing.
    #[serde(default)]
    newer: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "MarksJson::is_empty")]
    marks: MarksJson,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    orchestrator: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    purges: Option<String>,
}

/// A digest or a reply with its details.
#[derive(Serialize, JsonSchema)]
pub(super) struct MessageJson<T> {
    #[serde(flatten)]
    body: T,
    #[serde(flatten)]
    details: DetailsJson,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct AgreementJson {
    /// Replaces `head`, `overrides` and `purges` if they match the digest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    same: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ShortReplyJson {
    #[serde(flatten)]
    reply: ReplyJson,
    #[serde(flatten)]
    agreement: AgreementJson,
}

message!(PeerCard as SenderJson { address: from, node, region });
// `DetailsJson` converts the fields that are skipped here.
message!(Digest as DigestJson {
    from, cluster, head, beacon, overrides, versions, marks, orchestrator, purges,
    is_live: _, indirect_reports: _, buckets: _, is_short: _
});
message!(DigestReply as ReplyJson {
    head, beacon, overrides, want = Limit(DIGEST_VERSIONS), newer, marks, orchestrator, purges,
    is_live: _, buckets: _
});

pub fn digest_to_json(digest: &Digest) -> Vec<u8> {
    let mut digest = digest.clone();
    if digest.is_short && digest.head.is_some() {
        digest.cluster = None;
    }

    let details = DetailsJson::of_digest(&mut digest);
    write(&MessageJson::<DigestJson> { body: digest.to_wire(), details })
}

pub fn digest_from_json(bytes: &[u8]) -> Result<Digest, WireError> {
    let json = read::<DigestJson>(bytes, "digest");
    let json = json.map_err(|error| wrong_required_field(bytes).unwrap_or(error))?;
    let mut digest = Digest::from_wire(&json, "digest")?;

    read::<DetailsJson>(bytes, "digest")?.complete_digest(&mut digest)?;
    Ok(digest)
}

/// The first required field that is missing from a JSON object, or that has the wrong type.
fn wrong_required_field(bytes: &[u8]) -> Option<WireError> {
    fn check<T: DeserializeOwned>(
        name: &'static str,
        value: Option<&RawValue>,
    ) -> Option<WireError> {
        let Some(value) = value else { return Some(WireError::Missing(name)) };
        serde_json::from_str::<T>(value.get()).err().map(|_| WireError::Invalid(name))
    }

    let RequiredJson { from, versions } = serde_json::from_slice(bytes).ok()?;
    check::<String>("from", from).or_else(|| check::<BTreeMap<String, u64>>("versions", versions))
}

/// Encodes the reply to the digest `to`. The reply is short if both sides are nodes.
pub fn reply_to_json(mut reply: DigestReply, to: &Digest) -> Vec<u8> {
    let is_short = to.is_live.is_some() && reply.is_live.is_some();
    let same = is_short
        && (reply.head, reply.overrides, reply.purges) == (to.head, to.overrides, to.purges);
    let details = DetailsJson::of_reply(&mut reply, is_short);

    if same {
        reply.head = None;
        reply.overrides = None;
        reply.purges = None;
    }

    let body = ShortReplyJson { reply: reply.to_wire(), agreement: AgreementJson { same } };
    write(&MessageJson { body, details })
}

/// Decodes the reply to the digest `to`, which supplies the fields that a short reply leaves out.
pub fn reply_from_json(bytes: &[u8], to: &Digest) -> Result<DigestReply, WireError> {
    let mut reply = DigestReply::from_wire(&read::<ReplyJson>(bytes, "reply")?, "reply")?;
    if read::<AgreementJson>(bytes, "reply")?.same {
        reply.head = to.head;
        reply.overrides = to.overrides;
        reply.purges = to.purges;
    }

    read::<DetailsJson>(bytes, "reply")?.complete_reply(&mut reply)?;
    Ok(reply)
}
