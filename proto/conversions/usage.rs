//! What nodes and orchestrators send each other about shared rate limits.

use std::time::Duration;

use tradewind_model::limits::{REPORTS_BUCKETS, USAGE_BUCKETS};
use tradewind_model::rule::rate_limit::{
    BucketId, BucketLevel, OthersUsage, RateLimit, Usage, UsageReport,
};

use super::values::byte_arrays;
use crate::codecs::{AsIs, AtMost, Millis, Optional, Required, Seconds};
use crate::convert::Codec;
use crate::{field, fields, message, v1 as proto};

message!(UsageReport { node, started: started_ms = AsIs, number = AsIs, usage });
message!(OthersUsage { usage = AtMost(USAGE_BUCKETS), uptime: uptime_ms = Optional(Millis) });
message!(Usage as proto::BucketUsage {
    bucket,
    limit: RateLimit { count, window: window_s = Seconds, burst },
    passed,
    tried,
}, read = |_, it| field::valid(it.count > 0 && it.window_s > 0 && it.burst > 0, "limit"));

byte_arrays!(BucketId);

fields! {
    Vec<UsageReport> as proto::UsageReports:
        |all| proto::UsageReports { reports: all.to_wire() },
        |wire, name| {
            let buckets = wire.reports.iter().map(|report| report.usage.len()).sum();
            field::at_most(buckets, REPORTS_BUCKETS, name)?;
            Vec::from_wire(&wire.reports, name)
        };
    BucketLevel as proto::BucketLevel: |it| {
        let of = Usage { bucket: it.bucket, limit: it.limit, passed: 0, tried: 0 };
        let remaining_ms = Millis.write(&it.remaining);
        proto::BucketLevel { of: Some(of.to_wire()), shared: it.is_shared, remaining_ms }
    }, |wire, _| {
        let Usage { bucket, limit, .. } = Required.read(&wire.of, "bucket")?;
        let remaining = Duration::from_millis(wire.remaining_ms);
        Ok(BucketLevel { bucket, limit, is_shared: wire.shared, remaining })
    };
}
