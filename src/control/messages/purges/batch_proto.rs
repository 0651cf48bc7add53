//! Encodes batches of purges as bytes, and purge positions as a query parameter.

use std::sync::Arc;

use tradewind_model::protocol::purge::{LogId, PurgePositions};
use tradewind_model::protocol::purge_batch::{MAX_BATCH_BYTES, MAX_LOGS, PurgeBatch, PurgeUpdate};
use tradewind_proto::convert::{decode, encode};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

/// The maximum size of an encoded update. It leaves room because a page of batches may exceed
/// `MAX_BATCH_BYTES` by one batch.
pub const MAX_UPDATE_BYTES: usize = 3 * MAX_BATCH_BYTES;

/// Encodes an update for a response body.
pub fn encode_update(update: &PurgeUpdate) -> Vec<u8> {
    encode::<proto::PurgeUpdate>(update)
}

pub fn decode_update(bytes: &[u8]) -> Result<PurgeUpdate, WireError> {
    decode::<proto::PurgeUpdate, _>(bytes, "purges")
}

/// Encodes a batch for storage in a file.
pub fn encode_batch(batch: &PurgeBatch) -> Vec<u8> {
    encode::<proto::PurgeBatch>(batch)
}

pub fn decode_batch(bytes: &[u8]) -> Result<Arc<PurgeBatch>, WireError> {
    decode::<proto::PurgeBatch, _>(bytes, "batch")
}

/// Formats positions for the query parameter `since`, as comma-separated `LOG:NUMBER` pairs.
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
