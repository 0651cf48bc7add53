//! Compiles a path expression so that its literal text matches in upper or lower case, and with or
//! without percent-encoding.
//!
//! Character classes are left unchanged. With a simple `(?i)`, an expression that denies capitals,
//! `.*[A-Z].*`, would deny every path.

use regex_automata::meta::Regex;
use regex_syntax::hir::{Class, Hir, HirKind, Repetition};

use super::interpretations::decode;
use crate::expression;

/// Compiles an expression so that its literal text ignores case and percent-encoding. Returns
/// `None` if it is too large.
pub(super) fn compile(pattern: &str) -> Option<Regex> {
    expression::compile_parsed(&lenient(&expression::parse(pattern)?))
}

/// The text with which every match begins, as far as it is literal ASCII without escapes.
pub(super) fn beginning(pattern: &str) -> String {
    let Some(parsed) = expression::parse(pattern) else { return String::new() };
    let HirKind::Concat(parts) = parsed.kind() else { return String::new() };
    let first = parts.iter().map(Hir::kind).find(|part| !matches!(part, HirKind::Look(_)));
    let Some(HirKind::Literal(literal)) = first else { return String::new() };
    let plain = literal.0.iter().take_while(|byte| byte.is_ascii() && **byte != b'%');
    plain.map(|byte| char::from(*byte)).collect()
}

/// One of the shortest texts that an expression matches, or an empty text if it is invalid.
pub(super) fn example(pattern: &str) -> String {
    expression::parse(pattern).map(|parsed| shortest(&parsed)).unwrap_or_default()
}

fn shortest(expression: &Hir) -> String {
    match expression.kind() {
        HirKind::Empty | HirKind::Look(_) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into_owned(),
        HirKind::Class(class) => {
            let has = |character: &char| match class {
                Class::Unicode(class) => {
                    class.iter().any(|it| (it.start()..=it.end()).contains(character))
                }
                Class::Bytes(class) => class
                    .iter()
                    .any(|it| (char::from(it.start())..=it.end().into()).contains(character)),
            };
            ('a'..='z').chain('!'..='~').find(has).into_iter().collect()
        }
        HirKind::Repetition(repeated) => shortest(&repeated.sub).repeat(repeated.min as usize),
        HirKind::Capture(capture) => shortest(&capture.sub),
        HirKind::Concat(parts) => parts.iter().map(shortest).collect(),
        HirKind::Alternation(parts) => parts.first().map(shortest).unwrap_or_default(),
    }
}

fn lenient(expression: &Hir) -> Hir {
    match expression.kind() {
        HirKind::Literal(literal) => match str::from_utf8(&literal.0) {
            Ok(text) if text.contains('%') => {
                Hir::alternation(vec![any_case(text), any_case(&decode(text))])
            }
            Ok(text) => any_case(text),
            Err(_) => expression.clone(),
        },
        HirKind::Repetition(repetition) => {
            let Repetition { min, max, greedy, .. } = *repetition;
            let sub = Box::new(lenient(&repetition.sub));
            Hir::repetition(Repetition { min, max, greedy, sub })
        }
        HirKind::Capture(capture) => lenient(&capture.sub),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(lenient).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(lenient).collect()),
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => expression.clone(),
    }
}

fn any_case(text: &str) -> Hir {
    let of_character = |character: char| {
        let lower = character.to_lowercase();
        let upper = character.to_uppercase();
        let cases = [character.to_string(), lower.to_string(), upper.to_string()];
        Hir::alternation(cases.map(|case| Hir::literal(case.into_bytes())).into())
    };
    Hir::concat(text.chars().map(of_character).collect())
}
