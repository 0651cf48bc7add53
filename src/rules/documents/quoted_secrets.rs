//! Removes header values from the problems of a node's rules file, which are logged and shown to
//! every reader.
//!
//! A problem quotes the invalid value, and its hint may quote the values around it. The rule is
//! invalid, so a secret is not necessarily where `secrets` expects it. Every value below a key that
//! mentions headers or the query is therefore removed.

use std::collections::BTreeSet;

use super::text::parse_text;
use crate::syntax::hidden::HIDDEN;
use crate::syntax::problems::{plain_key, quoted};
use crate::syntax::tree::Tree;

/// The fewest digits of a number that is treated as a secret. Shorter numbers also occur in the
/// messages themselves.
const MIN_DIGITS: usize = 6;

/// Formats the `problems` of the rules in `text`, with `…` in place of each value that may be
/// secret.
pub fn without_secrets(problems: &impl ToString, text: &str) -> String {
    let mut secrets = BTreeSet::new();
    for document in parse_text(text).unwrap_or_default() {
        collect(&document, false, &mut secrets);
    }

    let problems = problems.to_string();
    let mut rest = problems.as_str();
    let mut kept = String::new();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        kept.push_str(if secrets.contains(token) { HIDDEN } else { token });
        rest = after;
    }
    kept
}

/// Adds the possible secrets of a tree, spelt as problems and hints quote them.
fn collect(tree: &Tree, is_secret: bool, secrets: &mut BTreeSet<String>) {
    match tree {
        Tree::Map(entries) => {
            for (key, value) in entries.iter().filter(|(key, _)| key != "name") {
                collect(value, is_secret || may_hold_secrets(key), secrets);
            }
        }
        Tree::List(items) => items.iter().for_each(|item| collect(item, is_secret, secrets)),
        Tree::Text(text) if is_secret => {
            // A hint may split a text into words, or into a name and a value.
            let value = text.split_once([':', '=']).map(|(_, value)| value.trim());
            let parts = text.split([',', ' ']).chain(value).chain([text.as_str()]);
            secrets.extend(parts.map(|part| quoted(part).trim_end_matches('…').to_owned()));
        }
        Tree::Number(number) if is_secret && number.to_string().len() >= MIN_DIGITS => {
            secrets.extend([number.to_string(), quoted(&number.to_string())]);
        }
        _ => {}
    }
}

fn may_hold_secrets(key: &str) -> bool {
    let key = plain_key(key);
    key.contains("header") || key.contains("query") || key == "send" || key == "value"
}

/// The length of the quoted string, the number or the single character with which a text begins.
fn token_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    }

    let mut characters = text.char_indices();
    let first = characters.next().map_or(' ', |(_, first)| first);
    if first == '"' {
        while let Some((at, character)) = characters.next() {
            match character {
                '"' => return at + 1,
                '\\' => _ = characters.next(),
                '\n' => break,
                _ => {}
            }
        }
    }
    first.len_utf8()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    /// The problems of a rule with this filter, with and without their secrets.
    fn problems(filter: &str) -> (String, String) {
        let text = format!("{{ id: a, data: {{ targets: ['http://a'], filters: [{filter}] }} }}");
        let problems = rules_from_yaml_or_json(&text).unwrap_err();
        (problems.to_string(), without_secrets(&problems, &text))
    }

    #[test]
    fn problems_do_not_quote_header_values() {
        let long = format!("requestHeaders: {{ set: {{ a: x{} }} }}", "7654321".repeat(40));
        for filter in [
            r#"requestHeaders: { set: [{ name: a, value: "Bearer \"7654321\"\n" }] }"#,
            "requestHeaders: { set: [{ name: a, template: '{x7654321' }] }",
            "requestHeaders: { set: [{ name: a, value: 7654321 }] }",
            "requestHeaders: { set: { authorization: Bearer 7654321 } }",
            "requestHeaders: { set: ['authorization: Bearer 7654321'] }",
            "access: { allow: [{ headers: 'x-key: x7654321' }] }",
            "access: { allow: [{ headerText: [{ name: a, regex: '(7654321' }] }] }",
            &long,
        ] {
            let (whole, shown) = problems(filter);

            assert!(whole.contains("7654321"), "{filter}: {whole}");
            assert!(!shown.contains("7654321"), "{shown}");
        }
    }

    #[test]
    fn problems_still_quote_keys_and_other_values() {
        for filter in ["requestHeaders: { sett: [] }", "rateLimit: { rate: often }"] {
            let (whole, shown) = problems(filter);

            assert_eq!(shown, whole);
        }
    }
}
