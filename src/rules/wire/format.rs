//! Determines the rule format that a node must support to understand a rule.
//!
//! Nodes report the format of their release (`RULE_FORMAT`). The module `fields` lists the format
//! of each field. A new kind of value in an existing field needs a line in `of_value`, because
//! earlier releases reject that too. So does a new combination of fields, in `of_combination`.

use std::collections::BTreeSet;

use prost::Message;
use tradewind_model::limits::DOCUMENT_DEPTH;
use tradewind_model::rule::{NAME_OF_HOST, RULE_FORMAT, VIA_FALLBACK};
use tradewind_proto::v1 as proto;

use super::document::decode_rule_data;
use super::fields::{FEATURES, Feature};
use crate::filters;
use crate::schema::descriptor::{MessageType, WireValue, rule_data};

/// The first rule format in which templates can use the groups of their filter's `when`.
const WHEN_GROUPS_FORMAT: u32 = 11;

/// The feature with the highest format in one version of a rule.
pub fn newest_feature(data: &[u8]) -> Feature {
    let mut newest = Feature::default();
    visit_features(data, &mut |feature| newest = newest.max(feature));
    newest
}

/// The formats that introduced the features in one version of a rule.
pub fn formats_used(data: &[u8]) -> BTreeSet<u32> {
    let mut formats = BTreeSet::new();
    visit_features(data, &mut |feature| _ = formats.insert(feature.format));
    formats
}

fn visit_features(data: &[u8], visit: &mut impl FnMut(Feature)) {
    // Search the bytes for a named regex group first, so that most rules need not be decoded.
    if data.windows(3).any(|it| it == b"(?<" || it == b"(?P")
        && decode_rule_data(data).is_ok_and(|rule| rule.uses_groups_of_when())
    {
        visit(feature(WHEN_GROUPS_FORMAT, "a template that uses a group captured in `when`"));
    }

    let mut has_cells_or_is_internal = false;
    visit_message(rule_data(), data, DOCUMENT_DEPTH, &mut |feature| {
        has_cells_or_is_internal |= matches!(feature.name, "dispatch" | "internal");
        visit(feature);
    });

    if has_cells_or_is_internal
        && let Some(feature) = proto::RuleData::decode(data).ok().as_ref().and_then(of_combination)
    {
        visit(feature);
    }
}

/// Returns the feature that a rule needs, if its combination of fields is newer than those fields.
fn of_combination(rule: &proto::RuleData) -> Option<Feature> {
    let has_filter = |is_wanted: fn(&proto::Filter) -> bool| rule.filters.iter().any(is_wanted);
    if rule.targets.is_empty() && has_filter(|filter| filter.dispatch.is_some()) {
        return Some(feature(21, "dispatch without targets"));
    }

    // An older node would keep the rule's previous version, and still pass on a header that the
    // new version removes.
    if rule.internal.is_some() && has_filter(|filter| filter.request_headers.is_some()) {
        return Some(feature(21, "requestHeaders in an internal rule"));
    }
    None
}

fn visit_message(
    message: &'static MessageType,
    bytes: &[u8],
    levels: usize,
    visit: &mut impl FnMut(Feature),
) {
    for (field, content) in message.fields(bytes) {
        let Ok(field) = field else {
            visit(feature(RULE_FORMAT + 1, "an unknown field"));
            continue;
        };
        if let Some(own) = FEATURES.get(&(&message.name, &field.name)) {
            visit(*own);
        }

        let WireValue::Bytes(bytes) = content else { continue };
        match field.message() {
            Some(inner) if levels > 0 => visit_message(inner, bytes, levels - 1, visit),
            Some(_) => {}
            None => {
                let text = str::from_utf8(bytes).unwrap_or_default();
                if let Some(of_value) = of_value(&message.name, &field.name, text) {
                    visit(of_value);
                }
            }
        }
    }
}

/// Returns the feature that a value needs, if this kind of value is newer than its field.
fn of_value(message: &str, field: &str, text: &str) -> Option<Feature> {
    Some(match (message, field) {
        ("Cors", "origins") if filters::is_app_origin(text) => feature(3, "an app origin"),
        (_, "template" | "pathTemplate") if filters::has_named_value(text) => {
            feature(3, "a template with a header or a query parameter")
        }
        ("RateLimit", "rate") if text.trim_end().ends_with("day") => feature(4, "a per-day rate"),
        ("Target", "serverName") if text == NAME_OF_HOST => feature(10, "serverName: {host}"),
        ("Target", "via") if text == VIA_FALLBACK => feature(15, "via: fallback"),
        ("Target", "url") if text.starts_with("tcp://") => feature(17, "a target with tcp://"),
        ("ForwardAuth", "signInUrl") if filters::SignInUrl::uses_path_or_method(text) => {
            feature(19, "signInUrl with {path} or {method}")
        }
        _ => return None,
    })
}

