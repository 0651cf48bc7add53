//! Parses the requests of the rule service, and builds its responses.
//!
//! Validation uses only the message itself, because this module does not know the ledger. All
//! problems of a request are reported at once, each with a JSON pointer into the request.

use std::collections::BTreeMap;

use prost::Message;
use tradewind_model::ids::{ClusterId, RuleId, Version, WriteId};
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::limits;
use tradewind_model::record_kind::RecordKind;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};
use tradewind_replication::commits::sequencer::{
    Intent, IntentResult, Outcome, RuleHistoryEntry, Write, WriteResponse,
};
use tradewind_replication::commits::write_memory::{Remembered, WritePrint};
use tradewind_rules::documents::document::{ParsedRule, next_rule_from_proto, rule_to_proto};
use tradewind_rules::documents::rollout_proto;
use tradewind_rules::documents::unknown_fields::is_later_rule;
use tradewind_rules::documents::warnings::warnings;
use tradewind_rules::syntax::problems::{Findings, InvalidValue, Problem, ProblemCode, Problems};
use tradewind_rules::syntax::read_state::ReadState;
use tradewind_rules::syntax::text::rule_id;

/// Parses a `PutRule` request into a write of one rule.
pub fn write_from_put(
    request: proto::PutRuleRequest,
    mut state: ReadState,
) -> Result<Write, Problems> {
    let mut findings = Findings::default();
    let write = proto::RuleWrite {
        kind: request.rule.map(proto::rule_write::Kind::Put),
        expected_version: request.expected_version,
        version: request.version,
        renamed_from: String::new(),
    };

    let intent = read_intent(write, "", "/rule", &mut state, &mut findings);
    let write_id = read_write_id(&request.write_id, &mut findings);
    let dry_run = request.dry_run;
    findings.finish(intent.map(|intent| Write {
        write_id,
        intents: vec![intent],
        dry_run,
        ..Write::default()
    }))
}

/// Parses an `ApplyRules` request into a write of several rules.
pub fn write_from_apply(
    request: proto::ApplyRulesRequest,
    mut state: ReadState,
) -> Result<Write, Problems> {
    let mut findings = Findings::default();
    if request.writes.len() > limits::COMMIT_RULES {
        let detail = format!("a commit can contain at most {} rules", limits::COMMIT_RULES);
        findings.note("/writes", ProblemCode::TooLarge, detail);
        return findings.finish(None);
    }
    if request.writes.is_empty() {
        findings.note("/writes", ProblemCode::Missing, "at least one write is required");
    }

    // Parse each write, with the previous id of a renamed rule, and note duplicate ids.
    let mut intents = Vec::with_capacity(request.writes.len());
    let mut ids = std::collections::BTreeSet::new();
    let mut renamed = BTreeMap::new();
    for (index, write) in request.writes.into_iter().enumerate() {
        let at = format!("/writes/{index}");
        let previous = (!write.renamed_from.is_empty()).then(|| rule_id(&write.renamed_from));
        let previous = previous.and_then(|id| findings.take(&format!("{at}/renamed_from"), id));
        let Some(intent) = read_intent(write, &at, &format!("{at}/put"), &mut state, &mut findings)
        else {
            continue;
        };

        if !ids.insert(intent.id.clone()) {
            let detail = format!("rule {} appears more than once in this request", intent.id);
            findings.note(&at, ProblemCode::Duplicate, detail);
        }
        renamed.extend(previous.map(|previous| (intent.id.clone(), previous)));
        intents.push(intent);
    }

    let write_id = read_write_id(&request.write_id, &mut findings);
    let dry_run = request.dry_run;
    findings.finish(Some(Write { write_id, intents, renamed, dry_run, ..Write::default() }))
}

