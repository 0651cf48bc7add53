//! Maps the problems of a rules file to line numbers.
//!
//! The text is parsed a second time, but only if it has problems. If that fails, the problems are
//! reported without line numbers.

use std::cell::LazyCell;

use serde_saphyr::Spanned;
use tradewind_model::text::file_text::copied;

use crate::syntax::problems::Problems;
use crate::syntax::spanned_tree::SpannedTree;
use crate::syntax::tree::pointer_keys;

/// The most values in a file whose problems get line numbers. Each takes about 100 bytes.
const MAX_NODES: usize = 250_000;

/// Formats each problem of a file as a line such as `rules.yaml:7: /data/match: …`.
pub fn problems_of_file(name: &str, text: &str, problems: &Problems) -> Vec<String> {
    // A text that was refused as a whole, for example for its size, must not be parsed again.
    let documents = LazyCell::new(|| spanned_documents(text));
    let listed = problems.list().iter().map(|problem| {
        // Add no line number to a problem with the whole text. A syntax error, for example, states
        // its own position.
        let line = Some(&problem.pointer).filter(|pointer| !pointer.is_empty());
        match line.and_then(|pointer| line_of(&documents, pointer)) {
            Some(line) => format!("{name}:{line}: {problem}"),
            None => format!("{name}: {problem}"),
        }
    });

    let mut lines: Vec<String> = listed.collect();
    if problems.more() > 0 {
        lines.push(format!("{name}: … and {} more", problems.more()));
    }

    // Point out a pasted character such as a no-break space. It looks like a space, so the problems
    // that it causes would be puzzling.
    let hidden = copied(text).filter(|hint| !lines.iter().any(|line| line.contains(hint)));
    lines.extend(hidden.map(|hint| format!("{name}: {hint}")));
    lines
}

fn spanned_documents(text: &str) -> Vec<Spanned<SpannedTree>> {
    let options = serde_saphyr::options! { budget: serde_saphyr::budget! { max_nodes: MAX_NODES } };
    serde_saphyr::from_multiple_with_options(text, options).unwrap_or_default()
}

/// The line of the innermost part that a JSON pointer leads to.
fn line_of(documents: &[Spanned<SpannedTree>], pointer: &str) -> Option<u64> {
    // Find the document or the rule at which the pointer starts.
    let mut keys = pointer_keys(pointer);
    let first = match documents {
        [lone] => lone,
        // Rules are numbered across all documents, except for rules that are keyed by id.
        _ => {
            let rules = documents.iter().filter(|document| !has_rules_by_id(&document.value));
            let mut rules = rules.flat_map(|document| match &document.value {
                SpannedTree::List(items) => items.iter().collect(),
                _ => vec![document],
            });
            rules.nth(keys.next()?.parse().ok()?)?
        }
    };

    // Follow the remaining keys as far as they exist.
    let mut line = first.referenced.line();
    let mut part = &first.value;
    for key in keys {
        match part {
            SpannedTree::Leaf | SpannedTree::LongInteger => break,
            SpannedTree::List(items) => {
                let Some(item) = key.parse().ok().and_then(|at: usize| items.get(at)) else {
                    break;
                };
                line = item.referenced.line();
                part = &item.value;
            }
            SpannedTree::Map(entries) => {
                // For a duplicate key, the problem is at its last occurrence.
                let found = entries.iter().rev().find(|(name, _)| name.value == key);
                let Some((name, value)) = found else { break };
                line = name.referenced.line();
                part = &value.value;
            }
        }
    }

    (line > 0).then_some(line)
}

fn has_rules_by_id(document: &SpannedTree) -> bool {
    let SpannedTree::Map(entries) = document else { return false };
    let has_data = |part: &SpannedTree| match part {
        SpannedTree::Map(inner) => inner.iter().any(|(key, _)| key.value == "data"),
        _ => false,
    };
    entries.iter().all(|(_, part)| matches!(part.value, SpannedTree::Map(_)))
        && entries.iter().any(|(_, part)| has_data(&part.value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    /// The lines that the problems have.
    fn lines(text: &str) -> Vec<String> {
        let problems = rules_from_yaml_or_json(text).unwrap_err();
        let listed = problems_of_file("f", text, &problems);
        let line = |text: &String| text.split(' ').next().unwrap().to_owned();
        let mut lines: Vec<String> = listed.iter().map(line).collect();
        lines.sort_by_key(|line| (line.len(), line.clone()));
        lines
    }

    #[test]
    fn validation_errors_include_line_numbers() {
        let one = "# a rule\nid: one\ndata:\n  match:\n    any:\n      - path: /api\n  \
                   targets:\n    - url: ftp://a\n      weigth: 1\n  timeouts:\n    request: 5\n";
        assert_eq!(lines(one), ["f:6:", "f:8:", "f:9:", "f:11:"]);
        let two = format!("{one}---\nid: two\n");
        assert_eq!(lines(&two).last().unwrap(), "f:13:", "where the rule begins that lacks data");
        let list = "- id: a\n  data: { respond: {} }\n- id: B C\n  data: { respond: {} }\n";
        assert_eq!(lines(list), ["f:3:"]);
        let json = "{\n \"id\": \"a\",\n \"data\": {\n  \"respond\": 1 } }";
        assert_eq!(lines(json), ["f:4:"]);
        let by_id = "one:\n  data:\n    respond: []\n";
        assert_eq!(lines(by_id), ["f:3:"]);
        let long = "id: 0x0123456789abcdef0123456789abcdef\ndata:\n  respond: []\n";
        assert_eq!(lines(long), ["f:3:"]);
        assert_eq!(lines("id: [a"), ["f:"], "the text says where it is");
    }

    #[test]
    fn parser_reports_non_breaking_space() {
        for text in ["id:\u{a0}a\ndata: {}\n", "id: a\ndata:\n  respond:\n    \u{a0}body: x\n"] {
            let problems = rules_from_yaml_or_json(text).unwrap_err();
            let said = problems_of_file("f", text, &problems).join("\n");
            assert!(
                said.contains("non-breaking space") && !said.contains("invalid YAML"),
                "{said}"
            );
        }
    }
}
