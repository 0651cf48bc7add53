//! Encodes and decodes the ledger records that concern certificates.
//!
//! The data begins with a zero byte, which is never valid protobuf, so such a record never decodes
//! as a rule.

use bytes::Bytes;
use prost::Message;
use tradewind_model::ledger::certificate::{CertificateRecord, Upload};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::certificate_record::Kind;

pub fn encode(record: &CertificateRecord) -> Bytes {
    let kind = match record {
        CertificateRecord::Account(account) => Kind::Account(account.to_wire()),
        CertificateRecord::Name(name) => Kind::Name(name.to_wire()),
        CertificateRecord::Certificate(certificate) => Kind::Certificate(certificate.to_wire()),
        CertificateRecord::Upload(upload) => return encode_upload(upload, ""),
        CertificateRecord::UploadKey(generation) => {
            Kind::UploadKey(proto::UploadKey { generation: *generation })
        }
    };
    encode_kind(kind)
}

/// Encodes the record of an uploaded certificate. `team` is empty unless a limited token made the
/// upload.
pub fn encode_upload(upload: &Upload, team: &str) -> Bytes {
    encode_kind(Kind::Upload(proto::UploadedCertificate {
        team: team.to_owned(),
        ..upload.to_wire()
    }))
}

/// Whether `data` is the record of an upload by `team`.
pub fn is_upload_of(team: &str, data: &[u8]) -> bool {
    matches!(decode_kind(data), Ok(Some(Kind::Upload(upload))) if upload.team == team)
}

pub(super) fn encode_kind(kind: Kind) -> Bytes {
    let message = proto::CertificateRecord { kind: Some(kind) };
    let mut data = vec![NO_RULE];
    message.encode_raw(&mut data);
    Bytes::from(data)
}

/// Decodes the content of a record. Returns `None` for a kind from a later release.
pub(super) fn decode_kind(data: &[u8]) -> Result<Option<Kind>, WireError> {
    let undecodable = WireError::Undecodable("certificate record");
    let data = data.strip_prefix(&[NO_RULE]).ok_or(undecodable)?;
    let message = proto::CertificateRecord::decode(data).map_err(|_| undecodable)?;
    Ok(message.kind)
}

/// Decodes a certificate record. Returns `None` for a token record, and for a kind from a later
/// release.
pub fn decode(data: &[u8]) -> Result<Option<CertificateRecord>, WireError> {
    Ok(Some(match decode_kind(data)? {
        None | Some(Kind::Token(_)) => return Ok(None),
        Some(Kind::Account(it)) => CertificateRecord::Account(Field::from_wire(&it, "account")?),
        Some(Kind::Name(it)) => CertificateRecord::Name(Field::from_wire(&it, "name")?),
        Some(Kind::Certificate(it)) => {
            CertificateRecord::Certificate(Field::from_wire(&it, "certificate")?)
        }
        Some(Kind::Upload(it)) => CertificateRecord::Upload(Field::from_wire(&it, "upload")?),
        Some(Kind::UploadKey(key)) => CertificateRecord::UploadKey(key.generation),
    }))
}

/// Encodes a previous ACME account key. The cluster key file stores it after an encoded key link,
/// which is the record of a key rotation.
pub fn encode_previous_account_key(key: &[u8]) -> Vec<u8> {
    proto::PreviousAccountKey { key: Bytes::copy_from_slice(key) }.encode_to_vec()
}

/// Returns the previous ACME account key that follows an encoded key link, or empty bytes if there
/// is none.
pub fn decode_previous_account_key(link: &[u8]) -> Bytes {
    proto::PreviousAccountKey::decode(link).unwrap_or_default().key
}

/// The first byte of each record. No protobuf message starts with it, because field number 0 is
/// invalid.
const NO_RULE: u8 = 0;

#[cfg(test)]
mod tests {
    use tradewind_model::ledger::certificate::{
        AcmeAccount, Challenge, FleetCertificate, ManagedName, NameOrigin, OrderUnderWay, Sealed,
        SealingKeyId,
    };
    use tradewind_model::moment::WallTime;
    use tradewind_rules::documents::document::{decode_rule_data, rule_to_proto};
    use tradewind_rules::documents::version::RuleVersion;

    use super::*;

    fn samples() -> [CertificateRecord; 5] {
        let sealed =
            || Sealed { key: SealingKeyId([7; 8]), content: Bytes::from_static(b"nonce and more") };
        let order = OrderUnderWay {
            by: "orch.example.com:7400".to_owned(),
            until: WallTime(9),
            url: "https://ca.example/order/1".to_owned(),
        };
        let certificate = FleetCertificate {
            name: "shop.example.com".to_owned(),
            chain: vec![Bytes::from_static(b"leaf"), Bytes::from_static(b"issuer")],
            key: sealed(),
            begins: WallTime(1),
            ends: WallTime(2),
        };
        [
            CertificateRecord::Account(AcmeAccount {
                thumbprint: "thumb".to_owned(),
                directory: "https://ca.example/dir".to_owned(),
                generation: 3,
                next_key: SealingKeyId([8; 8]),
                on_demand: true,
                credentials: sealed(),
            }),
            CertificateRecord::Name(ManagedName {
                order: Some(order),
                failures: 2,
                failure: "it leads elsewhere".to_owned(),
                retry: WallTime(5),
                renew: WallTime(6),
                revoke: true,
                issued_by: "https://ca.example/dir".to_owned(),
                to_revoke: vec![Bytes::from_static(b"previous leaf")],
                challenge: Challenge::Dns,
                ..ManagedName::new("shop.example.com", NameOrigin::Rule)
            }),
            CertificateRecord::Certificate(certificate.clone()),
            CertificateRecord::Upload(Upload {
                certificate,
                source: "upload".into(),
                generation: 4,
                is_self_signed: true,
            }),
            CertificateRecord::UploadKey(0),
        ]
    }

    #[test]
    fn certificate_records_round_trip() {
        for record in samples() {
            assert_eq!(decode(&encode(&record)), Ok(Some(record)));
        }
        assert_eq!(decode(&[NO_RULE]), Ok(None), "a kind of a later release");
        assert!(decode(b"").is_err() && decode(&[0, 7, 7]).is_err());
    }

    #[test]
    fn old_certificate_records_keep_their_acme_challenge() {
        for (name, expected) in [("a.example", Challenge::Http), ("*.a.example", Challenge::Dns)] {
            let stored = proto::ManagedName { name: name.to_owned(), ..Default::default() };
            assert_eq!(
                ManagedName::from_wire(&stored, "name").unwrap().challenge,
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn certificate_records_never_decode_as_rules() {
        for record in samples() {
            let data = encode(&record);
            assert!(decode_rule_data(&data).is_err());
            assert!(rule_to_proto(&record.id(), &data).is_err(), "`apply --prune` passes it over");
            assert_eq!(RuleVersion::oldest(&data).maintenance_hosts(), None);
        }
    }
}