/// Parses a `DeleteRule` request into a write that retires one rule.
pub fn write_from_delete(request: proto::DeleteRuleRequest) -> Result<Write, Problems> {
    let mut findings = Findings::default();
    let id = findings.take("/id", rule_id(&request.id));
    let write_id = read_write_id(&request.write_id, &mut findings);
    let expected = request.expected_version;
    findings.finish(id.map(|id| Write {
        write_id,
        intents: vec![Intent { id, body: Body::Retired, expected, version: None }],
        ..Write::default()
    }))
}

/// Validates rules without writing them. Reports each problem and warning with the id of its rule.
pub fn validate(
    request: proto::ValidateRulesRequest,
    mut state: ReadState,
) -> proto::ValidateRulesResponse {
    let mut response = proto::ValidateRulesResponse::default();
    for (index, rule) in request.rules.into_iter().enumerate() {
        let id = rule.id.clone();
        let at = format!("/rules/{index}");
        let message = |problem: &Problem| proto::RuleProblem {
            id: field::reason(id.clone()),
            pointer: problem.pointer.clone(),
            code: problem.code.as_str().to_owned(),
            detail: problem.detail.clone(),
        };

        // A valid rule adds to the warnings, and an invalid one to the problems.
        let (list, found) = match next_rule_from_proto(rule, &mut state) {
            Ok(valid) => {
                let located =
                    |it: Problem| Problem { pointer: format!("{at}{}", it.pointer), ..it };
                let tolerated = state.tolerated.drain(..).flat_map(|(_, all)| all.list().to_vec());
                (
                    &mut response.warnings,
                    tolerated.chain(warnings(&valid.data)).map(located).collect(),
                )
            }
            Err(found) => (&mut response.problems, found.under(&at).list().to_vec()),
        };

        // Add only as many as the list has room for.
        let room = limits::PROBLEM_ERRORS.saturating_sub(list.len());
        list.extend(found.iter().take(room).map(message));
    }

    response
}

pub fn read_rule_id(text: &str) -> Result<RuleId, Problems> {
    let mut findings = Findings::default();
    let id = findings.take("/id", rule_id(text));
    findings.finish(id)
}

pub fn apply_response(answer: &WriteResponse) -> proto::ApplyRulesResponse {
    proto::ApplyRulesResponse {
        results: answer.results.iter().map(result_message).collect(),
        position: Some((&answer.position).into()),
    }
}

/// Adds warnings to the results of their rules.
pub fn add_warnings(results: &mut [proto::RuleResult], warnings: Vec<Warning>) {
    let mut by_rule: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, text) in warnings {
        by_rule.entry(id.to_string()).or_default().push(text);
    }
    for result in results {
        result.warnings = by_rule.remove(&result.id).unwrap_or_default();
    }
}

pub fn put_response(answer: &WriteResponse) -> proto::PutRuleResponse {
    let result = answer.results.first().map(result_message);
    proto::PutRuleResponse { result, position: Some((&answer.position).into()) }
}

/// Encodes a write that the orchestrator remembers in order to recognise a retry. The stored form
/// is the write's answer, followed by the fingerprint of its changes.
pub fn encode_remembered(remembered: &Remembered) -> Vec<u8> {
    let print = remembered.print.map_or_else(Vec::new, |print| print.0.to_vec());
    let mut bytes = apply_response(&remembered.answer).encode_to_vec();
    bytes.extend(PrintField { print }.encode_to_vec());
    bytes
}

pub fn decode_remembered(bytes: &[u8]) -> Result<Remembered, WireError> {
    let undecodable = |_| WireError::Undecodable("answer");
    let message = proto::ApplyRulesResponse::decode(bytes).map_err(undecodable)?;
    let beside = PrintField::decode(bytes).map_err(undecodable)?;

    let position = field::required(message.position.as_ref(), "position")?;
    let results = message.results.iter().map(read_result).collect::<Result<_, _>>()?;
    let answer = WriteResponse { results, position: position.try_into()? };
    Ok(Remembered { answer, print: beside.print.try_into().ok().map(WritePrint) })
}

