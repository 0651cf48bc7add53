//! Records about certificates as the data of ledger records, and back.
//!
//! The data begins with a byte 0, which begins no protobuf message: earlier releases reject such a record
//! as a rule, and their commands leave it out where they list rules.

use bytes::Bytes;
use prost::Message;
use tradewind_model::ledger::certificate::{
    AcmeAccount, CertificateRecord, Challenge, FleetCertificate, ManagedName, NameOrigin,
    OrderUnderWay, Sealed, SealingKeyId, Upload,
};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_proto::error::WireError;
use tradewind_proto::field::required;
use tradewind_proto::v1::certificate_record::Kind;
use tradewind_proto::{field, v1 as proto};

/// The data of a record.
pub fn encode(record: &CertificateRecord) -> Bytes {
    let kind = match record {
        CertificateRecord::Account(account) => Kind::Account(account_message(account)),
        CertificateRecord::Name(name) => Kind::Name(name_message(name)),
        CertificateRecord::Certificate(certificate) => {
            Kind::Certificate(certificate_message(certificate))
        }
        CertificateRecord::Upload(upload) => return encode_upload(upload, ""),
        CertificateRecord::UploadKey(generation) => {
            Kind::UploadKey(proto::UploadKey { generation: *generation })
        }
    };
    encode_kind(kind)
}

/// The data of the record of an upload. `team` is empty unless a limited token has made it.
pub fn encode_upload(upload: &Upload, team: &str) -> Bytes {
    encode_kind(Kind::Upload(proto::UploadedCertificate {
        certificate: Some(certificate_message(&upload.certificate)),
        source: upload.source.clone(),
        generation: upload.generation,
        self_signed: upload.is_self_signed,
        team: team.to_owned(),
    }))
}

/// Whether this is the data of an upload that this team has made.
pub fn is_upload_of(team: &str, data: &[u8]) -> bool {
    matches!(decode_kind(data), Ok(Some(Kind::Upload(upload))) if upload.team == team)
}

/// The data of a record with this content.
pub(super) fn encode_kind(kind: Kind) -> Bytes {
    let message = proto::CertificateRecord { kind: Some(kind) };
    let mut data = vec![NO_RULE];
    message.encode_raw(&mut data);
    Bytes::from(data)
}

/// The content of a record; none for a kind of a later release.
pub(super) fn decode_kind(data: &[u8]) -> Result<Option<Kind>, WireError> {
    let undecodable = WireError::Undecodable("certificate record");
    let data = data.strip_prefix(&[NO_RULE]).ok_or(undecodable)?;
    let message = proto::CertificateRecord::decode(data).map_err(|_| undecodable)?;
    Ok(message.kind)
}

/// What the data of a record says; none for a token, and for a kind of a later release.
pub fn decode(data: &[u8]) -> Result<Option<CertificateRecord>, WireError> {
    Ok(match decode_kind(data)? {
        None | Some(Kind::Token(_)) => None,
        Some(Kind::Account(account)) => Some(CertificateRecord::Account(read_account(account)?)),
        Some(Kind::Name(name)) => Some(CertificateRecord::Name(read_name(name)?)),
        Some(Kind::Certificate(certificate)) => {
            Some(CertificateRecord::Certificate(read_certificate(certificate)?))
        }
        Some(Kind::Upload(upload)) => Some(CertificateRecord::Upload(read_upload(upload)?)),
        Some(Kind::UploadKey(key)) => Some(CertificateRecord::UploadKey(key.generation)),
    })
}

/// The bytes that the file of the cluster key appends to an encoded key link.
pub fn encode_former_account_key(key: &[u8]) -> Vec<u8> {
    proto::FormerAccountKey { key: Bytes::copy_from_slice(key) }.encode_to_vec()
}

/// The key that was appended to an encoded key link; empty if there is none.
pub fn decode_former_account_key(link: &[u8]) -> Bytes {
    proto::FormerAccountKey::decode(link).unwrap_or_default().key
}

fn account_message(account: &AcmeAccount) -> proto::AcmeAccount {
    proto::AcmeAccount {
        thumbprint: account.thumbprint.clone(),
        directory: account.directory.clone(),
        generation: account.generation,
        credentials: Some(sealed_message(&account.credentials)),
        next_key: Bytes::copy_from_slice(&account.next_key.0),
        on_demand: account.on_demand,
    }
}

fn read_account(message: proto::AcmeAccount) -> Result<AcmeAccount, WireError> {
    Ok(AcmeAccount {
        thumbprint: field::word(message.thumbprint, "thumbprint")?,
        directory: url(message.directory, "directory")?,
        generation: message.generation,
        next_key: SealingKeyId(field::exact(&message.next_key, "next_key")?),
        on_demand: message.on_demand,
        credentials: read_sealed(message.credentials, "credentials")?,
    })
}

