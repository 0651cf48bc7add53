//! Splits a site into the settings that another site can override one by one.
//!
//! Protection is left out, because that of every site applies. Values are only compared, and never
//! shown, because they may be secret.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::document::rule_data_to_json;
use super::fields::rule_fields;
use crate::filters::{FilterKind, Inheritance, KINDS};

/// The settings of one site.
#[derive(Debug, Default)]
pub struct SiteSettings(Vec<SiteSetting>);

#[derive(Debug, PartialEq)]
struct SiteSetting {
    /// The name for messages, such as `` `timeouts.request` ``.
    name: String,
    inheritance: Inheritance,
    /// The `when` of a filter, or null.
    when: Value,
    value: Value,
}

impl SiteSettings {
    /// Reads an encoded site. Undecodable bytes have no settings.
    pub fn of(data: &[u8]) -> SiteSettings {
        let data = rule_data_to_json(data).unwrap_or_default();
        let mut settings = Vec::new();

        for field in rule_fields().filter(|field| field.inheritance != Inheritance::Never) {
            let value = data.pointer(&format!("/{}", field.path.replace('.', "/")));
            settings.extend(value.map(|value| SiteSetting {
                name: format!("`{}`", field.path),
                inheritance: field.inheritance,
                when: Value::Null,
                value: value.clone(),
            }));
        }

        for filter in data["filters"].as_array().into_iter().flatten() {
            let is_used = |kind: &&FilterKind| filter.get(kind.name).is_some();
            if let Some(kind) = KINDS.iter().find(is_used).filter(|kind| !kind.protects()) {
                settings.extend(parts_of(kind, filter));
            }
        }
        SiteSettings(settings)
    }

    /// The names of the settings that never apply if `older` comes first. A setting that `older`
    /// has with the same value is not lost.
    pub fn hidden_by<'s>(&'s self, older: &SiteSettings) -> impl Iterator<Item = &'s str> {
        let differing = self.0.iter().filter(|own| !older.0.contains(own));
        differing.filter(|own| older.overrides(own)).map(|own| own.name.as_str())
    }

    /// The names of the settings that make a difference if `older` comes first.
    pub fn added_to(&self, older: &SiteSettings) -> BTreeSet<&str> {
        let is_effective = |own: &&SiteSetting| !older.0.contains(own) && !older.overrides(own);
        self.0.iter().filter(is_effective).map(|own| own.name.as_str()).collect()
    }

    fn overrides(&self, other: &SiteSetting) -> bool {
        let mut same = self.0.iter().filter(|own| own.name == other.name);
        match other.inheritance {
            Inheritance::Never | Inheritance::All => false,
            Inheritance::MostSpecific => {
                same.any(|own| own.when.is_null() || own.when == other.when)
            }
            Inheritance::ByRequestHeader | Inheritance::ByResponseHeader => {
                same.any(|own| own.when.is_null())
            }
        }
    }
}

/// Splits a filter into its edits of single headers or its error pages, if it has such parts.
fn parts_of(kind: &FilterKind, filter: &Value) -> Vec<SiteSetting> {
    let part = |name: String, inheritance, value: Value| SiteSetting {
        name,
        inheritance,
        when: filter["when"].clone(),
        value,
    };
    let settings = &filter[kind.name];
    let items = |key: &str| settings[key].as_array().into_iter().flatten();
    let mut parts = Vec::new();

    if matches!(kind.inheritance, Inheritance::ByRequestHeader | Inheritance::ByResponseHeader) {
        for key in ["set", "add", "remove"] {
            for edit in items(key) {
                let header = edit.as_str().or(edit["name"].as_str()).unwrap_or_default();
                let name = format!("`{}` of the header {header}", kind.name);
                parts.push(part(name, kind.inheritance, json!([key, edit])));
            }
        }
        if settings["security"] == true {
            parts.push(part(format!("`{}.security`", kind.name), Inheritance::All, Value::Null));
        }
    }

    for page in items("pages") {
        for status in page["statuses"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let value = json!([page["html"], page["replaceTargets"]]);
            let name = format!("`{}` for the status {status}", kind.name);
            parts.push(part(name, Inheritance::MostSpecific, value));
        }
    }

    if parts.is_empty() {
        parts.push(part(format!("`{}`", kind.name), kind.inheritance, settings.clone()));
    }
    parts
}
