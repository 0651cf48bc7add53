//! Parses a text of rules into document trees, as JSON if possible and otherwise as YAML.
//!
//! No schema is applied here. Invariant: the size, the number of values, the depth and the alias
//! expansions of a text are limited before it is validated.

use serde_json::Value;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::ErrorKind;
use serde_saphyr::options::DuplicateKeyPolicy;
use serde_saphyr::{Error as YamlError, ExternalMessageSource, Spanned, budget};
use tradewind_model::limits::{DOCUMENT_ALIASED, DOCUMENT_DEPTH, DOCUMENT_NODES, RULE_TEXT_BYTES};
use tradewind_model::text::file_text::copied;

use crate::documents::counted::{JsonRulesError, count_json};
use crate::syntax::long_integers::{has_long_number, restore_text};
use crate::syntax::problems::{ProblemCode, Problems};
use crate::syntax::spanned_tree::SpannedTree;
use crate::syntax::tree::{DeepTree, Tree};
use crate::syntax::type_tags::with_standard_tags;

/// Parses a text into its documents, of which there is at least one.
pub fn parse_text(text: &str) -> Result<Vec<Tree>, Problems> {
    if text.len() > RULE_TEXT_BYTES {
        let detail = format!("the input must not exceed {RULE_TEXT_BYTES} bytes");
        return Err(Problems::whole(ProblemCode::TooLarge, detail));
    }

    let text = text.trim_prefix('\u{feff}');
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

/// Parses one YAML document in the dialect of kubectl, where `yes` and `no` are booleans and a
/// duplicate key is an error.
pub fn parse_kubectl_yaml(text: &str) -> Result<Value, YamlError> {
    let options = serde_saphyr::options! {
        lowercase_radix_prefixes_only: true,
        with_snippet: false,
    };

    let text = &with_standard_tags(text);
    let DeepTree(mut document) = serde_saphyr::from_str_with_options(text, options.clone())?;
    if has_long_number(&document) {
        restore_text(&mut document, &serde_saphyr::from_str_with_options(text, options)?, text);
    }
    Ok(Value::from(document))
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
        let why = shown.trim_suffix(&position);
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
            max_merge_keys: DOCUMENT_ALIASED,
            max_total_scalar_bytes: RULE_TEXT_BYTES,
            // Many rules may share one anchor, because the size of the expansion is limited.
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: DOCUMENT_ALIASED,
            max_replay_stack_depth: DOCUMENT_DEPTH,
        },
        // Validation reports duplicate keys later, with their pointers.
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        strict_booleans: true,
        lowercase_radix_prefixes_only: true,
        with_snippet: false,
    };

    let text = &with_standard_tags(text);
    let mut documents: Vec<Tree> = serde_saphyr::from_multiple_with_options(text, options.clone())
        .map_err(|error| yaml_problems(text, &error))?;

    if documents.iter().any(has_long_number) {
        let places: Vec<Spanned<SpannedTree>> =
            serde_saphyr::from_multiple_with_options(text, options)
                .map_err(|error| yaml_problems(text, &error))?;
        for (document, places) in documents.iter_mut().zip(&places) {
            restore_text(document, places, text);
        }
    }

    if documents.is_empty() {
        return Err(Problems::whole(ProblemCode::Missing, "no rules found in the input"));
    }
    Ok(documents)
}

fn yaml_problems(text: &str, error: &YamlError) -> Problems {
    if let Some(cause) = copied(text) {
        return Problems::whole(ProblemCode::Syntax, cause);
    }

    let (line, column) = error.location().map_or((0, 0), |at| (at.line(), at.column()));
    if let Some(limit) = exceeded_limit(error) {
        let detail = format!("{limit}; the limit was reached at line {line}");
        return Problems::whole(ProblemCode::TooLarge, detail);
    }

    let shown = error.without_snippet().to_string();
    let suffix = format!(" at line {}, column {}", line, column);
    let problems = syntax("YAML", line, column, shown.trim_suffix(&suffix));

    match unquoted_wildcard(text, (line, column)) {
        Some(word) => problems.hint(format!("quote the value: \"{word}\"")),
        None => problems,
    }
}

