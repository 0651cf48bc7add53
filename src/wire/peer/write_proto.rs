//! A write that a node forwards to an orchestrator, as protobuf and back.

use crate::engine::protection::warnings::Warning;
use crate::model::head::Position;
use crate::model::ids::{RuleId, Version, WriteId};
use crate::model::record::Body;
use crate::schema::problems::Problems;
use crate::wire::error::WireError;
use crate::wire::field;
use crate::wire::proto;
use crate::wire::proto::rule_write;
use crate::wire::rules::document::rule_to_proto;

/// One rule to be written through an orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedWrite {
    /// Which rule.
    pub(crate) id: RuleId,
    /// What it shall say.
    pub(crate) body: Body,
    /// The version that must be current; 0 for none.
    pub(crate) expected: Option<u64>,
    /// A higher version than the next one.
    pub(crate) version: Option<Version>,
}

/// What a write made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwardedResult {
    /// The commit it went into.
    pub(crate) position: Position,
    /// Each rule's version now, and whether it changed.
    pub(crate) rules: Vec<(RuleId, Version, bool)>,
    /// What the orchestrator warns of.
    pub(crate) warnings: Vec<Warning>,
}

/// The request that stands for these writes.
pub(crate) fn apply_request(
    writes: &[ForwardedWrite],
    write_id: &WriteId,
) -> Result<proto::ApplyRulesRequest, Problems> {
    let writes = writes
        .iter()
        .map(|write| {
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
        })
        .collect::<Result<_, _>>()?;
    Ok(proto::ApplyRulesRequest { writes, write_id: write_id.as_str().to_owned(), dry_run: false })
}

/// What the orchestrator answered.
pub(crate) fn read_apply(answer: &proto::ApplyRulesResponse) -> Result<ForwardedResult, WireError> {
    let position = field::required(answer.position.as_ref(), "position")?;
    let rules = answer
        .results
        .iter()
        .map(|one| {
            let changed = one.outcome != "unchanged";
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
