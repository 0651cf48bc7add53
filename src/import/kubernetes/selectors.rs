//! Label selectors of Kubernetes: `matchLabels` and `matchExpressions`.

use serde_json::{Map, Value, json};

use super::api::checked::Checked;
use super::api::gateway::{FromNamespaces, RouteNamespaces};
use super::api::references::{LabelSelector, LabelSelectorRequirement};
use super::cluster::Cluster;
use crate::syntax::fields::text_of;

/// The label in which the API server repeats the name of each namespace.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Whether a selector selects an object with these labels. None if the selector is malformed.
pub(super) fn selects(
    selector: &Checked<LabelSelector>,
    labels: &Map<String, Value>,
) -> Option<bool> {
    let mut is_selected = true;
    for (key, value) in &selector.match_labels {
        is_selected &= labels.get(key).and_then(text_of) == Some(text_of(value)?);
    }
    for expression in &selector.match_expressions {
        is_selected &= holds(expression, labels)?;
    }
    selector.flaws.is_empty().then_some(is_selected)
}

/// Whether an object in the namespace `own` admits objects from the namespace `other`. By default,
/// it admits only its own namespace. Returns `None` if the result depends on labels that are not
/// known.
pub(super) fn admits(
    allowed: &RouteNamespaces,
    own: &str,
    other: &str,
    cluster: &Cluster,
) -> Option<bool> {
    match (allowed.from, &allowed.selector) {
        (Some(FromNamespaces::All), _) => Some(true),
        (Some(FromNamespaces::Same) | None, _) => Some(own == other),
        (Some(FromNamespaces::Selector), Some(it)) => selects_namespace(it, other, cluster),
        _ => Some(false),
    }
}

/// Whether a selector selects a namespace. None if that depends on labels that are not known.
fn selects_namespace(
    selector: &Checked<LabelSelector>,
    name: &str,
    cluster: &Cluster,
) -> Option<bool> {
    let namespace = cluster.unscoped("Namespace", name);
    let expression_keys = selector.match_expressions.iter().flat_map(|one| &one.key);
    let mut keys = selector.match_labels.keys().chain(expression_keys);
    if namespace.is_none() && keys.any(|key| key != NAME_LABEL) {
        return None;
    }

    let mut labels = namespace.map(|one| one.metadata.labels.clone()).unwrap_or_default();
    labels.insert(NAME_LABEL.to_owned(), json!(name));
    // As in Kubernetes, a selector that is malformed selects nothing.
    Some(selects(selector, &labels).unwrap_or(false))
}

fn holds(expression: &LabelSelectorRequirement, labels: &Map<String, Value>) -> Option<bool> {
    let label = labels.get(expression.key.as_ref()?).and_then(text_of);
    let is_listed =
        |values: &Vec<Value>| label.is_some() && values.iter().any(|it| text_of(it) == label);
    match expression.operator.as_str() {
        "In" => Some(is_listed(expression.values.as_ref()?)),
        "NotIn" => Some(!is_listed(expression.values.as_ref()?)),
        "Exists" => Some(label.is_some()),
        "DoesNotExist" => Some(label.is_none()),
        _ => None,
    }
}