/// The fingerprint of a write, which the store appends to the encoded answer.
#[derive(Clone, PartialEq, Message)]
struct PrintField {
    #[prost(bytes = "vec", tag = "15")]
    print: Vec<u8>,
}

/// Converts a record to its API form. Data that this release cannot decode completely is omitted,
/// because a client could write the incomplete rule back.
pub fn stored_rule(record: &Record) -> proto::StoredRule {
    let known = record.body.data().filter(|data| !is_later_rule(data));
    let shown = known.and_then(|data| rule_to_proto(&record.id, data).ok());
    let bare = || proto::Rule { id: record.id.to_string(), data: None };
    proto::StoredRule {
        rule: Some(shown.unwrap_or_else(bare)),
        version: record.version.get(),
        revision: record.revision.0,
        created_ms: record.created.0,
        changed_ms: record.changed.0,
        retired: record.body.is_retired(),
        rollout: record.body.data().and_then(rollout_proto::rollout_of).to_wire(),
    }
}

/// Converts one version from a rule's history to its API form.
pub fn historic_rule(filed: &RuleHistoryEntry) -> proto::HistoricRule {
    proto::HistoricRule {
        rule: Some(stored_rule(&filed.record)),
        kind: filed.kind.as_str().to_owned(),
        node: filed.node.as_ref().map_or_else(String::new, ToString::to_string),
        author: filed.note.author().to_owned(),
        message: filed.note.message().to_owned(),
    }
}

/// Converts a position in the ledger to its API form, which also names the fleet. A client can
/// resume a watch from it.
pub fn position_in(cluster: ClusterId, position: Position) -> proto::Position {
    proto::Position { fleet: fleet_number(cluster), ..(&position).into() }
}

/// Derives the number that identifies a fleet in API positions.
pub fn fleet_number(cluster: ClusterId) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| cluster.0[at]))
}

/// Splits the changes of a delta into `WatchRules` responses of about `FRAME_BYTES` each. Records
/// about certificates are left out.
pub fn watch_responses(delta: &Delta) -> impl Iterator<Item = proto::WatchRulesResponse> + '_ {
    let mut rest = delta.records.as_slice();
    let mut first = true;
    std::iter::from_fn(move || {
        if rest.is_empty() && !first {
            return None;
        }

        // Take as many records as fit into a frame, but at least one.
        let mut bytes = 0;
        let fits = rest.iter().take_while(|record| {
            bytes += record.size();
            bytes <= limits::FRAME_BYTES
        });
        let (some, after) = rest.split_at(fits.count().max(1).min(rest.len()));
        rest = after;

        let replace = delta.is_replace() && first;
        first = false;
        Some(proto::WatchRulesResponse {
            rules: some
                .iter()
                .filter(|record| record.id.kind() != RecordKind::Certificate)
                .map(|record| stored_rule(record))
                .collect(),
            // A client can only resume after a complete delta, so only the last message has a
            // position.
            position: rest
                .is_empty()
                .then(|| position_in(delta.to.head.cluster, delta.to.position())),
            replace,
            snapshot_end: delta.is_replace() && rest.is_empty(),
        })
    })
}

