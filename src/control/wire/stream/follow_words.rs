//! A node's report as a protobuf message, and the words that stand for states on the stream.
//!
//! An unknown word is an error: a state that is not recognised must not be shown as another.

use tradewind_model::ledger::head::Position;
use tradewind_model::limits;
use tradewind_model::protocol::follow::{FeedState, Path, RejectedRule, Report};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use crate::wire::purges::batch_proto::{positions_message, read_positions};

/// A report as a message; long lists and texts are cut.
pub(crate) fn report_message(report: &Report) -> proto::Report {
    let rejected = report.rejected.iter().take(limits::REJECTED_RULES);
    proto::Report {
        accepted: report.accepted.as_ref().map(proto::Position::from),
        active: report.active.as_ref().map(proto::Position::from),
        path: report.path.as_str().to_owned(),
        rejected: rejected.map(rejected_message).collect(),
        feed: report.feed.as_str().to_owned(),
        overrides: report.overrides,
        draining: report.draining,
        requests: report.requests,
        alarm: field::reason(report.alarm.clone()),
        neighbours: report.neighbours,
        purges: report.purges.as_ref().map(positions_message),
        ..proto::Report::default()
    }
}

/// A report from its message.
pub(crate) fn read_report(message: &proto::Report) -> Result<Report, WireError> {
    field::at_most(message.rejected.len(), limits::REJECTED_RULES, "rejected")?;
    let rejected = message.rejected.iter().map(read_rejected);
    Ok(Report {
        accepted: message.accepted.as_ref().map(Position::try_from).transpose()?,
        active: message.active.as_ref().map(Position::try_from).transpose()?,
        path: Path::parse(&message.path).ok_or(WireError::Invalid("path"))?,
        rejected: rejected.collect::<Result<_, _>>()?,
        feed: FeedState::parse(&message.feed).ok_or(WireError::Invalid("feed"))?,
        overrides: message.overrides,
        draining: message.draining,
        requests: message.requests,
        alarm: field::reason(message.alarm.clone()),
        neighbours: message.neighbours,
        purges: message.purges.as_ref().map(read_positions).transpose()?,
    })
}

/// One rejected rule as a message.
pub(crate) fn rejected_message(rejected: &RejectedRule) -> proto::RejectedRule {
    proto::RejectedRule {
        id: rejected.id.as_str().to_owned(),
        version: rejected.version.get(),
        why: field::reason(rejected.why.clone()),
    }
}

pub(super) fn read_rejected(message: &proto::RejectedRule) -> Result<RejectedRule, WireError> {
    Ok(RejectedRule {
        id: field::rule_id(&message.id)?,
        version: field::version(message.version)?,
        why: field::reason(message.why.clone()),
    })
}
