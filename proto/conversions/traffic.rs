//! The traffic of one rule and its targets, as a traffic summary reports it.

use tradewind_model::ids::Version;
use tradewind_model::reports::latencies::{BUCKETS, Latencies};
use tradewind_model::reports::traffic::{
    Attempts, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};

use crate::convert::Field;
use crate::error::WireError;
use crate::{field, fields, message, v1 as proto};

/// Targets of one rule; those in trouble come first.
const TARGETS: usize = 8;

message!(Requests as proto::RequestCounts { answered, failed });

message!(RuleTraffic { rule, version, requests, failed_with, targets });

fields! {
    Requests as Option<proto::RequestCounts>: |it| Some(it.into()),
        |wire, _name| wire.as_ref().map_or(Ok(Requests::default()), Requests::try_from);
    // 0 where a rule has no version.
    Option<Version> as u64: |it| it.map_or(0, Version::get), |wire, _name| match wire {
        0 => Ok(None),
        version => field::version(*version).map(Some),
    };
    u16 as u32: |it| (*it).into(), |wire, _name| Ok(u16::try_from(*wire).unwrap_or(0));
    Vec<TargetTraffic> as Vec<proto::TargetTraffic>:
        |it| it.iter().take(TARGETS).map(target_message).collect(),
        |wire, _name| wire.iter().map(read_target).collect();
}

fn target_message(traffic: &TargetTraffic) -> proto::TargetTraffic {
    let Attempts { succeeded, failed, unconnected, timed_out } = traffic.attempts;
    proto::TargetTraffic {
        place: traffic.place,
        succeeded,
        failed,
        unconnected,
        timed_out,
        latencies: latencies_message(&traffic.latencies),
        state: traffic.state.as_str().to_owned(),
    }
}

fn read_target(message: &proto::TargetTraffic) -> Result<TargetTraffic, WireError> {
    let count = |count| field::number(count, "attempts");
    Ok(TargetTraffic {
        place: message.place,
        attempts: Attempts {
            succeeded: count(message.succeeded)?,
            failed: count(message.failed)?,
            unconnected: count(message.unconnected)?,
            timed_out: count(message.timed_out)?,
        },
        latencies: read_latencies(message.latencies.as_ref())?,
        state: TargetCondition::parse(&message.state).ok_or(WireError::Invalid("state"))?,
    })
}

pub fn latencies_message(latencies: &Latencies) -> Option<proto::LatencyCounts> {
    let first = latencies.0.iter().position(|count| *count > 0)?;
    let last = latencies.0.iter().rposition(|count| *count > 0)?;
    // Below the number of buckets.
    let number = u32::try_from(first).unwrap_or(0);
    Some(proto::LatencyCounts { first: number, counts: latencies.0[first..=last].to_vec() })
}

pub fn read_latencies(message: Option<&proto::LatencyCounts>) -> Result<Latencies, WireError> {
    let mut latencies = Latencies::default();
    let Some(message) = message else { return Ok(latencies) };
    let first = usize::try_from(message.first).unwrap_or(usize::MAX);
    field::at_most(first.saturating_add(message.counts.len()), BUCKETS, "latencies")?;
    for (bucket, count) in message.counts.iter().enumerate() {
        latencies.add(first + bucket, field::number(*count, "latencies")?);
    }
    Ok(latencies)
}
