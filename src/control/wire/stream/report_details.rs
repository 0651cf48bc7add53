//! The fields of a report or a summary that `ReportDetails` holds.

use tradewind_model::protocol::report_details::ReportDetails;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::v1::FollowRequest;
use tradewind_proto::v1::follow_request::Kind;

/// Adds the details to a message, if that is a report or a summary.
pub fn add_details(message: &mut FollowRequest, details: &ReportDetails) {
    match &mut message.kind {
        Some(Kind::Report(report)) => details.write_into(report),
        Some(Kind::Traffic(summary)) => {
            summary.outcomes = details.outcomes.as_deref().map(Field::to_wire)
        }
        _ => {}
    }
}

/// The details of a message; empty unless it is a report or a summary.
pub fn read_details(message: &FollowRequest) -> Result<ReportDetails, WireError> {
    match &message.kind {
        Some(Kind::Report(report)) => Field::from_wire(report, "report"),
        Some(Kind::Traffic(summary)) => {
            let outcomes = Option::from_wire(&summary.outcomes, "outcomes")?.map(Box::new);
            Ok(ReportDetails { outcomes, ..ReportDetails::default() })
        }
        _ => Ok(ReportDetails::default()),
    }
}
