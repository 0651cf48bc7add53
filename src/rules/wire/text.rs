//! Parses a text of rules into document trees, as JSON if possible and otherwise as YAML.
//!
//! No schema is applied here. Invariant: the size, the number of values, the depth and the alias
//! expansions of a text are limited before it is validated.

use serde_saphyr::budget;
use serde_saphyr::options::DuplicateKeyPolicy;
use tradewind_model::limits::{DOCUMENT_ALIASED, DOCUMENT_DEPTH, DOCUMENT_NODES, RULE_TEXT_BYTES};
use tradewind_model::text::file_text::copied;

use crate::schema::problems::{ProblemCode, Problems};
use crate::schema::tree::Tree;
use crate::wire::counted::{JsonRulesError, count_json};

/// Parses a text into its documents, of which there is at least one.
pub fn parse_text(text: &str) -> Result<Vec<Tree>, Problems> {
    if text.len() > RULE_TEXT_BYTES {
        let detail = format!("the input must not exceed {RULE_TEXT_BYTES} bytes");
        return Err(Problems::whole(ProblemCode::TooLarge, detail));
    }

    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if !text.trim_start().starts_with(['{', '[']) {
        return parse_yaml(text);
    }

    // Values are counted before the tree is built, because they take many times the memory of their
    // text.
    if let Err(JsonRulesError::Rules(problems)) = count_json(text) {
        return Err(problems);
    }

    match parse_json(text) {
        Ok(document) => Ok(vec![document]),
        // Try YAML too, because a YAML flow mapping also begins with a brace.
        Err(json_error) => {
            parse_yaml(text).map_err(|yaml_error| likelier_error(text, json_error, yaml_error))
        }
    }
}

/// Chooses the error of the format that the author of `text` probably meant.
fn likelier_error(text: &str, json_error: Problems, yaml_error: Problems) -> Problems {
    // A quoted key or a `//` comment after the brace shows that JSON was meant.
    let first = text.trim_start_matches(|c: char| c.is_whitespace() || "[{".contains(c));
    if !first.starts_with(['"', '/']) {
        return yaml_error;
    }

    let has_comment = text.lines().any(|line| line.trim_start().starts_with("//"));
    if has_comment {
        json_error
            .hint("JSON does not support comments; use YAML with # comments instead".to_owned())
    } else {
        json_error
    }
}

fn parse_json(text: &str) -> Result<Tree, Problems> {
    serde_json::from_str(text).map_err(|error| {
        let shown = error.to_string();
        let position = format!(" at line {} column {}", error.line(), error.column());
        let why = shown.strip_suffix(&position).unwrap_or(&shown);
        syntax("JSON", error.line() as u64, error.column() as u64, why)
    })
}

fn parse_yaml(text: &str) -> Result<Vec<Tree>, Problems> {
    let options = serde_saphyr::options! {
        budget: budget! {
            max_events: DOCUMENT_NODES * 2,
            max_nodes: DOCUMENT_NODES,
            max_documents: DOCUMENT_NODES,
            max_depth: DOCUMENT_DEPTH,
            flow_nesting_limit: DOCUMENT_DEPTH,
            max_anchors: DOCUMENT_ALIASED,
            max_aliases: DOCUMENT_ALIASED,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: DOCUMENT_ALIASED,
            max_replay_stack_depth: DOCUMENT_DEPTH,
        },
        // Validation reports duplicate keys later, with their pointers.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        strict_booleans: true,
        emit_comments: false,
        with_snippet: false,
    };

    let documents: Vec<Tree> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| yaml_problems(text, &error))?;

    if documents.is_empty() {
        return Err(Problems::whole(ProblemCode::Missing, "no rules found in the input"));
    }
    Ok(documents)
}

fn yaml_problems(text: &str, error: &serde_saphyr::Error) -> Problems {
    if let Some(cause) = copied(text) {
        return Problems::whole(ProblemCode::Syntax, cause);
    }

    let (line, column) = error.location().map_or((0, 0), |at| (at.line(), at.column()));
    let shown = error.without_snippet().to_string();
    let suffix = format!(" at line {}, column {}", line, column);
    let problems = syntax("YAML", line, column, shown.strip_suffix(&suffix).unwrap_or(&shown));

    match unquoted_wildcard(text, (line, column)) {
        Some(word) => problems.hint(format!("quote the value: \"{word}\"")),
        None => problems,
    }
}

/// Returns the word at this position if it begins with `*`. YAML reads such a word as an alias, but
/// the author nearly always meant a host pattern.
fn unquoted_wildcard(text: &str, (line, column): (u64, u64)) -> Option<&str> {
    let line = text.lines().nth(usize::try_from(line).ok()?.checked_sub(1)?)?;
    let skipped = usize::try_from(column).ok()?.checked_sub(1)?;
    let (from, _) = line.char_indices().nth(skipped)?;
    let rest = &line[from..];
    let end = rest.find([' ', ',', ']', '}', '\t']).unwrap_or(rest.len());
    Some(&rest[..end]).filter(|word| word.starts_with('*'))
}

fn syntax(form: &str, line: u64, column: u64, why: &str) -> Problems {
    let why: String = why.split_whitespace().collect::<Vec<&str>>().join(" ");
    let detail = format!("invalid {form}: line {line}, column {column}: {why}");
    Problems::whole(ProblemCode::Syntax, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_parser_accepts_very_long_unquoted_numbers() {
        let key = "0x0123456789abcdef0123456789abcdef";
        let expected = Tree::Map(vec![("key".to_owned(), Tree::text(key))]);
        assert_eq!(parse_text(&format!("key: {key}")).unwrap(), [expected]);
        parse_text("id: 12345678901234567890123456789012").unwrap();
    }
}