fn name_message(name: &ManagedName) -> proto::ManagedName {
    let order = name.order.as_ref().map(|order| proto::OrderUnderWay {
        by: order.by.clone(),
        until_ms: order.until.0,
        url: order.url.clone(),
    });
    proto::ManagedName {
        name: name.name.clone(),
        origin: name.origin.as_str().to_owned(),
        challenge: name.challenge.as_str().to_owned(),
        order,
        failures: name.failures,
        failure: field::reason(name.failure.clone()),
        retry_ms: name.retry.0,
        renew_ms: name.renew.0,
        revoke: name.revoke,
        issued_by: name.issued_by.clone(),
        to_revoke: name.to_revoke.clone(),
    }
}

fn read_name(message: proto::ManagedName) -> Result<ManagedName, WireError> {
    let order = message.order.map(|order| {
        Ok::<_, WireError>(OrderUnderWay {
            by: field::word(order.by, "by")?,
            until: WallTime(order.until_ms),
            url: url(order.url, "url")?,
        })
    });
    Ok(ManagedName {
        challenge: Challenge::parse_or_default(&message.challenge, &message.name),
        name: field::word(message.name, "name")?,
        // One of a later release is no reason to do without the certificate.
        origin: NameOrigin::parse(&message.origin).unwrap_or(NameOrigin::Operator),
        order: order.transpose()?,
        failures: message.failures,
        failure: field::reason(message.failure),
        retry: WallTime(message.retry_ms),
        renew: WallTime(message.renew_ms),
        revoke: message.revoke,
        issued_by: url(message.issued_by, "issued_by")?,
        to_revoke: message.to_revoke,
    })
}

fn certificate_message(certificate: &FleetCertificate) -> proto::FleetCertificate {
    proto::FleetCertificate {
        name: certificate.name.clone(),
        chain: certificate.chain.clone(),
        key: Some(sealed_message(&certificate.key)),
        begins_ms: certificate.begins.0,
        ends_ms: certificate.ends.0,
    }
}

fn read_certificate(message: proto::FleetCertificate) -> Result<FleetCertificate, WireError> {
    if message.chain.is_empty() {
        return Err(WireError::Missing("chain"));
    }
    Ok(FleetCertificate {
        name: field::word(message.name, "name")?,
        chain: message.chain,
        key: read_sealed(message.key, "key")?,
        begins: WallTime(message.begins_ms),
        ends: WallTime(message.ends_ms),
    })
}

fn read_upload(message: proto::UploadedCertificate) -> Result<Upload, WireError> {
    if message.source.len() > limits::UPLOAD_SOURCE_BYTES {
        return Err(WireError::TooLarge("source"));
    }
    Ok(Upload {
        certificate: read_certificate(required(message.certificate, "certificate")?)?,
        source: message.source,
        generation: message.generation,
        is_self_signed: message.self_signed,
    })
}

fn sealed_message(sealed: &Sealed) -> proto::Sealed {
    let (key, content) = (Bytes::copy_from_slice(&sealed.key.0), sealed.content.clone());
    proto::Sealed { key, content }
}

fn read_sealed(message: Option<proto::Sealed>, name: &'static str) -> Result<Sealed, WireError> {
    let proto::Sealed { key, content } = required(message, name)?;
    Ok(Sealed { key: SealingKeyId(field::exact(&key, name)?), content })
}

/// CAs may have long URLs.
fn url(text: String, name: &'static str) -> Result<String, WireError> {
    if text.len() > limits::REASON_BYTES { Err(WireError::TooLarge(name)) } else { Ok(text) }
}

/// No protobuf message begins so: it would be the field with the number 0.
const NO_RULE: u8 = 0;

#[cfg(test)]
mod tests {
    use tradewind_rules::wire::document::{decode_rule_data, maintenance_hosts, rule_to_proto};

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
                to_revoke: vec![Bytes::from_static(b"former leaf")],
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
    fn records_are_read_as_they_were_written() {
        for record in samples() {
            assert_eq!(decode(&encode(&record)), Ok(Some(record)));
        }
        assert_eq!(decode(&[NO_RULE]), Ok(None), "a kind of a later release");
        assert!(decode(b"").is_err() && decode(&[0, 7, 7]).is_err());
    }

    #[test]
    fn names_of_earlier_releases_keep_their_challenge() {
        for (name, expected) in [("a.example", Challenge::Http), ("*.a.example", Challenge::Dns)] {
            let stored = proto::ManagedName { name: name.to_owned(), ..Default::default() };
            assert_eq!(read_name(stored).unwrap().challenge, expected, "{name}");
        }
    }

    /// Releases without certificates treat them as rules: they must not show or use them.
    #[test]
    fn no_release_reads_such_a_record_as_a_rule() {
        for record in samples() {
            let data = encode(&record);
            assert!(decode_rule_data(&data).is_err());
            assert!(rule_to_proto(&record.id(), &data).is_err(), "`apply --prune` passes it over");
            assert_eq!(maintenance_hosts(&data), None);
        }
    }
}
