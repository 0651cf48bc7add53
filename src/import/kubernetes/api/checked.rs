//! Decodes as much of a document as fits its type, and records the rest.
//!
//! A route with an unknown field gets a rule that refuses its requests. That rule needs the route's
//! hosts and paths, so decoding must continue after an error.

use std::ops::Deref;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use serde_path_to_error::Segment;

use crate::missing::Note;

/// A decoded value, with a list of the fields that could not be decoded. The list omits fields
/// inside a nested `Checked`, which has its own list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Checked<T> {
    value: T,
    pub flaws: Vec<FieldFlaw>,
}

/// A field that is unknown, or whose value does not fit.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldFlaw {
    /// The path of the field, with a dot before each key, such as `.tls.mode`.
    pub path: String,
    pub is_unknown: bool,
}

impl<T: DeserializeOwned + Default> Checked<T> {
    /// Decodes a document, dropping one invalid field after another until the rest fits the type. A
    /// null is treated as an absent field.
    pub fn read(mut document: Value) -> Checked<T> {
        let mut flaws = Vec::new();
        loop {
            let error = match serde_path_to_error::deserialize(&document) {
                Ok(value) => return Checked { value, flaws },
                Err(error) => error,
            };

            let path = Vec::from_iter(error.path());
            let why = error.inner().to_string();
            let misfit = repair(&mut document, &path, why.ends_with("expected a sequence"));
            if !misfit.as_ref().unwrap_or(&document).is_null() {
                let keys = path.iter().filter(|it| matches!(it, Segment::Map { .. }));
                let path = keys.map(|key| format!(".{key}")).collect();
                flaws.push(FieldFlaw { path, is_unknown: why.starts_with("unknown field") });
            }

            if misfit.is_none() {
                return Checked { value: T::default(), flaws };
            }
        }
    }
}

impl<T> Checked<T> {
    pub fn into_inner(self) -> T {
        self.value
    }

    /// Returns a note that closes the route for each flaw. The notes put `location` before the path
    /// of the field.
    pub(crate) fn notes(&self, location: &str) -> Vec<Note> {
        let note = |FieldFlaw { path, is_unknown }: &FieldFlaw| {
            if *is_unknown {
                return Note::unknown(&format!("{location}{path}"));
            }
            let what = format!("{location}{path}: unknown value or wrong type");
            Note::closing(what, "correct the value to match the object's API schema")
        };
        self.flaws.iter().map(note).collect()
    }
}

impl<T> Deref for Checked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for Checked<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Value::deserialize(from).map(Checked::read)
    }
}

/// Removes the invalid value at `path` and returns it.
///
/// With `needs_list`, the value is wrapped in a list instead. Removing `hostnames: shop.example`
/// would make the route match all hosts, and its closed rule would then refuse them all.
fn repair(document: &mut Value, path: &[&Segment], needs_list: bool) -> Option<Value> {
    match (document, path) {
        (value, []) if needs_list && !value.is_null() => {
            let only = value.take();
            *value = json!([&only]);
            Some(only)
        }
        (Value::Object(fields), [Segment::Map { key }, rest @ ..]) => {
            repair(fields.get_mut(key)?, rest, needs_list).or_else(|| fields.remove(key))
        }
        (Value::Array(items), [Segment::Seq { index }, rest @ ..]) => {
            repair(items.get_mut(*index)?, rest, needs_list).or_else(|| Some(items.remove(*index)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::api::route::RouteSpec;

    #[test]
    fn invalid_field_does_not_affect_other_route_rules() {
        let rules = json!([
            { "name": "a", "filters": null, "later": null },
            { "name": "b", "jwt": {}, "backendRefs": [{ "name": "web", "weight": "half" }, 7] },
        ]);

        let spec = Checked::<RouteSpec>::read(json!({ "hostnames": "a.test", "rules": rules }));

        let flaws = |flaws: &[FieldFlaw]| {
            Vec::from_iter(flaws.iter().map(|it| json!([it.path, it.is_unknown])))
        };
        assert_eq!(flaws(&spec.flaws), [json!([".hostnames", false])]);
        assert_eq!(spec.hostnames, ["a.test"]);

        let [first, second] = spec.rules.as_deref().unwrap() else { panic!("{spec:?}") };
        assert_eq!(first.flaws, []);
        let expected = [(".backendRefs.weight", false), (".backendRefs", false), (".jwt", true)];
        assert_eq!(flaws(&second.flaws), expected.map(|it| json!(it)));
        assert_eq!((second.name.as_deref(), &*second.backend_refs[0].name), (Some("b"), "web"));
    }

    #[test]
    fn spec_of_wrong_type_is_invalid_unless_null() {
        assert_eq!(Checked::<RouteSpec>::read(json!("all")).flaws.len(), 1);
        assert_eq!(Checked::<RouteSpec>::read(Value::Null), Checked::default());
    }
}
