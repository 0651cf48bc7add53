//! The matches of an HTTPRoute, and the conditions that a GRPCRoute shares with them.

use serde_json::{Map, Value, json};

use super::objects::list;
use crate::expression::{literal, literal_start};
use crate::missing::Note;

/// One entry of `matches`. A condition that cannot be translated is left out, with a closing note.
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
        let is_supported = regex_syntax::Parser::new().parse(expression).is_ok();
        if !is_supported {
            let what = format!("matches: the regular expression {expression} is not supported");
            self.notes.push(Note::closing(what, "write it without look-around or back-references"));
        }
        is_supported
    }
}

pub(super) fn read_match(written: &Value) -> Match {
    let mut found = Match::default();
    let value = written["path"]["value"].as_str().unwrap_or("/");
    let path = match written["path"]["type"].as_str() {
        Some("Exact") => json!({ "exact": value }),
        Some("RegularExpression") if found.check_expression(value) => json!({ "regex": value }),
        Some("RegularExpression") => {
            let (start, _) = literal_start(value.trim_start_matches('^'));
            json!({ "regex": format!("{}.*", literal(&start)) })
        }
        _ => json!({ "prefix": value }),
    };
    found.alternative.insert("path".to_owned(), path);
    let method = written["method"].as_str();
    if let Some(method) = method {
        found.alternative.insert("methods".to_owned(), json!([method]));
    }
    let headers = add_text_conditions(&written["headers"], ("headers", "headerText"), &mut found);
    let query = add_text_conditions(&written["queryParams"], ("query", "queryText"), &mut found);
    found.conditions = [usize::from(method.is_some()), headers, query];
    found
}

/// Adds conditions on headers or query parameters. Only the first one for each name applies.
/// Returns their number, including those that had to be left out.
pub(super) fn add_text_conditions(
    conditions: &Value,
    (exact, other): (&str, &str),
    found: &mut Match,
) -> usize {
    let mut names = Vec::new();
    for condition in list(conditions) {
        let [name, value] =
            ["name", "value"].map(|key| condition[key].as_str().unwrap_or_default());
        let key = if exact == "headers" { name.to_ascii_lowercase() } else { name.to_owned() };
        if names.contains(&key) {
            continue;
        }
        names.push(key.clone());
        let is_expression = condition["type"] == json!("RegularExpression");
        let is_exact = condition["type"].is_null() || condition["type"] == json!("Exact");
        let is_usable = is_exact || (is_expression && found.check_expression(value));
        if !is_usable || !condition["name"].is_string() || !condition["value"].is_string() {
            let what = format!("matches: the condition on {name} cannot be translated");
            found.notes.push(Note::closing(what, "correct the condition"));
            // Requests without the header or parameter belong to other routes in any case.
            if !name.is_empty() {
                let entries =
                    found.alternative.entry(other.to_owned()).or_insert_with(|| json!([]));
                let entry = json!({ "name": key, "present": true });
                entries.as_array_mut().into_iter().for_each(|list| list.push(entry.clone()));
            }
            continue;
        }
        let alternative = &mut found.alternative;
        let is_plain = exact == "headers"
            || [name, value].iter().all(|text| {
                text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
            });
        if !is_expression && is_plain {
            let entries = alternative.entry(exact.to_owned()).or_insert_with(|| json!({}));
            entries[&key] = json!(value);
        } else {
            let entry = match is_expression {
                true => json!({ "name": key, "regex": format!("^(?:{value})$") }),
                false => json!({ "name": key, "exact": value }),
            };
            let entries = alternative.entry(other.to_owned()).or_insert_with(|| json!([]));
            entries.as_array_mut().into_iter().for_each(|list| list.push(entry.clone()));
        }
    }
    names.len()
}
