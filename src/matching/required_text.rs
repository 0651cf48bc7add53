//! Finds the texts that a path must contain to match an expression.
//!
//! The texts are in ASCII lower case, so that they also work for expressions that ignore case.

use std::cmp::Reverse;
use std::sync::Arc;

use regex_syntax::hir::{Class, Hir, HirKind};

use super::expression;

/// A part of a path, in lower case.
pub(super) type Text = Arc<[u8]>;

/// A set of texts, at least one of which occurs in every path that an expression matches.
#[derive(Debug)]
pub(super) struct RequiredText(Vec<Text>);

impl RequiredText {
    pub(super) fn texts(&self) -> &[Text] {
        &self.0
    }

    fn shortest(&self) -> usize {
        self.0.iter().map(|text| text.len()).min().unwrap_or(0)
    }
}

/// Returns the requirements of a path expression, longest texts first. The list is never empty: an
/// expression without literal text requires the empty text.
pub(super) fn requirements(pattern: &str) -> Vec<RequiredText> {
    of(&expression::parse(pattern).unwrap_or_else(Hir::empty))
}

fn of(expression: &Hir) -> Vec<RequiredText> {
    let mut collector = TextCollector::default();
    collector.add(expression);
    collector.end_text();

    let mut found = collector.found;
    if found.is_empty() {
        found.push(RequiredText(vec![Text::default()]));
    }
    found.sort_by_key(|requirement| Reverse(requirement.shortest()));
    found
}

#[derive(Default)]
struct TextCollector {
    /// The run of literal characters that is being collected.
    text: Vec<u8>,
    found: Vec<RequiredText>,
}

impl TextCollector {
    fn add(&mut self, expression: &Hir) {
        match expression.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => self.text.extend(literal.0.to_ascii_lowercase()),
            HirKind::Class(class) => match letter(class) {
                Some(letter) => self.text.push(letter),
                None => self.end_text(),
            },
            HirKind::Capture(group) => self.add(&group.sub),
            HirKind::Concat(parts) => {
                for part in parts {
                    self.add(part);
                }
            }
            HirKind::Repetition(repeated) => {
                self.end_text();
                if repeated.min > 0 {
                    self.add(&repeated.sub);
                    self.end_text();
                }
            }
            HirKind::Alternation(branches) => {
                self.end_text();

                // A match contains the best required text of at least one branch.
                let best = branches.iter().flat_map(|branch| of(branch).into_iter().take(1));
                let either = RequiredText(best.flat_map(|requirement| requirement.0).collect());
                if either.shortest() > 0 {
                    self.found.push(either);
                }
            }
        }
    }

    fn end_text(&mut self) {
        if !self.text.is_empty() {
            self.found.push(RequiredText(vec![std::mem::take(&mut self.text).into()]));
        }
    }
}

/// Returns the letter if a class holds only the upper and lower case of one letter, as produced by
/// `(?i)`.
fn letter(class: &Class) -> Option<u8> {
    let bytes = match class {
        Class::Bytes(bytes) => bytes.clone(),
        Class::Unicode(characters) => characters.to_byte_class()?,
    };

    let mut members = bytes.iter().flat_map(|range| range.start()..=range.end());
    let first = members.next()?.to_ascii_lowercase();
    members.all(|other| other.to_ascii_lowercase() == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_required_literals_from_regex() {
        for (pattern, expected) in [
            ("/[a-z]{2}/Product17/[a-z0-9-]+", &["/product17/", "/"][..]),
            ("(?i)/Shop(/|$)(.*)", &["/shop"]),
            ("/v1(/beta)?/(items)+", &["items", "/v1", "/"]),
            ("/(old|former)/[0-9]+", &["old|former", "/", "/"]),
            ("/a|.*", &[""]),
        ] {
            let written = |requirement: &RequiredText| {
                String::from_utf8(requirement.texts().join(&b'|')).unwrap()
            };
            assert_eq!(requirements(pattern).iter().map(written).collect::<Vec<_>>(), expected);
        }
    }
}
