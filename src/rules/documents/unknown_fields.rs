//! Finds unknown fields in encoded rules.
//!
//! prost ignores unknown fields. That suits messages between processes, but not a rule that a
//! person writes or that a node activates. The search stops at malformed bytes, which decoding then
//! reports.

use std::collections::BTreeMap;

use tradewind_model::limits::{DOCUMENT_DEPTH, PROBLEMS};

use super::rollout_proto::shown;
use crate::syntax::descriptor::{FieldKind, MESSAGES, MessageType, WireValue, rule_data};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, Problems};
use crate::syntax::section::pointer_to;

/// Returns a problem for each unknown field in a request to the rule service. `request` is the name
/// of the message type.
pub fn request_unknown_fields(request: &str, bytes: &[u8]) -> Option<Problems> {
    let mut findings = Findings::default();
    for (at, number) in unknown_fields(request, "", bytes) {
        let error = InvalidValue::new(format!("field number {number} is not recognised"));
        let error =
            error.code(ProblemCode::UnknownKey).hint("this field may require a newer release");
        findings.add(&at, error);
    }
    findings.finish(Some(())).err()
}

/// Reports each field of a later release in a rule. Ignoring such a field would change the rule's
/// behaviour, for example by admitting requests that it should refuse.
pub(crate) fn refuse_later_fields(rule_data: &[u8], findings: &mut Findings) {
    for (at, number) in unknown_fields("RuleData", "/data", rule_data) {
        let detail = format!("field {number} belongs to a later release");
        findings.note(&at, ProblemCode::Unsupported, detail);
    }
}

/// Whether an encoded message has fields that its schema does not have.
pub(crate) fn has_later_fields(message: &str, bytes: &[u8]) -> bool {
    !unknown_fields(message, "", bytes).is_empty()
}

/// Whether the rule inside an encoded API message, such as a `StoredRule`, has unknown fields.
/// Unknown fields beside the rule's `data` are ignored.
pub fn contains_later_rule(message: &str, bytes: &[u8]) -> bool {
    unknown_fields(message, "", bytes).iter().any(|(at, _)| at.contains("/data"))
}

/// Whether decoding a stored rule would drop fields. During a rollout, this checks the version that
/// the API shows.
pub fn is_later_rule(stored: &[u8]) -> bool {
    has_later_fields("RuleData", &shown(stored))
}

/// The JSON form of a stored rule. A rule of a later release has none, because a client could write
/// the incomplete rule back.
pub fn complete_rule_json(stored: &[u8]) -> Option<serde_json::Value> {
    if is_later_rule(stored) { None } else { super::document::rule_data_to_json(stored).ok() }
}

/// Returns every unknown field of a rule, as the pointer to its message and its field number.
pub(super) fn later_fields(bytes: &[u8]) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    walk(bytes, rule_data(), "", DOCUMENT_DEPTH, usize::MAX, &mut found);
    found
}

/// Returns up to `PROBLEMS` unknown fields, each as the pointer to its message and its field
/// number.
fn unknown_fields(message: &str, at: &str, bytes: &[u8]) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    if let Some(message) = MESSAGES.named(message) {
        walk(bytes, message, at, DOCUMENT_DEPTH, PROBLEMS, &mut found);
    }
    found
}

/// Collects the unknown fields of a message and its nested messages. Returns `None` if it stops at
/// the depth `levels` or after `limit` fields.
fn walk(
    bytes: &[u8],
    message: &MessageType,
    at: &str,
    levels: usize,
    limit: usize,
    found: &mut Vec<(String, u64)>,
) -> Option<()> {
    let levels = levels.checked_sub(1)?;

    let mut occurrences: BTreeMap<usize, usize> = BTreeMap::new();
    for (field, content) in message.fields(bytes) {
        let field = match field {
            Ok(field) => field,
            Err(_) if found.len() == limit => return None,
            Err(number) => {
                found.push((at.to_owned(), number));
                continue;
            }
        };

        // Descend into a nested message. In a list, its index is the number of earlier occurrences
        // of the field.
        let index = occurrences.entry(field.position).or_default();
        if let (FieldKind::Message(inner) | FieldKind::Map(inner), WireValue::Bytes(bytes)) =
            (&field.kind, content)
        {
            let mut at = pointer_to(at, &field.name);
            if field.repeated {
                at = format!("{at}/{index}");
            }
            walk(bytes, MESSAGES.at(*inner), &at, levels, limit, found)?;
        }
        *index += 1;
    }

    Some(())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tradewind_proto::v1 as proto;

    use super::*;

    fn rule_unknown_fields(bytes: &[u8]) -> Vec<(String, u64)> {
        unknown_fields("RuleData", "/data", bytes)
    }

    /// Field 900, a varint.
    const LATER: [u8; 3] = [0xa0, 0x38, 0x01];

    fn nested(number: u8, content: &[u8]) -> Vec<u8> {
        let length = u8::try_from(content.len()).unwrap();
        [&[number << 3 | 2, length], content].concat()
    }

    #[test]
    fn unknown_fields_are_reported_with_their_path() {
        let target = nested(3, &LATER);
        let labels = nested(11, &nested(2, &nested(3, b"x")));
        let matching = nested(1, &nested(2, &nested(1, &LATER)));
        let bytes = [&LATER[..], &target, &nested(3, b""), &target, &labels, &matching].concat();
        let pointers: Vec<String> =
            rule_unknown_fields(&bytes).into_iter().map(|(at, _)| at).collect();
        let wanted = [
            "/data",
            "/data/targets/0",
            "/data/targets/2",
            "/data/nodes/labels/0",
            "/data/match/any/0/path",
        ];
        assert_eq!(pointers, wanted);
    }

    #[test]
    fn only_unknown_fields_inside_data_make_later_rule() {
        let inside = nested(1, &nested(2, &nested(3, &LATER)));
        let beside = [&LATER[..], &nested(1, &nested(2, &nested(3, b"")))].concat();

        assert!(contains_later_rule("StoredRule", &inside));
        assert!(contains_later_rule("HistoricRule", &nested(1, &inside)));
        assert!(contains_later_rule("EarlierRule", &nested(4, &inside)));
        assert!(!contains_later_rule("StoredRule", &beside));
    }

    #[test]
    fn current_rule_has_no_unknown_fields() {
        let rule = proto::RuleData {
            targets: vec![proto::Target { weight: Some(7), ..Default::default() }],
            timeouts: Some(proto::Timeouts { idle: "5m".into(), ..Default::default() }),
            ..Default::default()
        };
        assert_eq!(rule_unknown_fields(&rule.encode_to_vec()), []);
    }

    #[test]
    fn unknown_field_scan_survives_malformed_input() {
        for bytes in [&b"\xff"[..], b"\x1a\xff\xff\xff\xff\x0f", b"\x0b\x0c", &[0x0a; 300]] {
            rule_unknown_fields(bytes);
        }
    }

    #[test]
    fn unknown_field_reports_are_capped() {
        let many = LATER.repeat(1000);
        assert_eq!(rule_unknown_fields(&many).len(), PROBLEMS);
    }
}
