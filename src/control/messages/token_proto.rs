//! Encodes token records for the ledger, and converts them to the rows that operators see.

use bytes::Bytes;
use tradewind_identity::hosts::UNCLAIMED;
use tradewind_identity::name::{Identity, Role};
use tradewind_identity::token_record::{TokenRecord, TokenState};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::TOKEN;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::certificate_record::Kind;

use super::certificate_proto::{decode_kind, encode_kind};

pub fn encode(record: &TokenRecord) -> Bytes {
    let bytes = |key: PublicKey| Bytes::copy_from_slice(&key.0);
    encode_kind(Kind::Token(proto::TokenRecord {
        serial: record.serial,
        identity: record.identity.uri(),
        networks: record.networks.clone(),
        issuer: record.issuer.clone(),
        issuer_issued_ms: record.issuer_issued.0,
        expires_ms: record.expires.0,
        cluster_key: bytes(record.cluster_key),
        writer_key: record.writer_key.map(bytes).unwrap_or_default(),
    }))
}

/// Iterates, in id order, over the ledger's token records whose ids sort after `after`.
pub fn token_records(ledger: &Ledger, after: &str) -> impl Iterator<Item = TokenRecord> {
    let records = ledger.records_from(after.max(TOKEN), "");
    let records = records.take_while(|record| record.id.as_str().starts_with(TOKEN));
    records.filter_map(|record| decode(record.body.data()?))
}

/// Converts a token record to a row. Its limits appear as they were given on the command line.
pub fn token_message(record: &TokenRecord, state: TokenState) -> proto::IssuedToken {
    let identity = &record.identity;
    let role = if record.is_of_group() { "group" } else { identity.role.as_str() };

    // Skip a group's first prefix, which only names the group. Show an empty prefix as `*`, because
    // it allows every rule.
    let prefixes = identity.writes.iter().skip(usize::from(record.is_of_group()));
    let prefixes = prefixes.map(|prefix| if prefix.is_empty() { "*" } else { prefix });

    let mut hosts = identity.own_hosts();
    hosts.retain(|host| host != UNCLAIMED);
    if identity.is_limited() && identity.has_all_hosts() && identity.role != Role::Node {
        hosts.push("*".to_owned());
    }

    proto::IssuedToken {
        serial: format!("{:016x}", record.serial),
        holder: identity.name.clone(),
        role: role.to_owned(),
        region: identity.region.clone(),
        prefixes: prefixes.map(str::to_owned).collect(),
        hosts,
        pools: identity.pools().map(str::to_owned).collect(),
        ports: identity.ports().map(str::to_owned).collect(),
        networks: record.networks.clone(),
        issuer: record.issuer.clone(),
        expires_ms: record.expires.0,
        state: state.as_str().to_owned(),
    }
}

fn decode(data: &[u8]) -> Option<TokenRecord> {
    let Ok(Some(Kind::Token(message))) = decode_kind(data) else { return None };
    let key = |bytes: &[u8]| bytes.try_into().ok().map(PublicKey);
    Some(TokenRecord {
        serial: message.serial,
        identity: Identity::parse(&message.identity)?,
        networks: message.networks,
        issuer: message.issuer,
        issuer_issued: WallTime(message.issuer_issued_ms),
        expires: WallTime(message.expires_ms),
        cluster_key: key(&message.cluster_key)?,
        writer_key: key(&message.writer_key),
    })
}
