//! Label selectors of Kubernetes: `matchLabels` and `matchExpressions`.

use serde_json::{Value, json};

use super::objects::{Cluster, list};
use crate::fields::text_of;

/// The label in which the API server repeats the name of each namespace.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Whether a selector selects an object with these labels. None if the selector is malformed.
pub(super) fn selects(selector: &Value, labels: &Value) -> Option<bool> {
    let mut is_selected = true;
    for (field, content) in selector.as_object()? {
        match (field.as_str(), content) {
            ("matchLabels" | "matchExpressions", Value::Null) => {}
            ("matchLabels", Value::Object(wanted)) => {
                for (key, value) in wanted {
                    is_selected &= text_of(&labels[key]) == Some(text_of(value)?);
                }
            }
            ("matchExpressions", Value::Array(expressions)) => {
                for expression in expressions {
                    is_selected &= holds(expression, labels)?;
                }
            }
            _ => return None,
        }
    }
    Some(is_selected)
}

/// Whether a selector selects a namespace. None if that depends on labels that are not known.
pub(super) fn selects_namespace(selector: &Value, name: &str, cluster: &Cluster) -> Option<bool> {
    let namespace = cluster.unscoped("Namespace", name);
    let plain_keys = selector["matchLabels"].as_object().into_iter().flat_map(|all| all.keys());
    let expression_keys =
        list(&selector["matchExpressions"]).iter().filter_map(|one| one["key"].as_str());
    let mut keys = plain_keys.map(String::as_str).chain(expression_keys);
    if namespace.is_none() && keys.any(|key| key != NAME_LABEL) {
        return None;
    }
    let labels = namespace.and_then(|one| one.body["metadata"]["labels"].as_object());
    let mut labels = labels.cloned().unwrap_or_default();
    labels.insert(NAME_LABEL.to_owned(), json!(name));
    // As in Kubernetes, a selector that is absent or malformed selects nothing.
    Some(selects(selector, &Value::Object(labels)).unwrap_or(false))
}

fn holds(expression: &Value, labels: &Value) -> Option<bool> {
    let label = text_of(&labels[expression["key"].as_str()?]);
    let is_listed = || {
        let values = expression["values"].as_array()?;
        Some(label.is_some() && values.iter().any(|value| text_of(value) == label))
    };
    match expression["operator"].as_str()? {
        "In" => is_listed(),
        "NotIn" => is_listed().map(|is_listed| !is_listed),
        "Exists" => Some(label.is_some()),
        "DoesNotExist" => Some(label.is_none()),
        _ => None,
    }
}
