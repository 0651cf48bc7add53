//! The dynamic configuration of one object, and the names by which objects refer to each other.

use serde_json::{Value, json};

use crate::kubernetes::objects::{Object, list};

/// A router with this priority gets only the requests that no other router matches.
pub(super) const LOWEST_PRIORITY: u64 = 1;

/// Dynamic configuration in the form of Traefik's files.
#[derive(Default)]
pub(super) struct Dynamic(pub(super) Value);

impl Dynamic {
    /// Adds a part to a section of `http`, such as `routers`.
    pub(super) fn add(&mut self, section: &str, name: &str, settings: Value) {
        self.0["http"][section][name] = settings;
    }

    /// Adds a router. Each of `unknown` names a setting that may protect it, and becomes the kind
    /// of a middleware, because a middleware of an unknown kind closes its router.
    pub(super) fn add_router(&mut self, name: &str, mut router: Value, unknown: &[String]) {
        let mut middlewares = list(&router["middlewares"]).to_vec();
        for (index, setting) in unknown.iter().enumerate() {
            let middleware = format!("{name}.untranslated.{}", index + 1);
            self.add("middlewares", &middleware, json!({ setting: true }));
            middlewares.push(json!(middleware));
        }
        router["middlewares"] = json!(middlewares);
        self.add("routers", name, router);
    }
}

/// The name of an object in the dynamic configuration: `NAMESPACE-NAME`.
pub(super) fn name_of(object: &Object) -> String {
    qualified(object.namespace(), object.name())
}

/// Resolves a reference with `name` and an optional `namespace`. A name with a provider is
/// complete.
pub(super) fn reference(reference: &Value, namespace: &str) -> String {
    let name = reference["name"].as_str().or(reference.as_str()).unwrap_or_default();
    if name.contains('@') {
        return name.to_owned();
    }
    qualified(reference["namespace"].as_str().unwrap_or(namespace), name)
}

/// Resolves a list of references. Anything else gives a name that does not exist.
pub(super) fn references(references: &Value, namespace: &str) -> Value {
    match references {
        Value::Array(items) => items.iter().map(|one| reference(one, namespace)).collect(),
        Value::Null => json!([]),
        _ => json!(["(not a list)"]),
    }
}

/// A copy of a mapping without these keys.
pub(super) fn without(value: &Value, keys: &[&str]) -> Value {
    let mut entries = value.as_object().cloned().unwrap_or_default();
    entries.retain(|key, _| !keys.contains(&key.as_str()));
    Value::Object(entries)
}

/// Traefik replaces each run of other characters than letters and digits by a hyphen.
fn qualified(namespace: &str, name: &str) -> String {
    let words = [namespace, name].into_iter().flat_map(|text| text.split(['-', '.', '_']));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}
