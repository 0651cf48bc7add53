//! A write that a node forwards to an orchestrator, as protobuf and back.

use tradewind_model::ids::{RuleId, Version, WriteId};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Body;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_proto::error::WireError;
use tradewind_proto::v1::rule_write;
use tradewind_proto::{field, v1 as proto};
use tradewind_replication::commits::write::{Intent, Outcome};
use tradewind_rules::documents::document::rule_to_proto;
use tradewind_rules::syntax::problems::Problems;

/// The result of a write that a node has forwarded to an orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedResult {
    /// The position of the commit that contains the write.
    pub position: Position,
    /// Each rule's version now, and whether it changed.
    pub rules: Vec<(RuleId, Version, bool)>,
    pub warnings: Vec<Warning>,
}

/// Builds the `ApplyRules` request that forwards `writes`.
pub fn apply_request(
    writes: &[Intent],
    write_id: &WriteId,
) -> Result<proto::ApplyRulesRequest, Problems> {
    let writes = writes.iter().map(write_message).collect::<Result<_, _>>()?;
    Ok(proto::ApplyRulesRequest { writes, write_id: write_id.as_str().to_owned(), dry_run: false })
}

fn write_message(write: &Intent) -> Result<proto::RuleWrite, Problems> {
    let kind = match &write.body {
        Body::Live(data) => rule_write::Kind::Put(rule_to_proto(&write.id, data)?),
        Body::Retired => rule_write::Kind::Delete(write.id.to_string()),
    };

    Ok(proto::RuleWrite {
        kind: Some(kind),
        expected_version: write.expected,
        version: write.version.map(Version::get),
        renamed_from: String::new(),
    })
}

pub fn read_apply(answer: &proto::ApplyRulesResponse) -> Result<ForwardedResult, WireError> {
    let position = field::required(answer.position.as_ref(), "position")?;
    let rules = answer
        .results
        .iter()
        .map(|one| {
            let changed = one.outcome != Outcome::Unchanged.as_str();
            Ok((field::rule_id(&one.id)?, field::version(one.version)?, changed))
        })
        .collect::<Result<_, _>>()?;

    let mut warnings = Vec::new();
    for one in &answer.results {
        for text in &one.warnings {
            warnings.push((field::rule_id(&one.id)?, field::reason(text.clone())));
        }
    }

    Ok(ForwardedResult { position: Position::try_from(position)?, rules, warnings })
}
