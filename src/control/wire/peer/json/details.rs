//! The field `sightings` of digests and replies. Earlier releases neither send nor read it.

use serde::{Deserialize, Serialize};
use tradewind_model::protocol::report_details::{MAX_SIGHTINGS, Sighting};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::parts::{read, write};
use crate::wire::stream::report_details::{read_sighting, sighting_message};

#[derive(Serialize, Deserialize)]
struct SightingsJson {
    sightings: Option<Vec<SightingJson>>,
}

#[derive(Serialize, Deserialize)]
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

#[derive(Serialize, Deserialize)]
struct RejectedJson {
    id: String,
    version: u64,
    why: String,
}

/// Adds the field to a digest or a reply, which are objects with at least one other field.
pub fn with_sightings(mut object: Vec<u8>, sightings: &[Sighting]) -> Vec<u8> {
    let field = write(&SightingsJson { sightings: Some(sightings.iter().map(to_json).collect()) });
    object.pop();
    [&object, &b","[..], &field[1..]].concat()
}

/// The sightings of a digest or a reply, if it has the field.
pub fn sightings_from_json(bytes: &[u8]) -> Result<Option<Vec<Sighting>>, WireError> {
    let Some(all) = read::<SightingsJson>(bytes, "sightings")?.sightings else { return Ok(None) };
    field::at_most(all.len(), MAX_SIGHTINGS, "sightings")?;
    all.into_iter().map(from_json).collect::<Result<_, _>>().map(Some)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sightings_keep_whether_they_are_confirmed_and_differ_from_an_absent_field() {
        let list = [
            r#"{"node":"a","ageMs":0,"epoch":1,"revision":7,"rejected":[{"id":"x","version":2,"why":"no"}]}"#,
            r#"{"node":"b","ageMs":300,"epoch":1,"revision":6,"rejected":[],"hasAlarm":true}"#,
            r#"{"node":"c","ageMs":900,"epoch":1,"revision":6}"#,
        ];
        let plain = br#"{"want":[]}"#;
        let document = |list: &[&str]| format!(r#"{{"want":[],"sightings":[{}]}}"#, list.join(","));
        for text in [document(&list), document(&[])] {
            let read = sightings_from_json(text.as_bytes()).unwrap().unwrap();
            assert_eq!(with_sightings(plain.to_vec(), &read), text.as_bytes());
        }
        assert_eq!(sightings_from_json(plain).unwrap(), None);
        assert!(sightings_from_json(document(&[list[1]; MAX_SIGHTINGS + 1]).as_bytes()).is_err());
    }
}
