//! The usage of shared rate limits as bytes, for peers and for the disk.

use bytes::Bytes;
use prost::Message;
use tradewind_model::limits::NODE_BUCKETS;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::rate_limit::{BucketLevel, UsageReport};
use tradewind_proto::codecs::AtMost;
use tradewind_proto::convert::{self, Codec, Field};
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;

pub fn encode(reports: &[UsageReport]) -> Bytes {
    let reports = reports.iter().map(Field::to_wire).collect();
    proto::UsageReports { reports }.encode_to_vec().into()
}

pub fn decode(bytes: &[u8]) -> Result<Vec<UsageReport>, WireError> {
    convert::decode::<proto::UsageReports, _>(bytes, "usage")
}

/// Encodes the levels that rate limit buckets had at `time`, for a peer or for the disk.
pub fn encode_levels(levels: &[BucketLevel], time: WallTime) -> Vec<u8> {
    let levels = levels.iter().map(Field::to_wire).collect();
    proto::BucketLevels { time_ms: time.0, levels }.encode_to_vec()
}

/// Decodes the levels of rate limit buckets, and the time at which they were taken.
pub fn decode_levels(bytes: &[u8]) -> Result<(Vec<BucketLevel>, WallTime), WireError> {
    let message = proto::BucketLevels::decode(bytes);
    let message = message.map_err(|_| WireError::Undecodable("levels"))?;
    Ok((AtMost(NODE_BUCKETS).read(&message.levels, "levels")?, WallTime(message.time_ms)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::rule::rate_limit::{BucketId, OthersUsage, RateLimit, Usage};
    use tradewind_model::samples;

    use super::*;

    #[test]
    fn rate_limit_usage_reports_round_trip() {
        let limit = RateLimit { count: 5, window: Duration::from_mins(1), burst: 10 };
        let usage = vec![Usage { bucket: BucketId([3; 16]), limit, passed: 2, tried: 9 }];
        let report = UsageReport { node: samples::node(), started: 7, number: 8, usage };
        let reports = [report];
        assert_eq!(decode(&encode(&reports)).unwrap(), reports);
        let [UsageReport { usage, .. }] = reports;
        let others = OthersUsage { usage, uptime: Some(Duration::from_secs(3)) };
        assert_eq!(OthersUsage::from_wire(&others.to_wire(), "usage").unwrap(), others);
        assert!(decode(b"{}").is_err());
    }
}
