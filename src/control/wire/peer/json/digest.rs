//! Digests and the replies to them.
//!
//! All but `from` and `versions` is optional: a plain peer knows no more than rule versions.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::peer::PeerCard;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::message;

use super::parts::{BeaconJson, Binary, MarksJson, SignedHeadJson, SummaryJson, read, write};

#[derive(Serialize, Deserialize)]
struct SenderJson {
    from: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    region: String,
}

#[derive(Serialize, Deserialize)]
struct DigestJson {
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
    versions: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "MarksJson::is_empty")]
    marks: MarksJson,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    orchestrator: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    purges: Option<String>,
}

/// The required fields of a digest, with any values.
#[derive(Deserialize)]
struct RequiredJson<'a> {
    #[serde(borrow)]
    from: Option<&'a RawValue>,
    #[serde(borrow)]
    versions: Option<&'a RawValue>,
}

#[derive(Serialize, Deserialize)]
struct ReplyJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    head: Option<SignedHeadJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    beacon: Option<BeaconJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overrides: Option<SummaryJson>,
    #[serde(default)]
    want: Vec<String>,
    #[serde(default)]
    newer: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "MarksJson::is_empty")]
    marks: MarksJson,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    orchestrator: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    purges: Option<String>,
}

message!(PeerCard as SenderJson { address: from, node: node, region: region });
message!(Digest as DigestJson {
    from, cluster, head, beacon, overrides, versions, marks, orchestrator, purges
});
message!(DigestReply as ReplyJson {
    head, beacon, overrides, want, newer, marks, orchestrator, purges
});

/// A digest as JSON.
pub fn digest_to_json(digest: &Digest) -> Vec<u8> {
    write(&DigestJson::from(digest))
}

/// A digest from JSON.
pub fn digest_from_json(bytes: &[u8]) -> Result<Digest, WireError> {
    let json = read::<DigestJson>(bytes, "digest");
    Digest::try_from(&json.map_err(|error| wrong_required_field(bytes).unwrap_or(error))?)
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

/// A reply as JSON.
pub fn reply_to_json(reply: &DigestReply) -> Vec<u8> {
    write(&ReplyJson::from(reply))
}

/// A reply from JSON.
pub fn reply_from_json(bytes: &[u8]) -> Result<DigestReply, WireError> {
    DigestReply::try_from(&read::<ReplyJson>(bytes, "reply")?)
}