fn feature(format: u32, name: &'static str) -> Feature {
    Feature { format, name, ..Feature::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::wire::document::rules_from_yaml_or_json;

    /// How many fields each released format introduced. These numbers never change.
    const RELEASED: [usize; 15] = [82, 82, 4, 3, 0, 5, 22, 4, 3, 1, 5, 1, 7, 2, 3];

    /// Finds the lowest format in which a rule can have each field.
    fn collect(message: &'static MessageType, above: u32, found: &mut BTreeMap<(&str, &str), u32>) {
        for field in message.declared() {
            let key = (message.name.as_str(), field.name.as_str());
            let format = FEATURES.get(&key).map_or(0, |it| it.format).max(above);
            found.entry(key).and_modify(|known| *known = format.min(*known)).or_insert(format);
            if let Some(inner) = field.message() {
                collect(inner, format, found);
            }
        }
    }

    #[test]
    fn released_rule_formats_gain_no_new_fields() {
        let mut formats = BTreeMap::new();
        collect(rule_data(), 0, &mut formats);
        for (key, feature) in &*FEATURES {
            assert!(formats.contains_key(key), "{key:?} does not exist");
            assert!(feature.format <= RULE_FORMAT, "raise RULE_FORMAT to {}", feature.format);
        }
        for (format, released) in (0..).zip(RELEASED) {
            let count = formats.values().filter(|it| **it == format).count();
            assert_eq!(count, released, "format {format}: give a new field a row in fields.rs");
        }
    }

    #[test]
    fn lists_format_version_of_every_feature_used() {
        let rule = "{ id: a, data: { notify: false, retry: { hedge: true }, \
                    targets: [{ url: 'http://a', region: b, via: fallback }] } }";
        let data = rules_from_yaml_or_json(rule).unwrap().remove(0).data;

        assert_eq!(formats_used(&data), [1, 9, 15, 19].into());
    }

    #[test]
    fn rule_requires_format_version_of_its_newest_feature() {
        let data = |text: &str| {
            rules_from_yaml_or_json(&format!("{{ id: a, data: {text} }}")).unwrap().remove(0).data
        };
        let grouped = |path: &str| {
            let filter = "redirect: { pathTemplate: '/b/{name}' }, when: [{ path: { regex: '/a/(?<name>.*)' } }]";
            format!(
                "{{ respond: {{}}, match: {{ any: [{{ path: {{ regex: '{path}' }} }}] }}, filters: [{{ {filter} }}] }}"
            )
        };

        let cases = [
            ("{ respond: {}, match: { any: [{ scheme: https, headers: { a: b } }] } }", 0),
            ("{ site: {} }", 1),
            ("{ respond: {}, match: { any: [{ clientAddress: [10.0.0.0/8] }] } }", 1),
            ("{ respond: {}, filters: [{ basicAuth: { usersFile: staff } }] }", 1),
            ("{ site: {}, filters: [{ cors: { origins: ['*', 'https://a'] } }] }", 1),
            ("{ site: {}, filters: [{ cors: { origins: ['https://a', 'tauri://a'] } }] }", 3),
            ("{ redirect: { pathTemplate: '/{{query.a}}?{query}' } }", 1),
            ("{ redirect: { pathTemplate: '/{query.a}' } }", 3),
            ("{ site: {}, filters: [{ rateLimit: { rate: 9/h } }] }", 1),
            ("{ site: {}, filters: [{ rateLimit: { rate: 9/day } }] }", 4),
            ("{ site: {}, filters: [{ cache: { sessionCookies: [none] } }] }", 7),
            ("{ site: {}, retry: { hedge: false } }", 9),
            ("{ site: {}, retry: { methods: [POST] } }", 10),
            ("{ targets: [{ url: 'https://a', serverName: b }] }", 0),
            ("{ targets: [{ url: 'https://a', serverName: '{host}' }] }", 10),
            ("{ site: {}, filters: [{ clientHeaders: {} }] }", 11),
            ("{ targets: [{ url: 'http://a', region: b, via: fallback }] }", 15),
            (
                "{ targets: ['http://a'], filters: [{ dispatch: { by: { header: a }, rules: { a: b } } }] }",
                20,
            ),
            ("{ filters: [{ dispatch: { by: { header: a }, rules: { a: b } } }] }", 21),
            ("{ targets: ['http://a'], internal: { from: [b] } }", 20),
            (
                "{ targets: ['http://a'], internal: { from: [b] }, filters: [{ requestHeaders: { remove: [a] } }] }",
                21,
            ),
            (&grouped("/(?<other>.*)"), 11),
            (&grouped("/(?<name>.*)"), 1),
            ("{ ready: {}, match: { any: [{ path: { exact: /ready } }] } }", 5),
            (
                "{ site: {}, filters: [{ rateLimit: { rate: 1/s, key: { template: '{header.a}' } } }] }",
                3,
            ),
        ];

        for (text, format) in cases {
            assert_eq!(newest_feature(&data(text)).format, format, "{text}");
        }

        let later = [&data("{ respond: {} }")[..], &[0xa0, 0x38, 0x01]].concat();
        assert_eq!(newest_feature(&later).format, RULE_FORMAT + 1);
    }
}
