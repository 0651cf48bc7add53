//! The encoding of a rule during a rollout, in which a new version takes over in stages.
//!
//! The rollout is appended to the old version as one more field, so a reader that ignores that
//! field sees the old version.
//!
//! Invariant: `decode` returns the same bytes for each version that `encode` received.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tradewind_model::ledger::record::Body;
use tradewind_model::rule::rollout::{Rollout, Unclear};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::unknown_fields::has_later_fields;
use crate::syntax::quantity::parse_duration;

/// The old and the new version of a rule during a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedData {
    /// The old version, or `None` if the rollout creates the rule.
    pub old: Option<Bytes>,
    /// The new version, and the nodes that use it.
    pub rollout: Rollout,
}

/// The rollout's fields, which are appended to the encoded `RuleData`.
#[derive(Clone, PartialEq, Message)]
struct RolloutTrailer {
    #[prost(message, optional, tag = "13")]
    rollout: Option<proto::Rollout>,
    // These fields are stored beside `Rollout`, because nodes refuse unknown fields inside it.
    #[prost(string, tag = "101")]
    unclear: String,
    #[prost(uint64, tag = "102")]
    unclear_ms: u64,
}

const ROLLOUT_FIELD_NUMBER: u32 = 13;
const CONTINUE: &str = "continue";
const REVERT: &str = "revert";

/// Encodes both versions as the data of one rule.
pub fn encode(staged: &StagedData) -> Bytes {
    let mut bytes = staged.old.as_ref().map_or_else(Vec::new, |old| old.to_vec());

    let (unclear, after) = match staged.rollout.unclear {
        Unclear::Wait => ("", Duration::ZERO),
        Unclear::Continue(after) => (CONTINUE, after),
        Unclear::Revert(after) => (REVERT, after),
    };
    let unclear_ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);

    let rollout = Some(staged.rollout.to_wire());
    let unclear = unclear.to_owned();
    bytes.extend(RolloutTrailer { rollout, unclear, unclear_ms }.encode_to_vec());
    Bytes::from(bytes)
}

/// Decodes both versions of a rule. Returns `None` if the rule is not in a rollout.
///
/// # Errors
/// Fails if the rollout is malformed, or has fields of a later release.
pub fn decode(bytes: &Bytes) -> Result<Option<StagedData>, WireError> {
    let Some(end) = end_of_old(bytes) else { return Ok(None) };

    let behind =
        RolloutTrailer::decode(&bytes[end..]).map_err(|_| WireError::Undecodable("rollout"))?;
    let message = field::required(behind.rollout, "rollout")?;
    if has_later_fields("Rollout", &message_bytes(&bytes[end..])) {
        return Err(WireError::Invalid("rollout"));
    }

    let old = (end > 0).then(|| bytes.slice(..end));
    let after = Duration::from_millis(behind.unclear_ms);
    // An unknown value from a later release is treated as `wait`, which is safe.
    let unclear = unclear_after(&behind.unclear, after).unwrap_or_default();
    Ok(Some(StagedData {
        old,
        rollout: Rollout { unclear, ..Field::from_wire(&message, "rollout")? },
    }))
}

/// Parses the action for a stage with inconclusive results: `wait`, `continue=30m` or `revert=30m`.
pub fn read_unclear(text: &str) -> Option<Unclear> {
    let (word, after) = text.split_once('=').unwrap_or((text, ""));
    match word {
        "wait" => after.is_empty().then_some(Unclear::Wait),
        word => unclear_after(word, parse_duration(after).ok()?),
    }
}

fn unclear_after(word: &str, after: Duration) -> Option<Unclear> {
    match word {
        CONTINUE => Some(Unclear::Continue(after)),
        REVERT => Some(Unclear::Revert(after)),
        _ => None,
    }
}

/// Returns each version of a rule, newest last. This also works for a rollout of a later release.
pub fn versions(bytes: &Bytes) -> Vec<Bytes> {
    let Some(end) = end_of_old(bytes) else { return vec![bytes.clone()] };
    let rollout = RolloutTrailer::decode(&bytes[end..]).ok().and_then(|behind| behind.rollout);
    old_version(bytes).into_iter().chain(rollout.map(|rollout| rollout.next)).collect()
}

/// The newest version of a rule, which during a rollout is the version being rolled out.
pub fn newest(data: &Bytes) -> Bytes {
    rollout_of(data).map_or_else(|| data.clone(), |rollout| rollout.next)
}

/// Like `shown`, but shares the bytes.
pub(super) fn oldest(bytes: &Bytes) -> Bytes {
    match shown(bytes) {
        Cow::Borrowed(version) => bytes.slice_ref(version),
        Cow::Owned(version) => version.into(),
    }
}

/// The old version of a rule in a rollout.
pub fn old_version(bytes: &Bytes) -> Option<Bytes> {
    end_of_old(bytes).filter(|end| *end > 0).map(|end| bytes.slice(..end))
}

