//! Measures how large a document would become in memory, before it is parsed.
//!
//! Two bytes of input can become more than a hundred in memory, so limiting the length is not
//! enough. JSON is counted in one pass, without a schema and almost without allocating.
//!
//! Invariant: a document that passes these checks takes no more memory than its limits allow.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tradewind_model::limits::{DOCUMENT_DEPTH, DOCUMENT_NODES};
use tradewind_proto::v1 as proto;

use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MESSAGES, MessageType, WireValue};
use crate::syntax::problems::{ProblemCode, Problems};

/// The most JSON values in one rule. Even the largest rule that can be stored, of 1 MiB, has fewer.
pub(crate) const RULE_VALUES: usize = 500_000;

/// The most memory that one decoded request may take: enough for 200,000 rules of the usual size.
pub(crate) const DECODED_BYTES: usize = 512 << 20;

/// Why rules could not be read from a JSON text.
#[derive(Debug)]
pub enum JsonRulesError {
    /// The text is not JSON, or is nested too deeply.
    Syntax(serde_json::Error),
    /// The text is JSON, but not an object.
    NotAnObject,
    /// The rules are invalid, or have too many values.
    Rules(Problems),
}

/// The number of values in a JSON text.
///
/// # Errors
/// Fails if the text has more than `DOCUMENT_NODES` values, or if one top-level element (a rule)
/// has more than `RULE_VALUES`.
pub(crate) fn count_json(text: &str) -> Result<usize, JsonRulesError> {
    let count = ValueCount { all: Cell::new(0), element: Cell::new(0), exceeded: Cell::new(None) };
    let mut reader = serde_json::Deserializer::from_str(text);
    let read = CountingVisitor { count: &count, below: DOCUMENT_DEPTH }.deserialize(&mut reader);

    match (count.exceeded.get(), read.and_then(|()| reader.end())) {
        (Some(detail), Err(error)) => {
            let detail = format!("{detail}; the limit was reached at line {}", error.line());
            Err(JsonRulesError::Rules(Problems::whole(ProblemCode::TooLarge, detail)))
        }
        (_, Err(error)) => Err(JsonRulesError::Syntax(error)),
        (_, Ok(())) => Ok(count.all.get()),
    }
}

/// Refuses an encoded request to the rule service whose decoded messages would take more than
/// `DECODED_BYTES`; `request` is the name of its message.
pub fn check_request(request: &str, bytes: &[u8]) -> Result<(), Problems> {
    check_request_within(DECODED_BYTES, request, bytes)
}

fn check_request_within(limit: usize, request: &str, bytes: &[u8]) -> Result<(), Problems> {
    let Some(message) = MESSAGES.named(request) else { return Ok(()) };
    let mut left = limit;
    if take_decoded(message, bytes, DOCUMENT_DEPTH, &mut left).is_some() {
        return Ok(());
    }

    let detail = format!(
        "the request has too many rules, targets or conditions (more than {} MiB once decoded); \
         split it into smaller requests",
        limit >> 20
    );
    Err(Problems::whole(ProblemCode::TooLarge, detail))
}

/// The number of JSON values seen so far.
struct ValueCount {
    all: Cell<usize>,
    /// The number of values in the current top-level element.
    element: Cell<usize>,
    exceeded: Cell<Option<&'static str>>,
}

impl ValueCount {
    fn add<E: Error>(&self) -> Result<(), E> {
        let all = self.all.get() + 1;
        let element = self.element.get() + 1;
        self.all.set(all);
        self.element.set(element);

        let exceeded = if all > DOCUMENT_NODES {
            "a document must not contain more than 8000000 values"
        } else if element > RULE_VALUES {
            "a rule must not contain more than 500000 values"
        } else {
            return Ok(());
        };
        self.exceeded.set(Some(exceeded));
        Err(E::custom(exceeded))
    }
}

/// A visitor that counts values, and allows `below` more levels of nesting.
#[derive(Clone, Copy)]
struct CountingVisitor<'c> {
    count: &'c ValueCount,
    below: usize,
}

impl<'c> CountingVisitor<'c> {
    /// Returns the visitor for the contents of a list or mapping, one level deeper.
    fn inside<E: Error>(self) -> Result<CountingVisitor<'c>, E> {
        let below = self.below.checked_sub(1).ok_or_else(|| {
            E::custom(format_args!("nested more than {DOCUMENT_DEPTH} levels deep"))
        })?;
        Ok(CountingVisitor { below, ..self })
    }

    fn next_element(self) {
        if self.below == DOCUMENT_DEPTH {
            self.count.element.set(0);
        }
    }
}

impl<'de> DeserializeSeed<'de> for CountingVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.count.add()?;
        deserializer.deserialize_any(self)
    }
}

