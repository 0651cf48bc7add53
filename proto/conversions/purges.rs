//! Batches of purges, and positions in their logs.
//!
//! Texts are not normalised again, because that would break the signature.

use tradewind_model::limits;
use tradewind_model::protocol::purge::{LogId, Purge, PurgePositions, PurgeScope};
use tradewind_model::protocol::purge_batch::{
    MAX_BATCH_BYTES, MAX_LOGS, MAX_PAGE_BATCHES, MAX_PURGES, PurgeBatch, PurgeUpdate,
};
use tradewind_model::rule::HostPattern;

use crate::codecs::{AsIs, AtMost};
use crate::convert::Codec;
use crate::v1::purge::Scope;
use crate::{field, fields, message, v1 as proto};

/// Hosts of one purge: as many as a token can name.
pub const MAX_HOSTS: usize = limits::WRITE_PREFIXES;
/// Bytes of a path with its query, or of a tag.
pub const MAX_TEXT_BYTES: usize = 16 << 10;

message!(PurgeUpdate { batches = AtMost(MAX_PAGE_BATCHES), positions });
message!(PurgeBatch {
    cluster,
    log: LogId { 0: log = AsIs },
    salt = AsIs,
    number,
    time: time_ms,
    is_awaited: awaited,
    purges = AtMost(MAX_PURGES),
    content,
    key,
    certificate,
    signature,
}, read = |batch, _| {
    field::at_most(batch.purges.iter().map(Purge::size).sum(), MAX_BATCH_BYTES, "purges")?;
    field::valid(batch.number > 0, "number")
});
message!(Purge { hosts = AtMost(MAX_HOSTS), scope, soft, author, rule_prefixes = AtMost(MAX_HOSTS) });

fields! {
    PurgePositions as proto::PurgePositions:
        |it| proto::PurgePositions { logs: it.iter().map(|(log, number)| (log.0, number)).collect() },
        |wire, _| {
            field::at_most(wire.logs.len(), MAX_LOGS, "logs")?;
            let logs = wire.logs.iter();
            logs.map(|(log, number)| Ok((LogId(*log), field::number(*number, "logs")?))).collect()
        };
    HostPattern as String: |it| it.text(), |wire, name| {
        let host = field::word(wire.clone(), name)?;
        Ok(match host.strip_prefix("*.") {
            Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
            None => HostPattern::Exact(host),
        })
    };
    PurgeScope as Option<Scope>: |it| match it {
        PurgeScope::Url { path, query: None } => Some(Scope::Url(path.clone())),
        PurgeScope::Url { path, query: Some(query) } => Some(Scope::Url(format!("{path}?{query}"))),
        PurgeScope::Prefix(prefix) => Some(Scope::Prefix(prefix.clone())),
        PurgeScope::Tag(tag) => Some(Scope::Tag(tag.clone())),
        PurgeScope::All => None,
    }, |wire, name| {
        let text = |text: &String| AtMost(MAX_TEXT_BYTES).read(text, name);
        Ok(match wire {
            Some(Scope::Url(url)) => match text(url)?.split_once('?') {
                Some((path, query)) => PurgeScope::Url { path: path.into(), query: Some(query.into()) },
                None => PurgeScope::Url { path: url.clone(), query: None },
            },
            Some(Scope::Prefix(prefix)) => PurgeScope::Prefix(text(prefix)?),
            Some(Scope::Tag(tag)) => PurgeScope::Tag(text(tag)?),
            None => PurgeScope::All,
        })
    };
}