/// Describes the limit at which the YAML parser stopped. Returns `None` for other errors.
fn exceeded_limit(error: &YamlError) -> Option<String> {
    let depth = || format!("a document must not be nested more than {DOCUMENT_DEPTH} levels deep");
    let aliases = || format!("aliases must not expand to more than {DOCUMENT_ALIASED} values");

    match error {
        YamlError::AliasError { error, .. } => exceeded_limit(error),
        YamlError::AliasReplayLimitExceeded { .. } => Some(aliases()),
        YamlError::ExternalMessage { source, .. } => {
            let ExternalMessageSource::Parser(error) = source.as_ref() else { return None };
            matches!(error.kind(), ErrorKind::RecursionLimitExceeded).then(depth)
        }
        YamlError::Budget { breach, .. } => match breach {
            BudgetBreach::Depth { .. } => Some(depth()),
            BudgetBreach::Aliases { .. } | BudgetBreach::MergeKeys { .. } => Some(aliases()),
            BudgetBreach::Anchors { .. } => {
                Some(format!("a document must not contain more than {DOCUMENT_ALIASED} anchors"))
            }
            BudgetBreach::Nodes { .. } | BudgetBreach::Events { .. } => {
                Some(format!("a document must not contain more than {DOCUMENT_NODES} values"))
            }
            BudgetBreach::ScalarBytes { .. } | BudgetBreach::RecordedAnchorBytes { .. } => {
                Some(format!("aliases must not expand to more than {} MiB", RULE_TEXT_BYTES >> 20))
            }
            _ => None,
        },
        _ => None,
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
    use serde_json::json;

    use super::*;
    use crate::documents::yaml::to_yaml;

    const KEY: &str = "0x0123456789abcDEF0123456789abcdef";

    fn documents(text: &str) -> Vec<Value> {
        parse_text(text).unwrap().into_iter().map(Value::from).collect()
    }

    #[test]
    fn long_integers_are_text_unless_they_are_plain_decimals() {
        let negative = format!("-{KEY}");
        let binary = format!("0b{}", "1".repeat(65));
        let beyond_128_bits = format!("{KEY}ff");
        let texts = [KEY, &negative, &binary, &beyond_128_bits, "1_000000000000000000000", "0XFF"];
        let numbers = [
            ("0xFF", json!(255)),
            ("18446744073709551615", json!(u64::MAX)),
            ("100000000000000000000000000000000", json!(1e32)),
            ("-100000000000000000000000000000000", json!(-1e32)),
            ("1e30", json!(1e30)),
        ];

        for (written, value) in texts.map(|it| (it, json!(it))).into_iter().chain(numbers) {
            let text = format!("key: {written}");
            let expected = json!({ "key": value });
            assert_eq!(parse_kubectl_yaml(&text).unwrap(), expected);
            assert_eq!(documents(&to_yaml(&expected).unwrap()), std::slice::from_ref(&expected));
            assert_eq!(documents(&text), [expected]);
        }
    }

    #[test]
    fn long_integer_keeps_its_text_wherever_it_is() {
        let text = format!(
            "\u{feff}---\r\n---\r\ngröße: 1\r\n---\r\nbase: &base {{ key: &key {KEY} }} # é\r\n\
             list: [1, *key]\r\nmerged: {{ <<: *base, {KEY}: 2 }}\r\n"
        );
        let second = json!({
            "base": { "key": KEY }, "list": [1, KEY], "merged": { "key": KEY, KEY: 2 },
        });
        assert_eq!(documents(&text), [json!({ "größe": 1 }), second]);
    }

    #[test]
    fn type_tags_work_with_one_or_two_exclamation_marks() {
        let cases = [
            ("str 0x10", json!("0x10")),
            ("binary aGk=", json!("hi")),
            ("int '7'", json!(7)),
            ("float '1.5'", json!(1.5)),
            ("bool 'true'", json!(true)),
            ("null foo", json!(null)),
            ("null \"a b\"", json!(null)),
            ("null", json!(null)),
        ];

        for ((written, value), marks) in cases.iter().flat_map(|it| [(it, "!"), (it, "!!")]) {
            let text = format!("größe: &a {marks}{written} # !str\r\nb: [*a, 'x !str y', {KEY}]");
            let expected = json!({ "größe": value, "b": [value, "x !str y", KEY] });
            assert_eq!(parse_kubectl_yaml(&text).unwrap(), expected, "{text}");
            assert_eq!(documents(&text), [expected], "{text}");
        }
    }

    #[test]
    fn null_tag_drops_block_scalar() {
        for header in ["!!null |", "!null >", "!!null |-"] {
            let text = format!("a:\n  b: {header}\n    one\n\n    two\n  c: 1\n");
            assert_eq!(documents(&text), [json!({ "a": { "b": null, "c": 1 } })], "{text}");
        }
    }

    #[test]
    fn many_rules_may_share_one_anchor() {
        let text = format!("- &base {{ a: 1 }}\n{}", "- { <<: *base }\n".repeat(10_001));

        assert_eq!(documents(&text), [json!(vec![json!({ "a": 1 }); 10_002])]);
    }

    #[test]
    fn yaml_beyond_limit_is_too_large() {
        let too_deep = DOCUMENT_DEPTH + 1;
        let aliases = |value: &str, count| format!("- &a {value}\n{}", "- *a\n".repeat(count));
        let cases = [
            ("- ".repeat(too_deep) + "a", "24 levels"),
            ("[".repeat(too_deep) + &"]".repeat(too_deep), "24 levels"),
            (aliases(&format!("[{}]", "a,".repeat(998)), 101), "100000 values"),
            (aliases(&"a".repeat(1 << 20), 64), "64 MiB"),
        ];

        for (text, limit) in cases {
            let problems = parse_text(&text).unwrap_err();

            assert_eq!(problems.list()[0].code, ProblemCode::TooLarge, "{problems}");
            assert!(problems.to_string().contains(limit), "{problems}");
        }
    }

    #[test]
    fn kubectl_dialect_nests_deeper_than_rules() {
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        assert!(parse_text(&nested(DOCUMENT_DEPTH + 1)).is_err());
        assert!(parse_kubectl_yaml(&nested(64)).is_ok());
        assert!(parse_kubectl_yaml(&nested(65)).is_err());
    }

    #[test]
    fn kubectl_dialect_has_more_booleans_and_no_duplicate_keys() {
        assert_eq!(documents("skip: yes"), [json!({ "skip": "yes" })]);
        assert_eq!(parse_kubectl_yaml("skip: yes").unwrap(), json!({ "skip": true }));

        let error = parse_kubectl_yaml("token: secret\ntoken: secret").unwrap_err().to_string();
        assert!(error.contains("duplicate") && !error.contains("secret"), "{error}");
    }
}