/// The version for callers that ignore rollouts: the old version, or the new one if the rollout
/// creates the rule.
pub fn shown(bytes: &[u8]) -> Cow<'_, [u8]> {
    match end_of_old(bytes) {
        None => Cow::Borrowed(bytes),
        Some(0) => {
            let next = RolloutTrailer::decode(bytes).ok().and_then(|behind| behind.rollout);
            Cow::Owned(next.map_or_else(Vec::new, |rollout| rollout.next.to_vec()))
        }
        Some(end) => Cow::Borrowed(&bytes[..end]),
    }
}

/// Removes the rollout from an entry of a rule's history, so that the entry can be written again.
pub fn without_rollout(body: Body) -> Body {
    match body {
        Body::Live(data) => match shown(&data) {
            Cow::Borrowed(same) if same.len() == data.len() => Body::Live(data),
            other => Body::Live(Bytes::from(other.into_owned())),
        },
        Body::Retired => Body::Retired,
    }
}

/// The rollout in a rule's data, or `None` if there is no readable rollout.
pub fn rollout_of(data: &Bytes) -> Option<Rollout> {
    decode(data).ok().flatten().map(|staged| staged.rollout)
}

/// The offset at which the rollout's field begins, or `None` without a rollout.
fn end_of_old(bytes: &[u8]) -> Option<usize> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = bytes.len() - rest.len();
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        if tag == ROLLOUT_FIELD_NUMBER {
            return Some(at);
        }
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
    }
    None
}

/// The payload of a length-delimited field that is known to decode.
fn message_bytes(field: &[u8]) -> Vec<u8> {
    let mut rest = field;
    let length = decode_key(&mut rest).and_then(|_| prost::encoding::decode_varint(&mut rest));
    let length = length.ok().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
    rest.get(..length).unwrap_or_default().to_vec()
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::NodeId;
    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::rollout::{Scope, Stage};

    use super::*;
    use crate::documents::document::{decode_rule_data, rules_from_yaml_or_json};

    fn data(body: &str) -> Bytes {
        let text = format!("id: a\ndata: {{ respond: {{ body: {body} }} }}");
        rules_from_yaml_or_json(&text).unwrap().remove(0).data
    }

    fn staged(old: Option<Bytes>) -> StagedData {
        let nodes = vec![NodeId::parse("fra1").unwrap()];
        let scope = Scope { nodes, share: u64::MAX, regions: vec!["fra".to_owned()] };
        let rollout = Rollout {
            id: "r1".to_owned(),
            next: data("new"),
            stages: Stage::usual(),
            begun: 2,
            scope,
            paused: true,
            stage_time: Duration::from_mins(1),
            unclear: Unclear::Continue(Duration::from_mins(10)),
            began: WallTime(7),
            author: "anna@laptop".to_owned(),
            message: "why".to_owned(),
        };
        StagedData { old, rollout }
    }

    #[test]
    fn rollout_encoding_round_trips_and_reads_as_old_version() {
        for old in [Some(data("old")), None] {
            let staged = staged(old.clone());
            let bytes = encode(&staged);
            assert_eq!(decode(&bytes), Ok(Some(staged)));
            if let Some(old) = &old {
                // Generated code ignores fields that it does not know.
                let seen = proto::RuleData::decode(&bytes[..]).unwrap();
                assert_eq!(seen, proto::RuleData::decode(&old[..]).unwrap());
            }
            let seen = old.unwrap_or_else(|| data("new"));
            assert_eq!(*shown(&bytes), seen[..]);
            assert_eq!(decode_rule_data(&bytes), decode_rule_data(&seen));
        }
        assert_eq!(decode(&data("old")), Ok(None));
    }

    #[test]
    fn parses_action_for_inconclusive_rollout_stage() {
        let after = Duration::from_mins(30);
        let words = [
            ("wait", Some(Unclear::Wait)),
            ("continue=30m", Some(Unclear::Continue(after))),
            ("revert=30m", Some(Unclear::Revert(after))),
            ("wait=30m", None),
            ("continue", None),
            ("abort=30m", None),
        ];
        for (text, expected) in words {
            assert_eq!(read_unclear(text), expected, "{text}");
        }
    }

    #[test]
    fn rollout_from_newer_release_is_rejected() {
        let bytes = encode(&staged(Some(data("old"))));
        let end = end_of_old(&bytes).unwrap();
        let content = [&message_bytes(&bytes[end..])[..], &[0xa0, 0x38, 0x01]].concat();
        let mut later = bytes[..end].to_vec();
        prost::encoding::encode_key(
            ROLLOUT_FIELD_NUMBER,
            prost::encoding::WireType::LengthDelimited,
            &mut later,
        );
        prost::encoding::encode_varint(content.len() as u64, &mut later);
        later.extend(content);
        assert_eq!(decode(&later.into()), Err(WireError::Invalid("rollout")));
        assert!(decode(&Bytes::from_static(&[0x6a, 5, 1])).is_err());
    }
}
