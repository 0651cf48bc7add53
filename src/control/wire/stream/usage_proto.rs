//! What nodes and orchestrators send each other about shared rate limits, as protobuf.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tradewind_model::limits::{NODE_BUCKETS, REPORTS_BUCKETS, USAGE_BUCKETS};
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::rule::rate_limit::{
    BucketId, BucketLevel, OthersUsage, RateLimit, Usage, UsageReport,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

/// Reports of nodes as one message.
pub(crate) fn reports_message(reports: &[UsageReport]) -> proto::UsageReports {
    let message = |report: &UsageReport| proto::UsageReport {
        node: report.node.as_str().to_owned(),
        started_ms: report.started,
        number: report.number,
        usage: report.usage.iter().map(usage_message).collect(),
    };
    proto::UsageReports { reports: reports.iter().map(message).collect() }
}

/// Reads the reports of nodes from a message.
pub(crate) fn read_reports(message: &proto::UsageReports) -> Result<Vec<UsageReport>, WireError> {
    let all = message.reports.iter().map(|report| report.usage.len()).sum();
    field::at_most(all, REPORTS_BUCKETS, "usage")?;
    let read = |report: &proto::UsageReport| {
        Ok(UsageReport {
            node: field::node_id(&report.node)?,
            started: report.started_ms,
            number: report.number,
            usage: report.usage.iter().map(read_usage).collect::<Result<_, WireError>>()?,
        })
    };
    message.reports.iter().map(read).collect()
}

/// Reports as bytes, for a peer.
pub fn encode(reports: &[UsageReport]) -> Bytes {
    reports_message(reports).encode_to_vec().into()
}

/// Reports from the bytes of a peer.
pub fn decode(bytes: &[u8]) -> Result<Vec<UsageReport>, WireError> {
    let message = proto::UsageReports::decode(bytes);
    read_reports(&message.map_err(|_| WireError::Undecodable("usage"))?)
}

/// What an orchestrator says of all other nodes.
pub(crate) fn others_message(others: &OthersUsage) -> proto::OthersUsage {
    let usage = others.usage.iter().map(usage_message).collect();
    proto::OthersUsage { nodes: others.nodes, usage, uptime_ms: others.uptime.map(millis) }
}

/// Reads from a message what the other nodes have used.
pub(crate) fn read_others(message: &proto::OthersUsage) -> Result<OthersUsage, WireError> {
    field::at_most(message.usage.len(), USAGE_BUCKETS, "usage")?;
    let usage = message.usage.iter().map(read_usage).collect::<Result<_, _>>()?;
    let uptime = message.uptime_ms.map(Duration::from_millis);
    Ok(OthersUsage { nodes: message.nodes, usage, uptime })
}

/// The levels of buckets at this time as bytes, for a peer or for the disk.
pub fn encode_levels(levels: &[BucketLevel], time: WallTime) -> Vec<u8> {
    let message = |level: &BucketLevel| {
        let of = Usage { bucket: level.bucket, limit: level.limit, passed: 0, tried: 0 };
        proto::BucketLevel {
            of: Some(usage_message(&of)),
            shared: level.is_shared,
            remaining_ms: millis(level.remaining),
        }
    };
    let levels = levels.iter().map(message).collect();
    proto::BucketLevels { time_ms: time.0, levels }.encode_to_vec()
}

/// Reads the levels of buckets, and the time at which they were read.
pub fn decode_levels(bytes: &[u8]) -> Result<(Vec<BucketLevel>, WallTime), WireError> {
    let message = proto::BucketLevels::decode(bytes);
    let message = message.map_err(|_| WireError::Undecodable("levels"))?;
    field::at_most(message.levels.len(), NODE_BUCKETS, "levels")?;
    let read = |level: &proto::BucketLevel| {
        let of = read_usage(level.of.as_ref().ok_or(WireError::Invalid("bucket"))?)?;
        let remaining = Duration::from_millis(level.remaining_ms);
        Ok(BucketLevel { bucket: of.bucket, limit: of.limit, is_shared: level.shared, remaining })
    };
    let levels = message.levels.iter().map(read).collect::<Result<_, WireError>>()?;
    Ok((levels, WallTime(message.time_ms)))
}

fn usage_message(usage: &Usage) -> proto::BucketUsage {
    proto::BucketUsage {
        bucket: Bytes::copy_from_slice(&usage.bucket.0),
        count: usage.limit.count,
        window_s: u32::try_from(usage.limit.window.as_secs()).unwrap_or(u32::MAX),
        burst: usage.limit.burst,
        passed: usage.passed,
        tried: usage.tried,
    }
}

fn read_usage(message: &proto::BucketUsage) -> Result<Usage, WireError> {
    let proto::BucketUsage { count, window_s, burst, passed, tried, .. } = *message;
    if count == 0 || window_s == 0 || burst == 0 {
        return Err(WireError::Invalid("limit"));
    }
    let limit = RateLimit { count, window: Duration::from_secs(window_s.into()), burst };
    Ok(Usage { bucket: BucketId(field::exact(&message.bucket, "bucket")?), limit, passed, tried })
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples;

    use super::*;

    #[test]
    fn reports_are_read_as_they_were_written() {
        let limit = RateLimit { count: 5, window: Duration::from_secs(60), burst: 10 };
        let usage = vec![Usage { bucket: BucketId([3; 16]), limit, passed: 2, tried: 9 }];
        let report = UsageReport { node: samples::node(), started: 7, number: 8, usage };
        let reports = [report];
        assert_eq!(decode(&encode(&reports)).unwrap(), reports);
        let [UsageReport { usage, .. }] = reports;
        let others = OthersUsage { nodes: 9, usage, uptime: Some(Duration::from_secs(3)) };
        assert_eq!(read_others(&others_message(&others)).unwrap(), others);
        assert!(decode(b"{}").is_err());
    }
}
