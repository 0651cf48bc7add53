//! The JSON Schema's defaults against the parser: writing a default does not change a rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use tradewind_model::rule::cache::{CacheFilter, DEFAULT_ERROR_TTL};
use tradewind_model::rule::{Filter, Rule};

use super::schema_fields::{RULE_DATA, SchemaField};
use crate::documents::document::rule_data_from_json;
use crate::documents::text::parse_text;

/// The data of rules that together omit every field that has a default.
const BARE_RULES: &str = r#"
targets: [{ url: "http://10.0.0.1" }]
match: { any: [{ headerText: [{ name: a, exact: b }] }] }
balance: { sticky: { cookie: a } }
timeouts: {}
retry: { budget: {} }
health: { active: { path: /healthz }, outlier: {} }
connections: {}
---
targets: [{ url: "http://10.0.0.1" }]
match: { hosts: [a.example] }
filters:
  - access: { deny: [{ methods: [PUT] }] }
  - redirect: { scheme: https }
  - cors: { origins: ["https://a.example"] }
  - rateLimit: { rate: 1/s }
  - clientCertificate: { ca: "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n" }
  - basicAuth: { usersFile: staff }
  - jwt: { keysFile: keys.json }
  - replay: { rules: { primary: b } }
  - mirror: { rule: c }
  - cache: {}
  - errors: { pages: [{ statuses: [5xx], html: a }] }
  - responseHeaders: { remove: [server] }
  - compression: {}
  - accessLog: {}
---
targets: [{ url: "https://10.0.0.1" }]
match: { hosts: [a.example] }
filters: [{ passthrough: {} }]
---
targets: [{ url: "tcp://10.0.0.1:22" }]
match: { ports: [ssh] }
filters: [{ tcp: {} }]
"#;

#[test]
fn schema_defaults_equal_omitted_fields() {
    let mut unchecked: BTreeSet<String> =
        SchemaField::all().filter(has_default).map(|field| field.name()).collect();

    for bare in parse_text(BARE_RULES).unwrap().into_iter().map(Value::from) {
        for (pointer, field) in omitted_fields(&bare, RULE_DATA, "") {
            // Check each field once, because later rules may not allow it.
            if !unchecked.remove(&field.name()) {
                continue;
            }

            let mut written = bare.clone();
            written.pointer_mut(&pointer).unwrap()[&field.key] = field.keywords["default"].clone();

            assert_eq!(parsed(&written), parsed(&bare), "wrong default for {}", field.name());
        }
    }

    assert!(unchecked.is_empty(), "add a rule that omits {unchecked:?} to BARE_RULES");
}

fn has_default(field: &SchemaField) -> bool {
    field.keywords.get("default").is_some()
}

/// The fields with a default that a value omits, each with the pointer to its mapping.
fn omitted_fields(value: &Value, definition: &str, pointer: &str) -> Vec<(String, SchemaField)> {
    let mut omitted = Vec::new();
    if let Value::Array(items) = value {
        for (index, item) in items.iter().enumerate() {
            omitted.extend(omitted_fields(item, definition, &format!("{pointer}/{index}")));
        }
        return omitted;
    }

    for field in SchemaField::all_of(definition) {
        match (value.get(&field.key), field.inner_definition()) {
            (Some(value), Some(inner)) => {
                omitted.extend(omitted_fields(value, inner, &format!("{pointer}/{}", field.key)));
            }
            (None, _) if has_default(&field) => omitted.push((pointer.to_owned(), field)),
            _ => {}
        }
    }
    omitted
}

/// Parses a rule, and fills in the defaults that are only applied when it is used.
fn parsed(data: &Value) -> Rule {
    let parsed = rule_data_from_json("a", data);
    let mut rule = parsed.unwrap_or_else(|problems| panic!("{problems}: {data}")).rule;

    // These two record whether a setting was written, because it then overrides that of a site.
    rule.given = None;
    rule.retry.hedge.get_or_insert(false);

    // Different lists of ranges can let the same statuses pass.
    if let Some(check) = &mut rule.health.active {
        let passing = (100..=599).filter(|status| check.options.passes(*status));
        check.options.statuses = passing.map(|status| (status, status)).collect();
    }

    for filter in &mut rule.filters {
        if let Some(cache) = filter.settings::<CacheFilter>() {
            let error_ttl = Some(cache.error_ttl.unwrap_or(DEFAULT_ERROR_TTL));
            *filter = Filter::Other(Arc::new(CacheFilter { error_ttl, ..cache.clone() }));
        }
    }

    rule
}
