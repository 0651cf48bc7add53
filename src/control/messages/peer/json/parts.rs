//! What digests and replies are made of: binary text, heads, beacons, summaries, marks and lists.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Beacon, Head, SignedHead};
use tradewind_model::ledger::key::{PublicKey, Signature};
use tradewind_model::ledger::override_buckets::OverrideBuckets;
use tradewind_model::ledger::overrides::{OverrideMark, OverrideSummary};
use tradewind_model::limits;
use tradewind_proto::codecs::{Limit, Required};
use tradewind_proto::convert::Codec;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, fields, message};

pub(super) fn write(json: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(json).expect("strings and numbers always serialise")
}

/// Parses a JSON document. `name` identifies the document in the error.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8], name: &'static str) -> Result<T, WireError> {
    serde_json::from_slice(bytes).map_err(|_| WireError::Undecodable(name))
}

/// Bytes as base64.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub(super) struct Binary(String);

impl Binary {
    fn of(bytes: &[u8]) -> Binary {
        Binary(STANDARD.encode(bytes))
    }

    fn exact<const N: usize>(&self, name: &'static str) -> Result<[u8; N], WireError> {
        // Refuse overlong text without decoding it. The longest fixed field has 64 bytes, or 88 in
        // base64.
        if self.0.len() > 96 {
            return Err(WireError::Invalid(name));
        }
        let bytes = STANDARD.decode(&self.0).map_err(|_| WireError::Invalid(name))?;
        field::exact(&bytes, name)
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct HeadJson {
    cluster: Binary,
    epoch: u64,
    revision: u64,
    floor: u64,
    top: u64,
    fingerprint: Binary,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct SignedHeadJson {
    #[serde(flatten)]
    head: HeadJson,
    key: Binary,
    signature: Binary,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct BeaconJson {
    #[serde(flatten)]
    head: HeadJson,
    tick: Option<u64>,
    key: Binary,
    signature: Binary,
}

/// How many overrides there are, and a hash over them.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct SummaryJson {
    count: u64,
    hash: Binary,
}

/// The identifier of one override.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct MarkJson {
    id: String,
    version: u64,
    node: String,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct MarksJson(Vec<MarkJson>);

impl MarksJson {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

message!(
    Head as HeadJson { cluster, epoch, revision, floor, top, fingerprint },
    read = |head, _| field::valid(head.floor <= head.revision, "floor")
);
message!(SignedHead as SignedHeadJson { head, key, signature });
message!(Beacon as BeaconJson { head, tick = Required, key, signature });
message!(OverrideSummary as SummaryJson { count, hash });
message!(OverrideMark as MarkJson { id, version, node });

// Conversions between model types and their JSON forms. A list of marks is cut to the length that
// readers accept.
fields! {
    ClusterId as Binary: |it| Binary::of(&it.0), |wire, name| wire.exact(name).map(ClusterId);
    PublicKey as Binary: |it| Binary::of(&it.0), |wire, name| wire.exact(name).map(PublicKey);
    Signature as Binary: |it| Binary::of(&it.0), |wire, name| wire.exact(name).map(Signature);
    Fingerprint as Binary: |it| Binary::of(&it.0), |wire, name| wire.exact(name).map(Fingerprint);
    bytes::Bytes as Binary:
        |it| Binary::of(it),
        |wire, name| STANDARD.decode(&wire.0).map(Into::into).map_err(|_| WireError::Invalid(name));
    [u8; 32] as Binary: |it| Binary::of(it), |wire, name| wire.exact(name);
    OverrideBuckets as Binary: |buckets| {
        Binary::of(&buckets.0.iter().flat_map(|hash| hash.to_be_bytes()).collect::<Vec<u8>>())
    }, |wire, name| {
        let bytes = STANDARD.decode(&wire.0).map_err(|_| WireError::Invalid(name))?;
        let (hashes @ [_, ..], []) = bytes.as_chunks() else { return Err(WireError::Invalid(name)) };
        field::at_most(hashes.len(), limits::OVERRIDE_BUCKETS, name)?;
        Ok(OverrideBuckets(hashes.iter().copied().map(u64::from_be_bytes).collect()))
    };
    Vec<OverrideMark> as MarksJson:
        |marks| MarksJson(Limit(limits::OVERRIDE_MARKS).write(marks)),
        |wire, name| Limit(limits::OVERRIDE_MARKS).read(&wire.0, name);
}
