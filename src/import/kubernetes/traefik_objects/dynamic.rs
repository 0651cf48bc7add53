//! The dynamic configuration of one object, and the names by which objects refer to each other.

use serde_json::{Value, json};

use crate::kubernetes::api::checked::Checked;
use crate::kubernetes::api::object::Object;
use crate::kubernetes::api::traefik::NameReference;

/// A router with this priority gets only the requests that no other router matches.
pub(super) const LOWEST_PRIORITY: u64 = 1;

/// Dynamic configuration in the form of Traefik's files.
#[derive(Default)]
pub(super) struct Dynamic(pub(super) Value);

impl Dynamic {
    /// Adds a named entry to a section of `http`, such as `routers`.
    pub(super) fn add(&mut self, section: &str, name: &str, settings: Value) {
        self.0["http"][section][name] = settings;
    }

    /// Adds a router. `unknown` lists untranslated settings that may protect the router. Each is
    /// added as a middleware of an unknown kind, which closes the router.
    pub(super) fn add_router(&mut self, name: &str, mut router: Value, unknown: &[String]) {
        let mut middlewares = router["middlewares"].as_array().cloned().unwrap_or_default();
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

/// Returns the qualified name of a referenced object. A name with `@provider` is already qualified.
pub(super) fn reference(
    NameReference { name, namespace: own }: &NameReference,
    namespace: &str,
) -> String {
    if name.contains('@') {
        name.clone()
    } else {
        qualified(own.as_deref().unwrap_or(namespace), name)
    }
}

pub(super) fn references(names: &[NameReference], namespace: &str) -> Value {
    names.iter().map(|one| reference(one, namespace)).collect()
}

/// Describes each field that could not be decoded, so that it can be reported as an unknown
/// setting.
pub(super) fn unread<T>(checked: &Checked<T>) -> impl Iterator<Item = String> {
    checked.flaws.iter().map(|flaw| format!("the field spec{}", flaw.path))
}

/// Adds an unknown setting to `settings` for each field that could not be decoded.
pub(super) fn with_unread<T>(mut settings: Value, spec: &Checked<T>) -> Value {
    for key in unread(spec) {
        settings[key] = json!(true);
    }
    settings
}

/// Joins a namespace and a name as Traefik does, replacing each run of punctuation by one hyphen.
fn qualified(namespace: &str, name: &str) -> String {
    let words = [namespace, name].into_iter().flat_map(|text| text.split(['-', '.', '_']));
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-")
}