fn read_intent(
    write: proto::RuleWrite,
    at: &str,
    rule_at: &str,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<Intent> {
    use proto::rule_write::Kind;
    let version = match write.version.map(Version::new) {
        Some(None) => {
            let located = format!("{at}/version");
            findings.note(&located, ProblemCode::Invalid, "must be a positive integer");
            None
        }
        version => version.flatten(),
    };

    let (id, body) = match write.kind {
        Some(Kind::Put(rule)) => match next_rule_from_proto(rule, state) {
            Ok(ParsedRule { id, data, .. }) => (id, Body::Live(data)),
            Err(problems) => {
                findings.absorb(problems.under(rule_at));
                return None;
            }
        },
        Some(Kind::Delete(id)) => {
            (findings.take(&format!("{at}/delete"), rule_id(&id))?, Body::Retired)
        }
        None => {
            findings.note(rule_at, ProblemCode::Missing, "is required");
            return None;
        }
    };

    Some(Intent { id, body, expected: write.expected_version, version })
}

fn read_write_id(text: &str, findings: &mut Findings) -> Option<WriteId> {
    if text.is_empty() {
        return None;
    }
    let read = WriteId::parse(text)
        .ok_or_else(|| InvalidValue::new("the write id must be 1 to 128 visible ASCII characters"));
    findings.take("/write_id", read)
}

fn result_message(result: &IntentResult) -> proto::RuleResult {
    proto::RuleResult {
        warnings: Vec::new(),
        id: result.id.to_string(),
        version: result.version,
        previous_version: result.previous,
        outcome: result.outcome.as_str().to_owned(),
        ended_rollout: false,
    }
}

fn read_result(message: &proto::RuleResult) -> Result<IntentResult, WireError> {
    Ok(IntentResult {
        id: field::rule_id(&message.id)?,
        version: message.version,
        previous: message.previous_version,
        outcome: Outcome::parse(&message.outcome).ok_or(WireError::Invalid("outcome"))?,
    })
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::{Epoch, Revision};
    use tradewind_model::ledger::head::Position;
    use tradewind_model::moment::WallTime;

    use super::*;

    #[test]
    fn rule_with_later_field_is_shown_without_data() {
        let shown = |data: &'static [u8]| {
            let record = Record {
                id: RuleId::parse("shop").unwrap(),
                version: Version::FIRST,
                revision: Revision(1),
                created: WallTime(0),
                changed: WallTime(0),
                body: Body::Live(data.into()),
            };
            stored_rule(&record).rule.unwrap().data
        };

        // One empty target, and then the same with the unknown field 900.
        assert!(shown(b"\x1a\x00").is_some());
        assert!(shown(b"\x1a\x00\xa0\x38\x01").is_none());
    }

    #[test]
    fn stored_write_result_round_trips() {
        let result = |outcome| IntentResult {
            id: RuleId::parse("shop").unwrap(),
            version: 8,
            previous: 7,
            outcome,
        };
        let answer = WriteResponse {
            results: vec![result(Outcome::Written), result(Outcome::Retired)],
            position: Position { epoch: Epoch(2), revision: Revision(48) },
        };

        for print in [Some(WritePrint([7; 32])), None] {
            let remembered = Remembered { answer: answer.clone(), print };
            assert_eq!(decode_remembered(&encode_remembered(&remembered)), Ok(remembered));
        }

        // A stored response may be a bare `ApplyRulesResponse`, without a hash.
        let bare = apply_response(&answer).encode_to_vec();
        assert_eq!(decode_remembered(&bare), Ok(Remembered { answer, print: None }));
        assert!(decode_remembered(&[7, 7, 7]).is_err());
    }

    #[test]
    fn invalid_apply_request_lists_every_bad_field() {
        let put = |id: &str| proto::RuleWrite {
            kind: Some(proto::rule_write::Kind::Put(proto::Rule { id: id.into(), data: None })),
            ..proto::RuleWrite::default()
        };
        let delete = proto::RuleWrite {
            kind: Some(proto::rule_write::Kind::Delete("No Id".into())),
            version: Some(0),
            ..proto::RuleWrite::default()
        };
        let request = proto::ApplyRulesRequest {
            writes: vec![put("A"), delete, proto::RuleWrite::default()],
            write_id: "with space".into(),
            dry_run: false,
        };

        let problems = write_from_apply(request, ReadState::of_new_rules()).unwrap_err();

        let pointers: Vec<&str> = problems.list().iter().map(|p| p.pointer.as_str()).collect();
        for pointer in [
            "/writes/0/put/id",
            "/writes/0/put/data",
            "/writes/1/version",
            "/writes/1/delete",
            "/writes/2/put",
            "/write_id",
        ] {
            assert!(pointers.contains(&pointer), "{pointer} in {pointers:?}");
        }
    }
}
