//! The limits on the memory and the work that regular expressions take to compile.

use serde_json::{Value, json};
use tradewind_matching::expression::compiled_bytes;
use tradewind_model::limits::{
    REGEX_LEDGER_BYTES, REGEX_LEDGER_CLASSES, REGEX_NFA_BYTES, REGEX_RULE_BYTES, REGEX_RULE_CLASSES,
};

use super::capped::{Outcome, Sandbox};
use super::case::Case;

/// A large expression that is quick to compile for its size.
const LARGE: &str = "/[acegikmoqsuwyACEGIKMOQSUWY02468]{800}";
/// The bytes of one state while an automaton is built. Each literal character needs one.
const STATE_BYTES: usize = 32;
const CLASSES_PER_EXPRESSION: usize = 1_000;

pub(super) fn cases() -> Vec<Case> {
    let large_bytes = compiled_bytes(LARGE).unwrap();
    let large = move |bytes: usize| vec![LARGE.to_owned(); bytes.div_ceil(large_bytes)];
    let in_rule = "this rule contain more than {} Unicode classes";
    let in_all = "all rules contain more than {} Unicode classes";

    vec![
        Case::new("One compiled", REGEX_NFA_BYTES, "256 KiB", |sandbox, bytes| {
            validate(sandbox, &[format!("/a{{{}}}", bytes / STATE_BYTES)], 1)
        })
        .only_beyond(),
        Case::new(
            "The compiled expressions of one",
            REGEX_RULE_BYTES,
            "this rule exceed 32 MiB",
            move |sandbox, bytes| validate(sandbox, &large(bytes), usize::MAX),
        )
        .only_beyond(),
        Case::new(
            "The compiled expressions of all",
            REGEX_LEDGER_BYTES,
            "all rules exceed 512 MiB",
            move |sandbox, bytes| validate(sandbox, &large(bytes), REGEX_RULE_BYTES / large_bytes),
        )
        .only_beyond(),
        Case::new("[Unicode classes]", REGEX_RULE_CLASSES, in_rule, |sandbox, count| {
            validate(sandbox, &with_classes(count), usize::MAX)
        }),
        Case::new("Unicode classes in all", REGEX_LEDGER_CLASSES, in_all, |sandbox, count| {
            validate(sandbox, &with_classes(count), REGEX_RULE_CLASSES / CLASSES_PER_EXPRESSION)
        })
        .only_beyond(),
    ]
}

/// Expressions with this many Unicode classes in all. `{0}` keeps them small once compiled.
fn with_classes(count: usize) -> Vec<String> {
    let expression = |start: usize| {
        let classes = r"\s".repeat(CLASSES_PER_EXPRESSION.min(count - start));
        format!("/{start}(?u:{classes}){{0}}")
    };
    (0..count).step_by(CLASSES_PER_EXPRESSION).map(expression).collect()
}

/// Validates rules that have `per_rule` of the expressions each.
fn validate(sandbox: &Sandbox, expressions: &[String], per_rule: usize) -> Outcome {
    let rule = |(index, expressions): (usize, &[String])| {
        let any = Value::from_iter(expressions.iter().map(|it| json!({ "path": { "regex": it } })));
        json!({ "id": format!("r{index}"), "data": { "match": { "any": any }, "respond": {} } })
    };
    let rules = Value::from_iter(expressions.chunks(per_rule).enumerate().map(rule));
    sandbox.validate(&rules.to_string())
}