/// Generates visitor methods that do nothing, because `deserialize` has already counted the scalar.
macro_rules! scalars {
    ($($visit:ident: $value:ty),*) => {$(
        fn $visit<E: Error>(self, _: $value) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for CountingVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    scalars! { visit_bool: bool, visit_u64: u64, visit_i64: i64, visit_f64: f64, visit_str: &str }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let inside = self.inside()?;
        self.next_element();
        while items.next_element_seed(inside)?.is_some() {
            self.next_element();
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let inside = self.inside()?;
        self.next_element();
        while entries.next_key::<IgnoredAny>()?.is_some() {
            entries.next_value_seed(inside)?;
            self.next_element();
        }
        Ok(())
    }
}

/// Subtracts the decoded size of a message's lists and maps from the budget `left`, and returns
/// `None` if the budget runs out. Other fields are not counted separately, because they are part of
/// their message's size.
fn take_decoded(
    message: &MessageType,
    bytes: &[u8],
    levels: usize,
    left: &mut usize,
) -> Option<()> {
    // Stop counting at the depth limit, because decoding will refuse such a message anyway.
    let Some(levels) = levels.checked_sub(1) else { return Some(()) };

    for (field, content) in message.fields(bytes) {
        let Ok(field) = field else { continue };
        if field.repeated {
            *left = left.checked_sub(element_bytes(field))?;
        }
        if let (FieldKind::Message(inner), WireValue::Bytes(bytes)) = (&field.kind, content) {
            take_decoded(MESSAGES.at(*inner), bytes, levels, left)?;
        }
    }
    Some(())
}

/// The memory that one element of a list or map takes, without the contents of its strings.
fn element_bytes(field: &FieldDescriptor) -> usize {
    let FieldKind::Message(inner) = &field.kind else {
        // A map entry has two strings, and its hash map may be half empty.
        return if matches!(field.kind, FieldKind::Map(_)) { 128 } else { size_of::<String>() };
    };

    match MESSAGES.at(*inner).name.as_str() {
        "Target" => size_of::<proto::Target>(),
        "Alternative" => size_of::<proto::Alternative>(),
        "Filter" => size_of::<proto::Filter>(),
        "Header" => size_of::<proto::Header>(),
        _ => size_of::<proto::RuleWrite>(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use prost::Message;
    use tradewind_test_support::sized;

    use super::*;

    fn refused(text: &str) -> String {
        match count_json(text) {
            Err(JsonRulesError::Rules(problems)) => problems.to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    #[ignore = "slow"]
    fn json_value_limits_are_enforced_exactly() {
        // The list, and a mapping with one value for each rule.
        let rules = |count: usize| format!("[{}{{}}]", "{},".repeat(count - 1));
        assert_eq!(count_json(&rules(DOCUMENT_NODES - 1)).unwrap(), DOCUMENT_NODES);
        assert!(refused(&rules(DOCUMENT_NODES)).contains("more than 8000000 values"));
        let rule = |values: usize| format!("{{\"a\": [{}0]}}", "0,".repeat(values - 2));
        assert_eq!(count_json(&rule(RULE_VALUES)).unwrap(), RULE_VALUES + 1);
        assert!(refused(&rule(RULE_VALUES + 1)).contains("more than 500000 values"));
        let several = format!("[{0}, {0}, {0}]", rule(RULE_VALUES - 1));
        assert_eq!(count_json(&several).unwrap(), 3 * RULE_VALUES + 1);
    }

    #[test]
    fn malformed_json_is_rejected() {
        for text in ["", "{\n\"a\": }", "{} {}", "[1 2]"] {
            assert_matches!(count_json(text), Err(JsonRulesError::Syntax(_)), "{text}");
        }
    }

    #[test]
    fn deeply_nested_json_is_rejected() {
        let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert_eq!(count_json(&nested(DOCUMENT_DEPTH)).unwrap(), DOCUMENT_DEPTH);
        assert_matches!(count_json(&nested(DOCUMENT_DEPTH + 1)), Err(JsonRulesError::Syntax(_)));
    }

    #[test]
    #[ignore = "slow"]
    fn protobuf_request_is_limited_by_decoded_size() {
        let targets = |count: usize| proto::RuleData {
            targets: vec![proto::Target::default(); count],
            ..Default::default()
        };
        let request = |count: usize, data: proto::RuleData| {
            let rule = proto::Rule { id: String::new(), data: Some(data) };
            let kind = Some(proto::rule_write::Kind::Put(rule));
            let write = proto::RuleWrite { kind, ..Default::default() };
            let writes = vec![write; count];
            proto::ApplyRulesRequest { writes, ..Default::default() }.encode_to_vec()
        };
        let limit = sized(8 << 20, DECODED_BYTES);
        let check = |bytes: &[u8]| check_request_within(limit, "ApplyRulesRequest", bytes);

        check(&request(1, targets(4_096))).unwrap();

        // 2 bytes each.
        let many = limit / size_of::<proto::Target>();
        check(&request(1, targets(many - 10))).unwrap();
        let problems = check(&request(1, targets(many + 1))).unwrap_err();
        assert_eq!(problems.list()[0].code, ProblemCode::TooLarge);

        let empty = [0x0a, 0].repeat(limit / size_of::<proto::RuleWrite>() + 1);
        assert!(check(&empty).is_err());
        check(&empty[2..]).unwrap();
    }
}
