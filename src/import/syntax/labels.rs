//! Converts labels and flags such as `http.routers.shop.rule=…` into the nested mapping that a file
//! would have.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// Builds a nested mapping from dotted names. A list index becomes a key, so `a[0].b` is read as
/// `a.0.b`.
pub(crate) fn tree<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    let mut root = Value::Object(Map::new());
    // Names are case-insensitive, so all spellings of a segment must become one key. This maps each
    // lower-case path to the first spelling of its last segment.
    let mut spellings: BTreeMap<String, String> = BTreeMap::new();

    for (name, value) in entries {
        let mut path = String::new();
        let name = name.replace('[', ".").replace(']', "");
        let mut slot = &mut root;
        for part in name.split('.').filter(|part| !part.is_empty()).take(MAX_SEGMENTS) {
            // A mapping replaces a scalar, such as `tls=true` when `tls.certResolver=x` follows.
            if !slot.is_object() {
                *slot = json!({});
            }
            let Value::Object(entries) = slot else { break };

            path.extend([".", &part.to_ascii_lowercase()]);
            let key = spellings.entry(path.clone()).or_insert_with(|| part.to_owned());
            slot = entries.entry(key.clone()).or_insert(Value::Null);
        }

        if !slot.is_object() {
            *slot = json!(value);
        }
    }

    root
}

/// The maximum number of segments that are read from a name. The longest setting has nine.
const MAX_SEGMENTS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dotted_labels_parse_into_same_tree_in_any_order() {
        let mut labels = vec![
            ("http.routers.a.tls", "true"),
            ("http.routers.a.tls.certResolver", "le"),
            ("HTTP.Routers.a.tls.domains[0].main", "a.example"),
        ];
        let expected = json!({ "http": { "routers": { "a": {
            "tls": { "certResolver": "le", "domains": { "0": { "main": "a.example" } } },
        } } } });
        assert_eq!(tree(labels.clone()), expected);
        labels[..2].reverse();
        assert_eq!(tree(labels), expected);
    }
}
