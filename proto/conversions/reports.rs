//! What a node reports about itself and its neighbours.
//!
//! An unknown state is an error, because it must not be shown as another one.

use prost::Message;
use tradewind_model::limits;
use tradewind_model::protocol::follow::{FeedState, Path, RejectedRule, Report};
use tradewind_model::protocol::peer::NeighbourKind;
use tradewind_model::protocol::report_details::{
    BalancerSettings, DetourLink, IndirectReport, MAX_INDIRECT_REJECTIONS, MAX_INDIRECT_REPORTS,
    MAX_INDIRECT_SUMMARIES, MAX_LINKS, NeighbourLink, NodeLinks, NodeWarning, ProcessStats,
    SignedSummary, TargetLink,
};
use tradewind_model::protocol::sync_source::SyncFailure;
use tradewind_model::reports::latency::LatencySource;
use tradewind_model::rule::ports::NamedPort;

use super::values::parsed;
use crate::codecs::{
    AsIs, AtMost, EmptyIsNone, Limit, Micros, Millis, Optional, OrDefault, ReadFirst, Reason,
    Required, SkipInvalid,
};
use crate::convert::Codec;
use crate::{field, fields, message, v1 as proto};

/// Full lists with the longest names fit. The usual size is about 1 KiB.
const MAX_LINK_BYTES: usize = 24 << 10;

message!(Report {
    accepted,
    active,
    path,
    rejected = Limit(limits::REJECTED_RULES),
    feed,
    overrides = AsIs,
    draining,
    requests = AsIs,
    alarm = Reason,
    neighbours,
    // An orchestrator sends no purges to a node without this field, so it is sent even if empty.
    purges = OrDefault,
    indirect_reports: sightings = AtMost(MAX_INDIRECT_REPORTS),
    keeps_drain,
    balancer,
    ports = SkipInvalid,
    ahead_of_beacon_ms = AsIs,
    // The rest of the report matters more than links that are too large.
    links = SkipInvalid,
});
message!(RejectedRule { id, version, why = Reason });
message!(
    IndirectReport as proto::Sighting {
        node,
        age: age_ms = Millis,
        position = Required,
        has_alarm,
        summaries = ReadFirst(MAX_INDIRECT_SUMMARIES),
        rejected: _
    },
    written = |report, message| {
        message.confirmed = report.rejected.is_some();
        message.rejected = EmptyIsNone.write(&report.rejected);
    },
    read = |report, message| {
        let rejected = AtMost(MAX_INDIRECT_REJECTIONS).read(&message.rejected, "rejected")?;
        report.rejected = message.confirmed.then_some(rejected);
        Ok(())
    }
);
message!(SignedSummary { made: made_ms, encoded = AsIs, signature });
message!(BalancerSettings { trusted_proxies, proxy_protocol });
message!(SyncFailure as proto::SyncWarning { cause = Reason, next = Reason });

message!(NodeLinks {
    neighbours = ReadFirst(MAX_LINKS),
    targets = ReadFirst(MAX_LINKS),
    has_more_targets: more_targets,
    detours = ReadFirst(MAX_LINKS),
    process,
    warnings = ReadFirst(MAX_LINKS),
}, read = |_, message| field::at_most(message.encoded_len(), MAX_LINK_BYTES, "links"));
message!(NodeWarning { kind = Reason, text = Reason, next = Reason });
message!(NeighbourLink { name = AsIs, kind = AsIs, rtt: rtt_us = Optional(Micros) });
message!(TargetLink {
    url = AsIs,
    latency: latency_us = Micros,
    age: age_ms = Millis,
    source = AsIs,
    handicap = AsIs,
});
message!(DetourLink {
    region = AsIs,
    through = AsIs,
    rtt: rtt_us = Micros,
    direct_rtt: direct_rtt_us = Optional(Micros),
    is_only_path: only_way,
});
message!(ProcessStats {
    uptime: uptime_ms = Millis,
    memory: memory_bytes = AsIs,
    memory_limit: memory_limit_bytes = AsIs,
    connections = AsIs,
});

parsed!(as_str: Path, FeedState, NeighbourKind);
parsed!(to_string: NamedPort);

fields! {
    // JSON has only finite numbers.
    f64 as Option<f64>: |it| it.is_finite().then_some(*it), |wire, _| Ok(wire.unwrap_or(f64::NAN));
    // A source of a later release is read as the least reliable one.
    LatencySource as String:
        |it| it.as_str().to_owned(),
        |wire, _| Ok(LatencySource::parse(wire).unwrap_or(LatencySource::Default));
}
