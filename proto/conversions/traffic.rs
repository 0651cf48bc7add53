//! A traffic summary. `tradewind-control` spreads its rules over the lists of the message, and cuts
//! the message to its size.

use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::limits::WORD_BYTES;
use tradewind_model::login::{AuthFault, AuthProblem};
use tradewind_model::moment::WallTime;
use tradewind_model::readiness::{NotReady, NotReadyCause};
use tradewind_model::reports::cache_traffic::{
    CacheRequests, CacheSize, CacheSummary, RuleCacheTraffic,
};
use tradewind_model::reports::expiry::{FileCertificate, FileCertificates};
use tradewind_model::reports::latencies::{BUCKETS, Latencies};
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::relay_problem::{NAMED_RELAYS, RelayFault, RelayName, RelayProblem};
use tradewind_model::reports::responses::{PLACES, Responses};
use tradewind_model::reports::summary::{RolloutStats, TrafficSummary};
use tradewind_model::reports::traffic::{
    Attempts, RefusedClient, RequestStats, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};

use super::values::{parsed, without_last_zeros};
use crate::codecs::{
    AsIs, AtMost, EmptyIsNone, Micros, Millis, OrDefault, SendFirst, SkipInvalid, WriteRead,
};
use crate::convert::Field;
use crate::{field, fields, message, v1 as proto};

/// Regions whose distance is reported.
const DISTANCES: usize = 24;
/// Certificates that are named.
const EXPIRING: usize = 4;
/// Clients beyond a limit that are named.
const REFUSED: usize = 4;
/// The maximum length of a path or a client key.
const TEXT_BYTES: usize = 100;

message!(TrafficSummary {
    window: window_ms = Millis,
    total = OrDefault,
    latencies,
    rules: _,
    distances = SendFirst(DISTANCES),
    rollouts,
    made: made_ms,
    expiring = SendFirst(EXPIRING),
    refused = SendFirst(REFUSED),
    refusals,
    auth_problems = SkipInvalid,
    relay_problems = SkipInvalid,
    not_ready = SkipInvalid,
    file_certificates,
    cache,
    details: outcomes,
},
// An orchestrator omits a node from rollouts unless this is set.
written = |_, message| message.takes_rollouts = true);
message!(Requests as proto::RequestCounts { answered, failed });
message!((RuleId, RuleTraffic) as proto::RuleTraffic {
    0: rule,
    1: RuleTraffic { version = EmptyIsNone, requests = OrDefault, failed_with, targets },
});
message!(TargetTraffic {
    number: place,
    attempts: Attempts { succeeded, failed, unconnected, timed_out },
    latencies,
    state
});
message!(RolloutStats {
    rule,
    version,
    uses_new,
    now: ObservedTraffic {
        stats: RequestStats { requests = OrDefault, latencies, responses },
        outcomes: _,
    },
    before: ObservedTraffic {
        stats: RequestStats {
            requests: requests_before = OrDefault,
            latencies: latencies_before,
            responses: responses_before,
        },
        outcomes: _,
    },
    waiting,
});
message!((String, Duration) as proto::RegionDistance { 0: region, 1: rtt_us = Micros });
message!((String, WallTime) as proto::Expiry {
    0: what = WriteRead(SendFirst(TEXT_BYTES), AtMost(WORD_BYTES)),
    1: expires_ms,
});
// Without `redacted`, a receiver may hash the name of the client again.
message!(RefusedClient {
    rule,
    limit,
    client = WriteRead(SendFirst(TEXT_BYTES), AtMost(WORD_BYTES)),
    requests,
    is_dry_run: dry_run,
}, written = |_, message| message.redacted = true);
message!(AuthProblem {
    fault,
    source = SendFirst(TEXT_BYTES),
    cause = SendFirst(TEXT_BYTES),
    rule,
    failing_rules = SkipInvalid,
});
// One relay more than a text names, so that the receiver knows that there are others.
message!(RelayProblem { fault, region, rule, unreachable = SendFirst(NAMED_RELAYS + 1) });
message!(RelayName as proto::UnreachableRelay { node = AsIs, address = AsIs });
message!(NotReady { rule, cause, failed_rule = SkipInvalid });
message!(FileCertificates { names, is_partial: partial });
message!(FileCertificate { name = AsIs, ends: expires_ms, is_ending: ending });

message!(CacheSummary {
    total = OrDefault,
    size: CacheSize { bytes = AsIs, limit_bytes = AsIs, entries = AsIs },
});
message!(CacheRequests { by_result, hidden_failures });
message!(
    (RuleId, RuleCacheTraffic) as proto::RuleCacheTraffic {
        0: rule,
        1: RuleCacheTraffic { requests = OrDefault, unstored: _ },
    },
    written = |(_, traffic), message| {
        (message.unstored_reason, message.unstored) = traffic.unstored.clone().unwrap_or_default();
    },
    read = |(_, traffic), message| {
        let reason = field::word(message.unstored_reason.clone(), "unstored_reason")?;
        let count = field::number(message.unstored, "unstored")?;
        traffic.unstored = (count > 0).then_some((reason, count));
        Ok(())
    }
);

parsed!(as_str: TargetCondition, AuthFault, RelayFault, NotReadyCause);

fields! {
    Responses as Vec<u64>: |it| without_last_zeros(it.0.to_vec()), |wire, name| {
        field::at_most(wire.len(), PLACES, name)?;
        Field::from_wire(wire, name).map(Responses)
    };
    Latencies as Option<proto::LatencyCounts>: |it| {
        let first = it.0.iter().position(|count| *count > 0)?;
        let counts = without_last_zeros(it.0[first..].to_vec());
        Some(proto::LatencyCounts { first: first.to_wire(), counts })
    }, |wire, name| {
        let mut latencies = Latencies::default();
        let Some(message) = wire else { return Ok(latencies) };
        let first = message.first as usize;
        field::at_most(first.saturating_add(message.counts.len()), BUCKETS, name)?;
        for (bucket, count) in message.counts.iter().enumerate() {
            latencies.add(first + bucket, field::number(*count, name)?);
        }
        Ok(latencies)
    };
}
