//! Batches of purges and positions as protobuf, and positions in a URL.
//!
//! Checks shapes and sizes only. Texts are not normalised again, because that would break the signature.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tradewind_engine::purges::logs::MAX_PAGE_BATCHES;
use tradewind_model::ledger::overrides::AuthorCertificate;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::purge::{LogId, Purge, PurgePositions, PurgeScope};
use tradewind_model::protocol::purge_batch::{
    MAX_BATCH_BYTES, MAX_LOGS, MAX_PURGES, PurgeBatch, PurgeUpdate,
};
use tradewind_model::rule::HostPattern;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1::purge::Scope;
use tradewind_proto::{field, v1 as proto};

/// Hosts of one purge: as many as a token can name.
pub(super) const MAX_HOSTS: usize = limits::WRITE_PREFIXES;
/// Bytes of a path with its query, or of a tag.
pub(super) const MAX_TEXT_BYTES: usize = 16 << 10;
/// Bytes of an encoded update: a page may exceed `MAX_BATCH_BYTES` by one batch.
pub const MAX_UPDATE_BYTES: usize = 3 * MAX_BATCH_BYTES;

pub(crate) fn update_message(update: &PurgeUpdate) -> proto::PurgeUpdate {
    proto::PurgeUpdate {
        batches: update.batches.iter().map(|batch| batch_message(batch)).collect(),
        positions: update.positions.as_ref().map(positions_message),
    }
}

pub fn read_update(message: &proto::PurgeUpdate) -> Result<PurgeUpdate, WireError> {
    field::at_most(message.batches.len(), MAX_PAGE_BATCHES, "batches")?;
    Ok(PurgeUpdate {
        batches: message.batches.iter().map(read_batch).collect::<Result<_, _>>()?,
        positions: message.positions.as_ref().map(read_positions).transpose()?,
    })
}

/// An update as the body of a response.
pub fn encode_update(update: &PurgeUpdate) -> Vec<u8> {
    update_message(update).encode_to_vec()
}

pub fn decode_update(bytes: &[u8]) -> Result<PurgeUpdate, WireError> {
    read_update(&proto::PurgeUpdate::decode(bytes).map_err(|_| WireError::Undecodable("purges"))?)
}

/// A batch as a record of a file.
pub fn encode_batch(batch: &PurgeBatch) -> Vec<u8> {
    batch_message(batch).encode_to_vec()
}

pub fn decode_batch(bytes: &[u8]) -> Result<Arc<PurgeBatch>, WireError> {
    read_batch(&proto::PurgeBatch::decode(bytes).map_err(|_| WireError::Undecodable("batch"))?)
}

pub fn positions_message(positions: &PurgePositions) -> proto::PurgePositions {
    proto::PurgePositions { logs: positions.iter().map(|(log, number)| (log.0, number)).collect() }
}

pub fn read_positions(message: &proto::PurgePositions) -> Result<PurgePositions, WireError> {
    field::at_most(message.logs.len(), MAX_LOGS, "logs")?;
    let logs = message.logs.iter();
    logs.map(|(log, number)| Ok((LogId(*log), field::number(*number, "logs")?))).collect()
}

/// Positions as the value of `since`: `LOG:NUMBER`, separated by commas.
pub fn positions_text(positions: &PurgePositions) -> String {
    let parts: Vec<String> = positions.iter().map(|(log, at)| format!("{log}:{at}")).collect();
    parts.join(",")
}

pub fn parse_positions(text: &str) -> Option<PurgePositions> {
    let parts = || text.split(',').filter(|part| !part.is_empty());
    if parts().count() > MAX_LOGS {
        return None;
    }
    let position = |part: &str| {
        let (log, number) = part.split_once(':')?;
        Some((LogId::parse(log)?, field::number(number.parse().ok()?, "since").ok()?))
    };
    parts().map(position).collect()
}

pub(super) fn purge_message(purge: &Purge) -> proto::Purge {
    let scope = match &purge.scope {
        PurgeScope::Url { path, query: None } => Some(Scope::Url(path.clone())),
        PurgeScope::Url { path, query: Some(query) } => Some(Scope::Url(format!("{path}?{query}"))),
        PurgeScope::Prefix(prefix) => Some(Scope::Prefix(prefix.clone())),
        PurgeScope::Tag(tag) => Some(Scope::Tag(tag.clone())),
        PurgeScope::All => None,
    };
    proto::Purge {
        hosts: purge.hosts.iter().map(HostPattern::text).collect(),
        scope,
        soft: purge.soft,
        author: purge.author.clone(),
        rule_prefixes: purge.rule_prefixes.clone(),
    }
}

pub(super) fn read_purge(message: &proto::Purge) -> Result<Purge, WireError> {
    let text =
        |text: &str| field::at_most(text.len(), MAX_TEXT_BYTES, "scope").map(|()| text.to_owned());
    let scope = match &message.scope {
        Some(Scope::Url(url)) => match text(url)?.split_once('?') {
            Some((path, query)) => {
                PurgeScope::Url { path: path.to_owned(), query: Some(query.to_owned()) }
            }
            None => PurgeScope::Url { path: url.clone(), query: None },
        },
        Some(Scope::Prefix(prefix)) => PurgeScope::Prefix(text(prefix)?),
        Some(Scope::Tag(tag)) => PurgeScope::Tag(text(tag)?),
        None => PurgeScope::All,
    };
    let words = |words: &[String], name| -> Result<Vec<String>, WireError> {
        field::at_most(words.len(), MAX_HOSTS, name)?;
        words.iter().map(|word| field::word(word.clone(), name)).collect()
    };
    let host = |host: String| match host.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(host),
    };
    Ok(Purge {
        hosts: words(&message.hosts, "hosts")?.into_iter().map(host).collect(),
        scope,
        soft: message.soft,
        author: field::word(message.author.clone(), "author")?,
        rule_prefixes: words(&message.rule_prefixes, "rule_prefixes")?,
    })
}

fn batch_message(batch: &PurgeBatch) -> proto::PurgeBatch {
    proto::PurgeBatch {
        cluster: batch.cluster.to_wire(),
        log: batch.log.0,
        salt: batch.salt,
        number: batch.number,
        time_ms: batch.time.0,
        awaited: batch.is_awaited,
        purges: batch.purges.iter().map(purge_message).collect(),
        content: Bytes::copy_from_slice(&batch.content),
        key: batch.key.to_wire(),
        certificate: batch.certificate.as_ref().map(proto::AuthorCertificate::from),
        signature: batch.signature.to_wire(),
    }
}

fn read_batch(message: &proto::PurgeBatch) -> Result<Arc<PurgeBatch>, WireError> {
    field::at_most(message.purges.len(), MAX_PURGES, "purges")?;
    let purges: Vec<Purge> = message.purges.iter().map(read_purge).collect::<Result<_, _>>()?;
    field::at_most(purges.iter().map(Purge::size).sum(), MAX_BATCH_BYTES, "purges")?;
    if message.number == 0 {
        return Err(WireError::Invalid("number"));
    }
    Ok(Arc::new(PurgeBatch {
        cluster: Field::from_wire(&message.cluster, "cluster")?,
        log: LogId(message.log),
        salt: message.salt,
        number: field::number(message.number, "number")?,
        time: WallTime(message.time_ms),
        is_awaited: message.awaited,
        purges,
        content: field::exact(&message.content, "content")?,
        key: Field::from_wire(&message.key, "key")?,
        certificate: message.certificate.as_ref().map(AuthorCertificate::try_from).transpose()?,
        signature: Field::from_wire(&message.signature, "signature")?,
    }))
}
