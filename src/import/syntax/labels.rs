//! Labels and flags such as `http.routers.shop.rule=…` as the mapping that a file would have.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// The mapping that these names and values stand for. `a[0].b` is the first entry of a list.
pub(crate) fn tree<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    let mut root = Value::Object(Map::new());
    // The first spelling of each part, by the path up to it in lower case.
    let mut spellings: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in entries {
        let mut path = String::new();
        let name = name.replace('[', ".").replace(']', "");
        let mut slot = &mut root;
        for part in name.split('.').filter(|part| !part.is_empty()).take(DEPTH) {
            // `tls=true` beside `tls.certResolver=x`.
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

/// Parts of a name that are read: the longest setting has nine.
const DEPTH: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_a_mapping_whatever_their_order() {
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
