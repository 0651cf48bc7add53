//! The fields of a report that `ReportDetails` holds, as protobuf.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::millis;
use tradewind_model::protocol::report_details::{
    BalancerSettings, DetourLink, MAX_LINKS, MAX_SIGHTED_REJECTIONS, MAX_SIGHTINGS, NeighbourLink,
    NodeLinks, ProcessFigures, ReportDetails, Sighting, TargetLink,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::follow_words::{read_rejected, rejected_message};
use super::outcome_proto;

/// Full lists with the longest names fit. The usual size is about 1 KiB.
const MAX_LINK_BYTES: usize = 24 << 10;

/// Adds the details to a message, if that is a report or a summary.
pub fn add_details(message: &mut proto::FollowRequest, details: &ReportDetails) {
    if let Some(proto::follow_request::Kind::Traffic(summary)) = &mut message.kind {
        summary.outcomes = details.outcomes.as_deref().map(outcome_proto::message);
    }
    if let Some(proto::follow_request::Kind::Report(report)) = &mut message.kind {
        report.sightings = details.sightings.iter().map(sighting_message).collect();
        report.keeps_drain = details.keeps_drain;
        report.balancer = details.balancer.map(balancer_message);
        report.ahead_of_beacon_ms = details.ahead_of_beacon_ms;
        report.links = details.links.as_deref().map(links_message);
    }
}

pub(crate) fn balancer_message(settings: BalancerSettings) -> proto::BalancerSettings {
    let BalancerSettings { trusted_proxies, proxy_protocol } = settings;
    proto::BalancerSettings { trusted_proxies, proxy_protocol }
}

pub(crate) fn read_balancer(message: proto::BalancerSettings) -> BalancerSettings {
    let proto::BalancerSettings { trusted_proxies, proxy_protocol } = message;
    BalancerSettings { trusted_proxies, proxy_protocol }
}

/// The details of a message; empty unless it is a report or a summary.
pub fn read_details(message: &proto::FollowRequest) -> Result<ReportDetails, WireError> {
    if let Some(proto::follow_request::Kind::Traffic(summary)) = &message.kind {
        let outcomes = summary.outcomes.as_ref().map(outcome_proto::read).transpose()?;
        return Ok(ReportDetails { outcomes: outcomes.map(Box::new), ..ReportDetails::default() });
    }
    let Some(proto::follow_request::Kind::Report(report)) = &message.kind else {
        return Ok(ReportDetails::default());
    };
    field::at_most(report.sightings.len(), MAX_SIGHTINGS, "sightings")?;
    Ok(ReportDetails {
        sightings: report.sightings.iter().map(read_sighting).collect::<Result<_, _>>()?,
        keeps_drain: report.keeps_drain,
        balancer: report.balancer.map(read_balancer),
        ahead_of_beacon_ms: report.ahead_of_beacon_ms,
        outcomes: None,
        links: report.links.as_ref().and_then(read_links).map(Arc::new),
    })
}

fn links_message(links: &NodeLinks) -> proto::NodeLinks {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let neighbours = links.neighbours.iter().cloned().map(|link| proto::NeighbourLink {
        name: link.name,
        kind: link.kind,
        rtt_us: link.rtt.map(micros),
    });
    let targets = links.targets.iter().cloned().map(|link| proto::TargetLink {
        url: link.url,
        latency_us: micros(link.latency),
        age_ms: millis(link.age),
        source: link.source,
        handicap: link.handicap,
    });
    let detours = links.detours.iter().cloned().map(|link| proto::DetourLink {
        region: link.region,
        through: link.through,
        rtt_us: micros(link.rtt),
        direct_rtt_us: link.direct_rtt.map(micros),
        only_way: link.is_only_way,
    });
    proto::NodeLinks {
        detours: detours.collect(),
        neighbours: neighbours.collect(),
        targets: targets.collect(),
        more_targets: links.has_more_targets,
        process: links.process.map(|process| proto::ProcessFigures {
            uptime_ms: millis(process.uptime),
            memory_bytes: process.memory,
            memory_limit_bytes: process.memory_limit,
            connections: process.connections,
        }),
    }
}

/// Links that are too large are dropped, because the rest of the report matters more.
fn read_links(message: &proto::NodeLinks) -> Option<NodeLinks> {
    let neighbours = message.neighbours.iter().take(MAX_LINKS).cloned().map(|link| NeighbourLink {
        name: link.name,
        kind: link.kind,
        rtt: link.rtt_us.map(Duration::from_micros),
    });
    let targets = message.targets.iter().take(MAX_LINKS).cloned().map(|link| TargetLink {
        url: link.url,
        latency: Duration::from_micros(link.latency_us),
        age: Duration::from_millis(link.age_ms),
        source: link.source,
        handicap: link.handicap,
    });
    let detours = message.detours.iter().take(MAX_LINKS).cloned().map(|link| DetourLink {
        region: link.region,
        through: link.through,
        rtt: Duration::from_micros(link.rtt_us),
        direct_rtt: link.direct_rtt_us.map(Duration::from_micros),
        is_only_way: link.only_way,
    });
    (message.encoded_len() <= MAX_LINK_BYTES).then(|| NodeLinks {
        detours: detours.collect(),
        neighbours: neighbours.collect(),
        targets: targets.collect(),
        has_more_targets: message.more_targets,
        process: message.process.map(|process| ProcessFigures {
            uptime: Duration::from_millis(process.uptime_ms),
            memory: process.memory_bytes,
            memory_limit: process.memory_limit_bytes,
            connections: process.connections,
        }),
    })
}

pub(crate) fn sighting_message(sighting: &Sighting) -> proto::Sighting {
    proto::Sighting {
        node: sighting.node.to_string(),
        age_ms: u32::try_from(sighting.age.as_millis()).unwrap_or(u32::MAX),
        position: Some((&sighting.position).into()),
        has_alarm: sighting.has_alarm,
        confirmed: sighting.rejected.is_some(),
        rejected: sighting.rejected.iter().flatten().map(rejected_message).collect(),
    }
}

pub(crate) fn read_sighting(message: &proto::Sighting) -> Result<Sighting, WireError> {
    field::at_most(message.rejected.len(), MAX_SIGHTED_REJECTIONS, "rejected")?;
    let rejected = message.rejected.iter().map(read_rejected).collect::<Result<_, _>>()?;
    Ok(Sighting {
        node: field::node_id(&message.node)?,
        age: Duration::from_millis(message.age_ms.into()),
        position: Position::try_from(field::required(message.position.as_ref(), "position")?)?,
        has_alarm: message.has_alarm,
        rejected: message.confirmed.then_some(rejected),
    })
}
