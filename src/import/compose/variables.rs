//! Compose's interpolation of variables, and its `.env` files.
//!
//! Invariant: every value that is looked up counts against a budget, because entries that double
//! each other reach gigabytes in thirty lines.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::budget::Budget;
use crate::host::Variables;
use crate::unset;

/// How deeply defaults may be nested, as in `${A:-${B:-c}}`. Deeper ones are treated as variables
/// without a value.
const MAX_DEPTH: usize = 32;

/// Interpolates all values of a document. Compose leaves keys as they are.
pub(super) fn interpolate_all(
    document: &mut Value,
    variables: Variables<'_>,
    budget: &Budget,
) -> Result<(), String> {
    match document {
        Value::String(text) => *text = interpolate(text, variables, budget, 0)?,
        Value::Array(items) => {
            for item in items {
                interpolate_all(item, variables, budget)?;
            }
        }
        Value::Object(map) => {
            for value in map.values_mut() {
                interpolate_all(value, variables, budget)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Replaces `$$`, `$NAME`, and `${NAME}` with the operators `-`, `+` and `?`.
fn interpolate(
    text: &str,
    variables: Variables<'_>,
    budget: &Budget,
    depth: usize,
) -> Result<String, String> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        filled.push_str(before);

        let (expression, next) = braced(after).unwrap_or_else(|| split_name(after));
        if next.len() == after.len() && after.starts_with('{') {
            // Count the search for a missing brace, which each further `${` repeats.
            budget.take(after.len())?;
        }

        if expression.is_empty() {
            filled.push('$');
            rest = after.trim_prefix('$');
        } else {
            filled.push_str(&evaluate(expression, variables, budget, depth)?);
            rest = next;
        }
    }

    Ok(filled + rest)
}

fn evaluate(
    expression: &str,
    variables: Variables<'_>,
    budget: &Budget,
    depth: usize,
) -> Result<String, String> {
    let (name, operator) = split_name(expression);
    let value = variables(name);
    budget.take(value.as_ref().map_or(0, String::len))?;
    let (operator, value) = match operator.strip_prefix(':') {
        Some(operator) => (operator, value.filter(|value| !value.is_empty())),
        None => (operator, value),
    };

    let argument = || interpolate(&operator[1..], variables, budget, depth + 1);
    Ok(match (operator.chars().next(), value) {
        _ if name.is_empty() || depth > MAX_DEPTH => unset::mark(&unset::removed(expression)),
        (None | Some('-' | '?'), Some(value)) => value,
        (Some('-'), None) | (Some('+'), Some(_)) => argument()?,
        (Some('+'), None) => String::new(),
        _ => unset::mark(name),
    })
}

/// Splits `{inner}rest` into `inner` and `rest`. Braces may be nested.
fn braced(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('{')?;

    let mut open = 1_usize;
    for (at, c) in inner.char_indices() {
        match c {
            '{' => open += 1,
            '}' if open == 1 => return Some((&inner[..at], &inner[at + 1..])),
            '}' => open -= 1,
            _ => {}
        }
    }

    None
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }

    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Adds the entries of an `.env` file. A value can use the `outer` variables and earlier entries.
pub(super) fn read_env(
    text: &str,
    outer: Variables<'_>,
    budget: &Budget,
    entries: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    budget.take(text.len())?;

    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (line, mut next) = rest.split_once('\n').unwrap_or((rest, ""));
        if !line.starts_with('#')
            && let Some(at) = line.find(['=', ':'])
        {
            let name = line[..at].trim_prefix("export ").trim();
            let variables = |name: &str| outer(name).or_else(|| entries.get(name).cloned());
            let value = match quoted(rest[at + 1..].trim_start_matches([' ', '\t'])) {
                Some((value, after)) => {
                    next = after.split_once('\n').map_or("", |(_, next)| next);
                    value
                }
                None => line[at + 1..].split(" #").next().unwrap_or_default().trim().to_owned(),
            };

            let value = interpolate(&value, &variables, budget, 0)?;
            entries.insert(name.to_owned(), value);
        }

        rest = next.trim_start();
    }

    Ok(())
}

/// Parses the quoted value at the start of `text`, and returns it with the remaining text. Literal
/// dollar signs are escaped as `$$`.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut characters = text.char_indices();
    let (_, quote) = characters.next().filter(|(_, c)| matches!(c, '"' | '\''))?;

    let mut value = String::new();
    while let Some((at, c)) = characters.next() {
        match c {
            c if c == quote => return Some((value, &text[at + 1..])),
            '$' if quote == '\'' => value.push_str("$$"),
            '\\' => match (quote, characters.next()?.1) {
                (_, c) if c == quote => value.push(c),
                ('"', '$') => value.push_str("$$"),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                ('"', '\\') => value.push('\\'),
                (_, '$') => value.push_str("\\$$"),
                (_, c) => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    fn variables(name: &str) -> Option<String> {
        match name {
            "DOMAIN" => Some("shop.example".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        }
    }

    fn budget() -> Budget {
        Budget::new("variables", 1 << 20)
    }

    #[test]
    fn random_env_files_stay_within_budget() {
        const PARTS: [&str; 7] = ["$A", "$A$A", "${B}", "${B:-$A}", "${A:+$B$B}", "${C-x}", "text"];
        let mut rng = tradewind_test_support::seeded();
        let mut refused = 0;

        for _ in 0..50 {
            let mut text = String::new();
            for _ in 0..rng.random_range(1..80) {
                let name = ["A=", "B="].choose(&mut rng).unwrap();
                text.extend([name, PARTS.choose(&mut rng).unwrap(), "$A$B\n"]);
            }
            let mut entries = BTreeMap::new();

            let read = read_env(&text, &variables, &budget(), &mut entries);

            refused += usize::from(read.is_err());
            let bytes: usize = entries.values().map(String::len).sum();
            assert!(bytes <= (1 << 20) + text.len(), "{text}");
        }
        assert!((1..50).contains(&refused), "{refused}");
    }

    #[test]
    fn deeply_nested_defaults_count_as_unset() {
        let text = format!("{}x{}", "${NONE:-".repeat(1_000), "}".repeat(1_000));

        assert!(unset::is_in(&interpolate(&text, &variables, &budget(), 0).unwrap()));
    }

    #[test]
    fn repeated_unclosed_braces_use_up_budget() {
        assert_eq!(interpolate("a${b", &variables, &budget(), 0).unwrap(), "a${b");
        assert!(interpolate(&"${".repeat(2_000), &variables, &budget(), 0).is_err());
    }

    #[test]
    fn interpolates_variables_like_docker_compose() {
        for (text, expected) in [
            ("Host(`$DOMAIN`)", "Host(`shop.example`)"),
            ("${EMPTY:-a}${EMPTY-b}${NONE-c}", "ac"),
            ("${NONE:-app.${DOMAIN}}", "app.shop.example"),
            ("${NONE:-${DOMAIN:+x{y}}}z${NONE+a}", "x{y}z"),
            ("${DOMAIN:-$NONE}", "shop.example"),
            ("^a$$ $${b} $1 $(x) $", "^a$ ${b} $1 $(x) $"),
            ("${NONE}/${EMPTY:?needed}", "\0NONE\0/\0EMPTY\0"),
        ] {
            assert_eq!(interpolate(text, &variables, &budget(), 0).unwrap(), expected);
        }
    }

    #[test]
    fn parses_env_file_like_docker_compose() {
        let text = "# a=b\nA=app.${DOMAIN}\r\nexport B = \"\\$A \\\"$A\\\"\" # c\nC='$A $$'\n\
                    D=a#b #c\n\nE=\nF: a:$$1$$x\nG=\"one\ntwo\"\n";
        let mut entries = BTreeMap::new();

        read_env(text, &variables, &budget(), &mut entries).unwrap();

        let values: Vec<&String> = entries.values().collect();
        let host = "app.shop.example";
        let quoted = "$A \"app.shop.example\"";
        assert_eq!(values, [host, quoted, "$A $$", "a#b", "", "a:$1$x", "one\ntwo"]);
    }
}
