//! The matches of an HTTPRoute, and the conditions that a GRPCRoute shares with them.

use serde_json::{Map, Value, json};
use tradewind_matching::expression::parse_unicode;

use super::api::checked::Checked;
use super::api::route::{HttpMatch, MatchType, NamedValueMatch};
use crate::missing::Note;
use crate::syntax::expression::{literal, literal_start};

/// One entry of a route's `matches`. A condition that cannot be translated is left out, and a note
/// then makes the rule refuse the matching requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Match {
    pub(super) alternative: Map<String, Value>,
    /// How many conditions the route has on the method, on headers and on query parameters.
    pub(super) conditions: [usize; 3],
    pub(super) notes: Vec<Note>,
}

impl Match {
    /// Whether rules support a regular expression. If not, the match is closed.
    pub(super) fn check_expression(&mut self, expression: &str) -> bool {
        let Err(refused) = parse_unicode(expression) else { return true };

        self.notes.push(if refused.too_large {
            Note::closing(format!("matches: {}", refused.reason), "split it into several matches")
        } else {
            let what = format!("matches: the regular expression {expression} is not supported");
            Note::closing(what, "rewrite the expression without look-around or backreferences")
        });
        false
    }
}

pub(super) fn read_match(written: &Value) -> Match {
    let written = Checked::<HttpMatch>::read(written.clone());
    let mut found = Match { notes: written.notes("spec.rules.matches"), ..Match::default() };

    let value = written.path.value.as_deref().unwrap_or("/");
    let path = match written.path.r#type {
        Some(MatchType::Exact) => json!({ "exact": value }),
        Some(MatchType::RegularExpression) if found.check_expression(value) => {
            json!({ "regex": value })
        }
        Some(MatchType::RegularExpression) => {
            let (start, _) = literal_start(value.trim_start_matches('^'));
            json!({ "regex": format!("{}.*", literal(&start)) })
        }
        _ => json!({ "prefix": value }),
    };
    found.alternative.insert("path".to_owned(), path);

    if let Some(method) = &written.method {
        found.alternative.insert("methods".to_owned(), json!([method]));
    }

    let headers = add_text_conditions(&written.headers, ("headers", "headerText"), &mut found);
    let query = add_text_conditions(&written.query_params, ("query", "queryText"), &mut found);
    found.conditions = [usize::from(written.method.is_some()), headers, query];
    found
}

/// Adds conditions on headers or query parameters. Only the first condition for each name applies.
/// Returns the number of conditions, including those that cannot be translated.
pub(super) fn add_text_conditions(
    conditions: &[NamedValueMatch],
    (exact, other): (&str, &str),
    found: &mut Match,
) -> usize {
    let mut names = Vec::new();
    for condition in conditions {
        // Skip a name that already has a condition.
        let [name, value] =
            [&condition.name, &condition.value].map(|it| it.as_deref().unwrap_or(""));
        let key = if exact == "headers" { name.to_ascii_lowercase() } else { name.to_owned() };
        if names.contains(&key) {
            continue;
        }
        names.push(key.clone());

        // Close the match if the condition cannot be translated.
        let kind = condition.r#type.as_deref().unwrap_or("Exact");
        let is_expression = kind == "RegularExpression";
        let is_usable = kind == "Exact" || (is_expression && found.check_expression(value));
        if !is_usable || condition.name.is_none() || condition.value.is_none() {
            let what = format!("matches: the condition on {name} cannot be translated");
            found.notes.push(Note::closing(what, "correct the condition"));
            // Close only the requests that have this header or parameter. The others belong to
            // other routes in any case.
            if !name.is_empty() {
                push_condition(
                    &mut found.alternative,
                    other,
                    json!({ "name": key, "present": true }),
                );
            }
            continue;
        }

        // Write a plain value into the `exact` field, and any other condition into `other`.
        let alternative = &mut found.alternative;
        let is_plain = exact == "headers"
            || [name, value].iter().all(|text| {
                text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
            });
        if !is_expression && is_plain {
            let entries = alternative.entry(exact.to_owned()).or_insert_with(|| json!({}));
            entries[&key] = json!(value);
        } else {
            let entry = if is_expression {
                json!({ "name": key, "regex": format!("^(?:{value})$") })
            } else {
                json!({ "name": key, "exact": value })
            };
            push_condition(alternative, other, entry);
        }
    }

    names.len()
}

fn push_condition(alternative: &mut Map<String, Value>, field: &str, condition: Value) {
    let entries = alternative.entry(field.to_owned()).or_insert_with(|| json!([]));
    if let Some(list) = entries.as_array_mut() {
        list.push(condition);
    }
}
