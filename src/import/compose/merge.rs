//! How Compose merges an override file, or a service that extends another one, into its base.

use serde_json::{Value, json};

use crate::syntax::fields::text_of;

const RESET: &str = "!reset";
const OVERRIDE: &str = "!override";

/// Rewrites `ports: !reset []` as `ports!reset: []`, because the YAML parser discards tags.
pub(crate) fn with_tags_in_keys(text: &str) -> String {
    let mut text = text.to_owned();
    for tag in [RESET, OVERRIDE] {
        let mut rewritten = String::new();
        for part in text.split_inclusive(tag) {
            let before = part.strip_suffix(tag).filter(|before| before.ends_with(' '));
            match before.and_then(|before| before.trim_end().strip_suffix(':')) {
                Some(key) => {
                    let (key, quote) = key.split_at(key.trim_end_matches(['"', '\'']).len());
                    rewritten.extend([key, tag, quote, ":"]);
                }
                None => rewritten.push_str(part),
            }
        }
        text = rewritten;
    }

    text
}

/// Merges `over` into `base`. The tags `!reset` and `!override` are applied and removed.
pub(super) fn merge(base: &mut Value, over: Value) {
    // Append lists and replace single values. Only mappings are merged key by key.
    let entries = match (&mut *base, over) {
        (_, Value::Null) => return,
        (_, Value::Object(entries)) => entries,
        (Value::Array(items), Value::Array(further)) => return items.extend(further),
        (_, over) => return *base = over,
    };

    if !base.is_object() {
        *base = json!({});
    }
    let Value::Object(base) = base else { return };

    for (key, value) in entries {
        if let Some(key) = key.strip_suffix(RESET) {
            base.remove(key);
            continue;
        }

        // Discard the old value of a command, and of a key with `!override`.
        let name = key.trim_suffix(OVERRIDE);
        let slot = base.entry(name).or_insert(Value::Null);
        let is_command = matches!(name, "command" | "entrypoint") && !value.is_object();
        if name != key || is_command {
            *slot = Value::Null;
        }

        if matches!(name, "labels" | "environment") && !slot.is_null() {
            merge_pairs(slot, &value);
        } else {
            merge(slot, value);
        }
    }
}

/// Joins labels or variables, which are a mapping or a list of `NAME=VALUE`. Later entries win.
fn merge_pairs(base: &mut Value, over: &Value) {
    // As in Compose, a single entry can only be reset if the base is a mapping.
    if let (Value::Object(base), Value::Object(over)) = (&mut *base, over) {
        for name in over.keys().filter_map(|key| key.strip_suffix(RESET)) {
            base.remove(name);
        }
    }

    // Append in place, because thousands of includes may add to the same list.
    match base {
        Value::Array(items) => items.extend(as_list(over)),
        _ => *base = Value::Array([as_list(base), as_list(over)].concat()),
    }
}

fn as_list(pairs: &Value) -> Vec<Value> {
    let entry = |(name, value): (&String, &Value)| {
        let name = name.trim_suffix(OVERRIDE);
        json!(text_of(value).map_or(name.to_owned(), |value| format!("{name}={value}")))
    };

    match pairs {
        Value::Array(items) => items.clone(),
        Value::Object(map) => {
            map.iter().filter(|(key, _)| !key.ends_with(RESET)).map(entry).collect()
        }
        _ => Vec::new(),
    }
}
